//! Network access of a task's guests.
//!
//! ```text
//! guest ── wasi:sockets ──► sockets (binds rewritten) ──► wasmtime-wasi ──► check ──► kernel
//!      ── ip-name-lookup ─► lookup ──► resolver (threads) ──► names: addresses by name
//!      ── wasi:http out ──► http (own client, TLS) ──► same check, same names
//!      ── to an overlay network ──► connect, http ──► overlay ──► daemon (DNS, connections)
//!      ── to itself ──► connect ──► loopback: its own listening sockets
//! client ── daemon ── handover ──► relay ──► the task's real port on loopback       (listeners: listening tasks)
//! ```
//! Owns: [`TaskNet`], the permissions of one task. The functions that guests call are in
//! `guest::sockets`.
//! Invariants: only traffic that `wsw_api::outbound` allows leaves, except to the task's own overlay
//! networks, and the address that was checked is the one connected. Guests receive traffic only
//! through the shim's relays and flows, although their real ports are ordinary loopback ports:
//! `accept` drops connections of other local processes, and their datagrams are dropped before the
//! guest sees them. Refusals are written to the task's log.

pub mod daemon;
pub mod http;
mod keyvalue;
pub mod listeners;
mod local_addresses;
mod loopback;
mod names;
pub mod overlay;
mod proxy;
pub mod relay;
pub mod resolver;
pub mod sockets;
pub mod stream;
#[cfg(test)]
mod tests;
mod tls;
pub mod transport;

use crate::{
    activity::TaskActivity,
    quota::{Permit, TaskQuota},
    stdio::Sink,
};
use names::Names;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::{Notify, Semaphore};
use wasmtime_wasi::sockets::SocketAddrUse;
use wsw_api::{
    id::{ServiceId, TaskId},
    outbound::Outbound,
    shim::{GuestCall, GuestResult, Listen, Network, Ranges},
    spec::Protocol,
};

/// Running and queued look-ups of one task.
const MAX_LOOKUPS: usize = 16;
/// Refused targets logged per task within [`REFUSAL_LOG_INTERVAL`]; further ones are not logged.
const MAX_NOTES: usize = 64;
/// Interval after which the same refused target is logged again.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Datagram flows per task: the number that the ingress keeps on a node.
const MAX_FLOWS: usize = 4_096;
/// Lifetime of an idle flow. The ingress drops a flow after 60 s; this one is longer.
const FLOW_IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Resources shared by the tasks of a shim.
pub struct Shared {
    resolver: resolver::Resolver,
    local_addresses: local_addresses::LocalAddresses,
    tls: tls::Tls,
    pub listeners: Arc<listeners::Listeners>,
    pub daemon: Arc<daemon::Daemon>,
    /// `::1` can be bound on this machine.
    ipv6: bool,
}

impl Shared {
    /// Reads the certificates and checks for IPv6. Call it before the sandbox denies access to
    /// files.
    pub fn new(network: Network) -> Arc<Self> {
        let ipv6 = std::net::UdpSocket::bind("[::1]:0").is_ok();
        // Without a network the certificates are not needed.
        let tls = if network == Network::Inet {
            tls::Tls::load()
        } else {
            tls::Tls::none()
        };
        Arc::new(Self {
            resolver: resolver::Resolver::system(),
            local_addresses: local_addresses::LocalAddresses::new(),
            tls,
            listeners: Arc::default(),
            daemon: Arc::default(),
            ipv6,
        })
    }
}

/// Network settings from a task's bundle.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NetSpec {
    pub service: Option<ServiceId>,
    pub outbound: Outbound,
    pub listen: Listen,
    /// Addresses of its overlay networks.
    pub networks: Ranges,
    pub proxy_protocol: bool,
    /// At first it takes only connections that are addressed to it.
    pub is_standby: bool,
}

/// Network of one task, shared by its instances.
pub struct TaskNet {
    /// None for ids that are not the daemon's: such a task is in no overlay network.
    task: Option<TaskId>,
    spec: NetSpec,
    shared: Arc<Shared>,
    sink: Sink,
    names: Mutex<Names>,
    notes: Mutex<BTreeMap<String, Instant>>,
    quota: TaskQuota,
    lookups: Arc<Semaphore>,
    /// Local addresses of the relays to this task.
    relays: Mutex<BTreeSet<SocketAddr>>,
    flows: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// Listeners for connections that the task opens to its overlay networks.
    dials: Mutex<BTreeSet<SocketAddr>>,
    loopback: Mutex<loopback::Loopback>,
    /// Relays assigned to this task, including those that are still connecting.
    active: AtomicUsize,
    activity: Arc<TaskActivity>,
    idle: Notify,
    draining: AtomicBool,
    standby: AtomicBool,
    store_calls: Semaphore,
}

