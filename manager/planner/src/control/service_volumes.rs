//! Checks of a service's volumes, and of the writes that would end their backups.
//!
//! Owns: the warnings where replicas split or share a volume, and the refusal of a schedule by which
//! no backup would be made.
//! Invariant: what a service has already is not refused again: earlier versions accepted more.

use crate::volumes::{self, node_name};
use crate::{Store, backups, standbys};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::labels::{
    self, BACKUP, BACKUP_SECRET, BACKUP_TO, FAILOVER, SCOPE, STANDBY, STANDBY_APART, STANDBY_PAUSE,
};
use wsw_api::payload::{Payload, PayloadKind};
use wsw_api::spec::{ClusterSpec, Mount, MountKind, ServiceMode, ServiceSpec};
use wsw_api::volume::settings::{self, BackupSettings, StandbySettings};

/// Checks the settings of a service's volumes, and returns warnings.
pub(crate) fn check_service(
    view: &Store,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<Vec<String>> {
    let (labels, mounts) = (&spec.annotations.labels, &spec.task.container.mounts);
    let mut unknown = Vec::new();
    if old.is_none_or(|old| old.annotations.labels != *labels) {
        unknown.extend(settings::review(labels)?);
    }
    let is_known = |mount| old.is_some_and(|old| old.task.container.mounts.contains(mount));
    for mount in mounts.iter().filter(|mount| !is_known(mount)) {
        unknown.extend(mount.labels().map_or(Ok(Vec::new()), settings::review)?);
    }
    let (faults, mut warnings) = check_backups(view, spec);
    let previous = view.service_by_name(&spec.annotations.name);
    let earlier = old
        .into_iter()
        .chain(previous.and_then(|it| it.previous_spec.as_deref()));
    let accepted: Vec<String> = earlier.flat_map(|it| check_backups(view, it).0).collect();
    if let Some(fault) = faults.iter().find(|fault| !accepted.contains(fault)) {
        return Err(Error::invalid(fault.clone()));
    }
    if old.is_none_or(|old| check_standbys(view, old).is_ok()) {
        check_standbys(view, spec)?;
    }
    warnings.extend(faults.into_iter().chain(unknown));
    if view.claims_volumes() {
        warnings.extend(claim_warnings(view, spec));
        let known = old
            .map(|old| sharing_warnings(view, old))
            .unwrap_or_default();
        warnings.extend(
            sharing_warnings(view, spec)
                .into_iter()
                .filter(|it| !known.contains(it)),
        );
    }
    Ok(warnings)
}

/// A named or anonymous volume of a service: that of a mount, or of a store.
struct Volume<'a> {
    name: &'a str,
    mount: Option<&'a Mount>,
    spec: &'a ServiceSpec,
}

impl<'a> Volume<'a> {
    fn all(spec: &'a ServiceSpec) -> impl Iterator<Item = Self> {
        let container = &spec.task.container;
        let mounts = container
            .mounts
            .iter()
            .filter(|mount| mount.kind == MountKind::Volume);
        let stores = labels::volumes(&container.labels).map(|(_, name)| (name, None));
        let all = mounts
            .map(|mount| (mount.source.as_str(), Some(mount)))
            .chain(stores);
        all.map(move |(name, mount)| Self { name, mount, spec })
    }

    /// Its labels, then those of its service.
    fn places(&self) -> Vec<&'a std::collections::BTreeMap<String, String>> {
        let own = self.mount.and_then(Mount::labels).into_iter();
        own.chain([&self.spec.annotations.labels]).collect()
    }

    fn is_written(&self) -> bool {
        self.mount.is_none_or(|mount| !mount.read_only)
    }

    /// Its name in a slot; none if no claim can bind it.
    fn claimable_name(&self, slot: u32) -> Option<String> {
        let is_bound = self.mount.is_none_or(Mount::is_plain_volume)
            && !self.spec.mode.is_global()
            && !settings::is_per_node(self.places());
        volumes::slot_name(Default::default(), &self.spec.annotations, self.name, slot)
            .filter(|_| is_bound)
    }

    /// True if several tasks name it, and a claim can bind them.
    fn is_shared(&self) -> bool {
        let tasks = match self.spec.mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob {
                total_completions, ..
            } => total_completions,
            ServiceMode::Global | ServiceMode::GlobalJob => 0,
        };
        let name = self.claimable_name(1);
        tasks > 1 && name.is_some() && name == self.claimable_name(2)
    }

    /// True if several tasks name it, and each node creates its own.
    fn is_split(&self, view: &Store) -> bool {
        let has_one_home = (settings::has_one_home(self.places()) && view.knows(Feature::KeptData))
            || (self.mount.is_none() && view.knows(Feature::UnnamedData));
        let is_claimed =
            (self.claimable_name(1)).is_some_and(|name| view.volume_claim(&name).is_some());
        self.is_shared() && !has_one_home && !is_claimed
    }

    /// True if the service's tasks use it on several nodes already. They keep these copies.
    fn has_copies(&self, view: &Store) -> bool {
        let stored = view.service_by_name(&self.spec.annotations.name);
        let user = stored.filter(|it| Volume::all(&it.spec).any(|own| own.name == self.name));
        let tasks = user
            .map(|it| volumes::last_users(view, it))
            .unwrap_or_default();
        let mut nodes = tasks.iter().filter_map(|task| task.node);
        nodes
            .next()
            .is_some_and(|first| nodes.any(|node| node != first))
    }

    /// True if it has a home, or gets one with its first task.
    fn has_home(&self, view: &Store) -> bool {
        let name = self.claimable_name(1).filter(|_| view.claims_volumes());
        name.is_some_and(|name| match view.volume_claim(&name) {
            Some(claim) => claim.binds(),
            // Another service may be about to write to one that this service only reads.
            None => !self.is_split(view),
        })
    }

    fn why_homeless(&self, view: &Store) -> String {
        match self.name {
            "" => "an anonymous volume has no home in the swarm".to_owned(),
            name if self.spec.mode.is_global() => format!(
                "volume {name} has no home in a global service, which uses a separate one on each node; make the service replicated, or remove its mount"
            ),
            name if self.is_split(view) => format!(
                "volume {name} has no home in the swarm, because each node has its own; let the replicas share one with the label {SCOPE}=cluster"
            ),
            name => format!("volume {name} has no home in the swarm"),
        }
    }
}

