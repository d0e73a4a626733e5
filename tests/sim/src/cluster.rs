//! One run: a cluster grows, has clients and faults, heals and settles, all from one seed.
//!
//! Owns: the hosts and the order of the phases.
//! Invariant: a run ends within a limited virtual time, well or with an offence.

use crate::bugs::Bug;
use crate::chance;
use crate::checks::Checks;
use crate::client;
use crate::faults;
use crate::history::History;
use crate::host::{Common, Host, begin_time};
use crate::operator;
use crate::pki;
use crate::runtime::{Machine, block_on, one_is_slow_in};
use crate::settle;
use crate::trace::{Trace, event};
use crate::worker::{POLL_INTERVAL, description};
use std::cell::Cell;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::time::sleep;
use wsw_api::entry::{ApplyResult, Change, Entry};
use wsw_api::id::ClusterId;
use wsw_api::object::{Cluster, ManagerStatus, Meta, Node, NodeDescription, NodeState, NodeStatus};
use wsw_api::spec::{Annotations, Availability, ClusterSpec, NodeRole, NodeSpec};
use wsw_api::time::{SECOND, Time};
use wsw_manager::raft::machine::Observer;
use wsw_manager::{Start, Timing};
use wsw_planner::Store;

/// The true time at which a run begins; the fixed certificates (`pki`) are valid then.
pub const START: u64 = 2_000_000_000 * SECOND;

/// Passes everything that a manager applies to the checks.
pub struct Lookout {
    pub host: usize,
    pub checks: Arc<Checks>,
    pub bug: Option<Bug>,
}

impl Observer for Lookout {
    fn applied(&self, index: u64, entry: &Entry, answer: &ApplyResult, after: &Store) {
        if self.bug == Some(Bug::Drifts) && self.host > 0 {
            let mut drifted = after.clone();
            let _done = drifted.apply(
                index,
                &Entry {
                    time: Time(after.time().0 + self.host as u64),
                    ..Entry::default()
                },
            );
            return self
                .checks
                .applied(self.host, index, entry, answer, &drifted);
        }
        self.checks.applied(self.host, index, entry, answer, after);
    }
    fn installed(&self, index: u64, state: &Store) {
        self.checks.installed(self.host, index, state);
    }
}

/// Shape of a run.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    pub managers: usize,
    pub workers: usize,
    pub clients: usize,
    pub faults: Duration,
    pub timing: Timing,
}

impl Shape {
    /// The shape that the seed chooses.
    fn chosen() -> Self {
        let managers = [1, 3, 3, 3, 5][chance::below(5)];
        let timing = if chance::below(4) == 0 {
            Timing::Lan
        } else {
            Timing::Wan
        };
        Self {
            managers,
            workers: 1 + chance::below(3),
            clients: 1 + chance::below(2),
            faults: chance::millis(4_000, 14_000),
            timing,
        }
    }

    /// The smallest shape, without faults.
    pub fn smallest() -> Self {
        Self {
            managers: 1,
            workers: 1,
            clients: 1,
            faults: Duration::ZERO,
            timing: Timing::Lan,
        }
    }
}

/// A running cluster.
pub struct World {
    pub common: Arc<Common>,
    pub history: Arc<History>,
    pub hosts: Vec<Arc<Host>>,
}

/// Result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Hash and number of its events.
    pub trace: (u64, u64),
    /// Number of writes that were acknowledged, refused, or left open.
    pub writes: (usize, usize, usize),
}

/// Plays a seed. The error is the offence with the last events.
pub fn run(seed: u64, shape: Option<Shape>, loud: bool) -> Result<Report, String> {
    chance::begin(seed);
    let shape = shape.unwrap_or_else(Shape::chosen);
    with_panics(|| block_on(play(shape, loud, None)))
}

/// Plays a seed with an injected bug; the error is what the checks have found.
pub fn run_with_bug(seed: u64, bug: Bug) -> Result<Report, String> {
    chance::begin(seed);
    let shape = Shape::chosen();
    with_panics(|| block_on(play(shape, false, Some(bug))))
}

/// Offence of a run in which a simulated process panicked, for instance in an assertion of Raft.
pub const PANICKED: &str = "a process panicked";

thread_local! {
    static PANICS: Cell<usize> = const { Cell::new(0) };
}

/// Adds panics of simulated processes to a run's result: the async runtime catches them.
pub fn with_panics<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let default = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICS.set(PANICS.get() + 1);
            default(panic);
        }));
    });
    PANICS.set(0);
    match run() {
        result if PANICS.get() == 0 => result,
        Ok(_) => Err(PANICKED.to_owned()),
        Err(report) => Err(format!("{report}; {PANICKED}")),
    }
}

thread_local! {
    static LEFT: Cell<Vec<(String, Vec<u8>)>> = const { Cell::new(Vec::new()) };
}

/// Files of a manager at the end of a run.
pub fn left_by(seed: u64) -> Vec<(String, Vec<u8>)> {
    run(seed, None, false).unwrap();
    LEFT.take()
}

