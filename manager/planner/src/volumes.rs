//! Volumes that tasks name, and the claims that bind them.
//!
//! Owns: the rules for both, for the planner, API writes and readers. A claim binds every task that
//! mounts a plain volume of its name, unless the service is global or has the scope `node`.
//! Never: changes a claim (`plan/claims.rs`, `control/volume.rs`).

use crate::{Store, access, anonymous, kept, strays};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::access::{Kind, Name};
use wsw_api::api_socket::DOCKER_PATHS;
use wsw_api::feature::Feature;
use wsw_api::host_labels;
use wsw_api::labels;
use wsw_api::local_data::NameDigest;
use wsw_api::object::{NodeState, Service, Template};
use wsw_api::placeholders::Fields;
use wsw_api::spec::{
    Annotations, Availability, ContainerSpec, Mount, MountKind, ServiceMode, ServiceSpec,
};
use wsw_api::volume::data::Data;
use wsw_api::volume::settings::BackupSettings;
use wsw_api::volume::{ClaimState, Kinship, VolumeClaim, WantedImage, settings};
use wsw_api::{DesiredState, NodeId, ServiceId, Task, TaskId, TaskState};

/// The volumes of a service's tasks with one template.
#[derive(Clone, Copy)]
pub struct Mounted<'a> {
    view: &'a Store,
    service: &'a Service,
    template: &'a Template,
}

/// A volume of a template.
#[derive(Clone, Copy)]
struct Source<'a> {
    /// With its placeholders.
    name: &'a str,
    writes: bool,
    /// All replicas are to share it.
    has_one_home: bool,
}

impl<'a> Mounted<'a> {
    /// Volumes of new tasks; none if no claim can bind them.
    pub fn of_service(view: &'a Store, service: &'a Service) -> Option<Self> {
        Self::new(view, service, service.template)
    }

    /// Volumes of an existing task; none if no claim can bind it.
    pub fn of_task(view: &'a Store, task: &Task) -> Option<Self> {
        Self::new(view, view.service(&task.service)?, task.template)
    }

    fn new(view: &'a Store, service: &'a Service, version: u64) -> Option<Self> {
        let mounted = Self {
            view,
            service,
            template: view.template(&service.id, version)?,
        };
        let has_any = mounted.sources().next().is_some() || mounted.has_anonymous();
        (has_any && !service.spec.mode.is_global() && view.claims_volumes()).then_some(mounted)
    }

