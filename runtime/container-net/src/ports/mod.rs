//! Published ports that the kernel forwards to containers of this node (DNAT).
//!
//! ```text
//! worker: open ports ──┐
//!                      ├─► plan ──► rules ──► firewall
//! services: targets ───┘
//! ```
//! Owns: the tables `ports` and `clients` of the node's firewall.
//! Invariants: the rules outlive the daemon, and the next one leaves them alone until it has adopted
//! the containers. Whatever has no rule reaches the worker's listener, so a rule that nft refuses
//! closes no port, and keeps no other rule from being written.
//! Never: forwards a port that the worker has not bound.

mod accepted;
mod drain;
mod last_response;
mod load;
mod plan;
mod probe;
mod queue;
mod rules;

pub(crate) use rules::{sample_clients, sample_port};

use crate::firewall::Firewall;
use crate::interface::{OpenPort, PortOwner};
use crate::kernel::conntrack::{self, RetiredFlows};
use crate::kernel::program;
use parking_lot::{Mutex, MutexGuard};
use plan::{Backend, Backends, Forward};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use wsw_api::ability::Ability;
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
    /// The last rules that were not accepted as a whole, and the error.
    refused: Option<(Vec<Forward>, String)>,
    /// Reason why the rule for clients' addresses is missing.
    clients_problem: Option<String>,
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

    /// Warnings for `info`, each with what the node lacks.
    pub fn problems(&self) -> Vec<(Ability, Warning)> {
        const REFUSED: &str = "the kernel does not forward all published ports, so they are slower and close with the daemon";
        const HIDDEN: &str =
            "containers do not see the addresses of clients that other nodes pass on";

        let state = self.lock();
        let refused = state.refused.as_ref().map(|(_, why)| why);
        let all = [
            (Ability::PortForwarding, REFUSED, refused),
            (
                Ability::ClientAddresses,
                HIDDEN,
                state.clients_problem.as_ref(),
            ),
        ];
        let warning = |(ability, effect, why): (_, _, Option<&String>)| {
            let problem = format!("{effect}: {}", why?);
            Some((ability, Warning::new(problem, program::nft_fix())))
        };
        all.into_iter().filter_map(warning).collect()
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
            let known = this.problems();
            this.write_clients();
            this.write_ports(&mut flows);

            let problems = this.problems();
            for (_, Warning { problem, .. }) in problems.iter().filter(|it| !known.contains(it)) {
                tracing::warn!(problem, "cannot write a rule for published ports");
            }
            if problems.is_empty() {
                pause
            } else {
                Some(pause.map_or(RETRY_DELAY, |pause| pause.min(RETRY_DELAY)))
            }
        };
        files::blocking(work).await.ok()?
    }

    /// Writes the rule for clients' addresses, once a port leads to a container. Blocking.
    fn write_clients(&self) {
        let state = self.lock();
        let mut open = state.open.values().flatten();
        let has_clients = open.any(|port| state.backends.contains_key(&port.service));
        drop(state);

        let problem = has_clients.then(|| self.show_clients().err());
        self.lock().clients_problem = problem.flatten();
    }

    /// Writes the rules if they differ, and removes the UDP flows to containers that left them. Blocking.
    fn write_ports(&self, flows: &mut BTreeSet<Ipv4Addr>) {
        let (state, now) = (self.lock(), Instant::now());
        let forward = |port| {
            [
                plan::forward(port, &state.backends, now),
                plan::forward_ipv6(port, &state.backends),
            ]
        };
        let wanted: Vec<Forward> = state.ports().flat_map(forward).flatten().collect();
        if state.applied.as_ref() == Some(&wanted) && state.refused.is_none() {
            return;
        }
        drop(state);

        let Some(forwards) = self.write_accepted(wanted) else {
            self.lock().applied = None;
            return;
        };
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
    }

    /// Writes as many of the rules as the kernel accepts, and returns them; none if it accepts no table at
    /// all. Blocking.
    fn write_accepted(&self, wanted: Vec<Forward>) -> Option<Vec<Forward>> {
        let table = self.firewall.table(PORTS);
        let keep = |forwards: &[Forward]| {
            let counters: BTreeSet<String> = self.counters().into_keys().collect();
            let script = rules::ports(&table, forwards, &counters);
            self.firewall.keep(PORTS, script)
        };
        let state = self.lock();
        let applied = state.applied.clone();
        let was_searched = applied.is_some()
            && (state.refused.as_ref()).is_some_and(|(refused, _)| *refused == wanted);
        drop(state);

        // A node that has never forwarded a port needs no table, and no connection tracking.
        let applied = applied.unwrap_or_default();
        let is_needed = !applied.is_empty() || !wanted.is_empty() || !self.counters().is_empty();
        let error = is_needed.then(|| keep(&wanted).err()).flatten();
        self.lock().refused = error.clone().map(|error| (wanted.clone(), error));
        if error.is_none() {
            return Some(wanted);
        }

        // Other old rules may lead to containers that have exited.
        let (mut good, mut doubtful): (Vec<_>, Vec<_>) =
            wanted.into_iter().partition(|it| applied.contains(it));
        if keep(&good).is_err() {
            doubtful.append(&mut good);
            keep(&good).ok()?;
        }
        if was_searched {
            return Some(good);
        }

        // Rules of one kind tend to be refused together.
        doubtful.sort_by_key(rules::demands);
        let accepted = accepted::search(good, &doubtful, |rules| keep(rules).is_ok());
        keep(&accepted).ok().map(|()| accepted)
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
