//! Contract between the daemon and its gateway, a process that outlives it.
//!
//! ```text
//! <exec root>/gateway/<n>.sock   one Answer for each Command, in order
//! <exec root>/gateway/shim.log   stderr of all processes
//! <data root>/logs/gateway/      access logs
//! ```
//! A daemon replaces the process of another binary, so only `State`, `Listeners` and `Retire` have to
//! work between versions.

use super::requests::Requests;
use super::table::Changes;
use crate::id::{ServiceId, SourceId};
use crate::usage::ServedCount;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Hidden subcommand that runs the gateway.
pub const SUBCOMMAND: &str = "gateway-shim";
/// Addresses on which it answers DNS queries.
pub const MAX_DNS_ADDRESSES: usize = 64;
/// Two ports on two loopback addresses, and DNS over both transports.
pub const MAX_LISTENERS: usize = 4 + 2 * MAX_DNS_ADDRESSES;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    State,
    /// Asks for the listening sockets, which come with the answer.
    Listeners,
    /// Stops accepting. The process exits when its connections have closed.
    Retire,
    /// With `complete`, all other rows are removed.
    Rows {
        complete: bool,
        rows: Changes,
    },
    /// Replaces the listening sockets: one descriptor each.
    Listen(Vec<Listener>),
    /// Adds or replaces a channel: one descriptor. `contract` is that of its handovers.
    Channel {
        channel: Channel,
        contract: u32,
    },
    /// Asks for the requests of these services.
    Served(Vec<ServiceId>),
    Counts,
    /// Asks for the reports about the updates that are judged.
    Requests,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Done,
    Failed(String),
    State(State),
    Listeners(Vec<Listener>),
    Served(Vec<(ServiceId, ServedCount)>),
    Counts(Counts),
    Requests(Vec<(ServiceId, Requests)>),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Identifies the binary and the node that the process was started for.
    pub build: String,
    /// Channels that are open.
    pub channels: Vec<Channel>,
}

/// What a listening socket was opened for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    pub is_tls: bool,
    /// None for all addresses.
    pub address: Option<IpAddr>,
    /// Port in the settings. A daemon without the right to bind it has bound another one.
    pub port: u16,
    /// Set for a socket that gets DNS queries instead of HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<crate::spec::Protocol>,
}

/// Socket on which the gateway [hands over](crate::shim::Handover) its connections to tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Channel {
    /// For tasks that no shim reaches. A message without a descriptor is a [`Wake`] or a [`Webhook`].
    Daemon,
    /// The net shim, for containers of all nodes.
    Net,
    Wasm(u32),
}

/// Requests wait for this service, which sleeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wake(pub ServiceId);

/// The webhook of this source was called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    pub source: SourceId,
}

/// Counters since the start of the process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Those that are open now.
    pub connections: u64,
    /// Requests that were sent again.
    pub retries: u64,
    /// Requests that were malformed or had no route.
    pub unrouted: u64,
    /// Routes that have had requests.
    pub routes: Vec<RouteCounts>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteCounts {
    pub route: String,
    pub service: String,
    /// Requests by the first digit of their status, from 1 to 5.
    pub statuses: [u64; 5],
    /// Sum of their durations.
    pub nanos: u64,
}
