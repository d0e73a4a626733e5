//! Model of a worker: it runs the tasks of one host, as the leader assigns them.
//!
//! Owns: the worker's side of a session's frames. The session itself is opened by the node's real
//! code (`wsw_node::link`).
//! Invariant: a new session replaces the previous one.

use crate::chance;
use crate::host::Common;
use crate::runtime::Machine;
use crate::tasks::Shared;
use crate::trace::event;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use wsw_api::feature::{LATEST_LEVEL, announce};
use wsw_api::id::{NodeId, SessionId};
use wsw_api::object::NodeDescription;
use wsw_api::session::{ManagerFrame, WorkerFrame};
use wsw_api::spec::{Platform, Resources};
use wsw_api::trust::Issuer;
use wsw_node::seams::LocalWorker;

/// Interval at which the tasks are checked.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

type Channels = (mpsc::Sender<WorkerFrame>, mpsc::Receiver<ManagerFrame>);

/// One run of a worker, until its host's daemon exits.
pub struct Worker {
    sessions: mpsc::UnboundedSender<Channels>,
    connected: watch::Receiver<bool>,
    description: Arc<Mutex<NodeDescription>>,
}

impl Worker {
    /// Starts a worker in the daemon's process.
    pub fn start(
        daemon: &Arc<Machine>,
        common: Arc<Common>,
        (host, node): (usize, NodeId),
        tasks: Shared,
        (trust_root, issuer): (String, Issuer),
    ) -> Arc<Self> {
        let (sessions, next) = mpsc::unbounded_channel();
        let (connected, is_connected) = watch::channel(false);
        let description = Arc::new(Mutex::new(NodeDescription {
            trust_root,
            issuer,
            ..description(host)
        }));
        let boot = SessionId::from_bytes(chance::id());
        let agent = Agent {
            common,
            host,
            node,
            boot,
            tasks,
            connected,
            description: description.clone(),
        };
        let _task = daemon.spawn(agent.run(next));
        Arc::new(Self {
            sessions,
            connected: is_connected,
            description,
        })
    }
}

#[async_trait]
impl LocalWorker for Worker {
    fn connect(
        &self,
        to_manager: mpsc::Sender<WorkerFrame>,
        from_manager: mpsc::Receiver<ManagerFrame>,
    ) {
        // An error means that the daemon has exited.
        let _ = self.sessions.send((to_manager, from_manager));
    }

    fn connected(&self) -> watch::Receiver<bool> {
        self.connected.clone()
    }

    async fn announce(&self, addr: String) {
        self.description.lock().addr = addr;
    }

    async fn trust(&self, root: String, issuer: Issuer) {
        let mut description = self.description.lock();
        (description.trust_root, description.issuer) = (root, issuer);
    }
}

struct Agent {
    common: Arc<Common>,
    host: usize,
    node: NodeId,
    boot: SessionId,
    tasks: Shared,
    connected: watch::Sender<bool>,
    description: Arc<Mutex<NodeDescription>>,
}

impl Agent {
    async fn run(self, mut next: mpsc::UnboundedReceiver<Channels>) {
        let mut current = next.recv().await;
        while let Some((send, mut received)) = current {
            let newer = tokio::select! {
                biased;
                newer = next.recv() => newer,
                () = self.talk(&send, &mut received) => {
                    drop((send, received));
                    self.tasks.lock().has_session = false;
                    self.connected.send_replace(false);
                    next.recv().await
                }
            };
            self.connected.send_replace(false);
            current = newer;
        }
    }

    async fn talk(
        &self,
        send: &mpsc::Sender<WorkerFrame>,
        received: &mut mpsc::Receiver<ManagerFrame>,
    ) {
        let description = || self.description.lock().clone();
        let mut described = description();
        let hello = WorkerFrame::Hello {
            node: self.node,
            boot: self.boot,
            description: Arc::new(described.clone()),
            held: Vec::new(),
        };
        if send.send(hello).await.is_err() {
            return;
        }
        self.tasks.lock().begin();
        self.tasks.lock().volumes.node = self.node;
        let (mut seq, mut beat, mut welcome) = (0, Instant::now(), false);
        loop {
            let frame = tokio::select! {
                biased;
                frame = received.recv() => frame,
                () = sleep(POLL_INTERVAL) => Some(ManagerFrame::Heartbeat { heartbeat_ns: 0 }),
            };
            match frame {
                None | Some(ManagerFrame::Refused { .. }) => return,
                Some(ManagerFrame::Welcome { .. }) => {
                    event!(self.common.trace, "host {}: its session begins", self.host);
                    welcome = true;
                    self.connected.send_replace(true);
                }
                Some(ManagerFrame::Assignments(assignments)) => {
                    self.tasks.lock().assign(assignments)
                }
                Some(ManagerFrame::Committed { seq }) => self.tasks.lock().committed(seq),
                Some(ManagerFrame::Heartbeat { .. } | ManagerFrame::Managers(_)) => {}
            }
            if !welcome {
                continue;
            }
            let rows = self.tasks.lock().statuses(seq + 1);
            let fetched = || self.tasks.lock().fetched();
            let frame = if let Some(rows) = rows {
                seq += 1;
                WorkerFrame::Statuses { seq, rows }
            } else if let Some(frame) = fetched() {
                frame
            } else if described != description() {
                described = description();
                WorkerFrame::Describe(Arc::new(described.clone()))
            } else if beat.elapsed() >= HEARTBEAT_INTERVAL {
                let tasks = self.tasks.lock();
                let demand = tasks
                    .volumes
                    .reports(&self.common.checks)
                    .or_else(|| tasks.demand());
                demand.unwrap_or(WorkerFrame::Heartbeat)
            } else {
                continue;
            };
            beat = Instant::now();
            if send.send(frame).await.is_err() {
                return;
            }
        }
    }
}

/// Description of a host's node.
pub fn description(host: usize) -> NodeDescription {
    let platform = Platform {
        os: "linux".into(),
        architecture: "amd64".into(),
    };
    let mut description = NodeDescription {
        hostname: format!("h{host}"),
        platform: platform.clone(),
        platforms: vec![platform],
        resources: Resources {
            nano_cpus: 4_000_000_000,
            memory_bytes: 8 << 30,
            pids: 0,
        },
        ..NodeDescription::default()
    };
    announce(&mut description, LATEST_LEVEL);
    description
}
