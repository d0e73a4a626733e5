//! Scripted leader at the other end of a session, and a worker connected to it.

use super::fake::node_id;
use super::script::{Script, ScriptHandle};
use crate::{Config, Worker};
use async_trait::async_trait;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::object::NodeDescription;
use wsw_api::session::chunks::ChunkDigest;
use wsw_api::session::{Assignments, MAX_FRAMES, ManagerFrame, WorkerFrame};
use wsw_api::shim::HandoverOutcome;
use wsw_api::{ServiceId, SessionId, TaskId, TaskState, TaskStatus};
use wsw_ingress::Handover;
use wsw_ingress::relay::{Relay, Shims};

/// Handover of a node without tasks.
pub(crate) struct NoTasks;

#[async_trait]
impl Handover for NoTasks {
    async fn handover(
        &self,
        _: ServiceId,
        _: u16,
        _: SocketAddr,
        _: BorrowedFd<'_>,
    ) -> wsw_runtime::Result<HandoverOutcome> {
        Ok(HandoverOutcome::None)
    }
    async fn flow(
        &self,
        _: ServiceId,
        _: u16,
        _: SocketAddr,
        _: BorrowedFd<'_>,
    ) -> wsw_runtime::Result<HandoverOutcome> {
        Ok(HandoverOutcome::None)
    }
}

pub(crate) fn config(root: &Path) -> Config {
    Config {
        node: node_id(1),
        hostname: "n1".into(),
        data_root: root.to_owned(),
        offline_key: root.join("offline.key"),
        publish_addr: Some("127.0.0.1".parse().unwrap()),
        description: NodeDescription {
            hostname: "n1".into(),
            ..NodeDescription::default()
        },
        relay: Relay::new(node_id(1), 1 << 30, Box::new(Shims(Arc::new(NoTasks)))),
    }
}

pub(crate) async fn worker(root: &Path, script: &Arc<Script>) -> Worker {
    worker_with(root, script, Arc::new(NoTasks)).await
}

pub(crate) async fn worker_with(
    root: &Path,
    script: &Arc<Script>,
    handover: Arc<dyn Handover>,
) -> Worker {
    Worker::start(
        config(root),
        Arc::new(ScriptHandle(Arc::clone(script))),
        handover,
    )
    .await
    .unwrap()
}

/// Leader's end of a session.
pub(crate) struct Leader {
    pub(crate) tx: mpsc::Sender<ManagerFrame>,
    pub(crate) rx: mpsc::Receiver<WorkerFrame>,
    /// Reported statuses, merged as the store does.
    pub(crate) statuses: BTreeMap<TaskId, TaskStatus>,
    /// All reported statuses in order.
    pub(crate) history: Vec<(TaskId, TaskStatus)>,
    pub(crate) description: Arc<NodeDescription>,
    pub(crate) boot: SessionId,
    pub(crate) held: Vec<ChunkDigest>,
}

impl Leader {
    /// Opens a session: waits for the hello and sends the welcome.
    pub(crate) async fn welcome(worker: &Worker) -> Self {
        let (to_leader, mut rx) = mpsc::channel(MAX_FRAMES);
        let (tx, from_leader) = mpsc::channel(MAX_FRAMES);
        worker.connect(to_leader, from_leader);
        let Some(WorkerFrame::Hello {
            boot,
            description,
            held,
            ..
        }) = rx.recv().await
        else {
            panic!("no hello")
        };
        tx.send(ManagerFrame::Welcome {
            session: SessionId::default(),
            heartbeat_ns: 1_000_000_000,
            feature_level: LATEST_LEVEL,
        })
        .await
        .unwrap();
        Self {
            tx,
            rx,
            statuses: BTreeMap::new(),
            history: Vec::new(),
            description,
            boot,
            held,
        }
    }

    pub(crate) async fn assign(&self, assignments: Assignments) {
        self.tx
            .send(ManagerFrame::Assignments(assignments))
            .await
            .unwrap();
    }

    /// Processes the next frame. Returns its batch number if it has to be confirmed.
    pub(crate) async fn read(&mut self) -> Option<u64> {
        match self.rx.recv().await.expect("the worker ended the session") {
            WorkerFrame::Statuses { seq, rows } => {
                for (id, status) in rows {
                    self.history.push((id, status.clone()));
                    if self
                        .statuses
                        .get(&id)
                        .is_none_or(|old| status.supersedes(old))
                    {
                        self.statuses.insert(id, status);
                    }
                }
                Some(seq)
            }
            WorkerFrame::Describe(description) => {
                self.description = description;
                None
            }
            _ => None,
        }
    }

    /// Processes and confirms frames until the condition holds.
    pub(crate) async fn until(&mut self, holds: impl Fn(&Self) -> bool) {
        while !holds(self) {
            if let Some(seq) = self.read().await {
                self.tx.send(ManagerFrame::Committed { seq }).await.unwrap();
            }
        }
    }

    pub(crate) async fn until_state(&mut self, task: TaskId, state: TaskState) {
        self.until(|leader| leader.state(task) == Some(state)).await;
    }

    pub(crate) fn state(&self, task: TaskId) -> Option<TaskState> {
        self.statuses.get(&task).map(|status| status.state)
    }
}