    /// Volumes that claims can bind.
    fn sources(self) -> impl Iterator<Item = Source<'a>> {
        let (container, spec) = (&self.template.spec.container, &self.service.spec);
        let labels = &spec.annotations.labels;
        let mounts = container
            .mounts
            .iter()
            .filter(|mount| mount.is_plain_volume());
        // The scope is that of the current spec, since a change of it replaces no task.
        let mounts = mounts.map(move |mount| {
            let mut current = spec.task.container.mounts.iter();
            let current = current.find(|current| current.source == mount.source);
            let own = current.unwrap_or(mount).labels();
            (mount.source.as_str(), !mount.read_only, own)
        });
        let stores = labels::volumes(&container.labels).map(|(_, name)| (name, true, None));
        // A store of which each node had its own would give wrong results.
        let is_store = move |name| {
            labels::volumes(&container.labels).any(|(_, own)| own == name)
                && self.view.knows(Feature::UnnamedData)
        };
        mounts.chain(stores).filter_map(move |(name, writes, own)| {
            let places = || own.into_iter().chain([labels]);
            (!settings::is_per_node(places())).then(|| Source {
                name,
                writes,
                has_one_home: (settings::has_one_home(places()) || is_store(name))
                    && self.view.knows(Feature::KeptData),
            })
        })
    }

    /// Name of a slot's volume; none if it depends on node or task.
    fn name(self, source: Source<'_>, slot: u32) -> Option<String> {
        slot_name(
            self.service.id,
            &self.template.annotations,
            source.name,
            slot,
        )
    }

    /// True if each slot has a volume of its own by this source.
    fn is_per_slot(self, source: Source<'_>, slot: u32) -> bool {
        self.name(source, slot) != self.name(source, slot.wrapping_add(1))
    }

    /// True if slots have volumes of their own.
    pub(crate) fn has_slot_volumes(self) -> bool {
        self.has_anonymous() || self.sources().any(|source| self.is_per_slot(source, 1))
    }

    fn has_anonymous(self) -> bool {
        let mut all = anonymous::claims(self.view, self.service, None);
        all.next().is_some()
    }

    /// Names of a slot's volumes.
    pub fn names(self, slot: u32) -> impl Iterator<Item = String> {
        let anonymous = anonymous::claims(self.view, self.service, Some(slot));
        self.named(slot)
            .chain(anonymous.map(|claim| claim.name.clone()))
    }

    /// Those of them that the template names.
    pub(crate) fn named(self, slot: u32) -> impl Iterator<Item = String> {
        self.sources()
            .filter_map(move |source| self.name(source, slot))
    }

    /// Claims that bind a slot's tasks.
    pub fn claims(self, slot: u32) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        self.names(slot)
            .filter_map(move |name| self.view.volume_claim(&name))
            .filter(|claim| claim.binds())
    }

    /// Volumes that a slot claims if nothing else has: the writable ones that no other slot names, and
    /// those that the slots are to share.
    pub fn claimable(self, slot: u32) -> impl Iterator<Item = String> {
        let is_alone = self.slot_count() <= 1;
        let claimable = self.sources().filter(move |source| {
            source.writes && (is_alone || source.has_one_home || self.is_per_slot(*source, slot))
        });
        claimable.filter_map(move |source| self.name(source, slot))
    }

    /// Claimable volumes that a slot shares with others.
    pub(crate) fn shared(self, slot: u32) -> impl Iterator<Item = String> {
        let has_others = self.slot_count() > 1;
        let shared = self.sources().filter(move |source| {
            has_others && source.writes && source.has_one_home && !self.is_per_slot(*source, slot)
        });
        shared.filter_map(move |source| self.name(source, slot))
    }

    fn slot_count(self) -> u64 {
        match self.service.spec.mode {
            ServiceMode::ReplicatedJob {
                total_completions, ..
            } => total_completions,
            _ => self.view.replicas(self.service),
        }
    }

    /// True if a drain moves the volumes of a slot: they stay together, so one label suffices.
    pub fn moves_on_drain(self) -> bool {
        let (spec, cluster) = (&self.service.spec, self.view.cluster());
        let swarm = cluster.map(|cluster| &cluster.spec.annotations.labels);
        if !access::steers(self.view, spec) {
            return settings::moves_on_drain(swarm);
        }
        let around = || [&spec.annotations.labels].into_iter().chain(swarm);
        let mut mounts = spec
            .task
            .container
            .mounts
            .iter()
            .filter(|mount| mount.is_plain_volume());
        let has_store = labels::volumes(&spec.task.container.labels)
            .next()
            .is_some();
        ((has_store || self.has_anonymous()) && settings::moves_on_drain(around()))
            || mounts
                .any(|mount| settings::moves_on_drain(mount.labels().into_iter().chain(around())))
    }

    /// Claims of a slot, each with its settings for backups. Those that it only shares have their owner's.
    pub(crate) fn backups(
        self,
        slot: u32,
    ) -> impl Iterator<Item = (&'a Arc<VolumeClaim>, BackupSettings<'a>)> {
        let swarm = self.view.backup_settings();
        let is_own = move |claim: &VolumeClaim| {
            let name = Name::new(Kind::Volume, claim.name.as_str());
            !access::is_borrowed(self.view, &self.service.spec, &name)
        };
        (self.labelled(slot))
            .filter(move |(claim, _)| is_own(claim))
            .map(move |(claim, places)| (claim, BackupSettings::read(&places).within(&swarm)))
    }

    /// Claims of a slot, each with the labels of its mount and of the service.
    pub(crate) fn labelled(
        self,
        slot: u32,
    ) -> impl Iterator<Item = (&'a Arc<VolumeClaim>, Vec<&'a labels::Labels>)> {
        let spec = &self.service.spec;
        let named = self.sources().filter_map(move |source| {
            let claim = self.view.volume_claim(&self.name(source, slot)?)?;
            let mut mounts = spec.task.container.mounts.iter();
            let own = mounts.find(|mount| mount.source == source.name);
            let places = own.and_then(Mount::labels).into_iter();
            let places: Vec<_> = places.chain([&spec.annotations.labels]).collect();
            claim.binds().then_some((claim, places))
        });
        let anonymous = anonymous::claims(self.view, self.service, Some(slot));
        let anonymous = anonymous.filter(|claim| claim.binds());
        named.chain(anonymous.map(|claim| (claim, vec![&spec.annotations.labels])))
    }

    /// Slots that have tasks, and the first one.
    pub fn slots(self) -> BTreeSet<u32> {
        let tasks = self.view.tasks_of_service(&self.service.id);
        tasks.map(|task| task.slot).chain([1]).collect()
    }
}

