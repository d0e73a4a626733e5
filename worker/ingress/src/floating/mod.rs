//! The node's floating addresses (`wsw_api::floating`): one keeper for each.
//!
//! Invariants: an address that an earlier daemon has left stays until a leader says otherwise. When the
//! daemon dies, the kernel removes it.

mod keeper;

use keeper::Keeper;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::NodeId;
use wsw_api::floating::{Assignment, Standing};
use wsw_runtime::floating::left_by;

/// Longest wait of a daemon that stops: for the leader to name a successor, and for that to have the address,
/// which may take a job.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(3);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(15);

pub type Standings = BTreeMap<IpAddr, Standing>;

/// What happens to an address that no other node takes over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rest {
    /// It stays without a lifetime, because tasks and gateway outlive the daemon.
    Stays,
    /// It stays for the time of a restart: another node may get it later, and this one would not hear that.
    Lingers,
    Goes,
}

/// What all keepers follow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Orders {
    assignments: BTreeMap<IpAddr, Assignment>,
    /// A leader has sent the assignments, so other addresses are none of the swarm's.
    is_complete: bool,
    has_leader: bool,
    is_leaving: bool,
    end: Option<Rest>,
}

pub struct Floating {
    node: NodeId,
    orders: watch::Sender<Orders>,
    standings: watch::Receiver<Standings>,
    keepers: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Floating {
    pub fn start(node: NodeId) -> Self {
        let (orders, followed) = watch::channel(Orders::default());
        let (reports, standings) = watch::channel(Standings::new());
        let keepers = tokio::spawn(supervise(node, followed, reports));
        Self {
            node,
            orders,
            standings,
            keepers: Mutex::new(Some(AbortOnDropHandle::new(keepers))),
        }
    }

    fn order(&self, change: impl FnOnce(&mut Orders)) {
        self.orders.send_if_modified(|orders| {
            let before = orders.clone();
            change(orders);
            *orders != before
        });
    }

    /// Replaces the assignments by those of a leader, or by stored ones.
    pub(crate) fn assign(&self, assignments: BTreeMap<IpAddr, Assignment>, has_leader: bool) {
        self.order(|orders| {
            orders.is_complete |= has_leader;
            (orders.assignments, orders.has_leader) = (assignments, has_leader);
        });
    }

    pub fn lose_leader(&self) {
        self.order(|orders| orders.has_leader = false);
    }

    pub fn standings(&self) -> watch::Receiver<Standings> {
        self.standings.clone()
    }

    /// Lets other nodes take the addresses over, and stops. It needs the session with the leader.
    pub async fn hand_over(&self, rest: Rest) {
        self.order(|orders| orders.is_leaving = true);
        let (mut orders, mut standings) = (self.orders.subscribe(), self.standings());
        let has_successors = |orders: &Orders| {
            let is_own = |(address, own): (&IpAddr, &Assignment)| {
                let holds = || {
                    self.standings
                        .borrow()
                        .get(address)
                        .is_some_and(Standing::holds)
                };
                own.holder == Some(self.node) && holds()
            };
            !orders.has_leader || !orders.assignments.iter().any(is_own)
        };
        let _ = timeout(SUCCESSOR_TIMEOUT, orders.wait_for(has_successors)).await;
        let known = orders.borrow().clone();
        let is_moving = |(address, standing): (&IpAddr, &Standing)| {
            let own = known.assignments.get(address).filter(|_| known.has_leader);
            standing.holds() && own.is_some_and(|it| it.holder != Some(self.node))
        };
        let _ = timeout(
            HANDOVER_TIMEOUT,
            standings.wait_for(|all| !all.iter().any(is_moving)),
        )
        .await;
        self.order(|orders| orders.end = Some(rest));
        let keepers = self.keepers.lock().take();
        if let Some(keepers) = keepers {
            let _ = keepers.await;
        }
    }
}

async fn supervise(
    node: NodeId,
    mut orders: watch::Receiver<Orders>,
    reports: watch::Sender<Standings>,
) {
    let left = tokio::task::spawn_blocking(move || left_by(node)).await;
    let (mut keepers, mut kept) = (JoinSet::new(), Vec::new());
    for (address, index, is_routed) in left.unwrap_or_default() {
        let keeper = Keeper::new(node, address, Some(index), is_routed);
        keepers.spawn(keeper.run(orders.clone(), reports.clone()));
        kept.push(address);
    }
    loop {
        let current = orders.borrow_and_update().clone();
        if current.end.is_some() {
            keepers.join_all().await;
            return;
        }
        for (address, own) in current.assignments {
            if !kept.contains(&address) {
                let keeper = Keeper::new(node, address, None, own.is_routed);
                keepers.spawn(keeper.run(orders.clone(), reports.clone()));
                kept.push(address);
            }
        }
        tokio::select! {
            changed = orders.changed() => if changed.is_err() { return },
            Some(Ok(address)) = keepers.join_next() => kept.retain(|it| *it != address),
        }
    }
}
