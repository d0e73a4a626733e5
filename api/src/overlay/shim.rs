//! Contract between the daemon and its net shim: the process that carries containers' traffic while
//! the daemon restarts.
//!
//! Files below `<exec root>/net/`:
//! ```text
//! shim.sock      SOCK_SEQPACKET: one Request per message, with descriptors; one Response each
//! shim.sock.fd   SOCK_SEQPACKET: published connections of containers, as for Wasm shims
//!                (`wsw_api::shim::Handover`)
//! shim.log       its stderr
//! router         network namespace with the containers' interfaces
//! ```
//! Both sides use MessagePack with named fields. Owns: names and shapes only.

use super::TableChange;
use super::tunnel::{ReceiveKeys, SendKeys};
use crate::confine::Dns;
use crate::id::{NetworkId, NodeId, ServiceId, TaskId};
use crate::owner::Owner;
use crate::relay::Opening;
use crate::shim::HandoverOutcome;
use crate::subnet::Subnet;
use crate::usage::ServedCount;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Version of this contract. A daemon replaces a shim of another version once no container uses it.
pub const CONTRACT: u32 = 1;
/// Rises with a fix that cannot wait for that. A daemon replaces a shim of a lower revision as soon as it has the
/// leader's table, which resets the connections that the shim copies.
pub const REVISION: u32 = 1;
/// Hidden subcommand that runs the shim.
pub const SUBCOMMAND: &str = "net-shim";
/// Socket of the requests.
pub const SOCKET: &str = "shim.sock";
/// Largest message. Larger changes of the table are split: see [`Command::TablePart`].
pub const MAX_MESSAGE: usize = 128 << 10;
/// Rows of one change of the table: the largest ones still fit into [`MAX_MESSAGE`].
pub const MAX_CHANGE_ROWS: usize = 32;
/// Size of the aliases of a service in one network: limits its row.
pub const MAX_ALIAS_BYTES: usize = 1_024;
/// Size of a stack's name in a row. The names of its services begin with it, and are no longer.
pub const MAX_STACK_BYTES: usize = 63;

/// Size of an alias in a row.
pub const fn alias_bytes(alias: &str) -> usize {
    // A length of up to two bytes comes first.
    alias.len() + 2
}
/// Entries of one message with the shim's state; each takes less than 150 bytes.
pub const MAX_STATE_ENTRIES: usize = 500;
/// Address of the DNS server in a container.
pub const RESOLVER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 11));
/// Port of the DNS server in a container; rules there lead port 53 to it, so that the container can
/// use port 53 itself.
pub const RESOLVER_PORT: u16 = 41_053;
/// DNS servers that are asked for one query, as in Docker and in the C library.
pub const MAX_SERVERS: usize = 3;
/// Concurrent UDP queries of a container to one of its own DNS servers. Further ones wait.
pub const SERVER_UDP_SOCKETS: usize = 32;
/// Unbound sockets for one such server: those for UDP, then two for TCP.
pub const SERVER_SOCKETS: usize = SERVER_UDP_SOCKETS + 2;
/// Descriptors of the largest command.
pub const MAX_DESCRIPTORS: usize = 2 + MAX_SERVERS * SERVER_SOCKETS;

/// Message of the daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Repeated by the response.
    pub seq: u64,
    pub command: Command,
}

