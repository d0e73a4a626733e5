//! Settings for the backups of claimed volumes, and their repositories.
//!
//! Owns: which labels count for a volume (its own, a service's or the swarm's), and the names of its repository and secret.
//! Never: changes a claim (`plan/backups.rs`).

use crate::volumes::{self, Mounted};
use crate::{Store, kept};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::access::{Grant, Kind, Name, stack_of};
use wsw_api::credential::{Bound, Destination};
use wsw_api::feature::Feature;
use wsw_api::id::ServiceId;
use wsw_api::labels::BACKUP_PATHS;
use wsw_api::labels::{BACKUP, BACKUP_SECRET, BACKUP_TO};
use wsw_api::object::Service;
use wsw_api::payload::{PayloadData, PayloadKind};
use wsw_api::spec::{Mount, MountKind};
use wsw_api::volume::ClaimedPath;
use wsw_api::volume::settings::{self, BackupSettings};
use wsw_api::volume::{Repository, STATE_REPOSITORY, VolumeClaim, credentials, has_s3_keys};

pub use crate::store::places::url;
pub(crate) use crate::store::places::{COPY_OF, secret_name};

/// Returns the paths of a service that the swarm's backup is to have.
pub(crate) fn saved_paths(view: &Store, service: &Service) -> Vec<ClaimedPath> {
    let (spec, labels) = (&service.spec, &service.spec.annotations.labels);
    let Some((targets, pinned)) = labels.get(BACKUP_PATHS).zip(kept::pinned(spec)) else {
        return Vec::new();
    };
    let is_on = view.knows(Feature::SafeBackups)
        && view.claims_volumes()
        && view.backup_settings().to.is_some()
        && !BackupSettings::read(&[labels]).is_off;
    let mounts = targets
        .split(',')
        .filter_map(|it| kept::mount_at(spec, it.trim()));
    let binds = mounts.filter(|it| is_on && it.kind == MountKind::Bind && !it.read_only);
    let source = |it: &Mount| it.source.trim_end_matches('/').to_owned();
    binds
        .map(|it| ClaimedPath {
            pinned,
            source: source(it),
        })
        .collect()
}

/// Returns the paths in which services keep data.
pub fn written_paths(view: &Store) -> BTreeSet<String> {
    let all = view.services().flat_map(|it| kept::written_paths(&it.spec));
    all.map(|it| it.name().to_owned()).collect()
}

/// Returns the paths in which services keep data, and that no backup has.
pub fn unsaved_paths(view: &Store) -> BTreeSet<String> {
    let claims = view.volume_claims().filter(|it| it.binds());
    let saved = BTreeSet::from_iter(claims.filter_map(|it| it.path.as_deref()));
    let unsaved = |service: &Arc<Service>| {
        let pinned = kept::pinned(&service.spec);
        let is_saved = |path: &str| {
            saved
                .iter()
                .any(|it| Some(it.pinned) == pinned && it.source == path)
        };
        let paths = kept::written_paths(&service.spec).map(|it| it.name().to_owned());
        Vec::from_iter(paths.filter(|it| !is_saved(it)))
    };
    let services = view.services().filter(|it| !it.spec.mode.is_global());
    services.flat_map(unsaved).collect()
}

/// Returns a digest (FNV-1a) of the copies that the claims name, with their nodes.
pub fn homes(view: &Store) -> u64 {
    let known = view
        .volume_claims()
        .filter(|it| it.has_data() && view.knows(Feature::SafeBackups));
    let texts = known.map(|it| format!("{} {} {}", it.copy.volume, it.copy.epoch, it.node));
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    texts.fold(0, |hash, text| text.bytes().fold(hash, step))
}

/// A claimed volume with a schedule or a repository.
pub struct Configured<'a> {
    pub(crate) claim: &'a VolumeClaim,
    pub settings: BackupSettings<'a>,
    /// None if no service names it.
    pub(crate) slot: Option<(ServiceId, u32)>,
}

/// Repository of the swarm's state and images.
pub fn state_repository(view: &Store) -> Option<Repository> {
    let own = view.backup_settings();
    Some(Repository {
        url: url(own.to?, STATE_REPOSITORY),
        secret: own.secret?.to_owned(),
    })
}

/// True if the volumes of a service may have settings for backups.
pub(crate) fn concern(view: &Store, service: &Service) -> bool {
    view.swarm_backups().is_some() || has_labels(service)
}

/// True if any label of the service or its mounts concerns backups.
pub(crate) fn has_labels(service: &Service) -> bool {
    let mounts = service.spec.task.container.mounts.iter();
    let places = mounts.filter_map(|mount| mount.labels());
    let mut names = places.chain([&service.spec.annotations.labels]).flatten();
    names.any(|(name, _)| name.starts_with(BACKUP))
}

