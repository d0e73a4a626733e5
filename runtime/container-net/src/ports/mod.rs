//! Published ports that the kernel forwards to containers of this node (DNAT).
//!
//! ```text
//! worker: open ports ──┐
//!                      ├─► plan ──► rules ──► firewall
//! services: targets ───┘
//! ```
//! Owns: the tables `ports` and `clients` of the node's firewall.
//! Invariants: the rules outlive the daemon, and the next one leaves them alone until it has adopted
//! the containers. Whatever has no rule reaches the worker's listener, so a missing rule costs only
//! speed.
//! Never: forwards a port that the worker has not bound.

mod drain;
mod last_response;
mod load;
mod plan;
mod probe;
mod queue;
mod rules;

use crate::firewall::Firewall;
use crate::interface::{OpenPort, PortOwner};
use crate::kernel::conntrack::{self, RetiredFlows};
use parking_lot::{Mutex, MutexGuard};
use plan::{Backend, Backends, Forward};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use wsw_api::overlay::shim::Target;
use wsw_api::problem::Warning;
use wsw_api::spec::Protocol;
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;

/// Names of the tables.
const PORTS: &str = "ports";
const CLIENTS: &str = "clients";
/// Pause before rules that the kernel refused are written again.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time for the worker to open the ports of adopted containers.
const ADOPTION_DELAY: Duration = Duration::from_millis(500);

/// See the module's documentation.
pub struct Ports {
    firewall: Arc<Firewall>,
    /// Directory of the containers' network namespaces.
    namespaces: PathBuf,
    /// User of the net shim.
    shim_user: u32,
    state: Mutex<State>,
    /// Held while rules are written. Has the containers that may have UDP flows.
    writing: Mutex<BTreeSet<Ipv4Addr>>,
    changed: Arc<Notify>,
    me: Weak<Self>,
}

#[derive(Default)]
struct State {
    open: BTreeMap<PortOwner, Vec<OpenPort>>,
    backends: Backends,
    /// What the kernel has; none while that is unknown.
    applied: Option<Vec<Forward>>,
    /// Reason why the last write has failed.
    problem: Option<String>,
    meters: BTreeMap<ServiceId, load::Meter>,
    is_adopted: bool,
    no_dnat: bool,
}

impl State {
    /// Open ports that the kernel may forward.
    fn ports(&self) -> impl Iterator<Item = &OpenPort> {
        let open = self.open.values().flatten();
        open.filter(|port| !self.no_dnat && plan::is_forwardable(port))
    }
}

impl Drop for Ports {
    fn drop(&mut self) {
        self.changed.notify_one();
    }
}

