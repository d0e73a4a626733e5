//! Logs of tasks on all nodes, merged into one stream for a client.
//!
//! ```text
//!   query ──> this node's lines ─────────────────┐
//!        └──> each node that has or had tasks ───┴──> one channel ──> the client
//! ```
//! Owns: which nodes are queried.
//! Invariants: a node that does not answer makes the stream incomplete, with SwarmKit's warning at
//! its end, and never blocks it; a stream that follows also includes nodes that get tasks later,
//! and reconnects to nodes that were away. (It has no warnings: one in the middle would end
//! docker's client.)
//! Never: reads a file.

use crate::node::Node;
use futures_util::StreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use wsw_api::log::{Line, Query};
use wsw_api::log_stream::{LogFrame, LogRequest, LogSelector, MAX_LOG_FRAME, MAX_LOG_REQUEST};
use wsw_api::object::NodeState;
use wsw_api::{Error, NodeId, Result, Task, TaskState};
use wsw_dockerapi::backend::LogStream;
use wsw_manager::Manager;
use wsw_net::{ExpectedPeer, FrameReceiver, FrameSender, Protocol};
use wsw_planner::Store;
use wsw_worker::Worker;

/// Longest attempt to reach a node.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before a following stream reconnects to a node.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Shortest interval at which a following stream checks for nodes with new tasks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Buffered lines of one client.
const MAX_LINES: usize = 256;
/// Nodes that one query reads from at a time, with one connection each.
const MAX_NODES: usize = 256;
/// Largest number of nodes that a warning names.
const MAX_REASONS: usize = 16;

/// Streams the lines of all nodes, each node's in order.
pub fn merged(node: &Arc<Node>, worker: &Worker, of: LogSelector, query: Query) -> LogStream {
    let local = worker.logs(of, query.clone());
    let Ok(manager) = node.manager() else {
        return local.boxed();
    };
    let (lines, mut stream) = mpsc::channel(MAX_LINES);
    tokio::spawn(
        LogMerge {
            node: node.clone(),
            manager,
            of,
            query,
            lines,
        }
        .run(local),
    );
    futures_util::stream::poll_fn(move |context| stream.poll_recv(context)).boxed()
}

/// One running query.
struct LogMerge {
    node: Arc<Node>,
    manager: Manager,
    of: LogSelector,
    query: Query,
    lines: mpsc::Sender<Result<Line>>,
}

impl LogMerge {
    async fn run(self, local: wsw_worker::logs::Logs) {
        let this = Arc::new(self);
        let mut readers = JoinSet::new();
        readers.spawn(this.clone().pass(local));
        let (mut known, mut reasons) = (BTreeSet::new(), Vec::new());
        let (mut applied, mut query) = (this.manager.applied(), this.query.clone());
        loop {
            applied.borrow_and_update();
            let wanted = nodes(&this.manager.store(), this.of, this.manager.node_id());
            for node in wanted {
                if known.insert(node) {
                    if readers.len() <= MAX_NODES {
                        readers.spawn(this.clone().read(node, query.clone()));
                    } else {
                        reasons.push(format!("node {node} is one of more than {MAX_NODES}"));
                    }
                }
            }
            // Nodes that are added while the stream follows are read from their first line.
            query.tail = None;
            tokio::select! {
                finished = readers.join_next() => match finished {
                    Some(Ok(reason)) => reasons.extend(reason),
                    Some(Err(error)) => tracing::error!(%error, "reading logs failed"),
                    None => break,
                },
                Ok(()) = applied.changed(), if this.query.follow => tokio::time::sleep(CHECK_INTERVAL).await,
                () = this.lines.closed() => return,
            }
        }
        if !reasons.is_empty() && !this.query.follow {
            reasons.truncate(MAX_REASONS);
            let text = format!(
                "incomplete log stream. some logs could not be retrieved for the following reasons: {}",
                reasons.join(", ")
            );
            let _ = this.lines.send(Err(Error::unavailable(text))).await;
        }
    }

