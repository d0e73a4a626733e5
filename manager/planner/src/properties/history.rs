//! Random histories: steps of users, workers and nodes, and their effect on a small cluster.
//!
//! Invariant: each step is small and made of small numbers, so that a shrunk failure is easy to
//! follow.

use crate::Agenda;
use crate::fixture::scale::{follow_load, scale};
use crate::fixture::{self, World, attachments, node_id, session, spec};
use proptest::prelude::*;
use std::sync::Arc;
use wsw_api::control::{Rollback, Write};
use wsw_api::entry::Change;
use wsw_api::generic::{GenericReservation, GenericResource};
use wsw_api::id::ServiceId;
use wsw_api::network::NetworkAttachment;
use wsw_api::object::NodeState;
use wsw_api::spec::{
    Availability, EndpointMode, FailureAction, PortConfig, PublishMode, RestartCondition,
    ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};
use wsw_api::task::TaskState;
use wsw_api::time::SECOND;

/// One step of a history.
#[derive(Debug, Clone)]
pub(super) enum Step {
    Create(Sketch),
    Scale(u8, u64),
    Update(u8, u64),
    Remove(u8),
    Node(u8, NodeState),
    Availability(u8, Availability),
    Zone(u8, bool),
    /// The node reports this many GiB.
    Memory(u8, u64),
    /// The node reports this many resources, or (above ten) named ones.
    Offer(u8, u64),
    /// Attaches the service to networks, as in [`Sketch::networks`]; with VIPs or without.
    Attach(u8, u8, bool),
    /// Constrains the service to a zone, or removes the constraint.
    Constrain(u8, Option<bool>),
    Rollback(u8),
    /// The replicated service gets a scaling rule with this minimum, and a number by load.
    Follow(u8, u32, u64),
    /// Sets the number of terminated tasks to keep.
    History(i64),
    AddNode,
    RemoveNode(u8),
    /// The nth task terminates in this state.
    End(u8, TaskState),
    /// The nth task reports a status, in any order.
    Say(u8, TaskState),
    /// Another manager leads: the marks and timers of the old one are lost.
    NewLeader,
    Work,
    Pass(u64),
}

/// Spec of a service in small numbers.
#[derive(Debug, Clone)]
pub(super) struct Sketch {
    pub replicas: u64,
    pub mode: Kind,
    pub condition: RestartCondition,
    pub attempts: u64,
    pub window: u64,
    pub delay: u64,
    pub reserve: u64,
    pub max_per_node: u64,
    pub constrained: bool,
    pub host_port: Option<u16>,
    pub spread: u8,
    pub gpus: u64,
    /// One bit for each network.
    pub networks: u8,
    pub update: UpdateConfig,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Replicated,
    Global,
    /// Maximum concurrent tasks.
    Job(u64),
    GlobalJob,
}

fn sketch() -> impl Strategy<Value = Sketch> {
    let condition = prop_oneof![4 => Just(RestartCondition::Any), 1 => Just(RestartCondition::OnFailure), 1 => Just(RestartCondition::None)];
    let policy = (
        condition,
        prop_oneof![2 => Just(0_u64), 1 => 1..3_u64],
        prop_oneof![2 => Just(0_u64), 1 => Just(30_u64)],
        0..3_u64,
    );
    let gpus = prop_oneof![2 => Just(0_u64), 1 => 1..3_u64];
    let placement = (
        prop_oneof![2 => Just(0_u64), 1 => 1..3_u64],
        any::<bool>(),
        prop::option::weighted(0.25, 0..2_u16),
        0..3_u8,
        gpus,
        networks(),
    );
    let config = (
        0..4_u64,
        0..4_u64,
        0..10_u64,
        prop_oneof![Just(0), Just(500_000), Just(1_000_000)],
        prop_oneof![
            Just(FailureAction::Pause),
            Just(FailureAction::Continue),
            Just(FailureAction::Rollback)
        ],
        prop_oneof![Just(UpdateOrder::StopFirst), Just(UpdateOrder::StartFirst)],
    );
    let update = config.prop_map(
        |(parallelism, delay, monitor, max_failure_ratio_ppm, failure_action, order)| {
            UpdateConfig {
                parallelism,
                delay: delay * SECOND,
                monitor: monitor * SECOND,
                max_failure_ratio_ppm,
                failure_action,
                order,
            }
        },
    );
    let mode = prop_oneof![4 => Just(Kind::Replicated), 2 => Just(Kind::Global), 2 => (0..4_u64).prop_map(Kind::Job), 1 => Just(Kind::GlobalJob)];
    (0..7_u64, mode, policy, 0..3_u64, placement, update).prop_map(
        |(
            replicas,
            mode,
            (condition, attempts, window, delay),
            reserve,
            (max_per_node, constrained, host_port, spread, gpus, networks),
            update,
        )| Sketch {
            replicas,
            mode,
            condition,
            attempts,
            window,
            delay,
            reserve,
            max_per_node,
            constrained,
            host_port,
            spread,
            gpus,
            networks,
            update,
        },
    )
}

