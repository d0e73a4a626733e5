//! Keys for tunnel packets of overlay networks, and the port that tunnel packets share with QUIC.

use crate::fixture::{Authority, MANAGER, WORKER, addr, echo, handlers, manager, node_id, soon};
use async_trait::async_trait;
use nix::libc;
use nix::sys::socket::{setsockopt, sockopt::AttachReusePortCbpf};
use quinn::crypto::rustls::QuicClientConfig;
use rustls::RootCertStore;
use rustls::version::TLS13;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use socket2::{Domain, Socket, Type};
use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use tokio::sync::mpsc;
use wsw_api::overlay::tunnel::{TO_ACCEPTOR, TO_DIALLER};
use wsw_net::{Connection, Endpoint, Error, ExpectedPeer, Handler, Handlers, ListenAddr, Protocol};
use wsw_test_support::prerequisites::Prerequisite;
use wsw_test_support::require;

/// First bytes of a tunnel packet and of a QUIC packet with a short header.
const FRAME: u8 = 0x01;
const QUIC: u8 = 0x41;

fn secrets(connection: &Connection) -> [[u8; 32]; 2] {
    [TO_ACCEPTOR, TO_DIALLER].map(|context| connection.export_secret(context).unwrap())
}

/// Reports the secrets of each accepted connection.
struct Exporter(mpsc::Sender<[[u8; 32]; 2]>);