/// Reason why a look-up failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    #[error("not allowed")]
    Denied,
    #[error("not a host name")]
    Invalid,
    #[error("too many look-ups")]
    Busy,
    #[error("the look-up took too long")]
    Late,
    #[error("{0}")]
    Failed(String),
}

impl TaskNet {
    pub fn new(
        task: Option<TaskId>,
        spec: NetSpec,
        shared: Arc<Shared>,
        sink: Sink,
        quota: TaskQuota,
        activity: Arc<TaskActivity>,
    ) -> Arc<Self> {
        Arc::new(Self {
            task,
            standby: spec.is_standby.into(),
            store_calls: Semaphore::new(keyvalue::MAX_STORE_CALLS),
            spec,
            shared,
            sink,
            names: Mutex::default(),
            notes: Mutex::default(),
            quota,
            lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            relays: Mutex::default(),
            flows: Mutex::default(),
            dials: Mutex::default(),
            loopback: Mutex::default(),
            active: AtomicUsize::new(0),
            activity,
            idle: Notify::new(),
            draining: false.into(),
        })
    }

    /// Asks the daemon to send the task's commits to the standby. False if that is not confirmed yet.
    #[cfg(feature = "databases")]
    pub async fn replicate(&self) -> bool {
        let Some(task) = self.task else { return false };
        self.shared
            .daemon
            .ask(task, GuestCall::Replicate, None)
            .await
            == Some(GuestResult::Replicated)
    }

    /// Reserves one socket.
    pub fn socket(&self) -> Option<Permit> {
        self.quota.socket().ok()
    }

    /// Resolves a name that the task may look up, and remembers the addresses for it.
    pub async fn lookup(&self, name: &str) -> Result<Vec<IpAddr>, LookupError> {
        if let Ok(address) = name
            .trim_start_matches('[')
            .trim_end_matches(']')
            .parse::<IpAddr>()
        {
            return Ok(vec![address]);
        }
        if !resolver::is_name(name) {
            return Err(LookupError::Invalid);
        }
        if let Some(found) = self.lookup_in_networks(name).await {
            return found;
        }
        if !self.spec.outbound.resolves(name) {
            self.refused(name);
            return Err(LookupError::Denied);
        }
        let _one = self.lookups.try_acquire().map_err(|_| LookupError::Busy)?;
        let addresses = self
            .shared
            .resolver
            .resolve(name, self.resolve_in_daemon(name))
            .await?;
        self.names.lock().remember(name, &addresses, Instant::now());
        Ok(addresses)
    }

    /// Asks the daemon for a name if the shim's own resolver is outdated; none if it is not, or if the
    /// daemon is away.
    async fn resolve_in_daemon(&self, name: &str) -> Option<resolver::LookupResult> {
        let task = self.task.filter(|_| resolver::is_outdated())?;
        let call = GuestCall::Resolve(name.to_owned());
        match self.shared.daemon.ask(task, call, None).await? {
            GuestResult::Resolved(found) if found.is_empty() => Some(Err(LookupError::Failed(
                format!("the node finds no address for {name}"),
            ))),
            GuestResult::Resolved(found) => Some(Ok(found)),
            _ => None,
        }
    }

    /// Returns true when a guest may send to this address; logs a refusal.
    pub fn may_reach(&self, target: SocketAddr) -> bool {
        let allowed = self.is_allowed(target);
        if !allowed {
            self.refused(&target.to_string());
        }
        allowed
    }

    fn is_allowed(&self, target: SocketAddr) -> bool {
        let (address, port) = (target.ip(), target.port());
        let names = self.names.lock().of(address, Instant::now());
        let is_allowed_by_list = |own| {
            let outbound = &self.spec.outbound;
            outbound.allows(None, address, port, own)
                || names
                    .iter()
                    .any(|name| outbound.allows(Some(name), address, port, own))
        };
        // The check for local addresses opens a socket, so it runs only when the result depends on
        // it.
        is_allowed_by_list(true)
            || (is_allowed_by_list(false) && !self.shared.local_addresses.is_local(address))
    }