    /// Forwards this node's own lines.
    async fn pass(self: Arc<Self>, mut local: wsw_worker::logs::Logs) -> Option<String> {
        while let Some(line) = local.next().await {
            if self.lines.send(line).await.is_err() {
                return None;
            }
        }
        None
    }

    /// Forwards the lines of another node; returns the reason if some are missing.
    async fn read(self: Arc<Self>, node: NodeId, mut query: Query) -> Option<String> {
        let mut is_logged = false;
        loop {
            let failed = match self.session(node, &mut query).await {
                Ok(()) => return None,
                Err(reason) => reason,
            };
            if !self.query.follow || self.lines.is_closed() {
                return Some(failed);
            }
            if !std::mem::replace(&mut is_logged, true) {
                tracing::info!(%node, reason = failed, "lost the log stream of a node; reconnecting");
            }
            tokio::time::sleep(RETRY_DELAY).await;
            self.manager.store().node(&node)?;
        }
    }

    /// Queries a node once. Received lines are not requested again by the next query.
    async fn session(&self, node: NodeId, query: &mut Query) -> std::result::Result<(), String> {
        let unavailable = || format!("node {node} is not available");
        let known = self
            .manager
            .store()
            .node(&node)
            .cloned()
            .filter(|node| node.status.state != NodeState::Down)
            .ok_or_else(unavailable)?;
        let (bulk, addr) = self
            .node
            .bulk()
            .zip(known.description.addr.parse().ok())
            .ok_or_else(unavailable)?;
        let dialled = tokio::time::timeout(DIAL_TIMEOUT, async {
            let connection = bulk
                .dial(addr, ExpectedPeer::Node(node), Protocol::Logs)
                .await?;
            let (send, receive) = connection.open().await?;
            let mut request = FrameSender::<LogRequest>::new(send, MAX_LOG_REQUEST);
            request
                .send(&LogRequest {
                    of: self.of,
                    query: query.clone(),
                })
                .await?;
            Ok::<_, wsw_net::Error>((connection, request, receive))
        });
        let (_connection, _request, receive) =
            dialled.await.map_err(|_| unavailable())?.map_err(|error| {
                tracing::debug!(%node, %error, "logs were asked for in vain");
                unavailable()
            })?;
        let mut frames = FrameReceiver::<LogFrame>::new(receive, MAX_LOG_FRAME);
        loop {
            match frames.next().await {
                Ok(Some(LogFrame::Lines(lines))) => {
                    for line in lines {
                        let next = line.time.after(1);
                        query.since = Some(query.since.map_or(next, |since| since.max(next)));
                        query.tail = None;
                        if self.lines.send(Ok(line)).await.is_err() {
                            return Ok(());
                        }
                    }
                }
                Ok(Some(LogFrame::Trouble(text))) => return Err(format!("node {node}: {text}")),
                Ok(None) => return Ok(()),
                Err(error) => {
                    tracing::debug!(%node, %error, "logs broke off");
                    return Err(format!("node {node} disconnected unexpectedly"));
                }
            }
        }
    }
}

/// Returns the other nodes that run, or have run, tasks of the query, or else its gateways or managers.
fn nodes(store: &Store, of: LogSelector, own: NodeId) -> BTreeSet<NodeId> {
    let started = |task: &Task| {
        task.node.filter(|node| {
            *node != own && task.is_placed() && task.status.state >= TaskState::Starting
        })
    };
    match of {
        LogSelector::Access(_) => (store.nodes())
            .filter(|node| node.id != own && wsw_planner::store::has_gateway(node))
            .map(|node| node.id)
            .collect(),
        LogSelector::Audit | LogSelector::Source(_) => (store.managers().map(|node| node.id))
            .filter(|node| *node != own)
            .collect(),
        LogSelector::Service(id) => store
            .tasks_of_service(&id)
            .filter_map(|task| started(task))
            .collect(),
        LogSelector::Task(id) => store
            .task(&id)
            .and_then(|task| started(task))
            .into_iter()
            .collect(),
    }
}