/// Finds all configured volumes. Of several services that have settings for one, the oldest counts.
pub fn configured(view: &Store) -> BTreeMap<&str, Configured<'_>> {
    configured_among(view, view.all_services(), view.volume_claims())
}

/// Finds the configured ones among some claims and those that are [connected](volumes::connected) with them.
/// Also returns all of these claims.
pub(crate) fn configured_around<'a>(
    view: &'a Store,
    names: Vec<&'a str>,
) -> (BTreeMap<&'a str, Configured<'a>>, Vec<&'a Arc<VolumeClaim>>) {
    let (names, services) = volumes::connected(view, names);
    let claims = Vec::from_iter(names.iter().filter_map(|name| view.volume_claim(name)));
    let services = services.iter().filter_map(|id| view.service(id));
    let found = configured_among(view, services, claims.iter().copied());
    (found, claims)
}

/// Returns the settings of a volume that has neither a schedule nor a repository.
pub(crate) fn unscheduled<'a>(view: &'a Store, claim: &'a VolumeClaim) -> Configured<'a> {
    let name = claim.name.as_str();
    let (_, services) = volumes::connected(view, vec![name]);
    let all = mounted(view, services.iter().filter_map(|id| view.service(id)));
    let own = all.into_iter().find(|it| it.claim.name == name);
    own.unwrap_or_else(|| Configured {
        claim,
        settings: BackupSettings::read(&[]),
        slot: None,
    })
}

/// Returns the settings that services give their volumes, in the order of their precedence.
fn mounted<'a>(
    view: &'a Store,
    services: impl Iterator<Item = &'a Arc<Service>>,
) -> Vec<Configured<'a>> {
    let swarm = view.backup_settings();
    let services =
        services.filter(|own| !own.pending_delete && (swarm.to.is_some() || has_labels(own)));
    let mut mounting: Vec<_> = services
        .filter_map(|service| Some((service, Mounted::of_service(view, service)?)))
        .collect();
    mounting.sort_by_cached_key(|(it, _)| (!has_labels(it), it.meta.created_at, it.id));
    let mut all = Vec::new();
    for (service, mounted) in mounting {
        for slot in mounted.slots() {
            all.extend(mounted.backups(slot).map(|(claim, settings)| Configured {
                claim,
                settings,
                slot: Some((service.id, slot)),
            }));
        }
    }
    all
}

fn configured_among<'a>(
    view: &'a Store,
    services: impl Iterator<Item = &'a Arc<Service>>,
    claims: impl Iterator<Item = &'a Arc<VolumeClaim>>,
) -> BTreeMap<&'a str, Configured<'a>> {
    let (swarm, mut all) = (view.backup_settings(), mounted(view, services));
    let unnamed = claims.filter(|claim| swarm.to.is_some() && claim.binds());
    all.extend(unnamed.map(|claim| Configured {
        claim,
        settings: BackupSettings::read(&[]).within(&swarm),
        slot: None,
    }));
    let mut found = BTreeMap::new();
    for volume in all {
        if volume.settings.schedule.is_some() || volume.settings.to.is_some() {
            found.entry(volume.claim.name.as_str()).or_insert(volume);
        }
    }
    found
}

impl Configured<'_> {
    /// Repository that the labels name.
    pub(crate) fn repository(&self, view: &Store) -> Result<Repository, String> {
        let missing = |label| format!("it has no label {label}");
        let to = self.settings.to.ok_or_else(|| missing(BACKUP_TO))?;
        let secret = self.settings.secret.ok_or_else(|| missing(BACKUP_SECRET))?;
        let owner = self.service(view).filter(|_| !self.settings.is_shared);
        let secret = owner.map_or_else(
            || secret.to_owned(),
            |it| secret_name(view, &it.spec, secret),
        );
        let found = owner.zip(view.payload_by_name(PayloadKind::Secret, &secret));
        if found.is_some_and(|(service, secret)| !view.may_read(&service.spec, secret)) {
            return Err(format!("the secret {secret} is not shared with its stack"));
        }
        let url = url(to, &self.claim.name);
        Ok(Repository { url, secret })
    }

    pub(crate) fn service<'a>(&self, view: &'a Store) -> Option<&'a Service> {
        view.service(&self.slot?.0).map(|it| &**it)
    }

    /// Returns the settings of the volume in each service of its stack, with these first.
    pub(crate) fn in_its_stack<'a>(
        &'a self,
        view: &'a Store,
    ) -> Vec<(&'a Service, BackupSettings<'a>)> {
        let Some(own) = self.service(view) else {
            return Vec::new();
        };
        let stack = stack_of(&own.spec.annotations.labels);
        let users = view.volume_users(&self.claim.name);
        let mates = (users.iter().filter_map(|id| view.service(id)))
            .filter(|it| it.id != own.id && stack_of(&it.spec.annotations.labels) == stack);
        let others = mounted(view, mates).into_iter();
        let others = others.filter(|it| it.claim.name == self.claim.name);
        let others = others.filter_map(|it| Some((it.service(view)?, it.settings)));
        [(own, self.settings.clone())]
            .into_iter()
            .chain(others)
            .collect()
    }
}