    /// Socket check that wasmtime-wasi calls before each operation. Addresses of binds have already
    /// been rewritten by `sockets`.
    fn check(&self, address: SocketAddr, purpose: SocketAddrUse) -> bool {
        match purpose {
            SocketAddrUse::TcpBind | SocketAddrUse::UdpBind => address.port() == 0,
            SocketAddrUse::TcpListen => address.ip().is_loopback(),
            SocketAddrUse::TcpAccept => {
                self.relays.lock().contains(&canonical(address)) || self.accept_own(address)
            }
            SocketAddrUse::TcpConnect => {
                self.is_dial(address) || self.is_own_port(address) || self.may_reach(address)
            }
            SocketAddrUse::UdpSend => {
                self.is_flow(address)
                    || (!self.refuses_datagrams(address) && self.may_reach(address))
            }
            // Unexpected datagrams are dropped without a log entry.
            SocketAddrUse::UdpReceive => self.is_flow(address) || self.is_allowed(address),
        }
    }

    /// Enables sockets in a guest's WASI context.
    pub fn enable_sockets(
        self: &Arc<Self>,
        builder: &mut wasmtime_wasi::WasiCtxBuilder,
        accepted: Arc<sockets::AcceptedSockets>,
    ) {
        let net = self.clone();
        builder
            .allow_tcp(true)
            .allow_udp(true)
            .socket_addr_check(move |address, purpose| {
                let allowed = net.check(address, purpose)
                    && (!matches!(purpose, SocketAddrUse::TcpAccept) || accepted.reserve(&net));
                Box::pin(std::future::ready(allowed))
            });
    }

    /// Registers a flow of datagrams from `address`.
    pub fn add_flow(&self, address: SocketAddr) {
        let (mut flows, now) = (self.flows.lock(), Instant::now());
        if flows.len() >= MAX_FLOWS {
            flows.retain(|_, used| now.duration_since(*used) < FLOW_IDLE_TIMEOUT);
        }
        if flows.len() >= MAX_FLOWS
            && let Some(oldest) = flows
                .iter()
                .min_by_key(|(_, used)| **used)
                .map(|(address, _)| *address)
        {
            flows.remove(&oldest);
        }
        flows.insert(canonical(address), now);
    }

    fn is_flow(&self, address: SocketAddr) -> bool {
        let (mut flows, now) = (self.flows.lock(), Instant::now());
        match flows.get_mut(&canonical(address)) {
            Some(used) if now.duration_since(*used) < FLOW_IDLE_TIMEOUT => {
                *used = now;
                true
            }
            _ => false,
        }
    }

    /// Stops accepting new connections.
    pub fn drain(&self) {
        self.draining.store(true, Ordering::SeqCst);
    }

    pub fn is_standby(&self) -> bool {
        self.standby.load(Ordering::SeqCst)
    }

    /// Returns false if it was not in standby.
    pub fn end_standby(&self) -> bool {
        self.standby.swap(false, Ordering::SeqCst)
    }

    fn is_draining(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
    }

    /// Completes when no connection is relayed to the task.
    pub async fn idle(&self) {
        loop {
            let notified = self.idle.notified();
            if self.active.load(Ordering::SeqCst) == 0 {
                return;
            }
            notified.await;
        }
    }

    fn refused(&self, target: &str) {
        self.note(target, || {
            format!(
                "wsw: {target} was refused: to allow it, add it to the container label {}",
                wsw_api::labels::ALLOW_OUTBOUND
            )
        });
    }

    pub fn refused_to_listen(&self, protocol: Protocol, address: SocketAddr) {
        let (port, protocol) = (address.port(), protocol.as_str());
        self.note(&format!("{protocol} {address}"), || {
            format!("wsw: listening on {address}/{protocol} was refused: publish the port, such as -p 8080:{port}/{protocol}, and bind it on 0.0.0.0 or [::]; TCP ports for the task itself need the label {}=true", wsw_api::labels::LOOPBACK)
        });
    }

    /// Writes a line about a refusal to the task's log, unless there was one about the same subject
    /// a short time ago.
    pub fn note(&self, about: &str, text: impl FnOnce() -> String) {
        let (mut notes, now) = (self.notes.lock(), Instant::now());
        if notes
            .get(about)
            .is_some_and(|logged| now.duration_since(*logged) < REFUSAL_LOG_INTERVAL)
        {
            return;
        }
        if notes.len() >= MAX_NOTES {
            notes.retain(|_, logged| now.duration_since(*logged) < REFUSAL_LOG_INTERVAL);
        }
        if notes.len() < MAX_NOTES {
            notes.insert(about.to_owned(), now);
            drop(notes);
            self.sink.note(&text());
        }
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Creates the error for a socket of an unexpected type.
fn wrong(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, text)
}
