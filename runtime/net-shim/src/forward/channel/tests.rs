//! Tests of channels: daemons that come and go, and messages that are wrong.

use super::super::harness::{
    Channel, Container, SERVICE, TASK, offer, published, receive, receive_last, send, target,
};
use crate::router::RouterSockets;
use rustix::mount::UnmountFlags;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::net::TcpListener;
use wsw_api::TaskId;
use wsw_api::overlay::shim::Target;
use wsw_api::shim::{Handover, HandoverOutcome};
use wsw_api::spec::Protocol;
use wsw_test_support::prerequisites::Prerequisite;
use wsw_test_support::require;

const LONG_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn connections_outlive_their_channel() {
    let container = Container::start().await;
    let first = Channel::open(&container.socket);
    let (mut client, mut server) = container.connect_on(&first).await;
    drop(first);
    let second = Channel::open(&container.socket);
    let (mut other, mut inside) = container.connect_on(&second).await;
    for (outer, inner) in [(&mut client, &mut server), (&mut other, &mut inside)] {
        send(outer, b"question").await;
        receive(inner, b"question").await;
        send(inner, b"answer").await;
        receive(outer, b"answer").await;
    }
}

#[tokio::test]
async fn drains_connections_of_all_channels() {
    let container = Container::start().await;
    let (first, second) = (
        Channel::open(&container.socket),
        Channel::open(&container.socket),
    );
    let (mut old, _server) = container.connect_on(&first).await;
    drop(first);
    let (mut new, _inside) = container.connect_on(&second).await;
    let drained = container.drain(LONG_TIMEOUT).await;
    // The drain of the next daemon process waits for the same connections.
    container.services.drain(SERVICE, TASK, LONG_TIMEOUT).await;
    receive_last(&mut old, b"").await;
    receive_last(&mut new, b"").await;
    drained.await.unwrap();
}

#[tokio::test]
async fn serves_the_last_offer_of_a_daemon() {
    let container = Container::start().await;
    let channel = Channel::open(&container.socket);
    let (mut client, connection, from) = published().await;
    let message = rmp_serde::to_vec_named(&offer(container.port, from)).unwrap();
    channel.send(&message, &[connection.as_fd()]);
    drop((channel, connection));
    let (mut server, _) = container.listener.accept().await.unwrap();
    send(&mut client, b"question").await;
    receive(&mut server, b"question").await;
}

#[tokio::test]
async fn refused_offers_of_a_dead_daemon_change_nothing() {
    let container = Container::start().await;
    let channel = Channel::open(&container.socket);
    let (mut client, connection, from) = published().await;
    let known = offer(container.port, from);
    let refused = Handover {
        protocol: Protocol::Udp,
        ..known.clone()
    };
    for message in [&refused, &refused, &known] {
        let bytes = rmp_serde::to_vec_named(message).unwrap();
        channel.send(&bytes, &[connection.as_fd()]);
    }
    drop((channel, connection));
    let (mut server, _) = container.listener.accept().await.unwrap();
    send(&mut client, b"question").await;
    receive(&mut server, b"question").await;
}

#[tokio::test]
async fn repeated_targets_keep_their_connections() {
    let container = Container::start().await;
    let second = TaskId::from_bytes([3; 16]);
    let (_client, _server) = container.connect().await;
    container.services.admit(target(TASK));
    // Another address, to which the port of the first one is not open.
    let elsewhere = Target {
        address: "127.0.0.2".parse().unwrap(),
        ..target(second)
    };
    let idle = TcpListener::bind(("127.0.0.2", container.port))
        .await
        .unwrap();
    container.services.admit(elsewhere);
    let (_other, outcome) = container.offer().await;
    assert_eq!(outcome, HandoverOutcome::Taken);
    idle.accept().await.unwrap();
    assert_eq!(container.services.targets().len(), 2);
}

