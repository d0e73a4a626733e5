//! Contract between the daemon and its Wasm shims: bundle annotations, the connection hand-off
//! socket, reports.
//!
//! ```text
//! channels for connections   daemon -> shim   Handover, with a client's connection
//!                            shim -> daemon   HandoverAnswer
//! channels for guests        daemon -> shim   GuestFrame::Serve first
//!                            shim -> daemon   GuestRequest, of a task in overlay networks
//!                            daemon -> shim   GuestFrame::Answer
//! ```
//! Owns: names and shapes only. The Task API itself is containerd's (v3, ttrpc). A shim of an older
//! `CONTRACT` version keeps its tasks and gets no new ones; it still gets connections from
//! [`OLDEST_HANDOVER`] on. Used by `runtime` (the client) and `wasm-shim` (the server).
//!
//! Files of one shim, all below `<exec root>/wasm/`; once it runs guests, shim `n` can access
//! `x/<n>/` only:
//! ```text
//! s/<n>.sock       ttrpc, Task API v3        s/<n>.sock.fd     SOCK_SEQPACKET, connections as descriptors
//! s/<n>.log        the shim's stderr         x/<n>/<task id>/  one bundle per task: config.json, exit.json, m/<i>/ (mounts)
//! ```
//! Logs of its tasks are in `<data root>/logs/<n>/`.

use crate::id::{ServiceId, TaskId};
use crate::overlay::Attachment;
use crate::spec::{PortConfig, Protocol};
use crate::subnet::Subnet;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Version of this contract. A hand-off contains the shim's version.
pub const CONTRACT: u32 = 5;
/// Oldest version whose shims understand today's hand-offs: they ignore the fields that they do not
/// know.
pub const OLDEST_HANDOVER: u32 = 2;

/// Digest of the module or component (`sha256:…`).
pub const MODULE_DIGEST: &str = "wsw.wasm.module-digest";
/// Absolute path of the compiled artefact to load.
pub const COMPILED: &str = "wsw.wasm.compiled";
/// `http`, `command` or `module`: the kind that `wasm-compile` detected ([`Kind`]).
pub const KIND: &str = "wsw.wasm.kind";
/// Id of the service: connections are handed to the service, requests go to its ready tasks.
pub const SERVICE: &str = "wsw.wasm.service";
/// Addresses that the guest may reach: [`crate::outbound::Outbound`] as text. Absent or empty:
/// nothing.
pub const ALLOW_OUTBOUND: &str = "wsw.wasm.allow-outbound";
/// Concurrent requests of one replica.
pub const MAX_INSTANCES: &str = "wsw.wasm.max-instances";
/// Requests of one replica that may be queued before 503.
pub const QUEUE: &str = "wsw.wasm.queue";
/// Time limit of one request, as a decimal number of nanoseconds.
pub const REQUEST_TIMEOUT: &str = "wsw.wasm.request-timeout";
/// Requests that an instance serves before it is replaced. Absent: 1 for a component of WASI 0.2,
/// the shim's default for one of 0.3.
pub const REUSE: &str = "wsw.wasm.reuse";
/// Target of the mount that contains the store of `wasi:keyvalue`. The guest does not see this
/// mount. Absent: it has no store.
pub const KEYVALUE: &str = "wsw.wasm.keyvalue";
/// Paths of the task's configs, as the guest knows them, as a JSON list.
pub const CONFIGS: &str = "wsw.wasm.configs";
/// Ports that a command may bind: [`Listen`] as text. Absent or empty: none.
pub const LISTEN: &str = "wsw.wasm.listen";
/// `v2`: connections to a command's listening sockets begin with a PROXY header.
pub const PROXY_PROTOCOL: &str = "wsw.wasm.proxy-protocol";
/// Addresses of the task's overlay networks: [`Ranges`] as text. Absent or empty: it is in none.
pub const NETWORKS: &str = "wsw.wasm.networks";
/// Bytes of one log file, as a decimal number ([`crate::log::LogLimits`]).
pub const LOG_MAX_SIZE: &str = "wsw.wasm.log-max-size";
/// Log files of one task; 0: nothing is kept.
pub const LOG_MAX_FILES: &str = "wsw.wasm.log-max-files";
/// Bytes of output that may wait for the disk; absent if the task waits instead.
pub const LOG_BUFFER: &str = "wsw.wasm.log-buffer";
/// Prefix of the contract's annotations: those not listed here are refused by name.
pub const PREFIX: &str = "wsw.wasm.";
/// Every annotation of the contract.
pub const ANNOTATIONS: [&str; 17] = [
    MODULE_DIGEST,
    COMPILED,
    KIND,
    SERVICE,
    ALLOW_OUTBOUND,
    MAX_INSTANCES,
    QUEUE,
    REQUEST_TIMEOUT,
    REUSE,
    KEYVALUE,
    CONFIGS,
    LISTEN,
    PROXY_PROTOCOL,
    NETWORKS,
    LOG_MAX_SIZE,
    LOG_MAX_FILES,
    LOG_BUFFER,
];