/// Finds the repository of a volume: by what a user has given, by its labels, or that of its last
/// backup.
pub fn repository(
    view: &Store,
    volume: &str,
    to: Option<&str>,
    secret: Option<&str>,
) -> Result<Repository, String> {
    let last = view.volume_claim(volume);
    let last = last.and_then(|claim| Some(claim.backups.last.as_ref()?.0.clone()));
    let (all, _) = configured_around(view, vec![volume]);
    let labelled = all.get(volume).map(|own| own.repository(view));
    let swarm = view.backup_settings();
    let shared = swarm.to.zip(swarm.secret).map(|(to, secret)| Repository {
        url: url(to, volume),
        secret: secret.to_owned(),
    });
    let known = labelled.and_then(Result::ok).or(last).or(shared);
    to.map_or(Ok(()), settings::check_destination)
        .map_err(|why| format!("to: {why}"))?;
    let url = to.map(|to| url(to, volume));
    let secret = match (secret, &known, &url) {
        (Some(given), ..) => Some(given.to_owned()),
        (None, Some(known), Some(url)) => Some(secret_for(view, known, url)?),
        (None, known, _) => known.as_ref().map(|it| it.secret.clone()),
    };
    let url = url.or(known.map(|it| it.url));
    let (url, secret) = url.zip(secret).ok_or_else(|| {
        format!(
            "volume {volume} has no repository; name one with --to and --secret, or with the labels {BACKUP_TO} and {BACKUP_SECRET}"
        )
    })?;
    Ok(Repository { url, secret })
}

/// Returns the secret of a known repository for another place, unless that would give away the login of its server.
pub(crate) fn secret_for(view: &Store, known: &Repository, url: &str) -> Result<String, String> {
    let variables = credentials_of(view, &known.secret).and_then(|it| credentials(it.reveal()));
    // A password alone never leaves the node.
    let has_login = variables.is_ok_and(|it| it.len() > 1);
    let Some(server) = Destination::of_backups(url).filter(|_| has_login) else {
        return Ok(known.secret.clone());
    };
    let bound = Bound::new(known.secret.clone(), Destination::of_backups(&known.url));
    bound.reveal_to(&server).cloned().ok_or_else(|| {
        "secret: the volume's usual one has the login of another server; name one with --secret"
            .to_owned()
    })
}

/// Refuses a backup that could displace the snapshots of another swarm. Only the repository of the state
/// shows whose a place is, so the volumes wait until that has taken a snapshot. For the same reason, a swarm
/// that was restored as a copy never writes to a repository that a volume's own labels name.
pub fn check_writable(view: &Store, name: &str, repository: &Repository) -> Result<(), String> {
    let is_below = |to: &str| url(to, name) == repository.url;
    let is_shared = view.backup_settings().to.is_some_and(is_below);
    let original = (view.cluster()).and_then(|it| it.spec.annotations.labels.get(COPY_OF));
    if original.is_some_and(|to| !is_shared || is_below(to)) {
        return Err("this swarm is a copy, and writes only to a new place that it gets with wsw swarm update --backup-to".into());
    }
    // The grant of the volume's own place may have been revoked.
    let stack = view.owner(&Name::new(Kind::Volume, name));
    if let Some(stack) = stack.filter(|it| !is_shared && view.is_stack_suspended(it)) {
        return Err(format!(
            "its stack is suspended since the swarm was restored; run wsw swarm confirm stack:{stack}"
        ));
    }
    let saved = view.swarm_backups().and_then(|it| it.saves.last.as_ref());
    let is_own = saved.map(|it| &it.0.url) == state_repository(view).as_ref().map(|it| &it.url);
    match is_shared && !is_own && name != STATE_REPOSITORY {
        true => Err("the place has no backup of this swarm's state yet, and may be another swarm's; run wsw swarm backup".into()),
        false => Ok(()),
    }
}

