//! Connections of one host to managers on the simulated network, for the node's real code.
//!
//! Owns: sessions, certificate requests and join requests. The certificates of both sides are
//! verified when a connection opens.
//! Invariants: frames of a session arrive in order or the session closes; a session on which nothing
//! passes for long closes; a request to a manager that dies is never answered.

use crate::host::Common;
use crate::net::forms::{decode, encode};
use crate::net::{Door, IDLE_TIMEOUT};
use crate::pki::{ShownIdentity, handshake};
use crate::trace::event;
use async_trait::async_trait;
use sha2::{Digest, Sha256};
use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use wsw_api::join::{JoinAnswer, JoinRequest};
use wsw_api::session::{ManagerFrame, Managers, WorkerFrame};
use wsw_manager::Origin;
use wsw_manager::identity::ca;
use wsw_manager::identity::token::Token;
use wsw_net::{Error, Protocol};
use wsw_node::seams::{Call, Dialer, JoinDialer, SessionStream, Transport};

/// Connections from one host.
#[derive(Clone)]
pub struct SimTransport {
    pub common: Arc<Common>,
    pub host: usize,
    pub addr: SocketAddr,
    pub shown: ShownIdentity,
}

fn unreachable(manager: SocketAddr) -> Error {
    Error::Unreachable(manager, "nobody answers".into())
}

impl SimTransport {
    /// Reaches a manager; its certificate is not verified yet.
    async fn reach(&self, manager: SocketAddr) -> Result<(usize, Door), Error> {
        let net = &self.common.net;
        let to = net.host_at(&manager).ok_or_else(|| unreachable(manager))?;
        if !net.pass(self.host, to).await {
            return Err(unreachable(manager));
        }
        let door = net.door(to).ok_or_else(|| unreachable(manager))?;
        Ok((to, door))
    }

    /// Opens a connection with this host's certificate.
    async fn dial(&self, manager: SocketAddr) -> Result<(usize, Door), Error> {
        let (to, door) = self.reach(manager).await?;
        let no_certificate = || Error::Credentials("no certificate".into());
        let (own, _) = self.shown.get().ok_or_else(no_certificate)?;
        let (other, _) = door.shown.get().ok_or_else(no_certificate)?;
        handshake(&own, &other)?;
        Ok((to, door))
    }

    /// Waits for an answer and its way back.
    async fn answer(&self, to: usize, answering: JoinHandle<Vec<u8>>) -> Result<JoinAnswer, Error> {
        match answering.await {
            Ok(answer) if self.common.net.pass(to, self.host).await => Ok(decode(&answer)),
            Ok(_) => Err(Error::Lost("the connection is silent".into())),
            // The manager died meanwhile: there will be no answer.
            Err(_) => pending().await,
        }
    }
}

#[async_trait]
impl Transport for SimTransport {
    async fn control(&self) -> Option<Arc<dyn Dialer>> {
        Some(Arc::new(self.clone()))
    }

