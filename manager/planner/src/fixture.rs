//! A small cluster for tests: a store, its agenda, a clock and workers. [`objects`] makes what is in
//! it.

mod objects;
pub(crate) mod scale;

pub(crate) use objects::{
    attachments, bytes, cluster, cluster_object, counter, network_spec, node, node_id, payload_id,
    payload_ref, payload_spec, put, service_id, session, spec, task_id,
};

use crate::problems::{Facts, Problems};
use crate::{Draft, Store};
use std::sync::Arc;
use wsw_api::control::{Request, Rollback, Write};
use wsw_api::entry::{ApplyResult, Change, Entry, Outcome};
use wsw_api::feature::{LATEST_LEVEL, announce};
use wsw_api::id::{NetworkId, RequestId, ServiceId};
use wsw_api::object::{Cluster, Node, NodeState, NodeStatus};
use wsw_api::payload::{Payload, PayloadKind};
use wsw_api::spec::ServiceSpec;
use wsw_api::task::{DesiredState, Task, TaskState, TaskStatus};
use wsw_api::time::{SECOND, Time};

/// A small cluster: a store, its agenda, a clock, and workers that carry out their assignments when
/// `work` is called.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) store: Store,
    pub(crate) agenda: crate::Agenda,
    pub(crate) now: Time,
    minted: u64,
}

impl World {
    /// Nodes 1 to `count`, all ready, with sessions.
    pub(crate) fn new(count: u64) -> Self {
        let mut world = Self {
            store: cluster(count),
            agenda: crate::Agenda::new(),
            now: Time(1_000 * SECOND),
            minted: 0,
        };
        world.apply(
            (1..=count)
                .map(|number| Change::NodeSession {
                    id: node_id(number),
                    session: session(number),
                })
                .collect(),
        );
        world
    }

    /// The same in a swarm whose nodes all have the latest feature level.
    pub(crate) fn latest(count: u64) -> Self {
        let mut world = Self::new(count);
        world.apply(vec![Change::PutCluster(Box::new(Cluster {
            feature_level: LATEST_LEVEL,
            ..cluster_object()
        }))]);
        for number in 1..=count {
            world.set_node(number, |node| {
                announce(Arc::make_mut(&mut node.description), LATEST_LEVEL);
            });
        }
        world
    }