/// Replaces the placeholders in the name of a slot's volume; none if it depends on node or task.
pub(crate) fn slot_name(
    service: ServiceId,
    annotations: &Annotations,
    source: &str,
    slot: u32,
) -> Option<String> {
    // Node and task get made-up values, which differ with `sample`.
    let expand = |sample: u8, text: &str| {
        let fields = Fields {
            service,
            service_name: &annotations.name,
            service_labels: &annotations.labels,
            node: NodeId::from_bytes([sample; 16]),
            hostname: text,
            architecture: text,
            task: TaskId::from_bytes([sample; 16]),
            slot,
        };
        fields.expand(source).ok()
    };
    let name = expand(0, "a")?;
    (name == source || expand(1, "b")? == name).then_some(name)
}

/// Returns the paths and the volumes without a home that a slot writes to.
pub(crate) fn written_locally(
    view: &Store,
    service: &Service,
    slot: u32,
) -> Vec<(NameDigest, Data)> {
    let uses = kept::uses(&service.spec).into_iter();
    let written = uses.filter(|it| it.writes && !it.is_per_node);
    let local = written.filter_map(|it| {
        let name = slot_name(service.id, &service.spec.annotations, it.data.name(), slot)?;
        let has_home = || view.volume_claim(&name).is_some_and(|claim| claim.binds());
        match it.data {
            Data::Path(_) => Some(Data::Path(name)),
            Data::Volume(_) if !has_home() => Some(Data::Volume(name)),
            _ => None,
        }
    });
    local.map(|it| (NameDigest::of(it.name()), it)).collect()
}

/// Returns the claim that keeps a task and its successors on the task's node.
pub fn anchor<'a>(view: &'a Store, task: &Task) -> Option<&'a Arc<VolumeClaim>> {
    let next = Mounted::of_service(view, view.service(&task.service)?)?;
    let mut own = Mounted::of_task(view, task)?.claims(task.slot);
    own.find(|claim| {
        Some(claim.node) == task.node && next.names(task.slot).any(|name| name == claim.name)
    })
}

/// True if the task runs on although its node is drained, because its volumes are to move first.
pub(crate) fn awaits_move(view: &Store, task: &Task) -> bool {
    let mounted = view
        .service(&task.service)
        .and_then(|service| Mounted::of_service(view, service));
    anchor(view, task).is_some_and(|claim| {
        claim.moving.is_some()
            || (claim.state == ClaimState::Confirmed
                && mounted.is_some_and(Mounted::moves_on_drain))
    })
}

/// True if a task mounts a claimed volume.
pub(crate) fn has_claims(view: &Store, task: &Task) -> bool {
    Mounted::of_task(view, task).is_some_and(|mounted| mounted.claims(task.slot).next().is_some())
}

/// True if a volume of the task has its home on another node now, or is about to, or if the task would
/// start on an outdated copy.
pub fn is_displaced(view: &Store, task: &Task) -> bool {
    Mounted::of_task(view, task).is_some_and(|mounted| {
        let mut claims = mounted.claims(task.slot);
        claims.any(|claim| {
            claim.is_fenced()
                || (claim.state != ClaimState::Reserved && Some(claim.node) != task.node)
                || (task.status.state < TaskState::Running && view.is_outdated(claim))
        })
    })
}

/// Name of a node in messages.
pub fn node_name(view: &Store, id: &NodeId) -> String {
    let hostname = view.node(id).map(|node| &node.description.hostname);
    (hostname.filter(|name| !name.is_empty()).cloned()).unwrap_or_else(|| id.to_string())
}

/// Returns the reason why a restored swarm cannot tell yet where a volume is.
pub(crate) fn awaited(view: &Store, name: &str) -> Option<String> {
    let is_chosen = view.volume_claim(name).is_some_and(|claim| claim.is_chosen);
    let id = view.awaited_nodes().get_min().filter(|_| !is_chosen)?;
    let node = node_name(view, id);
    let reason = format!(
        "the swarm was restored, and {node} has not said yet whether it has a newer copy of volume {name}"
    );
    Some(match view.is_down(id) {
        true => format!(
            "{reason}; start that node or remove it, or choose the volume's home with `wsw volume claim`"
        ),
        false => reason,
    })
}