/// The name of our shim, as `wsw.runtime` and a node's plugins spell it.
pub const RUNTIME_NAME: &str = "io.wsw.wasm.v1";
/// containerd's shims for plain WASI programs, which Docker's users name. Ours takes their place.
const RUNTIME_ALIASES: [&str; 4] = [
    "io.containerd.wamr.v1",
    "io.containerd.wasmedge.v1",
    "io.containerd.wasmer.v1",
    "io.containerd.wasmtime.v1",
];
/// Default shim of containers: containerd's for runc.
pub const CONTAINER_RUNTIME: &str = "io.containerd.runc.v2";

/// Prefix of `CreateTaskRequest.stdout` and `.stderr` for Wasm tasks: the rest is an absolute path
/// of a log file in the format of [`crate::log`], which the shim appends to. Both streams name the
/// same file.
pub const LOG_SCHEME: &str = "cri://";
/// Fields that our shim adds to the metrics of a task (`Stats`): requests and connections that have
/// begun, and the sum of their durations in nanoseconds ([`crate::usage::ServedCount`]). Others ignore
/// them.
pub const METRIC_BEGUN: u32 = 1_001;
pub const METRIC_BUSY: u32 = 1_002;
/// Id for which `Stats` answers with the requests of all tasks that the shim has had. A shim of an
/// earlier version knows no such task.
pub const ALL_TASKS: &str = "";
/// Suffix of the hand-off socket beside the ttrpc socket.
pub const HANDOVER_SUFFIX: &str = ".fd";
/// File in the bundle that the shim writes before `Wait` answers: an [`ExitReport`] as JSON. The
/// daemon creates it empty, since the shim cannot create files in the bundle's folder.
pub const EXIT_REPORT: &str = "exit.json";
/// FIFO in the bundle of a command whose input is open. The shim holds a writing end, too, until
/// `CloseIO`.
pub const STDIN: &str = "stdin";
/// FIFOs beside [`STDIN`]. Each one that has a reader at `Start` gets its stream, besides the log.
pub const STDOUT: &str = "stdout";
pub const STDERR: &str = "stderr";
/// Default of [`MAX_INSTANCES`].
pub const DEFAULT_MAX_INSTANCES: u32 = 64;
/// Default of [`QUEUE`].
pub const DEFAULT_QUEUE: u32 = 256;
/// Default of [`REQUEST_TIMEOUT`]: 60 s.
pub const DEFAULT_REQUEST_TIMEOUT: u64 = 60 * crate::time::SECOND;
/// Target of the mount for [`KEYVALUE`].
pub const KEYVALUE_TARGET: &str = "/run/wsw/keyvalue";
/// Default number of instances of one shim (`vm.max_map_count` limits it).
pub const DEFAULT_CAPACITY: u32 = 5_000;
/// Size limit of a hand-off message: header only.
pub const MAX_HANDOVER: usize = 512;

/// Returns the runtime that serves a name: [`RUNTIME_NAME`] for those of containerd's Wasm shims.
pub fn canonical_runtime(name: &str) -> &str {
    if RUNTIME_ALIASES.contains(&name) {
        RUNTIME_NAME
    } else {
        name
    }
}

/// Sockets that a shim can create once it runs guests; this cannot change later, so tasks of one
/// shim have the same value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Network {
    /// None at all: connections are handed to it.
    #[default]
    None,
    /// TCP and UDP over IPv4 and IPv6.
    Inet,
}

impl Network {
    /// The argument's value (`--network`).
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Inet => "inet",
        }
    }
    /// Reads the argument's value.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::None, Self::Inet]
            .into_iter()
            .find(|network| network.as_str() == text)
    }
}

/// Confinement that a shim achieved, as it reports in the answer to `Connect` (field `version`,
/// after its own version).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Confinement {
    pub seccomp: bool,
    pub landlock: bool,
}

impl Confinement {
    const WORDS: [&str; 2] = ["seccomp", "landlock"];

    /// Names of the active parts.
    pub fn parts(self) -> impl Iterator<Item = &'static str> {
        Self::WORDS
            .into_iter()
            .zip([self.seccomp, self.landlock])
            .filter_map(|(word, there)| there.then_some(word))
    }
    /// Finds the names in a text with others.
    pub fn parse(text: &str) -> Self {
        let [seccomp, landlock] =
            Self::WORDS.map(|word| text.split([' ', ',']).any(|part| part == word));
        Self { seccomp, landlock }
    }
}

