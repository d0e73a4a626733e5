//! Docker events of services, nodes, networks, secrets, configs and claims, derived from the changes
//! of each applied entry.
//!
//! Owns: the buffer of recent events and the broadcast to subscribers.
//! Invariants: every manager derives the same events from the same entry; an entry that is applied
//! a second time (after the log was reopened) adds none.
//! Never: decides anything, or blocks the state machine: a slow subscriber loses events and
//! receives an error.

#[cfg(test)]
mod tests;

use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::broadcast;
use wsw_api::access::stack_of;
use wsw_api::entry::{Change, Entry};
use wsw_api::event::{Action, Event, Kind, MAX_BACKLOG};
use wsw_api::id::{NetworkId, NodeId, PayloadId, ServiceId};
use wsw_api::network::Network;
use wsw_api::object::{Node, Service, UpdateState, UpdateStatus};
use wsw_api::payload::{Payload, PayloadKind};
use wsw_api::spec::{Annotations, Availability, NodeRole};
use wsw_api::time::Time;
use wsw_api::volume::VolumeClaim;
use wsw_planner::Store;

/// Events kept for `--since`. moby keeps 256, which one stack deployment can exceed.
const MAX_KEPT: usize = MAX_BACKLOG;

#[derive(Default)]
struct Backlog {
    events: VecDeque<Event>,
    /// Index of the last entry that added events.
    last: u64,
}

/// Recent events and the broadcast of new ones.
pub struct Events {
    kept: Mutex<Backlog>,
    sender: broadcast::Sender<Event>,
}

impl Default for Events {
    fn default() -> Self {
        Self {
            kept: Mutex::default(),
            sender: broadcast::Sender::new(MAX_BACKLOG),
        }
    }
}

impl Events {
    /// Returns the kept events from a time on and a receiver for all later ones, without gap or
    /// overlap.
    pub fn subscribe(&self, since: Option<Time>) -> (Vec<Event>, broadcast::Receiver<Event>) {
        let kept = self.kept.lock();
        let past = match since {
            Some(since) => kept
                .events
                .iter()
                .filter(|event| event.time >= since)
                .cloned()
                .collect(),
            None => Vec::new(),
        };
        (past, self.sender.subscribe())
    }

    /// Adds the events of the entry at this index.
    pub fn add(&self, index: u64, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        let mut kept = self.kept.lock();
        if index <= kept.last {
            return;
        }
        kept.last = index;
        for event in events {
            if kept.events.len() == MAX_KEPT {
                kept.events.pop_front();
            }
            kept.events.push_back(event.clone());
            let _nobody_listens = self.sender.send(event);
        }
    }
}

/// A service and its number of replicas in force.
struct ServiceState {
    service: Arc<Service>,
    replicas: u64,
}

impl ServiceState {
    /// Reads the state of a service; none if it is removed, even if its last tasks have not terminated.
    fn read(store: &Store, id: &ServiceId) -> Option<Self> {
        let service = store
            .service(id)
            .filter(|service| !service.pending_delete)?;
        Some(Self {
            service: service.clone(),
            replicas: store.replicas(service),
        })
    }
}

/// The objects named by an entry, as they were before it was applied.
pub struct PriorObjects {
    services: BTreeMap<ServiceId, Option<ServiceState>>,
    nodes: BTreeMap<NodeId, Option<Arc<Node>>>,
    networks: BTreeMap<NetworkId, Option<Arc<Network>>>,
    payloads: BTreeMap<PayloadId, Option<Arc<Payload>>>,
    volumes: BTreeMap<String, Option<Arc<VolumeClaim>>>,
}

impl PriorObjects {
    /// Records the objects that the entry names. Entries with only tasks and statuses cost nothing.
    pub fn before(store: &Store, entry: &Entry) -> Self {
        let mut prior = Self {
            services: BTreeMap::new(),
            nodes: BTreeMap::new(),
            networks: BTreeMap::new(),
            payloads: BTreeMap::new(),
            volumes: BTreeMap::new(),
        };
        for change in &entry.changes {
            match change {
                Change::PutService(service) => prior.service(store, service.id),
                Change::ServiceUpdateStatus { id, .. }
                | Change::RemoveService(id)
                | Change::SetScale { service: id, .. } => prior.service(store, *id),
                Change::PutNode(node) => prior.node(store, node.id),
                Change::NodeStatus { id, .. }
                | Change::NodeDescription { id, .. }
                | Change::RemoveNode(id) => prior.node(store, *id),
                Change::PutNetwork(network) => prior.network(store, network.id),
                Change::RemoveNetwork(id) => prior.network(store, *id),
                Change::PutPayload(payload) => prior.payload(store, payload.id),
                Change::DescribePayload { id, .. } | Change::RemovePayload(id) => {
                    prior.payload(store, *id)
                }
                Change::PutVolumeClaim(claim) => prior.volume(store, &claim.name),
                Change::VolumeReports { rows, .. } => {
                    rows.iter().for_each(|row| prior.volume(store, &row.name));
                }
                _ => {}
            }
        }
        prior
    }