fn networks() -> impl Strategy<Value = u8> {
    prop_oneof![2 => Just(0_u8), 1 => 1..4_u8]
}

pub(super) fn steps() -> impl Strategy<Value = Vec<Step>> {
    let state = prop_oneof![
        Just(NodeState::Ready),
        Just(NodeState::Down),
        Just(NodeState::Unknown),
        Just(NodeState::Disconnected)
    ];
    let availability = prop_oneof![
        Just(Availability::Active),
        Just(Availability::Pause),
        Just(Availability::Drain)
    ];
    let end = prop_oneof![
        Just(TaskState::Failed),
        Just(TaskState::Complete),
        Just(TaskState::Rejected),
        Just(TaskState::Shutdown)
    ];
    let reported = prop_oneof![
        Just(TaskState::Accepted),
        Just(TaskState::Preparing),
        Just(TaskState::Ready),
        Just(TaskState::Running),
        Just(TaskState::Failed)
    ];
    let step = prop_oneof![
        3 => sketch().prop_map(Step::Create),
        3 => (any::<u8>(), 0..8_u64).prop_map(|(at, n)| Step::Scale(at, n)),
        2 => (any::<u8>(), 0..4_u64).prop_map(|(at, n)| Step::Update(at, n)),
        1 => any::<u8>().prop_map(Step::Remove),
        3 => (any::<u8>(), state).prop_map(|(at, state)| Step::Node(at, state)),
        3 => (any::<u8>(), availability).prop_map(|(at, availability)| Step::Availability(at, availability)),
        2 => (any::<u8>(), any::<bool>()).prop_map(|(at, east)| Step::Zone(at, east)),
        1 => (any::<u8>(), 1..9_u64).prop_map(|(at, gib)| Step::Memory(at, gib)),
        2 => (any::<u8>(), 0..16_u64).prop_map(|(at, gpus)| Step::Offer(at, gpus)),
        2 => (any::<u8>(), any::<Option<bool>>()).prop_map(|(at, east)| Step::Constrain(at, east)),
        1 => (any::<u8>(), networks(), any::<bool>()).prop_map(|(at, networks, vip)| Step::Attach(at, networks, vip)),
        1 => any::<u8>().prop_map(Step::Rollback),
        2 => (any::<u8>(), 0..3_u32, 0..9_u64).prop_map(|(at, min, n)| Step::Follow(at, min, n)),
        1 => (-1..4_i64).prop_map(Step::History),
        1 => Just(Step::NewLeader),
        3 => (any::<u8>(), reported).prop_map(|(at, state)| Step::Say(at, state)),
        1 => Just(Step::AddNode),
        1 => any::<u8>().prop_map(Step::RemoveNode),
        6 => (any::<u8>(), end).prop_map(|(at, state)| Step::End(at, state)),
        5 => Just(Step::Work),
        4 => (0..90_u64).prop_map(Step::Pass),
    ];
    prop::collection::vec(step, 1..40)
}