#[async_trait]
impl Handler for Exporter {
    async fn serve(&self, connection: Connection) {
        self.0.send(secrets(&connection)).await.unwrap();
        connection.closed().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_export_the_same_secrets() {
    let authority = Authority::new(1);
    let (exported, mut seen) = mpsc::channel(1);
    let handlers: Handlers = [(
        Protocol::Frames,
        Arc::new(Exporter(exported)) as Arc<dyn Handler>,
    )]
    .into();
    let gate = Arc::new(crate::fixture::List::default());
    let acceptor = Endpoint::listen(addr(), authority.issue(1, &WORKER), handlers, gate).unwrap();
    let at = acceptor.addr().unwrap();
    let dialler = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    let mut all = Vec::new();
    for _ in 0..2 {
        let dial = dialler.dial(at, ExpectedPeer::Node(node_id(1)), Protocol::Frames);
        let connection = soon("a dial", dial).await.unwrap();
        let own = secrets(&connection);
        assert_eq!(soon("the other side", seen.recv()).await, Some(own));
        all.extend(own);
    }
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 4, "by direction and connection");
}

#[tokio::test(flavor = "multi_thread")]
async fn path_takes_more_than_the_smallest_packet() {
    let authority = Authority::new(1);
    let (_endpoint, at, _) = manager(&authority);
    let dialler = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    let dial = dialler.dial(at, ExpectedPeer::Manager, Protocol::Frames);
    let connection = soon("a dial", dial).await.unwrap();
    let found = async {
        while connection.max_datagram() <= 1_200 {
            assert_eq!(echo(&connection, b"probe").await.unwrap(), b"probe");
        }
    };
    soon("a larger packet", found).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_nodes_agree_on_no_keys() {
    let authority = Authority::new(1);
    let (_endpoint, at, gate) = manager(&authority);
    gate.0.lock().push(node_id(2));
    let removed = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    let dial = removed.dial(at, ExpectedPeer::Manager, Protocol::Frames);
    let refused = match soon("a dial", dial).await {
        Ok(connection) => soon("an echo", echo(&connection, b"keys"))
            .await
            .unwrap_err(),
        Err(error) => error,
    };
    assert!(
        matches!(&refused, Error::Refused(reason) if reason.contains("removed")),
        "{refused:?}"
    );
}

/// Reason with which a node closes a connection that shows no certificate.
async fn refusal_without_certificate(authority: &Authority, at: SocketAddr) -> String {
    let mut roots = RootCertStore::empty();
    let root = CertificateDer::from_pem_slice(authority.root.as_bytes()).unwrap();
    roots.add(root).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![Protocol::Frames.name().into()];
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(config).unwrap()));
    let endpoint = quinn::Endpoint::client(SocketAddr::new(at.ip(), 0)).unwrap();
    let connecting = endpoint.connect_with(config, at, "swarm-manager").unwrap();
    let connection = soon("a handshake", connecting).await.unwrap();
    soon("the refusal", connection.closed()).await.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_need_a_certificate() {
    let authority = Authority::new(1);
    let (_endpoint, at, _) = manager(&authority);
    let refused = refusal_without_certificate(&authority, at).await;
    assert!(
        refused.contains("a certificate of this cluster is needed"),
        "{refused}"
    );
}

fn listen(authority: &Authority, at: impl Into<ListenAddr>) -> Result<Endpoint, Error> {
    Endpoint::listen(
        at,
        authority.issue(1, &MANAGER),
        handlers(&Protocol::ALL),
        Arc::new(crate::fixture::List::default()),
    )
}

/// Joins the port of an endpoint as the net shim does.
fn join_port(endpoint: SocketAddr) -> UdpSocket {
    let socket = Socket::new(Domain::for_address(endpoint), Type::DGRAM, None).unwrap();
    socket.set_reuse_port(true).unwrap();
    socket.bind(&endpoint.into()).unwrap();
    // Loads the first byte; returns socket 0 if it has the bit of QUIC, else socket 1.
    let mut program = [(0x30, 0, 0), (0x45, 1, 0x40), (0x06, 0, 0), (0x06, 0, 1)]
        .map(|(code, jf, k)| libc::sock_filter { code, jt: 0, jf, k });
    let program = libc::sock_fprog {
        len: 4,
        filter: program.as_mut_ptr(),
    };
    setsockopt(&socket, AttachReusePortCbpf, &program).unwrap();
    socket.into()
}

/// Checks that QUIC reaches the endpoint, and tunnel packets the other socket.
async fn check_division(authority: &Authority, at: SocketAddr, frames: &UdpSocket) {
    frames.set_nonblocking(true).unwrap();
    // Without a daemon this socket got the packets of its peers.
    while frames.recv(&mut [0]).is_ok() {}
    let frames = tokio::net::UdpSocket::from_std(frames.try_clone().unwrap()).unwrap();
    // Without the BPF program, the kernel would choose a socket by the sender's address.
    for _ in 0..8 {
        let sender = UdpSocket::bind((at.ip(), 0)).unwrap();
        sender.send_to(&[QUIC, 1], at).unwrap();
        sender.send_to(&[FRAME, 2], at).unwrap();
        let mut buffer = [0; 8];
        let (length, from) = soon("a frame", frames.recv_from(&mut buffer))
            .await
            .unwrap();
        assert_eq!(
            (&buffer[..length], from),
            (&[FRAME, 2][..], sender.local_addr().unwrap())
        );
        let dialler = Endpoint::dialler(at, authority.issue(2, &WORKER)).unwrap();
        let dial = dialler.dial(at, ExpectedPeer::Manager, Protocol::Session);
        let connection = soon("a dial", dial).await.unwrap();
        assert_eq!(
            soon("an echo", echo(&connection, b"hi")).await.unwrap(),
            b"hi"
        );
    }
}

/// The daemon restarts, then the net shim.
async fn check_restarts(at: SocketAddr) {
    let authority = Authority::new(1);
    let endpoint = listen(&authority, at).unwrap();
    let at = endpoint.addr().unwrap();
    let frames = join_port(at);
    check_division(&authority, at, &frames).await;
    endpoint.close().await;
    let held = ListenAddr {
        addr: at,
        is_held: true,
    };
    let endpoint = listen(&authority, held).unwrap();
    check_division(&authority, at, &frames).await;
    drop(frames);
    let frames = join_port(at);
    check_division(&authority, at, &frames).await;
    endpoint.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_share_the_port_across_restarts() {
    check_restarts(addr()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_share_an_ipv6_port() {
    let loopback = SocketAddr::from((Ipv6Addr::LOCALHOST, 0));
    require!(Prerequisite::Feature(
        "ipv6",
        UdpSocket::bind(loopback).is_ok()
    ));
    check_restarts(loopback).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn second_daemon_cannot_take_the_port() {
    let authority = Authority::new(1);
    let endpoint = listen(&authority, addr()).unwrap();
    let at = endpoint.addr().unwrap();
    let refused = |what: &str| {
        let error = listen(&authority, at).unwrap_err();
        assert!(matches!(error, Error::Bind(..)), "{what}: {error:?}");
        assert!(UdpSocket::bind(at).is_err(), "{what}");
    };
    refused("alone");
    let _frames = join_port(at);
    refused("shared");
    endpoint.close().await;
    refused("held by the frames");
}