impl Ports {
    /// `adopted` are the containers that the previous daemon process knew.
    pub fn new(
        network: &crate::network::Network,
        shim_user: u32,
        no_dnat: bool,
        adopted: &[Target],
    ) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            firewall: network.firewall().clone(),
            namespaces: network.namespaces.clone(),
            shim_user,
            state: Mutex::new(State {
                no_dnat,
                ..State::default()
            }),
            writing: Mutex::new(addresses(adopted)),
            changed: Arc::default(),
            me: me.clone(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn namespace(&self, task: TaskId) -> PathBuf {
        self.namespaces.join(task.to_string())
    }

    /// Replaces the ports of an owner.
    pub fn set(&self, owner: PortOwner, ports: Vec<OpenPort>) {
        let mut state = self.lock();
        if ports.is_empty() {
            state.open.remove(&owner);
        } else {
            state.open.insert(owner, ports);
        }
        self.changed.notify_one();
    }

    /// Returns true if the kernel forwards this client's connections.
    pub fn forwards(&self, service: ServiceId, target: (Protocol, u16), client: IpAddr) -> bool {
        let state = self.lock();
        let mut applied = state.applied.iter().flatten();
        applied.any(|Forward { port, targets }| {
            (port.service, (port.protocol, port.target)) == (service, target)
                && targets.iter().all(|one| one.answers_through_node(client))
        })
    }

    /// Forwards connections to a container, once it listens.
    pub(crate) fn put(&self, target: &Target) {
        if target.subnets.is_none() {
            return self.remove(target.service, target.task);
        }
        let backend = Backend {
            target: target.clone(),
            ipv6: self.ipv6(target),
            since: Instant::now(),
            listening: BTreeSet::new(),
        };
        let mut state = self.lock();
        let tasks = state.backends.entry(target.service).or_default();
        tasks.insert(target.task, backend);
        self.changed.notify_one();
    }

    /// Forwards no new connections to a container.
    pub(crate) fn remove(&self, service: ServiceId, task: TaskId) {
        let mut state = self.lock();
        let tasks = state.backends.entry(service).or_default();
        if tasks.remove(&task).is_some() {
            self.changed.notify_one();
        }
        if tasks.is_empty() {
            state.backends.remove(&service);
            state.meters.remove(&service);
        }
    }

    /// Warning for `info`.
    pub fn problem(&self) -> Option<Warning> {
        let why = self.lock().problem.clone()?;
        Some(Warning::new(
            format!(
                "published ports are slow, and may hide clients' addresses from containers: {why}"
            ),
            "install nftables and the kernel modules nft_numgen, nft_fib and nft_socket, and reboot if the kernel was upgraded",
        ))
    }

    /// Begins to write rules.
    pub(crate) fn end_adoption(&self) {
        let has_adopted = {
            let mut state = self.lock();
            state.is_adopted = true;
            !state.backends.is_empty()
        };
        let (ports, changed) = (self.me.clone(), self.changed.clone());
        tokio::spawn(async move {
            if has_adopted {
                tokio::time::sleep(ADOPTION_DELAY).await;
            }
            while let Some(known) = ports.upgrade() {
                let pause = known.apply().await;
                drop(known);
                let pause = pause.unwrap_or(Duration::MAX);
                let _ = tokio::time::timeout(pause, changed.notified()).await;
            }
        });
    }

    /// Writes the rules for the time without a daemon or a swarm, when no listener relays to other nodes.
    pub async fn close(&self) {
        for port in self.lock().open.values_mut().flatten() {
            port.remote_tasks = 0;
        }
        self.apply().await;
    }

    /// Adds the rule for connections that the net shim forwards. Blocking.
    pub fn show_clients(&self) -> Result<(), String> {
        let script = rules::clients(&self.firewall.table(CLIENTS), self.shim_user);
        self.firewall.keep(CLIENTS, script)
    }

    /// Brings the rules up to date. Returns when to do so again, if nothing changes.
    pub async fn apply(&self) -> Option<Duration> {
        let this = self.me.upgrade().filter(|this| this.lock().is_adopted)?;
        let work = move || {
            let mut flows = this.writing.lock();
            let pause = this.probe();
            let problem = this.write(&mut flows).err();
            let mut state = this.lock();
            if let (Some(error), None) = (&problem, &state.problem) {
                tracing::warn!(error, "the kernel does not forward published ports");
            }
            state.problem = problem;
            state.problem.as_ref().map_or(pause, |_| Some(RETRY_DELAY))
        };
        files::blocking(work).await.ok()?
    }

    /// Writes the rules if they differ, and removes the UDP flows to containers that left them. Blocking.
    fn write(&self, flows: &mut BTreeSet<Ipv4Addr>) -> Result<(), String> {
        let (state, now) = (self.lock(), Instant::now());
        let forward = |port| {
            [
                plan::forward(port, &state.backends, now),
                plan::forward_ipv6(port, &state.backends),
            ]
        };
        let forwards: Vec<Forward> = state.ports().flat_map(forward).flatten().collect();
        let is_current = state.applied.as_ref() == Some(&forwards) && state.problem.is_none();
        let had_rules = state.applied.as_ref().is_some_and(|old| !old.is_empty());
        let mut open = state.open.values().flatten();
        let has_clients = open.any(|port| state.backends.contains_key(&port.service));
        drop(state);
        if has_clients {
            self.show_clients()?;
        }
        if is_current {
            return Ok(());
        }
        let counters: BTreeSet<String> = self.counters().into_keys().collect();
        // A node that has never forwarded a port needs no table, and no connection tracking.
        if had_rules || !forwards.is_empty() || !counters.is_empty() {
            let table = self.firewall.table(PORTS);
            let keep = |forwards: &[Forward]| {
                self.firewall
                    .keep(PORTS, rules::ports(&table, forwards, &counters))
            };
            if let Err(error) = keep(&forwards) {
                // The old rules may lead to containers that have exited.
                self.lock().applied = keep(&[]).ok().map(|()| Vec::new());
                return Err(error.lines().next().unwrap_or_default().to_owned());
            }
        }
        let is_udp = |forward: &&Forward| forward.port.protocol == Protocol::Udp;
        let udp = forwards.iter().filter(is_udp);
        let serving = addresses(udp.flat_map(|forward| &forward.targets));
        let retired = RetiredFlows::Only(&*flows - &serving);
        *flows = serving;
        self.lock().applied = Some(forwards);
        if !retired.is_empty()
            && let Err(error) = conntrack::forget(&retired)
        {
            tracing::warn!(%error, "UDP flows stay with a container that has stopped");
        }
        Ok(())
    }
}

fn addresses<'a>(targets: impl IntoIterator<Item = &'a Target>) -> BTreeSet<Ipv4Addr> {
    let ipv4 = |target: &Target| match target.address {
        IpAddr::V4(address) if !address.is_loopback() => Some(address),
        // `RetiredFlows` knows an IPv6 address by its end.
        IpAddr::V6(address) => Some((address.to_bits() as u32).into()),
        IpAddr::V4(_) => None,
    };
    targets.into_iter().filter_map(ipv4).collect()
}