/// See each variant. All but `Drain` and `Bypass` are answered at once, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Asks for the shim's state.
    State,
    /// Begins to carry packets between nodes. Two descriptors: a TUN device with `IFF_VNET_HDR` in
    /// the router namespace, and a UDP socket on the node's port.
    Carry {
        node: NodeId,
    },
    /// Changes the table of networks.
    Table(TableChange),
    /// First rows of a change that is too large for one message. They take effect together with those
    /// of the next `Table` on the same connection, so that no name is missing in between.
    TablePart(TableChange),
    Receive(ReceiveKeys),
    Send(SendKeys),
    /// Deletes all keys of a node that was removed or cannot be trusted any more.
    Forget(NodeId),
    /// Serves DNS to a container. Two descriptors from its network namespace: a UDP socket and a
    /// listening TCP socket on [`RESOLVER`]; then [`SERVER_SOCKETS`] for each of its own DNS servers,
    /// which a shim of an earlier version refuses. The rows of its networks come first: a name that the
    /// table does not have is forwarded.
    Resolve(Resolver),
    /// Stops the DNS server of a container.
    StopResolving(TaskId),
    /// Offers published connections to a container.
    Admit(Target),
    /// Offers no more connections to a container. Open ones continue.
    Dismiss {
        service: ServiceId,
        task: TaskId,
    },
    /// Like `Dismiss`; answered once the open connections have closed, or after the limit. HTTP/1
    /// connections end between two requests.
    Drain {
        service: ServiceId,
        task: TaskId,
        limit_ms: u64,
    },
    /// Stops the process.
    Exit,
    /// Asks for the connections of these services, at most [`MAX_STATE_ENTRIES`]. A shim of an earlier
    /// version does not know the command and answers `Failed`.
    Served(Vec<ServiceId>),
    /// Accepts published connections of other nodes. One descriptor: a listening TCP socket on this
    /// node's [address](super::bypass::address). This and the next command are for a shim whose state
    /// has `bypass`.
    AcceptBypass,
    /// Offers a published connection to another node's containers. One descriptor: the connection.
    /// Answered with `Bypassed`, after the limit at the latest.
    Bypass {
        node: NodeId,
        opening: Opening,
        limit_ms: u64,
    },
    /// Echoes the [knocks](crate::presence) for this node from now on, or no longer.
    SignedOff(Option<NodeId>),
    /// Receives knocks without carrying packets. One descriptor: a UDP socket on the node's port.
    AwaitKnocks,
}

/// DNS server of one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolver {
    pub task: TaskId,
    /// Its networks, in the order in which they are asked.
    pub networks: Vec<NetworkId>,
    /// Upstream DNS servers for all other names; none if they are not forwarded.
    pub servers: Vec<IpAddr>,
    #[serde(default)]
    pub own: OwnDns,
}

/// DNS settings that a user gave one container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnDns {
    /// Servers of `--dns`, at most [`MAX_SERVERS`]. They replace [`Resolver::servers`], and are asked
    /// from the container's network namespace.
    pub servers: Vec<IpAddr>,
    /// Names that aliases of `--link` stand for, by the alias in lower case.
    pub aliases: BTreeMap<String, String>,
}

impl OwnDns {
    /// `links` are pairs of a container's name or id and its alias.
    pub fn new(dns: &Dns, links: &[(String, String)]) -> Self {
        let servers = dns.nameservers.iter().filter_map(|text| text.parse().ok());
        // The resolver would forward to itself.
        let servers = servers.filter(|server| *server != RESOLVER);
        let aliases = links.iter().map(|(target, alias)| {
            let is_id = target.len() == 64 && target.bytes().all(|byte| byte.is_ascii_hexdigit());
            let name = target.get(..12).filter(|_| is_id).unwrap_or(target);
            (alias.to_ascii_lowercase(), name.to_owned())
        });
        Self {
            servers: servers.take(MAX_SERVERS).collect(),
            aliases: aliases.collect(),
        }
    }
}

/// Container that accepts published connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub service: ServiceId,
    pub task: TaskId,
    pub address: IpAddr,
    /// The address is in the router namespace, else in the node's own.
    pub in_router: bool,
    /// Connections begin with a PROXY header.
    pub proxy_protocol: bool,
    /// Ranges that the container reaches without its default route. It sees the
    /// [addresses of all other clients](super::client_address); none if it sees no client's. Left out
    /// of a [`State`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnets: Option<Vec<Subnet>>,
}

impl Target {
    /// Returns the owner of the container.
    pub fn owner(&self) -> Owner {
        Owner::of(self.task, self.service)
    }