async fn play(shape: Shape, loud: bool, bug: Option<Bug>) -> Result<Report, String> {
    one_is_slow_in(12);
    let mut world = World::new(shape.timing, loud, bug);
    let common = world.common.clone();
    event!(common.trace, "{shape:?}");
    let outside = Arc::new(Machine::default());
    let went = world.phases(shape, &outside).await;
    outside.kill();
    world.end();
    let report = Report {
        trace: common.trace.sum(),
        writes: world.history.count(),
    };
    match common.checks.offence().or(went.err()) {
        None => Ok(report),
        Some(offence) => Err(format!("{}\n{offence}", common.trace.tail())),
    }
}

impl World {
    /// A run that begins now, without hosts.
    pub fn new(timing: Timing, loud: bool, bug: Option<Bug>) -> Self {
        begin_time();
        let trace = Arc::new(Trace::begin(loud));
        let checks = Arc::new(Checks::new(trace.clone()));
        let common = Common {
            net: Arc::default(),
            trace,
            checks,
            cluster: ClusterId::from_bytes(chance::id()),
            timing,
            bug,
        };
        Self {
            common: Arc::new(common),
            history: Arc::default(),
            hosts: Vec::new(),
        }
    }

    async fn phases(&mut self, shape: Shape, outside: &Arc<Machine>) -> Result<(), String> {
        self.begin(outside);
        for number in 1..shape.managers + shape.workers {
            let role = if number < shape.managers {
                NodeRole::Manager
            } else {
                NodeRole::Worker
            };
            self.add_host(outside);
            operator::join(self, number, role).await?;
        }
        let mut clients: Vec<_> = (0..shape.clients)
            .map(|number| {
                outside.spawn(client::run(
                    self.common.clone(),
                    self.history.clone(),
                    number,
                ))
            })
            .collect();
        clients.push(outside.spawn(client::read(self.common.clone(), self.history.clone())));
        faults::play(self, shape.faults).await;
        self.heal();
        // Some writes without faults.
        sleep(Duration::from_secs(3)).await;
        clients.iter().for_each(tokio::task::JoinHandle::abort);
        settle::settle(self).await
    }

    /// Makes the cluster with the first host.
    pub fn begin(&mut self, outside: &Arc<Machine>) {
        self.add_host(outside);
        let host = &self.hosts[0];
        let raft = chance::next() >> 11;
        let entry = first_entry(&self.common, host, raft);
        let start = Start::New {
            addr: host.addr.to_string(),
            entry: Box::new(entry),
        };
        host.init(raft, start);
    }

    /// Adds a host that is not part of the cluster yet.
    pub fn add_host(&mut self, outside: &Arc<Machine>) {
        let host = Host::new(self.hosts.len(), self.common.clone());
        let (tasks, checks) = (host.tasks.clone(), self.common.checks.clone());
        tasks.lock().bug = self.common.bug;
        tasks.lock().flaky = if chance::below(3) == 0 { 0 } else { 15 };
        // Tasks continue without the daemon.
        let _runs = outside.spawn(async move {
            loop {
                sleep(POLL_INTERVAL).await;
                tasks.lock().advance(&checks);
            }
        });
        self.hosts.push(Arc::new(host));
    }

    /// Removes all faults, and starts what does not run.
    pub fn heal(&mut self) {
        event!(self.common.trace, "all heals");
        self.common.net.heal();
        for host in &self.hosts {
            host.disk.heal();
            host.tasks.lock().flaky = 0;
            if !host.is_up() {
                host.kill();
                host.start();
            }
        }
    }

    /// Stops all daemons.
    pub fn end(&mut self) {
        let files = self
            .hosts
            .iter()
            .map(|host| host.disk.files())
            .max_by_key(|files| {
                files
                    .iter()
                    .filter(|(path, _)| path.ends_with("snapshot"))
                    .count()
            });
        LEFT.set(files.unwrap_or_default());
        self.hosts.iter().for_each(|host| host.kill());
    }
}

fn first_entry(common: &Common, host: &Host, raft_id: u64) -> Entry {
    let root = pki::root();
    let (root_ca, issuer) = (root.certificate().to_owned(), root.issuer().unwrap());
    let cluster = Cluster {
        id: common.cluster,
        meta: Meta::default(),
        spec: ClusterSpec::default(),
        root_ca: root_ca.clone(),
        root_key: root.key(),
        join_tokens: pki::tokens(&root_ca),
        incarnation: 0,
        unlock_key: Default::default(),
        feature_level: 1,
        issuer: issuer.clone(),
        cross_signed: None,
        rotation: None,
        suspended: wsw_api::object::Suspensions::default(),
        backup_keys: wsw_api::object::BackupKeys::default(),
        unrecorded_data: wsw_api::local_data::UnrecordedData::default(),
    };
    let node = Node {
        id: host.node,
        meta: Meta::default(),
        spec: NodeSpec {
            annotations: Annotations::default(),
            role: NodeRole::Manager,
            availability: Availability::Active,
        },
        description: Arc::new(NodeDescription {
            trust_root: root_ca,
            issuer,
            ..description(0)
        }),
        status: NodeStatus {
            state: NodeState::Unknown,
            message: String::new(),
            addr: host.addr.ip().to_string(),
            goodbye: None,
        },
        manager: Some(ManagerStatus {
            raft_id,
            addr: host.addr.to_string(),
        }),
    };
    Entry {
        time: Time(START),
        changes: vec![
            Change::PutCluster(Box::new(cluster)),
            Change::PutNode(Box::new(node)),
        ],
        ..Entry::default()
    }
}