/// Returns the reasons why a schedule would make no backup, and warnings of volumes that it leaves out.
fn check_backups(view: &Store, spec: &ServiceSpec) -> (Vec<String>, Vec<String>) {
    let (mut faults, mut left_out, mut saves_any) = (Vec::new(), Vec::new(), false);
    let swarm = view.backup_settings();
    for volume in Volume::all(spec) {
        let backups = BackupSettings::read(&volume.places()).or_repository_of(&swarm);
        let is_own =
            (volume.mount.and_then(Mount::labels)).is_some_and(|own| own.contains_key(BACKUP));
        if backups.schedule.is_none() {
            continue;
        }
        let homeless = volume.why_homeless(view);
        match (backups.to, backups.secret) {
            (None, _) => faults.push(format!("also set {}", BACKUP_TO)),
            (_, None) => faults.push(format!("also set {}", BACKUP_SECRET)),
            _ if !volume.has_home(view) && is_own => faults.push(homeless),
            _ if !volume.has_home(view) => left_out.push(homeless),
            _ if backups.is_shared => saves_any = true,
            (_, Some(secret)) => {
                saves_any = true;
                let secret = backups::secret_name(view, spec, secret);
                let unusable = backups::credentials_of(view, &secret).err();
                faults.extend(unusable.map(|why| format!("{why}; no backup works without it")));
            }
        }
    }
    let has_schedule = BackupSettings::read(&[&spec.annotations.labels])
        .schedule
        .is_some();
    if has_schedule && !saves_any && faults.is_empty() {
        let none = || "the service has no volume; bind mounts are not backed up".to_owned();
        faults.push(left_out.pop().unwrap_or_else(none));
        left_out.clear();
    }
    faults.dedup();
    let faults = faults.iter().map(|why| format!("label {BACKUP}: {why}"));
    let warnings = left_out.iter().map(|why| format!("not backed up: {why}"));
    (faults.collect(), warnings.collect())
}

/// Refuses a standby that the service would not get, and a failover that would not be safe.
fn check_standbys(view: &Store, spec: &ServiceSpec) -> Result<()> {
    let mut wanted = Vec::new();
    for volume in Volume::all(spec) {
        StandbySettings::check(&volume.places())?;
        check_fellow(view, &volume)?;
        let Some(settings) = StandbySettings::read(&volume.places()) else {
            continue;
        };
        view.require(Feature::Standbys)?;
        let own = volume.mount.and_then(Mount::labels);
        if volume.has_home(view) {
            wanted.push(settings);
        } else if own.is_some_and(|own| own.contains_key(STANDBY)) {
            return Err(labels::refused(STANDBY, volume.why_homeless(view)));
        }
    }
    let own = [&spec.annotations.labels];
    match wanted.into_iter().reduce(StandbySettings::and) {
        Some(StandbySettings {
            window: Some(window),
            ..
        }) => {
            standbys::check_fence(view, spec, window).map_err(|why| labels::refused(FAILOVER, why))
        }
        Some(_) => Ok(()),
        None if StandbySettings::read(&own).is_some() => Err(labels::refused(
            STANDBY,
            "the service has no volume with a home in the swarm; a bind mount has none, nor does a volume of which each node has its own, and an anonymous volume needs to be mounted by its name",
        )),
        None => StandbySettings::check(&own),
    }
}

