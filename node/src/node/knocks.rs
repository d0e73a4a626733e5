//! The leader's [knocks](wsw_api::presence) at the machines whose daemons it misses, and their answers.
//!
//! Never: decides what an echo means for a node (`wsw_planner::dispatcher`).

use crate::member::Member;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep_until, timeout_at};
use wsw_api::NodeId;
use wsw_api::object::{Node, NodeState};
use wsw_api::presence::{self, Goodbye, KNOCK_BYTES, Presence};
use wsw_manager::Manager;
use wsw_planner::Store;
use wsw_runtime::Runtime;

const KNOCK_INTERVAL: Duration = Duration::from_secs(1);
/// Knocks at a time. Their echoes fit into the buffer of a socket.
const BURST: usize = 64;

/// A node and its port.
type Place = (NodeId, SocketAddr);

/// What answers the knocks after this node's daemon has stopped.
pub(super) struct Farewell {
    place: Place,
    has_tasks: bool,
}

impl Farewell {
    /// None if nobody could knock.
    pub(super) fn of(member: &Member) -> Option<Self> {
        let has_others = (member.manager()).is_none_or(|it| it.store().managers().count() > 1);
        let port = member.network.bound().filter(|_| has_others)?;
        let tasks = member.worker.tasks();
        Some(Self {
            place: (member.record.get().node, port),
            has_tasks: tasks.iter().any(|it| it.status.state.is_live()),
        })
    }

    pub(super) async fn leave(&self, runtime: &Runtime) {
        let ((node, port), responder) = (self.place, runtime.responder());
        if let Err(error) = responder.sign_off(node, port, self.has_tasks).await {
            tracing::warn!(%error, "nothing answers for this daemon, so its node will count as failed");
        }
    }
}

/// Takes back the farewell of an earlier daemon process.
pub(super) async fn withdraw(runtime: &Runtime) {
    runtime.responder().free_port().await;
    runtime.responder().sign_on().await;
}

/// Lets it count until the leader has a session with this daemon, however long the start takes.
pub(super) fn withdraw_when_connected(node: &super::Node) {
    let Some(mut connected) = node.worker().map(|it| it.connected()) else {
        return;
    };
    let runtime = Arc::downgrade(&node.runtime);
    tokio::spawn(async move {
        let has_session = connected.wait_for(|it| *it).await.is_ok();
        if let Some(runtime) = runtime.upgrade().filter(|_| has_session) {
            runtime.responder().sign_on().await;
        }
    });
}

fn missed(view: &Store) -> Vec<Place> {
    let is_missed = |node: &Node| {
        node.status.state == NodeState::Unknown
            || node.status.presence() == Presence::SignedOff(Goodbye::Restarting)
    };
    let nodes = view.nodes().filter(|it| is_missed(it));
    let places = nodes.filter_map(|it| Some((it.id, it.description.addr.parse().ok()?)));
    places.collect()
}

/// Knocks whenever this manager leads. Runs until it is dropped.
pub(super) async fn keep(manager: Manager) {
    let mut applied = manager.applied();
    loop {
        let end = Instant::now() + KNOCK_INTERVAL;
        applied.mark_unchanged();
        let places = missed(&manager.store());
        if manager.leads() {
            let families = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
            let rounds = families.map(|own| timeout_at(end, round(&manager, own, &places)));
            for result in futures_util::future::join_all(rounds).await {
                if let Ok(Err(error)) = result {
                    tracing::debug!(%error, "cannot knock");
                }
            }
        }

        sleep_until(end).await;
        if places.is_empty() && applied.changed().await.is_err() {
            return;
        }
    }
}

/// Knocks at the places of one address family, and reports the echoes until it is dropped.
async fn round(manager: &Manager, own: IpAddr, places: &[Place]) -> io::Result<()> {
    let places = Vec::from_iter(places.iter().filter(|it| it.1.is_ipv4() == own.is_ipv4()));
    if places.is_empty() {
        return Ok(());
    }
    let socket = UdpSocket::bind((own, 0)).await?;
    // One for each node, so that none can answer for another.
    let nonces = BTreeMap::from_iter(places.iter().map(|it| (it.0, rand::random::<u64>())));

    let send = async {
        for burst in places.chunks(BURST) {
            for (node, addr) in burst {
                // An address without a route is a machine that does not answer.
                let _ = socket
                    .send_to(&presence::knock(*node, nonces[node]), addr)
                    .await;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let receive = async {
        let mut datagram = [0; KNOCK_BYTES];
        while let Ok(length) = socket.recv(&mut datagram).await {
            if let Some((node, nonce)) = presence::echoed(&datagram[..length])
                && nonces.get(&node) == Some(&nonce)
            {
                manager.report_answer(node).await;
            }
        }
    };
    tokio::join!(send, receive);
    Ok(())
}