/// Returns the reason why no task can start on a volume's home.
pub fn obstacle(view: &Store, claim: &VolumeClaim) -> Option<String> {
    let (name, home) = (&claim.name, node_name(view, &claim.node));
    if let Some(moving) = claim.moving.as_ref().filter(|_| claim.is_fenced()) {
        return Some(format!(
            "volume {name} is moving to {}",
            node_name(view, &moving.to)
        ));
    }
    let promoting = claim.replication.protection.is_promoting();
    if let Some(standby) = claim.replication.node().filter(|_| promoting) {
        let standby = node_name(view, &standby);
        return Some(format!("volume {name} is failing over to {standby}"));
    }
    let stray = strays::best(view, claim);
    if let Some(newer @ (_, Kinship::Newer)) = stray {
        let offer = strays::offer(view, name, newer);
        return Some(format!("the claim of volume {name} is outdated; {offer}"));
    }
    if let Some(why) = awaited(view, name) {
        return Some(why);
    }
    let (node, has_standby) = (
        view.node(&claim.node),
        view.standby_with_copy(claim).is_some(),
    );
    let stray = stray.filter(|(_, kinship)| !has_standby || *kinship >= Kinship::Same);
    let why = match node.map(|node| (node.status.state, node.spec.availability)) {
        None if stray.is_some() => "was removed",
        None if has_standby => "was removed; use its standby with `wsw volume promote`",
        None => "was removed; choose another node with `wsw volume claim`",
        Some((NodeState::Down, _)) if has_standby => {
            "is down; if it stays off, use its standby with `wsw volume promote`"
        }
        Some((NodeState::Down, _)) => "is down",
        Some((_, Availability::Drain)) => "is drained",
        Some((_, Availability::Pause)) => "is paused",
        Some((NodeState::Unknown | NodeState::Disconnected, _)) => "is not connected",
        Some(_)
            if claim.state == ClaimState::Lost
                && let Some(path) = &claim.path =>
        {
            return Some(format!(
                "path {} on {home} lacks its files; mount its disk or put them back, or else get their last backup with `wsw volume restore {name}`",
                path.source
            ));
        }
        Some(_) if claim.state == ClaimState::Lost && has_standby => {
            "has lost it; use its standby with `wsw volume promote`"
        }
        Some(_) if claim.state == ClaimState::Lost && stray.is_some() => "does not have it",
        Some(_) if claim.state == ClaimState::Lost && claim.backups.last.is_some() => {
            "has lost it; get its last backup with `wsw volume restore`"
        }
        Some(_) if claim.state == ClaimState::Lost => {
            "has lost it; restore its directory, or accept the loss with `wsw volume claim`"
        }
        Some(_) => return None,
    };
    let reason = format!("volume {name} is on {home}, which {why}");
    // A home that still has the data is not to be given up for a worse copy.
    let is_gone = node.is_none() || claim.state == ClaimState::Lost;
    Some(match stray {
        Some(stray) if is_gone || stray.1 == Kinship::Same => {
            format!("{reason}; {}", strays::offer(view, name, stray))
        }
        _ => reason,
    })
}

/// Images of the services that have a task to run on a volume; with `all`, also of those that have none now.
pub(crate) fn images(
    view: &Store,
    volume: &str,
    all: bool,
    is_confined: fn(&Store, &ServiceSpec) -> bool,
) -> Vec<WantedImage> {
    let wanted = view.volume_users(volume).into_iter().filter_map(|id| {
        let service = view.service(&id).filter(|it| !it.pending_delete)?;
        let mounted = Mounted::of_service(view, service)?;
        let mut tasks = view.tasks_of_service(&service.id);
        let auth = view.registry_auth(&service.id);
        let names = |slot| mounted.names(slot).any(|name| name == volume);
        ((all && names(1)) || tasks.any(|task| (all || task.is_runnable()) && names(task.slot)))
            .then(|| WantedImage {
                name: mounted.template.spec.container.image.clone(),
                auth: auth.and_then(|row| row.current),
                from_home: is_confined(view, &service.spec).then_some(id),
                paths: needed_paths(&mounted.template.spec.container),
            })
    });
    wanted.collect()
}

/// Returns the paths of a node without which a task does not start there, or starts on an empty directory.
fn needed_paths(container: &ContainerSpec) -> Vec<String> {
    let binds = container
        .mounts
        .iter()
        .filter(|it| it.kind == MountKind::Bind);
    let mut host = wsw_api::standalone::HostOptions::default();
    // The labels were checked when they were written.
    let _ = host_labels::apply(&container.labels, &mut host, &mut Default::default());
    let devices = host.devices.into_iter().map(|it| it.path);
    let paths = binds.map(|it| it.source.clone()).chain(devices);
    // The node finds its own socket, and fills in placeholders.
    let is_literal = |path: &String| !DOCKER_PATHS.contains(&path.as_str()) && !path.contains("{{");
    paths.filter(is_literal).collect()
}