/// Refuses a service that would end the failover which another one has asked for.
fn check_fellow(view: &Store, volume: &Volume<'_>) -> Result<()> {
    let window = |name: &str| {
        view.volume_claim(name)?
            .replication
            .standby
            .as_ref()?
            .window
    };
    let name = volume.claimable_name(1).unwrap_or_default();
    let users = view.volume_users(&name);
    let mut others = users.iter().filter_map(|id| view.service(id));
    let owner =
        others.find(|it| it.name() != volume.spec.annotations.name && standbys::has_label(it));
    let Some((owner, window)) = owner.zip(window(&name)) else {
        return Ok(());
    };
    standbys::check_fence(view, volume.spec, window).map_err(|why| {
        Error::conflict(format!(
            "this would end the failover of volume {name}, which service {} asks for: {why}",
            owner.name()
        ))
    })
}

/// Warns of the ways in which claims make a service differ from what its spec suggests.
fn claim_warnings(view: &Store, spec: &ServiceSpec) -> Vec<String> {
    let ServiceMode::Replicated { replicas } = spec.mode else {
        return Vec::new();
    };
    let bound = Volume::all(spec).filter(|it| it.mount.is_some() && it.claimable_name(1).is_some());
    let warning = |volume: Volume<'_>| {
        let (name, has_asked) = (volume.name, settings::has_one_home(volume.places()));
        let is_own = volume.is_written() && (replicas <= 1 || has_asked);
        match view.volume_claim(name) {
            Some(claim) if claim.binds() && replicas > 1 && !has_asked => Some(format!(
                "all replicas run on {}, where volume {name} is; for a volume on each node set the label {SCOPE}=node",
                node_name(view, &claim.node),
            )),
            Some(claim) if !claim.binds() && is_own => Some(format!(
                "volume {name} has no home, so a task on another node finds other data; choose one with `wsw volume claim`"
            )),
            _ => None,
        }
    };
    bound.filter_map(warning).collect()
}

/// Describes the volumes that the replicas of a service split among their nodes, or share.
fn sharing_warnings(view: &Store, spec: &ServiceSpec) -> Vec<String> {
    let mut all = Vec::new();
    for volume in
        Volume::all(spec).filter(|it| it.is_written() && !settings::is_per_node(it.places()))
    {
        if volume.is_split(view) {
            all.push(format!(
                "each node has its own volume {}, so the replicas do not share its files; set the label {SCOPE} to cluster for one volume, or to node to confirm this",
                volume.name
            ));
        } else if volume.is_shared()
            && settings::has_one_home(volume.places())
            && !volume.has_copies(view)
        {
            all.push(format!(
                "all replicas run on one node and write to volume {}, as with Compose; a database needs a single replica",
                volume.name
            ));
        }
    }
    all
}

/// Refuses the removal of a secret that scheduled backups need.
pub(super) fn check_unused(view: &Store, payload: &Payload) -> Result<()> {
    let services = view
        .services()
        .filter(|it| payload.kind == PayloadKind::Secret && backups::has_labels(it));
    for service in services {
        let needs = |volume: Volume<'_>| {
            let backups = BackupSettings::read(&volume.places());
            let secret = backups.secret.filter(|_| backups.schedule.is_some());
            secret.is_some_and(|name| {
                backups::secret_name(view, &service.spec, name) == payload.name()
            })
        };
        if Volume::all(&service.spec).any(needs) {
            return Err(crate::refusal::invalid(format!(
                "secret '{}' is in use by the backups of service {}",
                payload.name(),
                service.name()
            )));
        }
    }
    Ok(())
}

/// Refuses the labels of standbys, and to end all claims while volumes have a standby, or are backed up by a schedule.
pub(crate) fn check_cluster(view: &Store, spec: &ClusterSpec) -> Result<()> {
    let known = view.cluster().map(|it| &it.spec.annotations.labels);
    let is_new = |name: &&str| {
        let value = spec.annotations.labels.get(*name);
        value.is_some() && value != known.and_then(|known| known.get(*name))
    };
    if let Some(name) = [STANDBY, STANDBY_APART, STANDBY_PAUSE, FAILOVER]
        .into_iter()
        .find(is_new)
    {
        return Err(labels::refused(
            name,
            "it has no effect on a swarm; give it to a volume or a service",
        ));
    }
    if !settings::is_per_node([&spec.annotations.labels]) {
        return Ok(());
    }
    if let Some(claim) = view.replicated_volumes().next() {
        return Err(Error::conflict(format!(
            "the scope node would end the standby of volume {}; remove the label {STANDBY} first",
            claim.name
        )));
    }
    let mut all = backups::configured(view).into_iter();
    match all.find(|(_, it)| it.settings.schedule.is_some()) {
        Some((name, it)) => {
            let owner = it.service(view).filter(|it| backups::has_labels(it));
            let first = owner.map_or_else(
                || "end the swarm's with --backup-to off".to_owned(),
                |it| format!("remove the label {BACKUP} from service {}", it.name()),
            );
            Err(Error::conflict(format!(
                "the scope node would end the backups of volume {name}; {first} first"
            )))
        }
        None => Ok(()),
    }
}