    pub(crate) fn mint(&mut self) -> impl FnMut() -> [u8; 16] + '_ {
        || {
            self.minted += 1;
            bytes(9, self.minted)
        }
    }

    /// Applies an entry at the next index and updates the agenda.
    pub(crate) fn commit(&mut self, entry: &Entry) -> ApplyResult {
        let mut touched = crate::ChangeSet::default();
        let applied = self
            .store
            .apply_touching(self.store.index() + 1, entry, &mut touched);
        self.agenda.touch(&touched);
        applied
    }

    pub(crate) fn apply(&mut self, changes: Vec<Change>) {
        let entry = Entry {
            time: self.now,
            changes,
            ..Entry::default()
        };
        assert_eq!(self.commit(&entry), ApplyResult::Done);
    }

    /// Makes one API write through a draft, with the resulting plan.
    pub(crate) fn write(&mut self, write: Write) -> wsw_api::Result<Outcome> {
        let (store, now) = (self.store.clone(), self.now);
        let mut draft = Draft::new(&store, now);
        let mut agenda = std::mem::take(&mut self.agenda);
        let request = Request {
            id: RequestId::from_bytes(bytes(8, self.minted)),
            write,
        };
        self.minted += 1;
        let mut mint = self.mint();
        let answer = draft.write(&request, &mut mint);
        draft.plan(&mut agenda, &mut mint);
        drop(mint);
        self.agenda = agenda;
        for entry in draft.finish() {
            assert_eq!(self.commit(&entry), ApplyResult::Done);
        }
        answer
    }

    /// Creates a service and returns its id.
    pub(crate) fn create(&mut self, spec: ServiceSpec) -> ServiceId {
        match self.write(Write::CreateService {
            spec: Box::new(spec),
        }) {
            Ok(Outcome::ServiceCreated { id, .. }) => id,
            other => panic!("{other:?}"),
        }
    }

    /// Creates a secret with this content and returns it.
    pub(crate) fn create_secret(
        &mut self,
        name: &str,
        data: &str,
        labels: &[(&str, &str)],
    ) -> Arc<Payload> {
        let write = Write::CreatePayload {
            kind: PayloadKind::Secret,
            spec: Box::new(payload_spec(name, data, labels)),
        };
        match self.write(write) {
            Ok(Outcome::PayloadCreated { id }) => self.store.payload(&id).unwrap().clone(),
            other => panic!("{other:?}"),
        }
    }

    /// Creates a service with references to these secrets and returns its id.
    pub(crate) fn create_with(&mut self, name: &str, secrets: &[&Payload]) -> ServiceId {
        let mut spec = spec(name, 1);
        spec.task.container.payloads = secrets
            .iter()
            .map(|secret| payload_ref(secret.kind, secret.id, secret.name()))
            .collect();
        self.create(spec)
    }

    /// Creates an overlay network with these subnets.
    pub(crate) fn create_network(&mut self, name: &str, subnets: &[&str]) -> NetworkId {
        let spec = Box::new(network_spec(name, subnets));
        match self.write(Write::CreateNetwork { spec }) {
            Ok(Outcome::NetworkCreated { id }) => id,
            other => panic!("{other:?}"),
        }
    }

    /// Creates a service in these networks.
    pub(crate) fn create_in(
        &mut self,
        name: &str,
        replicas: u64,
        networks: &[NetworkId],
    ) -> ServiceId {
        let mut spec = spec(name, replicas);
        spec.task.networks = attachments(networks);
        self.create(spec)
    }

    /// Changes a service's spec.
    pub(crate) fn update(&mut self, id: ServiceId, change: impl FnOnce(&mut ServiceSpec)) {
        let old = self.store.service(&id).unwrap();
        let (version, mut spec) = (old.meta.version, (*old.spec).clone());
        change(&mut spec);
        self.write(Write::UpdateService {
            id,
            version,
            spec: Box::new(spec),
            rollback: Rollback::No,
            is_scaling: false,
        })
        .unwrap();
    }

    /// Plans what is due and applies it.
    pub(crate) fn plan(&mut self) -> crate::Plan {
        let dirty = self.agenda.take(self.now);
        let (store, now) = (self.store.clone(), self.now);
        let plan = crate::plan(&store, &dirty, now, &mut self.mint());
        self.agenda.absorb(&plan);
        for piece in &plan.pieces {
            let entry = Entry {
                time: now,
                requests: Vec::new(),
                guards: piece.guards.clone(),
                changes: piece.changes.clone(),
            };
            assert_eq!(self.commit(&entry), ApplyResult::Done);
        }
        plan
    }

    /// The same with the steps of releases, as one round of the leader.
    pub(crate) fn lead(&mut self) {
        let mut draft = Draft::new(&self.store, self.now);
        let mut agenda = std::mem::take(&mut self.agenda);
        draft.plan(&mut agenda, &mut self.mint());
        self.agenda = agenda;
        for entry in draft.finish() {
            assert_eq!(self.commit(&entry), ApplyResult::Done);
        }
    }

    /// Reports the status of every worker: wanted tasks run, others have terminated.
    pub(crate) fn work(&mut self) {
        let tasks: Vec<Arc<Task>> = self.store.tasks().cloned().collect();
        for task in tasks {
            let Some(node) = task.node.and_then(|id| self.store.node(&id)) else {
                continue;
            };
            if node.status.state == NodeState::Down || !task.status.state.is_live() {
                continue;
            }
            let next = match task.desired {
                DesiredState::Ready => TaskState::Ready,
                DesiredState::Running | DesiredState::Complete => TaskState::Running,
                DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
            };
            if task.status.state != next {
                self.say(&task, next);
            }
        }
    }

    /// Reports a worker's status for one task.
    pub(crate) fn say(&mut self, task: &Task, state: TaskState) {
        let Some(node) = task.node else { return };
        let Some(session) = self.store.session(&node) else {
            return;
        };
        let rows = vec![(task.id, TaskStatus::new(state, self.now, state.as_str()))];
        self.apply(vec![Change::Statuses {
            node,
            session,
            rows,
        }]);
    }

    /// Alternates between workers and planner until nothing changes, without advancing the clock.
    pub(crate) fn settle(&mut self) {
        for _ in 0..20 {
            self.work();
            if self.plan().is_empty() && !self.agenda.is_due(self.now) {
                return;
            }
        }
        panic!("does not settle");
    }

    pub(crate) fn node_status(&mut self, number: u64, state: NodeState) {
        let status = NodeStatus {
            state,
            message: String::new(),
            addr: "127.0.0.1".into(),
            goodbye: None,
        };
        self.apply(vec![Change::NodeStatus {
            id: node_id(number),
            status,
        }]);
    }

    pub(crate) fn set_node(&mut self, number: u64, change: impl FnOnce(&mut Node)) {
        let mut node = (**self.store.node(&node_id(number)).unwrap()).clone();
        change(&mut node);
        self.apply(vec![Change::PutNode(Box::new(node))]);
    }

    /// The advice for each problem, with its command.
    pub(crate) fn advice(&self) -> String {
        let facts = Facts {
            now: self.now,
            has_leader: true,
            unreachable: Default::default(),
            failing: None,
            read_certificate: |_| None,
        };
        let all = Problems::of(&self.store, &facts);
        Vec::from_iter(all.iter().map(|it| it.remedy())).join("\n")
    }

    /// Shows the service's tasks, one line each: `slot node desired state [error]`.
    pub(crate) fn show(&self, service: ServiceId) -> String {
        let mut text = String::new();
        let mut tasks: Vec<&Arc<Task>> = self.store.tasks_of_service(&service).collect();
        tasks.sort_by_key(|task| (task.slot, task.node, task.meta.created_at, task.id));
        for task in tasks {
            let node = task.node.map_or("-".to_owned(), |id| {
                self.store
                    .node(&id)
                    .map_or("gone".into(), |node| node.description.hostname.clone())
            });
            let (desired, state) = (task.desired.as_str(), task.status.state.as_str());
            let err = if task.status.err.is_empty() {
                String::new()
            } else {
                format!(" [{}]", task.status.err)
            };
            text.push_str(&format!("{} {node} {desired} {state}{err}\n", task.slot));
        }
        text
    }
}

/// Returns the snapshot of a store after a way through its stored form.
pub fn stored(store: &Store) -> crate::store::Snapshot {
    let (mut bytes, snapshot) = (Vec::new(), store.to_snapshot());
    store.encoding().write(&mut bytes, &snapshot).unwrap();
    crate::encoding::from_slice(&bytes).unwrap()
}