    fn bulk(&self) -> Option<Arc<dyn Dialer>> {
        Some(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Dialer for SimTransport {
    async fn open_session(
        &self,
        manager: SocketAddr,
        _first: WorkerFrame,
    ) -> Result<Box<dyn SessionStream>, Error> {
        self.common.net.record_attempt();
        let (to, door) = self.dial(manager).await?;
        let claims = self.shown.claims().ok_or_else(|| unreachable(manager))?;
        door.manager.check_admission(&claims, Protocol::Session)?;
        if !door.manager.leads() {
            let managers = door.manager.managers(&claims.node);
            return if self.common.net.pass(to, self.host).await {
                Ok(Box::new(Referral(managers)))
            } else {
                Err(unreachable(manager))
            };
        }
        let addr = self.addr.ip();
        let origin = Origin {
            node: claims.node,
            addr: Box::new(move || -> IpAddr { addr }),
        };
        let (to_leader, from_leader) = door.manager.connect(Some(origin));
        Ok(Box::new(Session {
            common: self.common.clone(),
            host: self.host,
            to,
            to_leader,
            from_leader,
        }))
    }

    async fn wait_for_call(&self, _: SocketAddr) -> Result<Box<dyn Call>, Error> {
        panic!("a swarm of this size has no spare connections")
    }

    async fn request_certificate(
        &self,
        manager: SocketAddr,
        request: &JoinRequest,
    ) -> Result<JoinAnswer, Error> {
        let (to, door) = self.dial(manager).await?;
        let (_, peer) = self.shown.get().ok_or_else(|| unreachable(manager))?;
        let encoded = encode(request);
        let manager = door.manager.clone();
        let answering = door
            .machine
            .spawn(async move { encode(&manager.renew(&peer, &decode(&encoded)).await) });
        drop(door);
        self.answer(to, answering).await
    }

    async fn show_certificate(&self, manager: SocketAddr) -> Result<(), Error> {
        self.dial(manager).await.map(drop)
    }
}

#[async_trait]
impl JoinDialer for SimTransport {
    async fn request_join(
        &self,
        manager: SocketAddr,
        token: &Token,
        request: &JoinRequest,
    ) -> Result<(JoinAnswer, Vec<u8>), Error> {
        let (to, door) = self.reach(manager).await?;
        let (other, _) = door.shown.get().ok_or_else(|| unreachable(manager))?;
        let root = ca::der(&other.root).unwrap().to_vec();
        if !token.names(&Sha256::digest(&root).into()) {
            let reason = "remote CA does not match fingerprint".into();
            return Err(Error::Untrusted(manager, reason));
        }
        let encoded = encode(request);
        let manager = door.manager.clone();
        let answering = door
            .machine
            .spawn(async move { encode(&manager.admit(decode(&encoded)).await) });
        drop(door);
        Ok((self.answer(to, answering).await?, root))
    }
}

/// Session with a manager that does not lead: it names the leader and closes.
struct Referral(Managers);

#[async_trait]
impl SessionStream for Referral {
    async fn carry(
        self: Box<Self>,
        _from_worker: mpsc::Receiver<WorkerFrame>,
        to_worker: mpsc::Sender<ManagerFrame>,
        _stretch: &(dyn Fn() -> u32 + Sync),
    ) -> Error {
        // An error means that the host has closed the session.
        let _ = to_worker.send(ManagerFrame::Managers(self.0)).await;
        Error::Lost("the manager ended it".into())
    }
}

/// Session with the leader.
struct Session {
    common: Arc<Common>,
    host: usize,
    to: usize,
    to_leader: mpsc::Sender<WorkerFrame>,
    from_leader: mpsc::Receiver<ManagerFrame>,
}

#[async_trait]
impl SessionStream for Session {
    async fn carry(
        self: Box<Self>,
        mut from_worker: mpsc::Receiver<WorkerFrame>,
        to_worker: mpsc::Sender<ManagerFrame>,
        _stretch: &(dyn Fn() -> u32 + Sync),
    ) -> Error {
        let Self {
            common,
            host,
            to,
            to_leader,
            mut from_leader,
        } = *self;
        let net = &common.net;
        let upwards = async {
            while let Some(frame) = from_worker.recv().await {
                let frame = encode(&frame);
                if !net.pass(host, to).await || to_leader.send(decode(&frame)).await.is_err() {
                    return;
                }
            }
        };
        let downwards = async {
            while let Some(frame) = from_leader.recv().await {
                let frame = encode(&frame);
                if !net.pass(to, host).await || to_worker.send(decode(&frame)).await.is_err() {
                    return;
                }
            }
        };
        let silence = async {
            let mut passed = Instant::now();
            while passed.elapsed() < IDLE_TIMEOUT {
                sleep(Duration::from_millis(250)).await;
                if !net.is_cut(host, to) && !net.is_cut(to, host) {
                    passed = Instant::now();
                }
            }
        };
        tokio::select! {
            biased;
            () = upwards => {}
            () = downwards => {}
            () = silence => {}
        }
        event!(common.trace, "host {host}: its session with host {to} ends");
        Error::Lost("the session ended".into())
    }
}
