//! A manager's service for the key-value stores of the swarm.
//!
//! Owns: the frames of a `keyvalue` stream, which are one request and its answer.
//! Never: decides (`planner`).

mod client;

pub use client::{KeyValueClient, ManagerLink};

use crate::manager::Manager;
use async_trait::async_trait;
use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::type_config::async_runtime::AsyncRuntime;
use wsw_api::control::Write;
use wsw_api::entry::Outcome;
use wsw_api::feature::Feature;
use wsw_api::id::NodeId;
use wsw_api::keyvalue::{Batch, MAX_KEYVALUE_FRAME, Request, Response};
use wsw_api::{Error, Result};
use wsw_net::{Connection, FrameReceiver, FrameSender, Handler};

/// Requests of one connection that are served at once.
const MAX_STREAMS: usize = 64;

impl<RT: AsyncRuntime> Manager<RT> {
    /// Carries out a request of a node's guests.
    pub async fn serve_values(&self, node: NodeId, request: Request) -> Result<Response> {
        match request {
            Request::Read(call) => {
                let _permit = self.0.guests.read().await;
                let view = self.read().await?;
                wsw_planner::keyvalue::read(&view, node, &call).map(Response::Read)
            }
            Request::Write(batch) => self.write_values(node, batch).await,
        }
    }

    async fn write_values(&self, node: NodeId, batch: Batch) -> Result<Response> {
        // A leader that is older than this manager could not read the write.
        self.store().require(Feature::KeyValues)?;
        let _permit = self.0.guests.write(batch.size()).await;
        match self.write(Write::WriteValues { node, batch }).await? {
            Outcome::ValuesWritten(receipt) => Ok(Response::Written(receipt)),
            other => Err(Error::internal(format!(
                "a batch was answered with {other:?}"
            ))),
        }
    }
}

/// Serves the requests of other nodes.
pub(crate) struct KeyValues(pub Manager);

#[async_trait]
impl Handler for KeyValues {
    async fn serve(&self, connection: Connection) {
        let Some(node) = connection.peer().map(|peer| peer.node) else {
            return;
        };
        let answer = async |(send, receive)| {
            let receiver = FrameReceiver::<Request>::new(receive, MAX_KEYVALUE_FRAME);
            let answer = self.0.serve_values(node, receiver.only().await?).await;
            let mut sender = FrameSender::<Result<Response>>::new(send, MAX_KEYVALUE_FRAME);
            sender.send(&answer).await?;
            sender.finish().await
        };
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                stream = connection.accept(), if running.len() < MAX_STREAMS => match stream {
                    Ok(stream) => running.push(Box::pin(answer(stream))),
                    Err(_) => return,
                },
                // After a failure the node repeats its request.
                Some(_) = running.next() => {}
            }
        }
    }
}
