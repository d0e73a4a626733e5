//! Details of a container as shown by `docker inspect`.
//!
//! Owns: the effective configuration (with expanded placeholders and the image's defaults), the
//! confinement, and the network settings.
//! Never: contains a secret or a credential.

mod standalone;

use super::container::Container;
use super::predefined::{self, BRIDGE, HOST};
use super::{image::STORE, mount, some_list};
use crate::time;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::confine::{self, MASKED_PATHS, READ_ONLY_PATHS, Seccomp};
use wsw_api::health::HealthConfig;
use wsw_api::sandbox::Sandbox;
use wsw_api::standalone::RestartPolicy;
use wsw_api::{Time, labels, shim};
use wsw_engine_types::task::Ulimit;
use wsw_engine_types::{Empty, container as api};

/// Prefix of the runtime's exit reason when the kernel killed the process for lack of memory.
const OUT_OF_MEMORY: &str = "out of memory: ";
/// Number of digits of a container's id that form its default host name.
const HOSTNAME: usize = 12;
/// Mode of a namespace that a container does not share.
const PRIVATE: &str = "private";
/// Docker's default size of `/dev/shm`, in bytes.
const SHM_SIZE: u64 = 64 << 20;

impl Container<'_> {
    /// Returns the details. `LogPath` is empty, as in Docker for drivers whose files are not meant
    /// for other programs.
    pub fn inspect(&self, size: bool, exec_ids: Vec<String>) -> api::ContainerInspect {
        let (size_rw, size_root) = self.sizes(size);
        let (entrypoint, args) = self.command();
        let mut words = [entrypoint, args].concat().into_iter();
        let sandbox = self.sandbox();
        let file = |name: &str| {
            sandbox
                .as_ref()
                .map(|sandbox| format!("{}/{name}", sandbox.bundle))
                .unwrap_or_default()
        };
        api::ContainerInspect {
            id: self.id(),
            created: time::rfc3339(self.task.created),
            path: words.next().unwrap_or_default(),
            args: words.collect(),
            state: self.inspect_state(),
            image: self.image_id(),
            resolv_conf_path: file("resolv.conf"),
            hostname_path: file("hostname"),
            hosts_path: file("hosts"),
            name: format!("/{}", self.name()),
            restart_count: self.standalone().map_or(0, |own| own.restarts),
            driver: STORE.into(),
            platform: self
                .image
                .map_or("linux", |image| image.platform.os.as_str())
                .to_owned(),
            apparmor_profile: self.apparmor(sandbox.as_ref()),
            exec_ids: some_list(&exec_ids),
            host_config: match self.standalone() {
                Some(own) => self.standalone_host_config(own),
                None => self.host_config(),
            },
            graph_driver: graph_driver(sandbox.as_ref()),
            size_rw,
            size_root,
            mounts: self.mounts(),
            config: match self.standalone() {
                Some(own) => self.standalone_config(own),
                None => self.config(),
            },
            network: self.network_settings(sandbox.as_ref()),
            manifest: self.image.map(super::image::manifest),
            ..Default::default()
        }
    }

    fn apparmor(&self, sandbox: Option<&Sandbox>) -> String {
        let profile = sandbox
            .map(|sandbox| sandbox.apparmor.as_str())
            .unwrap_or_default();
        let disabled = self
            .spec()
            .is_some_and(|spec| spec.confinement.apparmor_disabled);
        if disabled && !profile.is_empty() {
            "unconfined".into()
        } else {
            profile.to_owned()
        }
    }

    fn inspect_state(&self) -> api::ContainerState {
        let moment = |at: Option<Time>| at.map_or_else(|| time::ZERO.to_owned(), time::rfc3339);
        api::ContainerState {
            status: self.state().into(),
            running: self.is_running(),
            paused: self.state() == "paused",
            restarting: self.state() == "restarting",
            dead: self.state() == "dead",
            oom_killed: self.has_exited() && self.task.status.err.contains(OUT_OF_MEMORY),
            pid: if self.is_running() {
                self.task.status.pid.unwrap_or_default()
            } else {
                0
            },
            // A standalone container whose start failed has an exit code, too.
            exit_code: if self.has_exited() || self.standalone().is_some() {
                self.exit_code()
            } else {
                0
            },
            error: self.task.status.err.to_string(),
            started_at: moment(self.task.started),
            finished_at: moment(self.task.finished),
            health: self.health(),
        }
    }

    /// Returns the result of the health check: `starting` before the first probe, none without a
    /// check.
    fn health(&self) -> Option<api::Health> {
        let found = self.task.health.as_ref().map(super::health::write_result);
        found.or_else(|| {
            (self.is_running() && self.check().is_some_and(HealthConfig::is_check))
                .then(|| super::health::write_result(&Default::default()))
        })
    }

    pub fn health_summary(&self) -> api::HealthSummary {
        let health = self.health();
        api::HealthSummary {
            failing: Some(health.as_ref().map_or(0, |it| it.failing)),
            status: Some(health.map_or_else(|| "none".into(), |it| it.status)),
        }
    }

    /// Returns the health check of the service, else of the image.
    fn check(&self) -> Option<&HealthConfig> {
        let own = self
            .spec()
            .and_then(|spec| spec.healthcheck.as_ref())
            .filter(|check| !check.test.is_empty());
        own.or_else(|| self.image.and_then(|image| image.healthcheck.as_ref()))
    }

    /// Returns the network settings. The fields outside `Networks` describe the node's own network.
    fn network_settings(&self, sandbox: Option<&Sandbox>) -> api::NetworkSettings {
        let mut networks = self.networks(sandbox);
        // The node's own networks have no DNS server. A standalone container has its DNS names already.
        let own = |name: &str| [BRIDGE, HOST].contains(&name) || self.standalone().is_some();
        for (_, endpoint) in networks.iter_mut().filter(|(name, _)| !own(name)) {
            endpoint.dns_names = Some(self.dns_names());
        }
        let own = networks.get(BRIDGE).cloned().unwrap_or_default();
        api::NetworkSettings {
            sandbox_id: sandbox
                .map(|_| predefined::derived_id(&[&self.id(), "sandbox"]))
                .unwrap_or_default(),
            sandbox: sandbox
                .filter(|_| !self.is_on_host())
                .map(|sandbox| sandbox.namespace.clone())
                .unwrap_or_default(),
            ports: self.bindings(),
            endpoint_id: own.endpoint_id,
            gateway: own.gateway,
            ip: own.ip,
            prefix: own.prefix,
            mac: own.mac,
            global_ipv6: own.global_ipv6,
            global_ipv6_prefix: own.global_ipv6_prefix,
            ipv6_gateway: own.ipv6_gateway,
            networks,
            ..Default::default()
        }
    }

    /// Returns the container's name, the start of its id, and its host name if that differs.
    fn dns_names(&self) -> Vec<String> {
        let short: String = self.id().chars().take(HOSTNAME).collect();
        let hostname = Some(self.hostname()).filter(|name| *name != short);
        [self.name(), short].into_iter().chain(hostname).collect()
    }

    fn runtime(&self) -> String {
        let asked = self
            .spec()
            .and_then(|spec| spec.labels.get(labels::RUNTIME))
            .cloned();
        asked.unwrap_or_else(|| {
            if self.image.is_some_and(|image| image.platform.os == "linux") {
                shim::CONTAINER_RUNTIME
            } else {
                shim::RUNTIME_NAME
            }
            .to_owned()
        })
    }

    fn host_config(&self) -> api::HostConfig {
        let limits = self
            .template()
            .map(|template| template.spec.resources.limits)
            .unwrap_or_default();
        let asked = self
            .spec()
            .map(|spec| spec.confinement.clone())
            .unwrap_or_default();
        let driver = self
            .template()
            .and_then(|template| template.spec.log_driver.clone());
        let defaults = &self.local.defaults;
        let driver = defaults.log_driver(driver).unwrap_or_default();
        let kind = if driver.name.is_empty() {
            "json-file".to_owned()
        } else {
            driver.name
        };
        let security = [
            asked
                .no_new_privileges
                .then(|| "no-new-privileges".to_owned()),
            seccomp(&asked.seccomp),
        ];
        api::HostConfig {
            log: api::LogConfig {
                kind,
                config: wsw_api::passwords::hide(wsw_api::passwords::Of::Log, &driver.options),
            },
            mode: self.network_mode(),
            port_bindings: Some(self.asked_bindings()),
            restart: restart(RestartPolicy::No),
            capability_add: some_list(&asked.capability_add),
            capability_drop: some_list(&asked.capability_drop),
            cgroup_namespace: match defaults.private_cgroups {
                Some(true) => PRIVATE,
                Some(false) => HOST,
                None => self.cgroup_namespace(),
            }
            .to_owned(),
            dns: some_list(&asked.dns.nameservers),
            dns_options: some_list(&asked.dns.options),
            dns_search: some_list(&asked.dns.search),
            hosts: some_list(
                &asked
                    .hosts
                    .iter()
                    .flat_map(|line| extra_hosts(line))
                    .collect::<Vec<_>>(),
            ),
            groups: some_list(
                self.spec()
                    .map(|spec| spec.groups.as_slice())
                    .unwrap_or_default(),
            ),
            ipc: if defaults.shareable_ipc {
                "shareable"
            } else {
                PRIVATE
            }
            .to_owned(),
            oom_score_adj: asked.oom_score_adj,
            read_only: self.spec().is_some_and(|spec| spec.read_only),
            security: some_list(&security.into_iter().flatten().collect::<Vec<_>>()),
            shm_size: SHM_SIZE,
            sysctls: asked.sysctls,
            runtime: self.runtime(),
            isolation: "default".into(),
            memory: limits.memory_bytes,
            nano_cpus: limits.nano_cpus,
            memory_swap: default_swap(limits.memory_bytes),
            pids: Some(limits.pids).filter(|pids| *pids > 0),
            ulimits: Some(asked.ulimits.into_iter().map(ulimit).collect()),
            mounts: self.asked_mounts(),
            masked_paths: texts(&MASKED_PATHS),
            read_only_paths: texts(&READ_ONLY_PATHS),
            init: self.spec().and_then(|spec| spec.init),
            ..Default::default()
        }
    }

    /// Returns the default mode of the cgroups' namespace.
    fn cgroup_namespace(&self) -> &'static str {
        if self.local.cgroup_version == Some(1) {
            HOST
        } else {
            PRIVATE
        }
    }

    /// Returns the mounts of the service with placeholders expanded for this task.
    fn asked_mounts(&self) -> Vec<wsw_engine_types::mount::Mount> {
        let mounts = self.spec().into_iter().flat_map(|spec| &spec.mounts);
        let own = |asked: &wsw_api::spec::Mount| {
            mount::write(&wsw_api::spec::Mount {
                source: self.expanded(&asked.source),
                target: self.expanded(&asked.target),
                ..asked.clone()
            })
        };
        mounts.map(own).collect()
    }

    fn hostname(&self) -> String {
        let own = self
            .spec()
            .map(|spec| self.expanded(&spec.hostname))
            .filter(|name| !name.is_empty());
        own.unwrap_or_else(|| {
            if self.is_on_host() {
                self.local.hostname.clone()
            } else {
                self.id().chars().take(HOSTNAME).collect()
            }
        })
    }

    /// Returns the variables in moby's order: those of the service, then those of the image that
    /// the service does not replace.
    fn env(&self) -> Vec<String> {
        let own: Vec<String> = self
            .spec()
            .map(|spec| {
                spec.env
                    .iter()
                    .map(|variable| self.expanded(variable))
                    .collect()
            })
            .unwrap_or_default();
        let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
        let named: BTreeSet<String> = own.iter().map(|variable| name(variable)).collect();
        let image = self
            .image
            .map(|image| image.env.as_slice())
            .unwrap_or_default();
        let rest: Vec<String> = image
            .iter()
            .filter(|variable| !named.contains(&name(variable)))
            .cloned()
            .collect();
        [
            own.into_iter()
                .filter(|variable| variable.contains('='))
                .collect(),
            rest,
        ]
        .concat()
    }

    fn config(&self) -> api::ContainerConfig {
        let (entrypoint, args) = self.command();
        let volumes: BTreeMap<_, _> = self
            .image
            .into_iter()
            .flat_map(|image| &image.volumes)
            .map(|path| (path.clone(), Empty {}))
            .collect();
        api::ContainerConfig {
            hostname: self.hostname(),
            user: self.or_image(|spec| &spec.user, |image| &image.user),
            exposed: self
                .bindings()
                .into_keys()
                .map(|port| (port, Empty {}))
                .collect(),
            tty: self.spec().is_some_and(|spec| spec.tty),
            open_stdin: self.spec().is_some_and(|spec| spec.open_stdin),
            env: self.env(),
            cmd: some_list(&args),
            healthcheck: self.check().map(super::health::write),
            image: self.image_name(),
            volumes: Some(volumes).filter(|volumes| !volumes.is_empty()),
            working_dir: self.or_image(|spec| &spec.dir, |image| &image.working_dir),
            entrypoint: some_list(&entrypoint),
            labels: self.labels(),
            stop_signal: self.stop_signal(),
            ..Default::default()
        }
    }
}

