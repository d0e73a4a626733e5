//! Interface through which a manager sends requests to the others.

use super::snapshot::Reader;
use super::types::RaftId;
use super::wire::{PeerRequest, Reply};
use async_trait::async_trait;
use std::net::SocketAddr;
use std::time::Duration;
use wsw_net::Endpoint;

/// Class of a request. Lanes have separate connections, so a large message never delays a vote or a
/// heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Votes, heartbeats, reads.
    Control,
    /// Entries and writes. Snapshots have connections of their own.
    Bulk,
}

/// Local endpoints for outgoing connections.
#[derive(Debug, Clone)]
pub struct Ports {
    pub control: Endpoint,
    pub bulk: Endpoint,
}

/// Reason for a missing answer.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Failure {
    /// The request was not sent.
    #[error("manager {0} is not connected: {1}")]
    Away(RaftId, String),
    /// The request may have arrived.
    #[error("manager {0}: {1}")]
    Lost(RaftId, String),
}

/// Transport of requests to other managers. [`Links`](super::link::Links) is the real one;
/// the simulation has its own.
#[async_trait]
pub trait Transport: Send + Sync {
    /// Provides the network endpoints.
    fn open(&self, ports: Ports);
    /// Sends a request to a manager. `fallback` is its address if the state does not contain one.
    /// Must be called on a runtime that outlives the answer.
    async fn request(
        &self,
        to: RaftId,
        fallback: &str,
        lane: Lane,
        request: &PeerRequest,
        limit: Duration,
    ) -> Result<Reply, Failure>;
    /// Sends a snapshot.
    async fn send_snapshot(
        &self,
        to: RaftId,
        fallback: &str,
        request: &PeerRequest,
        reader: Reader,
    ) -> Result<Reply, Failure>;
    /// Sends a request to whichever manager has this address.
    async fn request_at(
        &self,
        addr: SocketAddr,
        request: &PeerRequest,
        limit: Duration,
    ) -> Result<Reply, Failure>;
    /// Reports whether a manager has answered recently.
    fn is_reachable(&self, to: RaftId) -> bool;
}
