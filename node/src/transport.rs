//! Connections to managers over QUIC.
//!
//! Owns: the frames of a session's start and end, of a certificate request and of a join request.
//! Never: chooses a manager ([`crate::link`], [`crate::join`]).

use crate::network::Network;
use crate::seams::{Call, Dialer, JoinDialer, LocalWorker, SessionStream, Transport};
use async_trait::async_trait;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use wsw_api::join::{JoinAnswer, JoinRequest, MAX_JOIN_FRAME};
use wsw_api::session::{MAX_MANAGER_FRAME, MAX_WORKER_FRAME, ManagerFrame, WorkerFrame};
use wsw_api::trust::Issuer;
use wsw_manager::identity::token::Token;
use wsw_net::{
    Close, Connection, Endpoint, Error, ExpectedPeer, FrameReceiver, FrameSender, Protocol,
    RecvStream, SendStream, TransferEnd, carry, dial_unknown,
};
use wsw_worker::Worker;

/// Longest wait for the reason of a manager that has closed a session.
const CLOSE_REASON_TIMEOUT: Duration = Duration::from_millis(300);

#[async_trait]
impl Transport for Network {
    async fn control(&self) -> Option<Arc<dyn Dialer>> {
        let endpoint = Network::control(self).await?;
        Some(Arc::new(endpoint))
    }

    fn bulk(&self) -> Option<Arc<dyn Dialer>> {
        let endpoint = Network::bulk(self)?.clone();
        Some(Arc::new(endpoint))
    }
}

#[async_trait]
impl Dialer for Endpoint {
    async fn open_session(
        &self,
        manager: SocketAddr,
        first: WorkerFrame,
    ) -> Result<Box<dyn SessionStream>, Error> {
        let connection = self
            .dial(manager, ExpectedPeer::Manager, Protocol::Session)
            .await?;
        let stream = connection.open().await?;
        QuicSession::new(self, connection, stream)
            .answer(first)
            .await
    }

    async fn wait_for_call(&self, manager: SocketAddr) -> Result<Box<dyn Call>, Error> {
        let connection = self
            .dial(manager, ExpectedPeer::Manager, Protocol::Spare)
            .await?;
        tracing::info!(%manager, "spare connection opened");
        let stream = connection.open_when_allowed().await?;
        Ok(QuicSession::new(self, connection, stream))
    }

    async fn request_certificate(
        &self,
        manager: SocketAddr,
        request: &JoinRequest,
    ) -> Result<JoinAnswer, Error> {
        let connection = self
            .dial(manager, ExpectedPeer::Manager, Protocol::Join)
            .await?;
        exchange(&connection, request).await
    }

    async fn show_certificate(&self, manager: SocketAddr) -> Result<(), Error> {
        let connection = self
            .dial(manager, ExpectedPeer::Manager, Protocol::Session)
            .await?;
        connection.close(Close::Done, "");
        Ok(())
    }
}

/// One request and its answer on a `join` connection.
async fn exchange(connection: &Connection, request: &JoinRequest) -> Result<JoinAnswer, Error> {
    let (send, receive) = connection.open().await?;
    let mut send = FrameSender::<JoinRequest>::new(send, MAX_JOIN_FRAME);
    send.send(request).await?;
    let answer = FrameReceiver::<JoinAnswer>::new(receive, MAX_JOIN_FRAME)
        .only()
        .await?;
    connection.close(Close::Done, "");
    Ok(answer)
}

struct QuicSession {
    endpoint: Endpoint,
    connection: Connection,
    send: FrameSender<WorkerFrame>,
    receive: RecvStream,
}

impl QuicSession {
    fn new(
        endpoint: &Endpoint,
        connection: Connection,
        (send, receive): (SendStream, RecvStream),
    ) -> Box<Self> {
        Box::new(Self {
            endpoint: endpoint.clone(),
            connection,
            send: FrameSender::new(send, MAX_WORKER_FRAME),
            receive,
        })
    }
}

#[async_trait]
impl Call for QuicSession {
    async fn answer(
        mut self: Box<Self>,
        first: WorkerFrame,
    ) -> Result<Box<dyn SessionStream>, Error> {
        self.send.send(&first).await?;
        Ok(self)
    }
}

#[async_trait]
impl SessionStream for QuicSession {
    async fn carry(
        self: Box<Self>,
        from_worker: mpsc::Receiver<WorkerFrame>,
        to_worker: mpsc::Sender<ManagerFrame>,
        stretch: &(dyn Fn() -> u32 + Sync),
    ) -> Error {
        let receive = FrameReceiver::new(self.receive, MAX_MANAGER_FRAME);
        // The end of the connection is reported by the frames, after the last of them.
        let paths = async {
            self.endpoint.use_leader(&self.connection).await;
            std::future::pending().await
        };
        let end = tokio::select! {
            end = paths => end,
            end = carry(self.send, receive, from_worker, to_worker) => end,
            error = self.connection.unanswered(stretch) => return error,
        };
        match end {
            TransferEnd::Local => Error::Lost("the worker ended it".into()),
            // The manager has sent the reason in a frame, or closes the connection with it.
            TransferEnd::Remote => {
                tokio::time::timeout(CLOSE_REASON_TIMEOUT, self.connection.closed())
                    .await
                    .unwrap_or_else(|_| Error::Lost("the manager ended it".into()))
            }
            TransferEnd::Failed(error) => error,
        }
    }
}

/// Join requests without a certificate of this node's own.
pub struct UnknownCluster;

#[async_trait]
impl JoinDialer for UnknownCluster {
    async fn request_join(
        &self,
        manager: SocketAddr,
        token: &Token,
        request: &JoinRequest,
    ) -> Result<(JoinAnswer, Vec<u8>), Error> {
        let token = token.clone();
        let is_root = Arc::new(move |sha256: &[u8; 32]| token.names(sha256));
        let (connection, root) = dial_unknown(manager, is_root).await?;
        let answer = exchange(&connection, request).await?;
        Ok((answer, root))
    }
}

#[async_trait]
impl LocalWorker for Worker {
    fn connect(
        &self,
        to_manager: mpsc::Sender<WorkerFrame>,
        from_manager: mpsc::Receiver<ManagerFrame>,
    ) {
        Worker::connect(self, to_manager, from_manager);
    }

    fn connected(&self) -> watch::Receiver<bool> {
        Worker::connected(self)
    }

    async fn announce(&self, addr: String) {
        Worker::announce(self, addr).await;
    }

    async fn trust(&self, root: String, issuer: Issuer) {
        Worker::trust(self, root, issuer).await;
    }

    async fn removed(&self) {
        Worker::removed(self).await;
    }
}