fn ulimit(limit: confine::Ulimit) -> Ulimit {
    Ulimit {
        name: Some(limit.name),
        hard: Some(limit.hard),
        soft: Some(limit.soft),
    }
}

fn restart(policy: RestartPolicy) -> api::RestartPolicy {
    let retries = match policy {
        RestartPolicy::OnFailure(most) => most,
        RestartPolicy::No | RestartPolicy::Always | RestartPolicy::UnlessStopped => 0,
    };
    api::RestartPolicy {
        name: policy.as_str().into(),
        retries,
    }
}

/// Returns the limit of memory and swap together for a memory limit: as in Docker, twice as much.
fn default_swap(memory: u64) -> i64 {
    i64::try_from(memory.saturating_mul(2)).unwrap_or(i64::MAX)
}

fn texts(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

/// Returns the directories of the root file system under Docker's names for an overlay.
fn graph_driver(sandbox: Option<&Sandbox>) -> wsw_engine_types::image::GraphDriver {
    let directories = |sandbox: &Sandbox| {
        let Sandbox {
            bundle, writable, ..
        } = sandbox;
        [
            ("MergedDir", format!("{bundle}/rootfs")),
            ("UpperDir", format!("{writable}/upper")),
            ("WorkDir", format!("{writable}/work")),
        ]
        .map(|(key, path)| (key.to_owned(), path))
        .into()
    };
    wsw_engine_types::image::GraphDriver {
        data: sandbox.map(directories),
        name: STORE.into(),
    }
}

/// Converts a line of `/etc/hosts` to the format of `docker run --add-host`.
fn extra_hosts(line: &str) -> impl Iterator<Item = String> {
    let (address, names) = line.split_once(' ').unwrap_or((line, ""));
    names
        .split_whitespace()
        .map(move |name| format!("{name}:{address}"))
}

/// Converts to the format of `--security-opt`; none for the default.
fn seccomp(asked: &Seccomp) -> Option<String> {
    match asked {
        Seccomp::Default => None,
        Seccomp::Unconfined => Some("seccomp=unconfined".into()),
        Seccomp::Custom(profile) => Some(format!("seccomp={profile}")),
    }
}
