//! Seams between the rules of membership and what surrounds them.
//!
//! Owns: the traits through which a session, a role change and a certificate's renewal use the
//! network, the worker, the disk and the clock. The daemon implements them for [`crate::Node`] and
//! for QUIC ([`crate::transport`]); the simulation implements them on virtual time, with disks and a
//! network of its own, and so runs the same rules.
//! Never: contains a decision.

use crate::clock::Clock;
use crate::member::{Membership, Record, Trouble};
use anyhow::Result;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use wsw_api::NodeId;
use wsw_api::join::{JoinAnswer, JoinRequest};
use wsw_api::session::{ManagerFrame, WorkerFrame};
use wsw_api::spec::NodeRole;
use wsw_api::trust::{Issuer, Trust};
use wsw_manager::identity::Identity;
use wsw_manager::identity::token::Token;
use wsw_manager::{AsyncRuntime, Manager};
use wsw_net::{Credentials, Error};

/// Connections of a member to the managers of its cluster.
#[async_trait]
pub trait Transport: Send + Sync {
    /// Waits until connections can be opened from this node's own port; none when that will not
    /// happen any more.
    async fn control(&self) -> Option<Arc<dyn Dialer>>;
    /// Opens connections for traffic that is not urgent; none without an identity.
    fn bulk(&self) -> Option<Arc<dyn Dialer>>;
}

/// Opens connections to managers with this node's certificate.
#[async_trait]
pub trait Dialer: Send + Sync {
    /// Opens a session and sends its first frame.
    async fn open_session(
        &self,
        manager: SocketAddr,
        first: WorkerFrame,
    ) -> Result<Box<dyn SessionStream>, Error>;
    /// Opens a spare connection, and waits until its manager leads and calls this node.
    async fn wait_for_call(&self, manager: SocketAddr) -> Result<Box<dyn Call>, Error>;
    /// Requests a new certificate for this node's key.
    async fn request_certificate(
        &self,
        manager: SocketAddr,
        request: &JoinRequest,
    ) -> Result<JoinAnswer, Error>;
    /// Shows the current certificate, so that the manager keeps connections that were opened with
    /// the previous one.
    async fn show_certificate(&self, manager: SocketAddr) -> Result<(), Error>;
}

/// A spare connection whose manager waits for a session.
#[async_trait]
pub trait Call: Send {
    /// Opens the session and sends its first frame.
    async fn answer(self: Box<Self>, first: WorkerFrame) -> Result<Box<dyn SessionStream>, Error>;
}

/// An open session.
#[async_trait]
pub trait SessionStream: Send {
    /// Carries frames both ways until one side closes the session; returns the reason. `stretch`
    /// returns the current factor of the wait for a silent manager.
    async fn carry(
        self: Box<Self>,
        from_worker: mpsc::Receiver<WorkerFrame>,
        to_worker: mpsc::Sender<ManagerFrame>,
        stretch: &(dyn Fn() -> u32 + Sync),
    ) -> Error;
}

/// Sends join requests of a node that has no certificate yet.
#[async_trait]
pub trait JoinDialer: Send + Sync {
    /// Returns the answer and the cluster's root certificate (DER), which the token names.
    async fn request_join(
        &self,
        manager: SocketAddr,
        token: &Token,
        request: &JoinRequest,
    ) -> Result<(JoinAnswer, Vec<u8>), Error>;
}

/// The worker of this node.
#[async_trait]
pub trait LocalWorker: Send + Sync {
    /// Starts a session on these channels, in place of the previous one.
    fn connect(
        &self,
        to_manager: mpsc::Sender<WorkerFrame>,
        from_manager: mpsc::Receiver<ManagerFrame>,
    );
    /// True while a leader has welcomed the worker; closed when the worker has stopped.
    fn connected(&self) -> watch::Receiver<bool>;
    /// Reports a new address of this node to the leader.
    async fn announce(&self, addr: String);
    /// Reports the trusted root and the issuer of this node's certificate to the leader.
    async fn trust(&self, root: String, issuer: Issuer);
    /// Stops and forgets its tasks, if it has any: the node was removed from the swarm.
    async fn removed(&self) {}
}

/// Running parts of a member.
pub struct Parts<RT: AsyncRuntime> {
    pub record: Arc<Record>,
    pub worker: Arc<dyn LocalWorker>,
    /// None on a worker.
    pub manager: Option<Manager<RT>>,
    pub transport: Arc<dyn Transport>,
    pub trouble: Arc<Trouble>,
}

impl<RT: AsyncRuntime> Parts<RT> {
    /// Role that this node has now.
    pub fn role(&self) -> NodeRole {
        if self.manager.is_some() {
            NodeRole::Manager
        } else {
            NodeRole::Worker
        }
    }
}

/// One node, as role changes and certificate renewals use it.
#[async_trait]
pub trait Platform: Send + Sync + 'static {
    type Runtime: AsyncRuntime;

    /// Parts of the membership; none while the node is in no swarm, or its part in the cluster is
    /// not running.
    fn parts(&self) -> Option<Parts<Self::Runtime>>;
    /// Permit for a change of the membership: one at a time.
    fn transition(&self) -> &tokio::sync::Mutex<()>;
    /// Reads this node's identity.
    fn identity(&self) -> Result<Identity>;
    /// Writes this node's identity durably.
    fn save_identity(&self, identity: &Identity) -> Result<()>;
    /// Starts a manager with an empty log and a new Raft id. It accepts these managers until it has
    /// received the state.
    async fn start_manager(&self, trusted: Vec<NodeId>) -> Result<Manager<Self::Runtime>>;
    /// Removes the log and state of a manager that has been shut down.
    fn remove_raft(&self) -> Result<()>;
    /// Replaces the manager, or removes it; worker, tasks and network stay.
    fn replace_manager(
        self: &Arc<Self>,
        identity: &Identity,
        manager: Option<Manager<Self::Runtime>>,
    ) -> Result<()>;
    /// Uses this certificate for new connections.
    fn use_credentials(&self, credentials: &Credentials) -> Result<()>;
    /// Root and issuer that the leader last announced.
    fn announced_trust(&self) -> Option<Trust>;
    /// Completes when something has changed that a renewal depends on.
    fn changes(&self) -> BoxFuture<'static, ()>;
    /// Compares this node's clock with the clock of another manager.
    async fn compare_clock(&self, identity: &Identity, membership: &Membership) -> Clock;
    /// Seconds since 1970 by this node's clock.
    fn now(&self) -> u64;
    /// A random number.
    fn random(&self) -> u32;
}
