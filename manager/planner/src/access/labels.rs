//! What the labels of a service, its containers and its mounts ask for.
//!
//! Invariant: the match has no wildcard, so that a new label needs a decision. A label counts wherever it is
//! set, also where it has no effect.

use super::asks::{Ask, Asks};
use crate::store::places;
use wsw_api::access::{Grant, Kind, stack_of};
use wsw_api::automation::Automation;
use wsw_api::host_labels::SERVICE;
use wsw_api::labels::{self, Id, Labels, PREFIX};
use wsw_api::outbound::Outbound;
use wsw_api::payload::PayloadKind;
use wsw_api::volume::NAMED;
use wsw_api::volume::transfer::PROJECT_PATH;
use wsw_api::{hooks, shim, values};

/// Labels that `wsw deploy` gives to volumes.
const MARKS: [&str; 2] = [NAMED, PROJECT_PATH];

impl Asks<'_> {
    pub fn labels(&mut self, all: &Labels) {
        for (name, value) in all.iter().filter(|(name, _)| name.starts_with(PREFIX)) {
            let field = format!("label {name}");
            match labels::find(name) {
                Some(label) => self.label(label.id, (&field, value), all),
                None if MARKS.contains(&name.as_str()) => {}
                None => self.add(&field, Ask::Refused("there is no such label".into())),
            }
        }
    }

    fn label(&mut self, id: Id, (field, value): (&str, &str), all: &Labels) {
        match id {
            Id::DEVICES | Id::DEVICE_RULES | Id::GPUS | Id::API => self.privileged_if(field, true),
            Id::PRIVILEGED | Id::LOOPBACK => {
                self.privileged_if(field, values::boolean(value) != Some(false));
            }
            Id::RUNTIME => self.privileged_if(field, value != shim::RUNTIME_NAME),
            Id::SECURITY_OPT => {
                let is_harmless = |item: &str| item.trim().starts_with("no-new-privileges");
                self.privileged_if(field, !value.split(',').all(is_harmless));
            }
            Id::NETWORK_MODE | Id::PID | Id::IPC | Id::UTS | Id::CGROUPNS => {
                match value.strip_prefix(SERVICE) {
                    Some(service) => self.uses(field, Kind::Service, service),
                    None => {
                        let is_own = ["none", "private", "shareable"].contains(&value);
                        self.privileged_if(field, !is_own);
                    }
                }
            }
            Id::POST_START => self.hooks(field, all, labels::POST_START),
            Id::PRE_STOP => self.hooks(field, all, labels::PRE_STOP),
            Id::ALLOW_OUTBOUND => {
                let list = Outbound::parse(value).unwrap_or_default();
                self.privileged_if(field, list.has_local_target());
                if list.has_metadata_target() {
                    self.add(field, Ask::Grant(Grant::Metadata));
                }
            }
            // It changes only a volume that the service mounts.
            Id::IMAGE_MOUNT | Id::PROJECT_FILES => {
                let image = value.split(' ').next().unwrap_or_default();
                self.add(field, Ask::Image(image.to_owned()));
            }
            Id::KEYVALUE | Id::SQLITE | Id::BLOBSTORE => match value.strip_prefix("swarm:") {
                Some(store) => self.uses(field, Kind::Store, store),
                None => self.volume(field, value, None),
            },
            Id::ONE_OFF => self.uses(field, Kind::Service, value),
            Id::AFTER => self.dependencies(field, all),
            Id::HTTP_AUTH => self.route_payload(field, PayloadKind::Secret, value.trim()),
            Id::HTTP_ERROR_PAGE => self.route_payload(field, PayloadKind::Config, value.trim()),
            Id::HTTP_TLS => {
                if let Some(name) = value.trim().strip_prefix("secret:") {
                    self.route_payload(field, PayloadKind::Secret, name);
                }
            }
            Id::BACKUP_TO => self.add(field, Ask::Grant(Grant::backup_to(value))),
            Id::BACKUP_SECRET | Id::FOLLOW_SECRET => {
                let name = places::secret_name(self.view, self.spec, value);
                self.uses(field, Kind::Secret, &name);
            }
            // `hosts` checks the routes, and they find only logins that the stack may use.
            Id::HTTP_ROUTE
            | Id::HTTP_PORT
            | Id::HTTP_PROTOCOL
            | Id::HTTP_WEIGHT
            | Id::HTTP_STICKY
            | Id::HTTP_STRIP
            | Id::HTTP_ALLOW
            | Id::HTTP_REDIRECT
            | Id::HTTP_LOGIN
            | Id::HTTP_LOGIN_HEADERS
            | Id::HTTP_RATE
            | Id::HTTP_COMPRESS => {}
            // It chooses among the versions of what other labels name, and those labels ask for the chosen one.
            Id::ROUTE_VERSIONS => {}
            // These concern the service's own tasks, ports, secrets and volumes.
            Id::SCALE_TARGET
            | Id::SCALE_MAX
            | Id::SCALE_MIN
            | Id::CRON
            | Id::CRON_ZONE
            | Id::CRON_OVERLAP
            | Id::REBALANCE
            | Id::UPDATE_STAGES
            | Id::UPDATE_HOLD
            | Id::UPDATE_MAX_ERRORS
            | Id::UPDATE_FETCH
            | Id::FOLLOW
            | Id::FOLLOW_ZONE
            | Id::FOLLOW_AGE
            | Id::FOLLOW_MODE
            | Id::PUBLISH
            | Id::VIP
            | Id::PLACEMENT
            | Id::STOPPED
            | Id::COMPOSE
            | Id::OFFLINE
            | Id::OFFLINE_SECRETS
            | Id::ALERT
            | Id::SCOPE
            | Id::MOVE
            | Id::WRITERS
            | Id::BACKUP
            | Id::BACKUP_PATHS
            | Id::BACKUP_ZONE
            | Id::BACKUP_KEEP
            | Id::BACKUP_BEFORE
            | Id::BACKUP_PAUSE
            | Id::STANDBY
            | Id::STANDBY_APART
            | Id::STANDBY_PAUSE
            | Id::FAILOVER
            | Id::SHM_SIZE
            | Id::CPUSET
            | Id::CPU_SHARES
            | Id::MEMORY_SWAP
            | Id::DOMAINNAME
            | Id::TMPFS
            | Id::SECRET_ENV
            | Id::MAX_INSTANCES
            | Id::QUEUE
            | Id::REQUEST_TIMEOUT
            | Id::REUSE
            | Id::TRUSTED_PROXIES
            | Id::GROUP
            | Id::PROXY_PROTOCOL => {}
            // Nothing reads these from a service.
            Id::GATEWAY | Id::BACKUP_CHECK | Id::COPY_ALLOW | Id::NETWORK_PREFIX => {}
        }
    }

    fn hooks(&mut self, field: &str, all: &Labels, label: &str) {
        let hooks = hooks::parse(all, label).unwrap_or_default();
        self.privileged_if(field, hooks.iter().any(|hook| hook.privileged));
    }

    /// A dependency that does not exist yet is checked when the planner looks it up.
    fn dependencies(&mut self, field: &str, all: &Labels) {
        for dependency in Automation::of_stored(all).after {
            let stack = stack_of(&self.spec.annotations.labels);
            let name = (self.view).full_name(stack, Kind::Service, &dependency.service);
            if self.view.service_by_name(&name).is_some() {
                self.uses(field, Kind::Service, &name);
            }
        }
    }

    fn route_payload(&mut self, field: &str, kind: PayloadKind, name: &str) {
        let found = self.view.payload_of_label(self.spec, kind, name);
        self.uses(field, kind.into(), found.map_or(name, |it| it.name()));
    }
}