/// Kind of a Wasm file, by its exports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A component that exports `wasi:http/incoming-handler` (WASI 0.2) or `wasi:http/handler` (0.3).
    Http,
    /// A component that exports `wasi:cli/run`.
    Command,
    /// A wasip1 core module with `_start`.
    Module,
}

impl Kind {
    /// The annotation's value.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Command => "command",
            Self::Module => "module",
        }
    }
    /// Reads the annotation's value.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Http, Self::Command, Self::Module]
            .into_iter()
            .find(|kind| kind.as_str() == text)
    }
}

/// Ports that a task may listen on, as the guest knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listen {
    ports: BTreeSet<(Protocol, u16)>,
    all_tcp: bool,
}

/// Text for all TCP ports.
const ALL_TCP: &str = "*/tcp";

impl Listen {
    /// The target ports of published ports. SCTP has no sockets in WASI.
    pub fn of(ports: &[PortConfig]) -> Self {
        let ports = ports
            .iter()
            .filter(|port| port.protocol != Protocol::Sctp)
            .map(|port| (port.protocol, port.target))
            .collect();
        Self {
            ports,
            all_tcp: false,
        }
    }

    /// Adds all TCP ports, for a task that is reached over its networks or its own loopback.
    pub fn and_all_tcp(self) -> Self {
        Self {
            all_tcp: true,
            ..self
        }
    }

    /// Reads the annotation's value: `8080/tcp,53/udp,*/tcp`.
    pub fn parse(text: &str) -> Option<Self> {
        let one = |entry: &str| {
            let (port, protocol) = entry.split_once('/')?;
            let protocol = [Protocol::Tcp, Protocol::Udp]
                .into_iter()
                .find(|known| known.as_str() == protocol)?;
            Some((protocol, port.parse().ok().filter(|port| *port > 0_u16)?))
        };
        let entries = || text.split(',').filter(|entry| !entry.is_empty());
        let ports = entries()
            .filter(|entry| *entry != ALL_TCP)
            .map(one)
            .collect::<Option<_>>()?;
        Some(Self {
            ports,
            all_tcp: entries().any(|entry| entry == ALL_TCP),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.ports.is_empty() && !self.all_tcp
    }

    pub fn allows(&self, protocol: Protocol, port: u16) -> bool {
        (self.all_tcp && protocol == Protocol::Tcp) || self.ports.contains(&(protocol, port))
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ports = self.ports.iter();
        let ports = ports.map(|(protocol, port)| format!("{port}/{}", protocol.as_str()));
        let all = self.all_tcp.then(|| ALL_TCP.to_owned());
        let entries: Vec<String> = ports.chain(all).collect();
        f.write_str(&entries.join(","))
    }
}

/// Address ranges of a task's overlay networks. They only show where an address belongs: whether it
/// can be reached is the daemon's decision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ranges(Vec<Subnet>);

impl Ranges {
    pub fn of(networks: &[Attachment]) -> Self {
        let ranges = networks.iter().flat_map(|attachment| {
            let pools = attachment.network.pools.iter().map(|pool| pool.subnet);
            pools.chain(attachment.network.ipv6)
        });
        Self(ranges.collect())
    }

    /// Reads the annotation's value: `10.0.1.0/24,fd00:1::/64`.
    pub fn parse(text: &str) -> Option<Self> {
        let ranges = text.split(',').filter(|range| !range.is_empty());
        let ranges = ranges.map(|range| range.parse().ok());
        ranges.collect::<Option<_>>().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|range| range.contains(address))
    }
}

impl fmt::Display for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&ranges.join(","))
    }
}

/// Last line that `wsw wasm-compile` writes to stderr, as JSON. The module is its stdin, the
/// artefact its stdout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CompileReport {
    /// The module compiles and links with the supported interfaces.
    Ok { kind: Kind },
    /// It does not; the message names the reason (the import, the missing export, …) for the user.
    Err { message: String },
}

/// Exit of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitReport {
    /// Exit code as the status shows it: the guest's own, 128 + signal when stopped, 134 for a
    /// trap, 137 for killed or out of memory.
    pub code: u32,
    /// Limit that was hit, or the trap; none for an ordinary exit.
    pub reason: Option<String>,
    /// False when no guest code ran (the shim or the load failed).
    pub ran: bool,
}

/// Header of one hand-off message (MessagePack, named fields); exactly one descriptor comes with
/// it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    pub contract: u32,
    /// Number of the message on this socket; the answer repeats it.
    pub seq: u64,
    pub service: ServiceId,
    /// Target port of the published port that the client connected to.
    pub port: u16,
    /// Protocol of the descriptor: a connection (TCP), or a datagram socket to connect to a task's
    /// port, one for each flow (UDP).
    #[serde(default)]
    pub protocol: Protocol,
    /// Address of the client, as the ingress saw it.
    pub client: SocketAddr,
    /// The only task that may take the connection; none for any task of the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskId>,
}