    /// True for a container on the network `host`. Its address is that of other programs of the node, too.
    pub fn is_on_node(&self) -> bool {
        !self.in_router && self.address.is_loopback()
    }
}

/// Message of the shim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    pub seq: u64,
    pub answer: Answer,
}

/// Result of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Done,
    State(State),
    /// Nothing changed; the text is the reason.
    Failed(String),
    /// First entries of a state that is too large for one message. More answers with the same number
    /// follow; the last one is a `State`.
    StatePart(State),
    /// Connections of the services that have containers here.
    Served(Vec<(ServiceId, ServedCount)>),
    /// Answer of the other node; none if there was no way to it, or no answer in time. Unless it is
    /// `Taken`, nothing was read from the connection.
    Bypassed(Option<HandoverOutcome>),
}

/// State that a shim keeps while daemons come and go.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    pub contract: u32,
    /// Zero up to version 0.4.0.
    pub revision: u32,
    /// Node whose packets it carries.
    pub carries: Option<NodeId>,
    pub resolvers: Vec<TaskId>,
    pub targets: Vec<Target>,
    /// Nodes to which it has keys.
    pub tunnels: Vec<NodeId>,
    pub counters: Counters,
    /// None in a shim of a version without the bypass.
    pub bypass: Option<BypassState>,
}

/// Published connections between this shim and those of other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BypassState {
    pub is_listening: bool,
    /// Nodes with containers that clients of this node are connected to.
    pub nodes: Vec<NodeId>,
}

impl State {
    /// Nodes with containers that clients of this node are connected to.
    pub fn bypassed(&self) -> &[NodeId] {
        self.bypass.as_ref().map_or(&[], |bypass| &bypass.nodes)
    }

    /// Splits the state into parts of at most `max` entries. There is at least one.
    pub fn split(mut self, max: usize) -> Vec<Self> {
        fn part<T>(entries: &mut Vec<T>, room: &mut usize) -> Vec<T> {
            let count = entries.len().min(*room);
            *room -= count;
            entries.drain(..count).collect()
        }
        let mut parts = Vec::new();
        while parts.is_empty() || self.entries() > 0 {
            let mut room = max.max(1);
            parts.push(Self {
                resolvers: part(&mut self.resolvers, &mut room),
                targets: part(&mut self.targets, &mut room),
                tunnels: part(&mut self.tunnels, &mut room),
                bypass: self.bypass.as_mut().map(|bypass| BypassState {
                    nodes: part(&mut bypass.nodes, &mut room),
                    ..*bypass
                }),
                ..self
            });
        }
        parts
    }

    fn entries(&self) -> usize {
        self.resolvers.len() + self.targets.len() + self.tunnels.len() + self.bypassed().len()
    }

    /// Adds the entries of the next part.
    pub fn extend(&mut self, next: Self) {
        self.resolvers.extend(next.resolvers);
        self.targets.extend(next.targets);
        self.tunnels.extend(next.tunnels);
        (self.contract, self.carries) = (next.contract, next.carries);
        (self.revision, self.counters) = (next.revision, next.counters);
        if let Some(next) = next.bypass {
            let bypass = self.bypass.get_or_insert_default();
            bypass.is_listening = next.is_listening;
            bypass.nodes.extend(next.nodes);
        }
    }
}

