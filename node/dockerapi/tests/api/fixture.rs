//! In-memory backend: a store that is changed through `apply`, whose tasks run immediately.
//!
//! Owns: the basis of the tests and of `examples/serve.rs`. It replaces the daemon with as few
//! decisions as possible: no scheduling, no restarts, and every image exists.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{broadcast, watch};
use wsw_api::entry::{Change, Entry};
use wsw_api::event::{Action, Event, Kind};
use wsw_api::exec::Command;
use wsw_api::spec::ClusterSpec;
use wsw_api::standalone::LocalNetwork;
use wsw_api::time::SECOND;
use wsw_api::{LocalTask, NodeId, SessionId, TaskId, Time};
use wsw_dockerapi::image_store::Image;
use wsw_dockerapi::volume_store::Volume;
use wsw_planner::Store;

#[path = "fixture_backend.rs"]
mod backend;
#[path = "fixture_buildkit.rs"]
mod buildkit;
#[path = "fixture_cluster.rs"]
mod cluster;
#[path = "fixture_containers.rs"]
mod containers;
#[path = "fixture_images.rs"]
mod images;
#[path = "fixture_local_networks.rs"]
mod local_networks;
#[path = "fixture_networks.rs"]
mod networks;
#[path = "fixture_standalone.rs"]
mod standalone;
#[path = "fixture_volumes.rs"]
mod volumes;
#[path = "fixture_writes.rs"]
mod writes;

use images::image;

/// Fixed time of the tests: 2023-11-14T22:13:20Z.
pub const NOW: Time = Time(1_700_000_000 * SECOND);
pub const NODE: NodeId = NodeId::from_bytes([1; 16]);
const SESSION: SessionId = SessionId::from_bytes([2; 16]);
const DIGEST: &str = "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

/// moby's error, as returned by a manager without a leader.
pub const NO_LEADER: &str = "The swarm does not have a leader.";

pub struct Fixture {
    clock: fn() -> Time,
    pub state: Mutex<State>,
    counter: AtomicU64,
    /// Number of requests for all tasks.
    pub list_requests: AtomicU64,
    /// Networks of this node.
    local_networks: Mutex<Vec<LocalNetwork>>,
    events: broadcast::Sender<Event>,
    applied: watch::Sender<u64>,
    /// Standalone containers.
    standalone: watch::Sender<standalone::Containers>,
}

pub struct State {
    pub store: Store,
    pub swarm: bool,
    /// The swarm has a leader.
    pub has_leader: bool,
    pub past: Vec<Event>,
    pub images: Vec<Image>,
    pub loaded: Vec<u8>,
    pub volumes: BTreeMap<String, Volume>,
    pub removed_tasks: Vec<TaskId>,
    /// Tasks are Linux containers with addresses, health checks and commands.
    pub containers: bool,
    pub commands: BTreeMap<String, (TaskId, Command)>,
    pub missing_features: Vec<&'static str>,
}

impl Fixture {
    /// Creates a node outside a swarm with the fixed time.
    pub fn inactive() -> Arc<Self> {
        Self::new(|| NOW)
    }

    pub fn new(clock: fn() -> Time) -> Arc<Self> {
        let state = State {
            store: Store::default(),
            swarm: false,
            has_leader: true,
            past: Vec::new(),
            images: vec![image()],
            loaded: Vec::new(),
            volumes: BTreeMap::new(),
            removed_tasks: Vec::new(),
            containers: false,
            commands: BTreeMap::new(),
            missing_features: Vec::new(),
        };
        Arc::new(Self {
            clock,
            state: Mutex::new(state),
            counter: AtomicU64::new(0),
            list_requests: AtomicU64::new(0),
            local_networks: Mutex::default(),
            events: broadcast::channel(64).0,
            applied: watch::Sender::default(),
            standalone: watch::Sender::default(),
        })
    }

    /// Creates the manager of a swarm of one.
    pub fn swarm() -> Arc<Self> {
        let fixture = Self::inactive();
        fixture.init(ClusterSpec::default());
        fixture
    }

    fn all_tasks(&self) -> Vec<LocalTask> {
        let store = self.store();
        let local = |task: &Arc<wsw_api::Task>| LocalTask {
            id: task.id,
            service: task.service,
            slot: task.slot,
            template: store.template(&task.service, task.template).cloned(),
            status: task.status.clone(),
            created: task.meta.created_at,
            started: Some(task.status.at),
            finished: None,
            health: containers::health(&store, task),
            paused: false,
            standalone: None,
        };
        let removed_tasks = self.state.lock().removed_tasks.clone();
        store
            .tasks_on_node(&NODE)
            .map(local)
            .filter(|task| !removed_tasks.contains(&task.id))
            .chain(self.standalone_tasks())
            .collect()
    }

    pub fn apply(&self, changes: Vec<Change>) {
        let mut state = self.state.lock();
        let index = state.store.index() + 1;
        state.store.apply(
            index,
            &Entry {
                time: (self.clock)(),
                changes,
                ..Default::default()
            },
        );
        self.applied.send_replace(index);
    }

    pub fn store(&self) -> Store {
        self.state.lock().store.clone()
    }

    fn mint(&self) -> [u8; 16] {
        let n = u128::from(self.counter.fetch_add(1, Ordering::Relaxed) + 1);
        (n.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835) ^ (n << 64)).to_be_bytes()
    }

    pub fn event(&self, kind: Kind, action: Action, id: String, name: &str) {
        let event = Event {
            time: (self.clock)(),
            kind,
            action,
            id,
            detail: String::new(),
            stack: None,
            attributes: BTreeMap::from([("name".into(), name.into())]),
        };
        self.state.lock().past.push(event.clone());
        let _ = self.events.send(event);
    }
}
