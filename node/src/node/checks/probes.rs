//! Checks that send packets: a QUIC handshake with each other node, a query to each DNS server.
//!
//! Owns: the failures of the last run, which `info` shows until their targets answer or are gone.
//! Invariant: a node without such failures sends nothing unless a client asks for it.

use crate::node::Node;
use futures_util::{StreamExt, stream};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Weak;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;
use wsw_api::NodeId;
use wsw_api::problem::Warning;
use wsw_api::spec::NodeRole;
use wsw_net::{Close, Connection, Endpoint, Error, ExpectedPeer, Protocol};

/// Concurrent probes: 1,000 silent nodes take less than a minute.
const CONCURRENT: usize = 64;
/// Longest wait for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Every node of every release serves this protocol, and keeps nothing for its connections.
const PROTOCOL: Protocol = Protocol::Blob;
/// Queries to one DNS server, and the wait for each.
const DNS_ATTEMPTS: usize = 3;
const DNS_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Interval at which failed probes are repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Failures that are listed; the rest is counted.
const MAX_LISTED: usize = 20;
/// A recursive query for the name servers of the root zone, which reveals no name.
const ROOT_QUERY: [u8; 17] = [0x77, 0x73, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Dns(IpAddr),
    /// Without an id: a manager that the node remembers from before its start.
    Manager(SocketAddr, Option<NodeId>),
    /// May be behind NAT.
    Worker(SocketAddr, NodeId),
}

/// Results of the probes.
#[derive(Default)]
pub(crate) struct Probes {
    failed: Mutex<BTreeMap<Target, Warning>>,
    /// Permit for one run at a time.
    running: tokio::sync::Mutex<()>,
}

impl Probes {
    fn failed(&self) -> MutexGuard<'_, BTreeMap<Target, Warning>> {
        self.failed.lock()
    }

    /// Probes all targets or those that have failed, and replaces all earlier results.
    pub(super) async fn run(&self, node: &Node, only_failed: bool) {
        let _permit = self.running.lock().await;
        let mut targets = dns_servers().await;
        for server in node.dns_servers() {
            // A loopback address means the container itself.
            let server = server.parse::<IpAddr>().ok();
            targets.extend(server.filter(|ip| !ip.is_loopback()).map(Target::Dns));
        }
        targets.extend(peers(node));
        targets.retain(|target| !only_failed || self.failed().contains_key(target));
        let endpoint = node.bulk();
        let probes = stream::iter(targets).map(move |target| probe(target, endpoint.clone()));
        let results: Vec<_> = probes.buffer_unordered(CONCURRENT).collect().await;
        *self.failed() = results.into_iter().flatten().collect();
    }

    pub(super) fn warnings(&self) -> Vec<Warning> {
        let failed = self.failed();
        let mut listed: Vec<Warning> = failed.values().take(MAX_LISTED).cloned().collect();
        if failed.len() > MAX_LISTED {
            let problem = format!("{} more nodes do not answer", failed.len() - MAX_LISTED);
            listed.push(Warning::new(problem, "check this node's link and firewall"));
        }
        listed
    }
}

/// Repeats the failed probes for as long as the node exists.
pub(crate) async fn retry(node: Weak<Node>) {
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let probes = &node.probes;
        if !probes.failed().is_empty() {
            probes.run(&node, true).await;
        }
    }
}

async fn dns_servers() -> Vec<Target> {
    let text = tokio::fs::read_to_string("/etc/resolv.conf").await;
    let server = |line: &str| {
        let mut words = line.strip_prefix("nameserver")?.split_whitespace();
        words.next()?.parse().ok().map(Target::Dns)
    };
    let text = text.unwrap_or_default();
    if !text.lines().any(|line| line.starts_with("nameserver")) {
        // The C library's default.
        return vec![Target::Dns(Ipv4Addr::LOCALHOST.into())];
    }
    text.lines().filter_map(server).collect()
}

fn peers(node: &Node) -> Vec<Target> {
    let Some(member) = node.member() else {
        return Vec::new();
    };
    let own = member.record.get();
    let managers = own.other_managers().into_iter();
    let known = node.relay(own.node).routes().peers().borrow().clone();
    if known.is_empty() {
        return managers.map(|addr| Target::Manager(addr, None)).collect();
    }
    let others = known.into_values().filter(|peer| peer.node != own.node);
    others
        .map(|peer| match peer.role {
            NodeRole::Manager => Target::Manager(peer.addr, Some(peer.node)),
            NodeRole::Worker => Target::Worker(peer.addr, peer.node),
        })
        .collect()
}

/// Returns the warning of a probe that has failed.
async fn probe(target: Target, endpoint: Option<Endpoint>) -> Option<(Target, Warning)> {
    let text = match target {
        Target::Dns(server) => {
            let why = query(server).await.err()?;
            Warning::new(
                format_args!("the DNS server {server} does not answer: {why}"),
                "name a working server in /etc/resolv.conf or --dns, and allow UDP port 53 to it",
            )
        }
        Target::Manager(addr, id) => {
            let (endpoint, expected) = (
                endpoint?,
                id.map_or(ExpectedPeer::Manager, ExpectedPeer::Node),
            );
            handshake(endpoint.dial_direct(addr, expected, PROTOCOL), addr, id).await?
        }
        Target::Worker(addr, id) => {
            let (endpoint, expected) = (endpoint?, ExpectedPeer::Node(id));
            handshake(endpoint.dial(addr, expected, PROTOCOL), addr, Some(id)).await?
        }
    };
    Some((target, text))
}

/// Any reply counts: a network without the Internet cannot resolve the root zone.
async fn query(server: IpAddr) -> std::io::Result<()> {
    let any: IpAddr = match server {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect((server, 53)).await?;
    for _ in 0..DNS_ATTEMPTS {
        socket.send(&ROOT_QUERY).await?;
        if let Ok(reply) = timeout(DNS_TIMEOUT, socket.recv(&mut [0; 2])).await {
            return reply.map(drop);
        }
    }
    Err(std::io::ErrorKind::TimedOut.into())
}

async fn handshake(
    dial: impl Future<Output = Result<Connection, Error>>,
    addr: SocketAddr,
    id: Option<NodeId>,
) -> Option<Warning> {
    let name = id.map_or_else(|| "the manager".to_owned(), |id| format!("node {id}"));
    match timeout(HANDSHAKE_TIMEOUT, dial).await {
        Ok(Ok(connection)) => {
            connection.close(Close::Done, "");
            None
        }
        Ok(Err(Error::Busy(_))) => None,
        Ok(Err(Error::Untrusted(_, why) | Error::Refused(why))) => Some(Warning::new(
            format_args!("the handshake with {name} at {addr} fails: {why}"),
            "compare the clocks of both nodes, and check that both still belong to this swarm",
        )),
        _ => Some(Warning::new(
            format_args!("{name} does not answer at {addr} (UDP)"),
            format_args!(
                "start its daemon and allow UDP port {} to it, or remove it with wsw node rm",
                addr.port()
            ),
        )),
    }
}