/// Counters since the shim's start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    pub frames_sent: u64,
    pub frames_received: u64,
    /// Tunnel packets that were not authentic, were replayed or named unknown keys.
    pub frames_rejected: u64,
    /// Authentic tunnel packets with an address that is not the sender's or of another network.
    pub packets_rejected: u64,
    /// Packets without a way to their destination.
    pub packets_dropped: u64,
    pub queries: u64,
    pub queries_forwarded: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::{NetworkRow, PoolRow, ServiceRow, TaskRow};
    use std::net::{Ipv4Addr, Ipv6Addr};
    use std::sync::Arc;

    /// Size of a message with this change.
    fn message(change: TableChange) -> usize {
        let request = Request {
            seq: u64::MAX,
            command: Command::TablePart(change),
        };
        rmp_serde::to_vec_named(&request).unwrap().len()
    }

    #[test]
    fn largest_rows_fit_into_a_message() {
        let (network, service) = (
            NetworkId::from_bytes([255; 16]),
            ServiceId::from_bytes([255; 16]),
        );
        let name = "x".repeat(63);
        let pool = PoolRow {
            subnet: "255.255.255.0/24".parse().unwrap(),
            gateway: Ipv4Addr::BROADCAST,
        };
        let networks = Arc::new(NetworkRow {
            id: network,
            name: name.clone(),
            pools: vec![pool; 16],
            ipv6: "ffff:ffff:ffff:ffff::/64".parse().ok(),
            mtu: u16::MAX,
            internal: true,
            number: u32::MAX,
            plain: true,
        });
        let aliases = vec!["a".to_owned(); MAX_ALIAS_BYTES / alias_bytes("a")];
        let services = ServiceRow {
            network,
            service,
            names: [vec![name.clone()], aliases.clone()].concat(),
            vip: Some(Ipv4Addr::BROADCAST),
            can_sleep: true,
            stack: Some(Box::new(crate::overlay::StackRow {
                name: "x".repeat(MAX_STACK_BYTES),
                has_grants: true,
                short_names: Some(aliases.clone()),
                shared: aliases,
            })),
        };
        let tasks = TaskRow {
            network,
            task: TaskId::from_bytes([255; 16]),
            service,
            node: NodeId::from_bytes([255; 16]),
            address: Ipv4Addr::BROADCAST,
            name: format!("{name}.{}.{}", u32::MAX, TaskId::from_bytes([255; 16])),
            hostname: "x".repeat(64),
            serving: true,
            relayed: true,
            ipv6: None,
        };
        for change in [
            TableChange {
                networks: vec![networks; MAX_CHANGE_ROWS],
                ..TableChange::default()
            },
            TableChange {
                services: vec![services; MAX_CHANGE_ROWS],
                ..TableChange::default()
            },
            TableChange {
                tasks: vec![tasks; MAX_CHANGE_ROWS],
                ..TableChange::default()
            },
        ] {
            assert!(message(change) <= MAX_MESSAGE);
        }
    }

    fn state(count: u8) -> State {
        let target = |number| Target {
            service: ServiceId::from_bytes([number; 16]),
            task: TaskId::from_bytes([number; 16]),
            address: Ipv6Addr::from([u8::MAX; 16]).into(),
            in_router: true,
            proxy_protocol: true,
            subnets: None,
        };
        State {
            contract: CONTRACT,
            revision: REVISION,
            carries: Some(NodeId::from_bytes([1; 16])),
            resolvers: (0..count)
                .map(|number| TaskId::from_bytes([number; 16]))
                .collect(),
            targets: (0..count).map(target).collect(),
            tunnels: vec![NodeId::from_bytes([2; 16])],
            counters: Counters {
                queries: 7,
                ..Counters::default()
            },
            bypass: Some(BypassState {
                is_listening: true,
                nodes: vec![NodeId::from_bytes([2; 16])],
            }),
        }
    }

    #[test]
    fn parts_of_a_state_are_the_whole() {
        for (count, expected) in [(0, 1), (5, 3), (200, 101)] {
            let parts = state(count).split(4);
            assert_eq!(parts.len(), expected);
            let mut whole = State::default();
            for part in parts {
                whole.extend(part);
            }
            assert_eq!(whole, state(count));
        }
    }

    #[test]
    fn largest_part_fits_into_a_message() {
        let targets = vec![state(1).targets.remove(0); MAX_STATE_ENTRIES];
        let answer = Answer::StatePart(State {
            targets,
            ..state(0)
        });
        let message = rmp_serde::to_vec_named(&Response {
            seq: u64::MAX,
            answer,
        });
        assert!(message.unwrap().len() < MAX_MESSAGE);
    }
}