impl Sketch {
    fn spec(&self, name: &str) -> ServiceSpec {
        let mut spec = spec(name, self.replicas);
        spec.mode = match self.mode {
            Kind::Replicated => spec.mode,
            Kind::Global => ServiceMode::Global,
            Kind::Job(max_concurrent) => ServiceMode::ReplicatedJob {
                max_concurrent,
                total_completions: self.replicas,
            },
            Kind::GlobalJob => ServiceMode::GlobalJob,
        };
        if !spec.mode.is_job() {
            spec.update = Some(self.update);
            spec.rollback = Some(self.update);
        }
        spec.task.resources.generic = (self.gpus > 0)
            .then(|| GenericReservation {
                kind: "gpu".into(),
                value: self.gpus,
            })
            .into_iter()
            .collect();
        spec.task.restart.condition = self.condition;
        spec.task.restart.max_attempts = self.attempts;
        spec.task.restart.window = self.window * SECOND;
        spec.task.restart.delay = self.delay * SECOND;
        spec.task.resources.reservations.memory_bytes = self.reserve << 30;
        spec.task.placement.max_replicas = if spec.mode.is_global() {
            0
        } else {
            self.max_per_node
        };
        if self.constrained {
            spec.task.placement.constraints = vec!["node.labels.zone==east".into()];
        }
        let levels = ["node.labels.zone", "engine.labels.rack"];
        spec.task.placement.spread = levels
            .iter()
            .take(usize::from(self.spread))
            .map(|level| (*level).to_owned())
            .collect();
        if let Some(port) = self.host_port {
            spec.endpoint.ports = vec![PortConfig {
                target: 80,
                published: 8080 + port,
                mode: PublishMode::Host,
                ..PortConfig::default()
            }];
        }
        spec
    }
}

/// Attachments to the networks whose bit is set.
fn chosen(world: &World, bits: u8) -> Vec<NetworkAttachment> {
    let networks = (0..).zip(world.store.networks());
    let set = networks.filter(|(at, _)| bits & (1 << at) != 0);
    attachments(&set.map(|(_, network)| network.id).collect::<Vec<_>>())
}

fn nth<T: Clone>(items: impl Iterator<Item = T>, at: u8) -> Option<T> {
    let items: Vec<T> = items.collect();
    if items.is_empty() {
        None
    } else {
        items.get(usize::from(at) % items.len()).cloned()
    }
}

/// Makes one step of a user or a worker.
pub(super) fn take(world: &mut World, step: &Step, names: &mut u32) {
    let service = |world: &World, at| nth(world.store.services().map(|service| service.id), at);
    match step {
        Step::Create(sketch) => {
            *names += 1;
            let mut spec = sketch.spec(&format!("s{names}"));
            spec.task.networks = chosen(world, sketch.networks);
            world.create(spec);
        }
        Step::Scale(at, replicas) => {
            if let Some(id) = service(world, *at)
                .filter(|id| !world.store.service(id).unwrap().spec.mode.is_global())
            {
                world.update(id, |spec| match &mut spec.mode {
                    ServiceMode::Replicated { replicas: count }
                    | ServiceMode::ReplicatedJob {
                        total_completions: count,
                        ..
                    } => *count = *replicas,
                    ServiceMode::Global | ServiceMode::GlobalJob => {}
                });
            }
        }
        Step::Update(at, force) => {
            if let Some(id) = service(world, *at) {
                world.update(id, |spec| spec.task.force_update = *force);
            }
        }
        Step::Remove(at) => {
            if let Some(id) = service(world, *at) {
                world.write(Write::RemoveService { id }).unwrap();
            }
        }
        Step::Constrain(at, east) => {
            if let Some(id) = service(world, *at) {
                let constraints = east.map(|east| {
                    format!("node.labels.zone=={}", if east { "east" } else { "west" })
                });
                world.update(id, |spec| {
                    spec.task.placement.constraints = constraints.into_iter().collect()
                });
            }
        }
        Step::Attach(at, networks, vip) => {
            if let Some(id) = service(world, *at) {
                let networks = chosen(world, *networks);
                world.update(id, |spec| {
                    spec.task.networks = networks;
                    spec.endpoint.mode = if *vip {
                        EndpointMode::Vip
                    } else {
                        EndpointMode::DnsRoundRobin
                    };
                });
            }
        }
        Step::Rollback(at) => {
            if let Some(old) = service(world, *at)
                .and_then(|id| world.store.service(&id).cloned())
                .filter(|old| old.previous_spec.is_some())
            {
                let (id, version, spec) = (old.id, old.meta.version, Box::new((*old.spec).clone()));
                world
                    .write(Write::UpdateService {
                        id,
                        version,
                        spec,
                        rollback: Rollback::Previous,
                        is_scaling: false,
                    })
                    .unwrap();
            }
        }
        Step::Follow(at, min, replicas) => {
            if let Some(id) = service(world, *at) {
                follow(world, id, *min, *replicas);
            }
        }
        Step::History(limit) => {
            let mut cluster = world
                .store
                .cluster()
                .map_or_else(fixture::cluster_object, |cluster| (**cluster).clone());
            cluster.spec.task_history_limit = *limit;
            world.apply(vec![Change::PutCluster(Box::new(cluster))]);
        }
        Step::NewLeader => world.agenda = Agenda::new(),
        Step::Say(at, state) => {
            if let Some(task) = nth(
                world
                    .store
                    .tasks()
                    .filter(|task| task.node.is_some())
                    .cloned(),
                *at,
            ) {
                world.say(&task, *state);
            }
        }
        Step::Node(..)
        | Step::Availability(..)
        | Step::Zone(..)
        | Step::Memory(..)
        | Step::Offer(..)
        | Step::AddNode
        | Step::RemoveNode(_) => take_of_node(world, step),
        Step::End(at, state) => {
            if let Some(task) = nth(
                world
                    .store
                    .tasks()
                    .filter(|task| task.node.is_some())
                    .cloned(),
                *at,
            ) {
                world.say(&task, *state);
            }
        }
        Step::Work => world.work(),
        Step::Pass(seconds) => world.now = world.now.after(seconds * SECOND),
    }
}