/// The shim's answer to one [`Handover`] (MessagePack, named fields).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandoverAnswer {
    pub seq: u64,
    pub outcome: HandoverOutcome,
}

/// Request of a shim for one of its tasks, which is in overlay networks (MessagePack, named fields).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestRequest {
    /// Number of the request of this shim; the answer repeats it.
    pub seq: u64,
    pub task: TaskId,
    pub call: GuestCall,
}

/// Call of a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestCall {
    /// Asks for the addresses of a name.
    Lookup(String),
    /// Delivers the connection whose descriptor comes with the message. `port` is the client's.
    Connect { port: u16, target: SocketAddr },
}

/// Message of the daemon about requests of guests (MessagePack, named fields). It comes without a
/// descriptor; that distinguishes it from a [`Handover`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestFrame {
    /// Requests may be sent on this channel.
    Serve,
    /// Answer to the request with this number.
    Answer { seq: u64, result: GuestResult },
}

/// Result of a [`GuestCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestResult {
    /// Addresses of the name, at most [`MAX_ADDRESSES`]. May be empty: the name exists, and no task
    /// serves it now.
    Addresses(Vec<Ipv4Addr>),
    /// None of the task's networks has the name.
    Unknown,
    /// The target has the connection.
    Connected,
    /// The target does not belong to the task's networks, or does not accept the connection.
    Refused,
    /// Too many requests of this shim are running.
    Busy,
}

/// Maximum number of addresses of a name; each takes up to 9 of the [`MAX_HANDOVER`] bytes.
pub const MAX_ADDRESSES: usize = 32;

/// Result of a hand-off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandoverOutcome {
    /// The shim owns the connection; the daemon closes its copy.
    Taken,
    /// The service has no ready task here; nothing was read from the connection.
    None,
    /// The shim's limit of connections is reached; nothing was read from the connection.
    Full,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_ports_round_trip_as_text() {
        let port = |protocol, target| PortConfig {
            protocol,
            target,
            published: 1,
            ..PortConfig::default()
        };
        let ports = [
            port(Protocol::Udp, 53),
            port(Protocol::Tcp, 8080),
            port(Protocol::Sctp, 9),
            port(Protocol::Tcp, 8080),
        ];
        let listen = Listen::of(&ports);
        assert_eq!(listen.to_string(), "8080/tcp,53/udp");
        assert_eq!(Listen::parse("8080/tcp,53/udp"), Some(listen.clone()));
        assert!(listen.allows(Protocol::Udp, 53) && !listen.allows(Protocol::Tcp, 53));
        assert_eq!(Listen::parse(""), Some(Listen::default()));
        for wrong in ["80", "80/sctp", "0/tcp", "x/tcp", "70000/udp", "*/udp"] {
            assert_eq!(Listen::parse(wrong), None, "{wrong}");
        }
        let open = listen.and_all_tcp();
        assert_eq!(open.to_string(), "8080/tcp,53/udp,*/tcp");
        assert_eq!(Listen::parse("8080/tcp,53/udp,*/tcp"), Some(open.clone()));
        assert!(open.allows(Protocol::Tcp, 1) && !open.allows(Protocol::Udp, 1));
    }

    #[test]
    fn network_ranges_round_trip_as_text() {
        let ranges = Ranges::parse("10.0.1.0/24,fd00:1::/64").unwrap();
        assert_eq!(ranges.to_string(), "10.0.1.0/24,fd00:1::/64");
        for (address, is_own) in [
            ("10.0.1.9", true),
            ("::ffff:10.0.1.9", true),
            ("fd00:1::a00:109", true),
            ("10.0.2.9", false),
        ] {
            assert_eq!(
                ranges.contains(address.parse().unwrap()),
                is_own,
                "{address}"
            );
        }
        assert_eq!(Ranges::parse(""), Some(Ranges::default()));
        assert_eq!(Ranges::parse("10.0.1.0"), None);
    }

    #[test]
    fn largest_messages_fit_into_the_buffer() {
        let answer = GuestFrame::Answer {
            seq: u64::MAX,
            result: GuestResult::Addresses(vec![Ipv4Addr::BROADCAST; MAX_ADDRESSES]),
        };
        let request = GuestRequest {
            seq: u64::MAX,
            task: TaskId::from_bytes([255; 16]),
            call: GuestCall::Lookup("x".repeat(254)),
        };
        let answer = rmp_serde::to_vec_named(&answer).unwrap();
        let request = rmp_serde::to_vec_named(&request).unwrap();
        assert!(answer.len() <= MAX_HANDOVER && request.len() <= MAX_HANDOVER);
    }
}