/// Use of one volume by the services that claims can bind.
#[derive(Debug, Default)]
pub struct Use {
    /// Services whose specs name it.
    pub services: BTreeSet<ServiceId>,
    /// Nodes of tasks that have not terminated.
    pub(crate) live: BTreeSet<NodeId>,
    /// Nodes on which a slot has used it last.
    pub(crate) copies: BTreeSet<NodeId>,
}

/// Uses of volumes. The tasks of a service are read when one of its volumes is first asked for.
pub struct Uses<'a> {
    view: &'a Store,
    read: BTreeSet<ServiceId>,
    by_name: BTreeMap<String, Use>,
}

impl<'a> Uses<'a> {
    pub fn new(view: &'a Store) -> Self {
        let (read, by_name) = Default::default();
        Self {
            view,
            read,
            by_name,
        }
    }

    pub fn of(&mut self, name: &str) -> &Use {
        for id in self.view.volume_users(name) {
            if let Some(service) = self.view.service(&id).filter(|_| self.read.insert(id)) {
                self.add(service);
            }
        }
        self.by_name.entry(name.to_owned()).or_default()
    }

    fn add(&mut self, service: &Service) {
        let (view, uses) = (self.view, &mut self.by_name);
        let Some(mounted) = Mounted::of_service(view, service) else {
            return;
        };
        if !service.pending_delete {
            for name in mounted
                .slots()
                .into_iter()
                .flat_map(|slot| mounted.names(slot))
            {
                uses.entry(name).or_default().services.insert(service.id);
            }
        }
        let tasks: Vec<&Arc<Task>> = view.tasks_of_service(&service.id).collect();
        for slot in tasks.chunk_by(|a, b| a.slot == b.slot) {
            let last = last_user(slot);
            for task in slot.iter().filter(|task| task.is_placed()) {
                let (is_live, is_last) = (task.status.state.is_live(), last == Some(task.id));
                let node = task.node.filter(|node| view.node(node).is_some());
                let mounted = Mounted::of_task(view, task).filter(|_| is_live || is_last);
                for name in mounted.into_iter().flat_map(|own| own.names(task.slot)) {
                    let found = uses.entry(name).or_default();
                    found.live.extend(node.filter(|_| is_live));
                    found.copies.extend(node.filter(|_| is_last));
                }
            }
        }
    }
}

/// Extends some claims by those that share a service with them, until there are no more. Also returns these
/// services.
pub(crate) fn connected<'a>(
    view: &'a Store,
    mut open: Vec<&'a str>,
) -> (BTreeSet<&'a str>, BTreeSet<ServiceId>) {
    let (mut claims, mut services) = (BTreeSet::new(), BTreeSet::new());
    while let Some(name) = open.pop() {
        if claims.insert(name) {
            let users = view.volume_users(name).into_iter();
            let new = users.filter(|id| services.insert(*id));
            open.extend(new.flat_map(|id| view.claims_named_by(id)));
        }
    }
    (claims, services)
}

/// Returns the task of each slot that has the newest data.
pub(crate) fn last_users<'a>(view: &'a Store, service: &Service) -> Vec<&'a Arc<Task>> {
    let tasks: Vec<&Arc<Task>> = view.tasks_of_service(&service.id).collect();
    let slots = tasks.chunk_by(|a, b| a.slot == b.slot);
    slots
        .filter_map(|slot| view.task(&last_user(slot)?))
        .collect()
}

pub(crate) fn has_run(task: &Task) -> bool {
    let state = task.status.state;
    task.running_at.is_some()
        || state == TaskState::Running
        || (task.status.exit_code.is_some() && state != TaskState::Rejected)
}

/// Task of a slot that has the newest data: the wanted one, or else the last one that ran.
pub(crate) fn last_user(slot: &[&Arc<Task>]) -> Option<TaskId> {
    let users = slot.iter().filter(|task| {
        task.is_placed()
            && task.desired != DesiredState::Remove
            && (task.is_runnable() || has_run(task))
    });
    let last = users.max_by_key(|task| (task.is_runnable(), task.meta.created_at, task.id));
    last.map(|task| task.id)
}