    fn service(&mut self, store: &Store, id: ServiceId) {
        self.services
            .entry(id)
            .or_insert_with(|| ServiceState::read(store, &id));
    }

    fn node(&mut self, store: &Store, id: NodeId) {
        self.nodes
            .entry(id)
            .or_insert_with(|| store.node(&id).cloned());
    }

    fn network(&mut self, store: &Store, id: NetworkId) {
        self.networks
            .entry(id)
            .or_insert_with(|| store.network(&id).cloned());
    }

    fn payload(&mut self, store: &Store, id: PayloadId) {
        self.payloads
            .entry(id)
            .or_insert_with(|| store.payload(&id).cloned());
    }

    fn volume(&mut self, store: &Store, name: &str) {
        self.volumes
            .insert(name.to_owned(), store.volume_claim(name).cloned());
    }

    /// Compares the objects with the state after the entry and returns the resulting events.
    pub fn events(&self, store: &Store, entry: &Entry) -> Vec<Event> {
        let services = self.services.iter().filter_map(|(id, old)| {
            let new = ServiceState::read(store, id);
            let parts = service_event(*id, old.as_ref(), new.as_ref(), scale_reason(entry, id))?;
            Some((
                parts,
                stack(&old.as_ref().or(new.as_ref())?.service.spec.annotations),
            ))
        });
        let nodes = self.nodes.iter().filter_map(|(id, old)| {
            Some((
                node_event(*id, old.as_deref(), store.node(id).map(|new| &**new))?,
                None,
            ))
        });
        let event = |((kind, action, id, attributes), stack)| Event {
            time: entry.time,
            kind,
            action,
            id,
            detail: String::new(),
            attributes,
            stack,
        };
        let networks = self.networks.iter().filter_map(|(id, old)| {
            let (old, new) = (old.as_deref(), store.network(id).map(|new| &**new));
            Some((
                network_event(*id, old, new)?,
                stack(&old.or(new)?.spec.annotations),
            ))
        });
        let payloads = self.payloads.iter().filter_map(|(id, old)| {
            let (old, new) = (old.as_deref(), store.payload(id).map(|new| &**new));
            Some((
                payload_event(*id, old, new)?,
                stack(&old.or(new)?.spec.annotations),
            ))
        });
        let objects = services.chain(nodes).chain(networks).chain(payloads);
        let volumes = self.volumes.iter().filter_map(|(name, old)| {
            Some(volume_events(
                old.as_deref()?,
                store.volume_claim(name)?,
                entry.time,
            ))
        });
        objects.map(event).chain(volumes.flatten()).collect()
    }
}

fn stack(annotations: &Annotations) -> Option<String> {
    stack_of(&annotations.labels).map(str::to_owned)
}

/// Derives the events about a volume's backups, moves and restores.
fn volume_events(before: &VolumeClaim, claim: &VolumeClaim, time: Time) -> Vec<Event> {
    let (old, new) = (&before.backups, &claim.backups);
    let succeeded = new.last.as_ref().filter(|_| new.last != old.last);
    let failed = new.failure.as_ref().filter(|_| new.failure != old.failure);
    let backups = [
        succeeded.map(|(_, last)| ("succeeded", Some(("snapshot", &last.id)))),
        failed.map(|failure| ("failed", Some(("error", &failure.reason)))),
        (new.is_overdue && !old.is_overdue).then_some(("overdue", None)),
    ];
    let moved = match (&before.moving, &claim.moving, &claim.failed_move) {
        (None, Some(_), _) => Some(("started", None)),
        (Some(_), None, Some(failure)) => Some(("failed", Some(("error", &failure.reason)))),
        (Some(_), None, None) => Some(("succeeded", None)),
        _ => None,
    };
    let steps = backups.into_iter().flatten().map(|it| (Action::Backup, it));
    let steps = steps.chain(moved.map(|it| (Action::Move, it)));
    let events = steps.map(|(action, (detail, attribute))| Event {
        time,
        kind: Kind::Volume,
        action,
        id: claim.name.clone(),
        detail: detail.to_owned(),
        stack: None,
        attributes: (attribute.into_iter())
            .map(|(name, value)| (name.to_owned(), value.clone()))
            .collect(),
    });
    events.collect()
}

type Attributes = BTreeMap<String, String>;
type EventParts = (Kind, Action, String, Attributes);

/// Reason of a number of replicas that the entry sets because of the load.
fn scale_reason<'a>(entry: &'a Entry, id: &ServiceId) -> Option<&'a str> {
    entry.changes.iter().find_map(|change| match change {
        Change::SetScale {
            service,
            scale: Some(scale),
        } if service == id && !scale.is_manual => Some(&*scale.reason),
        _ => None,
    })
}

