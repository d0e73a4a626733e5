//! The leader's knocks at the machines whose daemons have stopped.
//!
//! Never: decides what an answer means for a node (`wsw_planner::dispatcher`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use wsw_api::NodeId;
use wsw_api::presence::{self, Goodbye, Presence};
use wsw_manager::Manager;
use wsw_planner::Store;

/// Linux refuses at most one datagram a second.
const KNOCK_INTERVAL: Duration = Duration::from_millis(1_100);
/// Machines at a time, each with a socket. Further ones count as failed.
const MAX_MACHINES: usize = 1_000;

enum Answer {
    /// Of the net shim.
    Echo,
    /// Of the kernel, because no process has the port.
    Refusal,
}

fn away(view: &Store) -> BTreeSet<(NodeId, SocketAddr)> {
    let nodes = view.nodes();
    let away = nodes.filter(|it| it.status.presence() == Presence::SignedOff(Goodbye::Restarting));
    let known = away.filter_map(|it| Some((it.id, it.description.addr.parse().ok()?)));
    known.take(MAX_MACHINES).collect()
}

/// Knocks whenever this manager leads. Runs until it is dropped.
pub(super) async fn keep(manager: Manager) {
    let mut applied = manager.applied();
    let mut running = BTreeMap::new();
    loop {
        sleep(KNOCK_INTERVAL).await;
        applied.mark_unchanged();
        let (away, leads) = (away(&manager.store()), manager.leads());
        running.retain(|key, _| leads && away.contains(key));
        for &(node, addr) in away.iter().filter(|_| leads) {
            let start = || AbortOnDropHandle::new(tokio::spawn(watch(manager.clone(), node, addr)));
            running.entry((node, addr)).or_insert_with(start);
        }
        if away.is_empty() && applied.changed().await.is_err() {
            return;
        }
    }
}

async fn watch(manager: Manager, node: NodeId, addr: SocketAddr) {
    // Behind a NAT, the node's own address may be that of another machine here.
    let store = manager.store();
    let seen_at = store
        .node(&node)
        .and_then(|it| it.status.addr.parse::<IpAddr>().ok());
    let mut needs_echo = seen_at.is_some_and(|ip| !ip.is_loopback() && ip != addr.ip());
    drop(store);
    loop {
        let next = Instant::now() + KNOCK_INTERVAL;
        match timeout_at(next, knock(addr)).await {
            Ok(Ok(Answer::Echo)) => {
                needs_echo = true;
                manager.report_answer(node).await;
            }
            // Without the shim that it had, the machine has been restarted.
            Ok(Ok(Answer::Refusal)) if !needs_echo => manager.report_answer(node).await,
            Ok(Err(error)) => tracing::debug!(%node, %error, "cannot knock"),
            Ok(Ok(Answer::Refusal)) | Err(_) => {}
        }
        sleep_until(next).await;
    }
}

async fn knock(addr: SocketAddr) -> io::Result<Answer> {
    let socket = match addr {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).await?,
    };
    socket.connect(addr).await?;
    let knock = presence::knock(rand::random());
    socket.send(&knock).await?;

    socket.ready(Interest::READABLE | Interest::ERROR).await?;
    let mut answer = presence::Knock::default();
    let received = socket
        .take_error()?
        .map_or_else(|| socket.try_recv(&mut answer), Err);
    match received {
        Ok(_) if presence::echo(&knock) == Some(answer) => Ok(Answer::Echo),
        Ok(_) => Err(io::Error::other("the answer is no echo")),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(Answer::Refusal),
        Err(error) => Err(error),
    }
}