fn follow(world: &mut World, id: ServiceId, min: u32, replicas: u64) {
    let mode = world.store.service(&id).unwrap().spec.mode;
    if matches!(mode, ServiceMode::Replicated { .. }) {
        world.update(id, |spec| follow_load(spec, min, 7, "inflight=20"));
        let scale = Some(scale(replicas, world.now));
        world.apply(vec![Change::SetScale { service: id, scale }]);
    }
}

/// Steps that change a node, or the number of nodes.
fn take_of_node(world: &mut World, step: &Step) {
    let node = |world: &World, at| nth(world.store.nodes().cloned(), at);
    match step {
        Step::Node(at, state) => {
            if let Some(mut node) = node(world, *at).map(|node| (*node).clone()) {
                node.status.state = *state;
                world.apply(vec![Change::NodeStatus {
                    id: node.id,
                    status: node.status,
                }]);
            }
        }
        Step::Availability(at, availability) => {
            if let Some(mut node) = node(world, *at).map(|node| (*node).clone()) {
                node.spec.availability = *availability;
                world.apply(vec![Change::PutNode(Box::new(node))]);
            }
        }
        Step::Zone(at, east) => {
            if let Some(mut node) = node(world, *at).map(|node| (*node).clone()) {
                node.spec
                    .annotations
                    .labels
                    .insert("zone".into(), if *east { "east" } else { "west" }.into());
                world.apply(vec![Change::PutNode(Box::new(node))]);
            }
        }
        Step::Memory(at, gib) => {
            if let Some(mut node) = node(world, *at).map(|node| (*node).clone()) {
                Arc::make_mut(&mut node.description).resources.memory_bytes = gib << 30;
                world.apply(vec![Change::NodeDescription {
                    id: node.id,
                    description: node.description,
                }]);
            }
        }
        Step::Offer(at, gpus) => {
            if let Some(mut node) = node(world, *at).map(|node| (*node).clone()) {
                Arc::make_mut(&mut node.description).generic = offer(*gpus);
                world.apply(vec![Change::NodeDescription {
                    id: node.id,
                    description: node.description,
                }]);
            }
        }
        Step::AddNode => {
            let number = 10 + world.store.index();
            let session = Change::NodeSession {
                id: node_id(number),
                session: session(number),
            };
            world.apply(vec![
                Change::PutNode(Box::new(fixture::node(number))),
                session,
            ]);
        }
        Step::RemoveNode(at) => {
            if let Some(id) = node(world, *at).map(|node| node.id) {
                world.write(Write::RemoveNode { id, force: true }).unwrap();
            }
        }
        _ => {}
    }
}

pub(super) fn offer(gpus: u64) -> Vec<GenericResource> {
    match gpus.checked_sub(10) {
        None => vec![GenericResource::Discrete {
            kind: "gpu".into(),
            value: gpus,
        }],
        Some(names) => (0..names)
            .map(|n| GenericResource::Named {
                kind: "gpu".into(),
                name: format!("g{n}"),
            })
            .collect(),
    }
}
