//! Requests of nodes about their standalone containers in networks of the swarm.
//!
//! Owns: the frames of such a connection: one request and its answer. Any manager takes it and passes
//! the write on to the leader.
//! Invariant: a node changes only its own containers.
//! Never: chooses an address (`planner`).

use crate::manager::Manager;
use async_trait::async_trait;
use openraft::type_config::async_runtime::AsyncRuntime;
use std::time::Duration;
use wsw_api::control::Answer;
use wsw_api::entry::Outcome;
use wsw_api::feature::Feature;
use wsw_api::id::NodeId;
use wsw_api::overlay::{ContainerRequest, MAX_CONTAINER_FRAME};
use wsw_api::{Error, Result};
use wsw_net::{Close, Connection, FrameReceiver, FrameSender, Handler};

/// Longest duration of a request, which includes a write.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

impl<RT: AsyncRuntime> Manager<RT> {
    /// Carries out the request of a node about its containers.
    pub async fn change_containers(
        &self,
        node: NodeId,
        request: ContainerRequest,
    ) -> Result<Outcome> {
        // The leader may be a manager that cannot read the write. No retry helps before its upgrade.
        let known = self.store().require(Feature::AttachedContainers);
        known.map_err(|error| Error::conflict(error.message))?;
        self.write(request.into_write(node)).await
    }
}

/// Serves the requests.
pub struct Attachments(pub Manager);

#[async_trait]
impl Handler for Attachments {
    async fn serve(&self, connection: Connection) {
        match tokio::time::timeout(REQUEST_TIMEOUT, self.answer(&connection)).await {
            Ok(Ok(())) => connection.linger().await,
            Ok(Err(error)) => connection.close(Close::Fault, &error.to_string()),
            Err(_) => connection.close(Close::Busy, "the request took too long; try again"),
        }
    }
}

impl Attachments {
    async fn answer(&self, connection: &Connection) -> std::result::Result<(), wsw_net::Error> {
        let Some(node) = connection.peer().map(|peer| peer.node) else {
            return Err(wsw_net::Error::Refused(
                "a certificate of this cluster is needed".into(),
            ));
        };
        let (send, receive) = connection.accept().await?;
        let request = FrameReceiver::<ContainerRequest>::new(receive, MAX_CONTAINER_FRAME)
            .only()
            .await?;
        let answer: Answer = self.0.change_containers(node, request).await;
        let mut sender = FrameSender::<Answer>::new(send, MAX_CONTAINER_FRAME);
        sender.send(&answer).await?;
        sender.finish().await
    }
}