/// Derives a service's event.
fn service_event(
    id: ServiceId,
    old: Option<&ServiceState>,
    new: Option<&ServiceState>,
    reason: Option<&str>,
) -> Option<EventParts> {
    let name = |state: &ServiceState| {
        Attributes::from([("name".to_owned(), state.service.name().to_owned())])
    };
    let (action, attributes) = match (old, new) {
        (None, None) => return None,
        (None, Some(new)) => (Action::Create, name(new)),
        (Some(old), None) => (Action::Remove, name(old)),
        (Some(old), Some(new)) => {
            let mut attributes = name(new);
            differ(&mut attributes, "replicas", old.replicas, new.replicas);
            if let Some(reason) = reason.filter(|_| old.replicas != new.replicas) {
                attributes.insert("reason".to_owned(), reason.to_owned());
            }
            let (old, new) = (&old.service, &new.service);
            differ(
                &mut attributes,
                "image",
                &old.spec.task.container.image,
                &new.spec.task.container.image,
            );
            differ(&mut attributes, "name", old.name(), new.name());
            let [old_state, new_state] =
                [old, new].map(|service| service.update_status.as_ref().map_or("", update_state));
            differ(&mut attributes, "updatestate", old_state, new_state);
            let changed = old.spec != new.spec || attributes.len() > 1;
            changed.then_some(())?;
            (Action::Update, attributes)
        }
    };
    Some((Kind::Service, action, id.to_string(), attributes))
}

/// Derives a network's event. Networks are created and removed, never changed.
fn network_event(
    id: NetworkId,
    old: Option<&Network>,
    new: Option<&Network>,
) -> Option<EventParts> {
    let (action, network) = match (old, new) {
        (None, Some(new)) => (Action::Create, new),
        (Some(old), None) => (Action::Remove, old),
        _ => return None,
    };
    let attributes = Attributes::from([
        ("name".to_owned(), network.name().to_owned()),
        ("type".to_owned(), network.spec.driver.clone()),
    ]);
    Some((Kind::Network, action, id.to_string(), attributes))
}

/// Derives the event of a secret or config. The end of a rollover is none.
fn payload_event(
    id: PayloadId,
    old: Option<&Payload>,
    new: Option<&Payload>,
) -> Option<EventParts> {
    let (action, payload) = match (old, new) {
        (None, None) => return None,
        (None, Some(new)) => (Action::Create, new),
        (Some(old), None) => (Action::Remove, old),
        (Some(old), Some(new)) => {
            let is_changed = old.spec.annotations != new.spec.annotations;
            is_changed.then_some((Action::Update, new))?
        }
    };
    let kind = match payload.kind {
        PayloadKind::Secret => Kind::Secret,
        PayloadKind::Config => Kind::Config,
    };
    let attributes = Attributes::from([("name".to_owned(), payload.name().to_owned())]);
    Some((kind, action, id.to_string(), attributes))
}

fn node_event(id: NodeId, old: Option<&Node>, new: Option<&Node>) -> Option<EventParts> {
    let name =
        |node: &Node| Attributes::from([("name".to_owned(), node.description.hostname.clone())]);
    let (action, attributes) = match (old, new) {
        (None, None) => return None,
        (None, Some(new)) => (Action::Create, name(new)),
        (Some(old), None) => (Action::Remove, name(old)),
        (Some(old), Some(new)) => {
            let mut attributes = name(new);
            differ(
                &mut attributes,
                "state",
                old.status.state.as_str(),
                new.status.state.as_str(),
            );
            differ(
                &mut attributes,
                "availability",
                availability(old),
                availability(new),
            );
            differ(&mut attributes, "role", role(old), role(new));
            let changed = old.spec != new.spec || attributes.len() > 1;
            changed.then_some(())?;
            (Action::Update, attributes)
        }
    };
    Some((Kind::Node, action, id.to_string(), attributes))
}

/// Adds `<what>.old` and `<what>.new` if the values differ; empty values are left out.
fn differ(attributes: &mut Attributes, what: &str, old: impl ToString, new: impl ToString) {
    let (old, new) = (old.to_string(), new.to_string());
    if old == new {
        return;
    }
    for (side, value) in [("old", old), ("new", new)] {
        if !value.is_empty() {
            attributes.insert(format!("{what}.{side}"), value);
        }
    }
}

fn update_state(status: &UpdateStatus) -> &'static str {
    match status.state {
        UpdateState::Updating => "updating",
        UpdateState::Paused => "paused",
        UpdateState::Completed => "completed",
        UpdateState::RollbackStarted => "rollback_started",
        UpdateState::RollbackPaused => "rollback_paused",
        UpdateState::RollbackCompleted => "rollback_completed",
    }
}

fn availability(node: &Node) -> &'static str {
    match node.spec.availability {
        Availability::Active => "active",
        Availability::Pause => "pause",
        Availability::Drain => "drain",
    }
}

fn role(node: &Node) -> &'static str {
    match node.role() {
        NodeRole::Worker => "worker",
        NodeRole::Manager => "manager",
    }
}