#[tokio::test]
async fn tries_the_next_container_after_a_refusal() {
    let container = Container::start().await;
    // Sorted before the one that accepts.
    let dead = TaskId::from_bytes([0; 16]);
    container.services.admit(Target {
        address: "127.0.0.3".parse().unwrap(),
        ..target(dead)
    });
    container.connect().await;
    container.services.dismiss(SERVICE, TASK);
    assert_eq!(container.offer().await.1, HandoverOutcome::None);
}

/// Network namespace with loopback, which disappears with its file.
struct Namespace(PathBuf);

impl Namespace {
    fn make(directory: &Path) -> Self {
        let path = directory.join("router");
        std::fs::File::create(&path).unwrap();
        let mut making = Command::new("unshare");
        making.arg(format!("--net={}", path.display()));
        making.args(["ip", "link", "set", "lo", "up"]);
        assert!(making.status().unwrap().success());
        Self(path)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&self.0, UnmountFlags::DETACH);
    }
}

#[tokio::test]
async fn connects_from_the_router_namespace() {
    require!(
        Prerequisite::Root,
        Prerequisite::Program("unshare"),
        Prerequisite::Program("ip"),
    );
    let directory = tempfile::tempdir().unwrap();
    let namespace = Namespace::make(directory.path());
    let router = RouterSockets::enter(&namespace.0).unwrap();
    let inside = target(TASK);
    let socket = router.tcp(inside.address).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from((inside.address, 0))).unwrap();
    rustix::net::listen(&socket, 16).unwrap();
    let listener = TcpListener::from_std(socket.into()).unwrap();
    let container = Container::start_with(listener, Some(router), inside.clone());
    // The port is closed outside of the namespace.
    assert_eq!(container.offer().await.1, HandoverOutcome::None);
    container.services.admit(Target {
        in_router: true,
        ..inside
    });
    let (mut client, mut server) = container.connect().await;
    send(&mut client, b"question").await;
    receive(&mut server, b"question").await;
}

#[tokio::test]
async fn sends_a_proxy_header_first() {
    let container = Container::start().await;
    container.services.admit(Target {
        proxy_protocol: true,
        ..target(TASK)
    });
    let (mut client, mut server) = container.connect().await;
    let from = client.local_addr().unwrap();
    let to = client.peer_addr().unwrap();
    let header = [
        &b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\0\0\x01\x7f\0\0\x01"[..],
        &from.port().to_be_bytes(),
        &to.port().to_be_bytes(),
    ];
    receive(&mut server, &header.concat()).await;
    send(&mut client, b"hello").await;
    receive(&mut server, b"hello").await;
}

#[tokio::test]
async fn refuses_other_contracts_and_flows() {
    let container = Container::start().await;
    let channel = Channel::open(&container.socket);
    let (_client, connection, from) = published().await;
    let known = offer(container.port, from);
    let flow = Handover {
        protocol: Protocol::Udp,
        ..known.clone()
    };
    let newer = Handover {
        contract: known.contract + 1,
        seq: 8,
        ..known
    };
    for message in [flow, newer] {
        let bytes = rmp_serde::to_vec_named(&message).unwrap();
        channel.send(&bytes, &[connection.as_fd()]);
        let answer = channel.answer().await.unwrap();
        assert_eq!(
            (answer.seq, answer.outcome),
            (message.seq, HandoverOutcome::None)
        );
    }
}

#[tokio::test]
async fn wrong_messages_close_only_their_channel() {
    let container = Container::start().await;
    let (_client, connection, from) = published().await;
    let good = rmp_serde::to_vec_named(&offer(container.port, from)).unwrap();
    let descriptor = connection.as_fd();
    for (message, count) in [(&b"nonsense"[..], 1), (&good, 2), (&[0; 600], 1)] {
        let channel = Channel::open(&container.socket);
        channel.send(message, &vec![descriptor; count]);
        assert_eq!(channel.answer().await, None);
    }
    container.connect().await;
}