/// Returns the content of a repository's secret, if it has valid credentials.
pub fn secret<'a>(view: &'a Store, repository: &Repository) -> Result<&'a PayloadData, String> {
    let secret = credentials_of(view, &repository.secret)?;
    let variables = credentials(secret.reveal())?;
    let has_keys = has_s3_keys(&variables);
    if repository.url.starts_with("s3:") && !has_keys {
        check_search_for_keys(view, &repository.secret, &variables)?;
    }
    match confined_stack(view, repository) {
        Some(stack) if repository.url.starts_with("s3:") && !has_keys => Err(format!(
            "secret {} needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, because stack {stack} may use those of the node only with the grant --metadata",
            repository.secret
        )),
        _ => Ok(secret),
    }
}

/// Refuses variables with which a user would direct restic's search for keys. They name files of the node, servers
/// that get their content, and through a file of credentials a program that restic runs.
fn check_search_for_keys(
    view: &Store,
    secret: &str,
    variables: &BTreeMap<String, String>,
) -> Result<(), String> {
    let stack = view.guarded(view.owner(&Name::new(Kind::Secret, secret)));
    let stack = stack.filter(|stack| !view.is_granted(stack, &Grant::Privileged));
    let directs = |name: &&String| name.starts_with("AWS_") && !name.ends_with("_REGION");
    match stack.zip(variables.keys().find(directs)) {
        Some((stack, name)) => Err(format!(
            "secret {secret} needs both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, because stack {stack} may set {name} without them only with the grant --privileged"
        )),
        None => Ok(()),
    }
}

/// Returns the stack that has a repository of its own here, if it may not use the credentials of a node.
fn confined_stack<'a>(view: &'a Store, repository: &Repository) -> Option<&'a str> {
    let (_, volume) = crate::store::places::split(&repository.url);
    let swarm = view.backup_settings();
    let is_shared = swarm.to.is_some_and(|to| url(to, volume) == repository.url);
    let stack = view.guarded(view.owner(&Name::new(Kind::Volume, volume)));
    stack.filter(|stack| !is_shared && !view.is_granted(stack, &Grant::Metadata))
}

/// Returns the content of a secret by its name, if it has valid credentials.
pub(crate) fn credentials_of<'a>(view: &'a Store, name: &str) -> Result<&'a PayloadData, String> {
    let secret = view.payload_by_name(PayloadKind::Secret, name);
    let data = &secret
        .ok_or_else(|| format!("secret {name} not found"))?
        .spec
        .data;
    credentials(data.reveal()).map_err(|why| format!("secret {name}: {why}"))?;
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::World;

    #[test]
    fn a_stack_does_not_direct_the_search_for_keys() {
        let mut world = World::latest(1);
        let grant = |world: &mut World, grant| {
            let (stack, add, remove) = ("shop".into(), vec![grant], Vec::new());
            let write = wsw_api::control::Write::ChangeGrants { stack, add, remove };
            world.write(write).unwrap();
        };
        grant(&mut world, Grant::Metadata);
        let own = [(wsw_api::automation::STACK, "shop")];
        let file = "RESTIC_PASSWORD=p\nAWS_SHARED_CREDENTIALS_FILE=/file";
        world.create_secret("shop_region", "RESTIC_PASSWORD=p\nAWS_REGION=r", &own);
        world.create_secret("shop_file", file, &own);
        world.create_secret("file", file, &[]);
        let is_usable = |world: &World, name: &str| {
            let repository = Repository {
                url: "s3:h/b/shop_db".into(),
                secret: name.into(),
            };
            secret(&world.store, &repository).is_ok()
        };
        assert!(is_usable(&world, "shop_region") && is_usable(&world, "file"));
        assert!(!is_usable(&world, "shop_file"));
        grant(&mut world, Grant::Privileged);
        assert!(is_usable(&world, "shop_file"));
    }

    #[test]
    fn a_servers_login_does_not_follow_a_backup_to_another() {
        let mut world = World::latest(1);
        let login = "RESTIC_PASSWORD=p\nRESTIC_REST_USERNAME=u";
        world.create_secret("login", login, &[]);
        world.create_secret("password", "p", &[]);
        for (secret, url, is_used) in [
            ("login", "rest:https://a.test/other/db", true),
            ("login", "/mnt/db", true),
            ("login", "rest:https://b.test/db", false),
            ("password", "rest:https://b.test/db", true),
        ] {
            let known = Repository {
                url: "rest:https://a.test/db".into(),
                secret: secret.into(),
            };
            let found = secret_for(&world.store, &known, url);
            assert_eq!(found.is_ok(), is_used, "{secret} {url}");
        }
    }
}
