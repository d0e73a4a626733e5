//! Test harness: a container that the test serves itself, and a daemon's channel to the shim.

use super::services::Services;
use crate::router::RouterSockets;
use crate::tests;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::task::JoinHandle;
use wsw_api::overlay::shim::Target;
use wsw_api::shim::{CONTRACT, Handover, HandoverAnswer, HandoverOutcome, MAX_HANDOVER};
use wsw_api::spec::Protocol;
use wsw_api::{ServiceId, TaskId};
use wsw_shim_common::{listener, seqpacket};

pub(super) const SERVICE: ServiceId = ServiceId::from_bytes([1; 16]);
pub(super) const TASK: TaskId = TaskId::from_bytes([2; 16]);

/// Target on loopback.
pub(super) fn target(task: TaskId) -> Target {
    Target {
        service: SERVICE,
        task,
        address: Ipv4Addr::LOCALHOST.into(),
        in_router: false,
        proxy_protocol: false,
        subnets: None,
    }
}

/// Daemon's end of a channel.
pub(super) struct Channel(UnixStream);

impl Channel {
    pub(super) fn open(path: &Path) -> Self {
        let socket = std::os::unix::net::UnixStream::from(tests::connect(path).unwrap());
        socket.set_nonblocking(true).unwrap();
        Self(UnixStream::from_std(socket).unwrap())
    }

    /// Sends a message with these descriptors. The socket has room for it.
    pub(super) fn send(&self, message: &[u8], descriptors: &[BorrowedFd<'_>]) {
        tests::send(&self.0, message, descriptors);
    }

    /// Receives an answer; none at the end of the channel.
    pub(super) async fn answer(&self) -> Option<HandoverAnswer> {
        let receive = || seqpacket::receive(&self.0, MAX_HANDOVER);
        let received = self.0.async_io(Interest::READABLE, receive).await;
        let message = received.unwrap()?;
        Some(rmp_serde::from_slice(&message.bytes).unwrap())
    }
}

/// Message that offers a connection.
pub(super) fn offer(port: u16, client: SocketAddr) -> Handover {
    Handover {
        contract: CONTRACT,
        seq: 7,
        service: SERVICE,
        port,
        protocol: Protocol::Tcp,
        client,
        task: None,
        is_probe: false,
        loan: None,
    }
}

/// Opens a connection to a published port. Returns the ends of the client and of the daemon.
pub(super) async fn published() -> (TcpStream, std::net::TcpStream, SocketAddr) {
    let published = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = published.local_addr().unwrap();
    let client = TcpStream::connect(address).await.unwrap();
    let (connection, from) = published.accept().await.unwrap();
    (client, connection.into_std().unwrap(), from)
}

/// Container that accepts connections, and the services that forward to it.
pub(super) struct Container {
    pub services: Arc<Services>,
    pub listener: TcpListener,
    pub port: u16,
    pub socket: PathBuf,
    channel: Channel,
    _directory: tempfile::TempDir,
}

impl Container {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        Self::start_with(listener, None, target(TASK))
    }

    pub(super) fn start_with(
        listener: TcpListener,
        router: Option<RouterSockets>,
        target: Target,
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("shim.sock.fd");
        let services = Services::new(router);
        tokio::spawn(
            services
                .clone()
                .serve(listener::bind(&path).unwrap(), Arc::new(|_| None)),
        );
        services.admit(target);
        Self {
            services,
            port: listener.local_addr().unwrap().port(),
            listener,
            channel: Channel::open(&path),
            socket: path,
            _directory: directory,
        }
    }

    /// Offers a client's connection on a channel. Returns the client's end.
    pub(super) async fn offer_on(&self, channel: &Channel) -> (TcpStream, HandoverOutcome) {
        let (client, connection, from) = published().await;
        let message = rmp_serde::to_vec_named(&offer(self.port, from)).unwrap();
        channel.send(&message, &[connection.as_fd()]);
        (client, channel.answer().await.unwrap().outcome)
    }

    /// Offers a client's connection. Returns the client's end.
    pub(super) async fn offer(&self) -> (TcpStream, HandoverOutcome) {
        self.offer_on(&self.channel).await
    }

    /// Opens a connection and returns the ends of the client and of the container.
    pub(super) async fn connect_on(&self, channel: &Channel) -> (TcpStream, TcpStream) {
        let (client, outcome) = self.offer_on(channel).await;
        assert_eq!(outcome, HandoverOutcome::Taken);
        (client, self.listener.accept().await.unwrap().0)
    }

    /// Opens a connection and returns the ends of the client and of the container.
    pub(super) async fn connect(&self) -> (TcpStream, TcpStream) {
        self.connect_on(&self.channel).await
    }

    /// Begins a drain. All connections know of it before they see any later byte.
    pub(super) async fn drain(&self, limit: Duration) -> JoinHandle<()> {
        let services = self.services.clone();
        let drained = tokio::spawn(async move { services.drain(SERVICE, TASK, limit).await });
        while !self.services.targets().is_empty() {
            tokio::task::yield_now().await;
        }
        drained
    }
}

pub(super) async fn send(stream: &mut TcpStream, bytes: &[u8]) {
    stream.write_all(bytes).await.unwrap();
}

#[track_caller]
pub(super) fn same(received: &[u8], expected: &[u8]) {
    assert_eq!(
        received.escape_ascii().to_string(),
        expected.escape_ascii().to_string()
    );
}

pub(super) async fn receive(stream: &mut TcpStream, expected: &[u8]) {
    let mut received = vec![0; expected.len()];
    stream.read_exact(&mut received).await.unwrap();
    same(&received, expected);
}

/// Receives these bytes, then an orderly end.
pub(super) async fn receive_last(stream: &mut TcpStream, expected: &[u8]) {
    let mut received = Vec::new();
    stream.read_to_end(&mut received).await.unwrap();
    same(&received, expected);
}
