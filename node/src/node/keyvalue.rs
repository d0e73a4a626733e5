//! The way from this node's guests to the key-value stores of the swarm.
//!
//! Owns: the connection to a manager, on a node that is none itself.
//! Never: batches or repeats a request (`wsw_manager::KeyValueClient`).

use super::Node;
use async_trait::async_trait;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Mutex;
use wsw_api::keyvalue::{Call, MAX_KEYVALUE_FRAME, Reply, Request, Response};
use wsw_api::worker_only::Part;
use wsw_api::{Error, Result};
use wsw_manager::{KeyValueClient, ManagerLink};
use wsw_net::{Close, Connection, ExpectedPeer, FrameReceiver, FrameSender, Protocol};
use wsw_runtime::SwarmStores;

/// Longest wait for a manager's connection; then the next one is tried.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The stores, for the runtime.
pub(super) struct Stores(KeyValueClient);

impl Stores {
    pub(super) fn new(node: Weak<Node>) -> Self {
        let remote = Mutex::default();
        Self(KeyValueClient::new(
            Arc::new(Link { node, remote }),
            rand::random(),
        ))
    }
}

#[async_trait]
impl SwarmStores for Stores {
    async fn call(&self, call: Call) -> Result<Reply> {
        self.0.call(call).await
    }
}

struct Link {
    node: Weak<Node>,
    remote: Mutex<Remote>,
}

#[derive(Default)]
struct Remote {
    connection: Option<Connection>,
    /// Number of dials so far. Each goes to the next manager.
    dials: usize,
}

impl Link {
    async fn connection(&self, node: &Node) -> Result<Connection, String> {
        let mut remote = self.remote.lock().await;
        if let Some(open) = remote.connection.as_ref().filter(|it| !it.is_closed()) {
            return Ok(open.clone());
        }
        let managers = node.member().map(|member| member.record.managers());
        let managers = managers.unwrap_or_default();
        let next = managers
            .iter()
            .cycle()
            .nth(remote.dials % managers.len().max(1));
        let (manager, endpoint) = next.zip(node.bulk()).ok_or("no manager is known")?;
        remote.dials += 1;
        let dial = endpoint.dial(*manager, ExpectedPeer::Manager, Protocol::KeyValue);
        let dialled = tokio::time::timeout(DIAL_TIMEOUT, dial).await;
        let dialled = dialled.map_err(|_| format!("manager {manager} does not answer"))?;
        let connection = dialled.map_err(|error| format!("manager {manager}: {error}"))?;
        Ok(remote.connection.insert(connection).clone())
    }
}

async fn exchange(
    connection: &Connection,
    request: &Request,
) -> Result<Result<Response>, wsw_net::Error> {
    let (send, receive) = connection.open().await?;
    let mut sender = FrameSender::<Request>::new(send, MAX_KEYVALUE_FRAME);
    sender.send(request).await?;
    FrameReceiver::new(receive, MAX_KEYVALUE_FRAME).only().await
}

#[async_trait]
impl ManagerLink for Link {
    async fn ask(&self, request: &Request) -> Result<Response> {
        let node = self.node.upgrade();
        let node = node.ok_or_else(|| Error::unavailable("the daemon stops"))?;
        if let Some(manager) = node.member().and_then(|member| member.manager().cloned()) {
            let own = || Box::pin(manager.serve_values(manager.node_id(), request.clone()));
            return Part::Manager.run(own).await;
        }
        let connection = self.connection(&node).await.map_err(Error::unavailable)?;
        let answer = tokio::select! {
            answer = exchange(&connection, request) => answer,
            error = connection.unanswered(|| 1) => Err(error),
        };
        let answer = answer.map_err(|error| Error::unavailable(format!("manager: {error}")))?;
        // This manager may be cut off from the others.
        if answer.as_ref().is_err_and(Error::is_retryable) {
            connection.close(Close::Done, "");
        }
        answer
    }
}
