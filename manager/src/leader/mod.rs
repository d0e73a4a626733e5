//! The leader loop: one task that proposes one entry at a time.
//!
//! ```text
//!   writes ──┐
//!   frames ──┼─> drain ─> Draft (workers, writes, plan) ─> entries ─> Raft ─> applied ─> answers, acknowledgements, assignments ─┐
//!   timers ──┘      ^───────────────────────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//! Everything that arrives while an entry is in flight, or in the rest after it (`pace`), forms the
//! next one (group commit). An idle leader rests between heartbeats, too.
//!
//! Owns: the order of these steps.
//! Invariants: every decision is based on applied state; nothing is answered before it is applied;
//! a full disk refuses only writes, with a message that names the cause.
//! Never: decides (`planner`), writes the log (`raft`).

pub mod clock;
mod connection;
mod decisions;
pub mod inbox;
pub mod members;
mod pace;
mod propose;
#[cfg(test)]
mod wakes;
mod workers;

use crate::errors::{NO_LEADER, describe};
use crate::own_addr::OwnAddr;
use crate::raft::machine::View;
use crate::raft::node::Node;
use clock::{Clock, Environment, Ids};
use inbox::{Inbox, QueuedWrite, WriteOutcome};
use members::Members;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::async_runtime::AsyncRuntime;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use workers::Workers;
use wsw_api::Error;
use wsw_api::entry::Change;
use wsw_api::id::NodeId;
use wsw_api::object::ManagerStatus;
use wsw_api::session::WorkerFrame;
use wsw_planner::dispatcher::Heartbeat;
use wsw_planner::{Agenda, Store};

/// Most status rows in one round: two or three entries.
const MAX_ROWS: usize = 20_000;
/// Interval of a full replan, in case an event was missed. It uses the same code as events and
/// normally finds nothing.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of the checks for Raft's health and a full disk.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval of attempts to send frames to a slow worker.
const SLOW_WORKER_INTERVAL: Duration = Duration::from_millis(5);

/// Settings of the leader's own node.
#[derive(Clone)]
pub struct Settings {
    pub node: NodeId,
    pub addr: OwnAddr,
    pub environment: Arc<dyn Environment>,
    /// Highest level that this binary knows.
    pub feature_level: u32,
}

/// End of a leadership.
#[derive(Debug)]
pub enum Exit {
    Stopped,
    /// Another manager leads, or none does.
    Lost,
    /// Raft stopped, with the reason.
    Failed(String),
}

/// One term of leadership.
pub struct Leader<'a, RT: AsyncRuntime> {
    node: &'a Node<RT>,
    view: &'a Arc<View>,
    inbox: &'a mut Inbox,
    agenda: Agenda,
    workers: Workers,
    members: Members,
    clock: Clock,
    environment: Arc<dyn Environment>,
    ids: Ids,
    feature_level: u32,
    /// Writes of the next round.
    writes: Vec<QueuedWrite>,
    changes: Vec<Change>,
    /// Index of the state in which the end of a root rotation was checked last.
    trust_checked: Option<u64>,
    swept: Instant,
    /// Time before which only a write begins the next round.
    rests_until: Instant,
    /// Until then a full disk does not stop its entries.
    frees_until: Instant,
    /// Whether all arrivals of this iteration were heartbeats; none without arrivals.
    only_heartbeats: Option<bool>,
}

impl<'a, RT: AsyncRuntime> Leader<'a, RT> {
    /// Starts a leadership: everything is planned again, and every ready node is unknown until its
    /// session is back.
    pub fn new(
        node: &'a Node<RT>,
        view: &'a Arc<View>,
        settings: &Settings,
        inbox: &'a mut Inbox,
    ) -> Self {
        view.collect(true);
        let store = view.store();
        let clock = Clock::start(store.time(), settings.environment.wall());
        view.set_wall_ahead(clock.wall_ahead());
        let mut workers = Workers::new(
            heartbeat(&store),
            settings.node,
            settings.addr.clone(),
            settings.feature_level,
        );
        let mut changes = workers.lead(&store, clock.now());
        changes.extend(moved(&store, settings));
        Self {
            node,
            view,
            inbox,
            agenda: Agenda::with_fetches(),
            workers,
            members: Members::default(),
            clock,
            environment: settings.environment.clone(),
            ids: Ids::new(settings.environment.clone()),
            feature_level: settings.feature_level,
            writes: Vec::new(),
            changes,
            trust_checked: None,
            swept: Instant::now(),
            rests_until: Instant::now(),
            frees_until: Instant::now(),
            only_heartbeats: None,
        }
    }

    /// Runs the loop until the leadership ends.
    pub async fn run(mut self, stop: &CancellationToken) -> Exit {
        let exit = loop {
            if let Some(exit) = self.health() {
                break exit;
            }
            if !self.rests()
                && let Err(exit) = self.round(stop).await
            {
                break exit;
            }
            // Only now, because the first round plans everything.
            if !self.view.leads.get() {
                self.view.leads.set(true);
            }
            let view = self.view.store();
            self.trust(&view);
            self.workers.set_fetches(self.agenda.take_fetches());
            self.workers.send(&view, self.clock.now());
            self.view.confirmed.send_replace(self.workers.confirmed());
            // A copy that stays would keep replaced objects in memory.
            drop(view);
            self.count_sessions(self.workers.sessions());
            let rests = self.rests();
            if rests || !self.is_due() {
                let wake = self.wake(rests);
                tokio::select! {
                    biased;
                    () = stop.cancelled() => break Exit::Stopped,
                    Some(queued) = self.inbox.writes.recv() => self.writes.push(queued),
                    Some(arrival) = self.inbox.arrivals.recv(), if !rests => self.arrive(arrival),
                    () = self.members.over() => {}
                    () = tokio::time::sleep_until(wake) => {}
                }
            } else if stop.is_cancelled() {
                break Exit::Stopped;
            }
            self.drain();
            let changes = self.members.step(
                &self.node.raft,
                &self.view.store(),
                self.node.space.is_low(),
            );
            self.changes.extend(changes);
            self.gather_heartbeats();
        };
        self.view.leads.set(false);
        self.view.collect(false);
        self.count_sessions(0);
        for queued in self.writes {
            let _gone = queued
                .reply
                .send(WriteOutcome::NotYet(Error::unavailable(NO_LEADER)));
        }
        exit
    }

    fn count_sessions(&self, sessions: usize) {
        let counter = &self.view.work.sessions;
        counter.store(sessions as u64, Ordering::Relaxed);
    }

    /// Completes a root rotation once every node has a certificate of the new root. A rotation may
    /// wait for a node for days, and most rounds follow a heartbeat, which changes no certificate.
    fn trust(&mut self, view: &Store) {
        let index = Some(view.index());
        if std::mem::replace(&mut self.trust_checked, index) == index {
            return;
        }
        if !self
            .changes
            .iter()
            .any(|change| matches!(change, Change::FinishRotation { .. }))
        {
            self.changes.extend(wsw_planner::trust::finish(view));
        }
    }

    /// Returns why the leadership has ended, if it has.
    fn health(&self) -> Option<Exit> {
        let running = self
            .node
            .raft
            .metrics()
            .borrow_watched()
            .running_state
            .clone();
        match running {
            Err(fatal) => Some(Exit::Failed(describe(&fatal))),
            Ok(()) if !self.node.raft.is_leader() => Some(Exit::Lost),
            Ok(()) => None,
        }
    }

    /// Takes what is queued, within the limits of one round, then checks sessions for timeouts.
    fn drain(&mut self) {
        while self.writes.len() < inbox::MAX_WRITES
            && let Ok(queued) = self.inbox.writes.try_recv()
        {
            self.writes.push(queued);
        }
        let mut rows = count_rows(&self.changes);
        while rows < MAX_ROWS
            && let Ok(arrival) = self.inbox.arrivals.try_recv()
        {
            let known = self.changes.len();
            self.arrive(arrival);
            rows += count_rows(self.changes.get(known..).unwrap_or_default());
        }
        let (view, now) = (self.view.store(), self.clock.now());
        if self.inbox.arrivals.is_empty() {
            let expired = self.workers.expire(&view, now);
            self.changes.extend(expired);
        }
        let scaled = self.workers.scale(&view, now);
        // With a full disk they cannot be stored; the workers report again.
        if !self.node.space.is_low() {
            self.changes.extend(scaled);
        }
        if self.swept.elapsed() >= SWEEP_INTERVAL {
            self.swept = Instant::now();
            self.clock.compare(self.environment.wall());
            self.view.set_wall_ahead(self.clock.wall_ahead());
            self.agenda.mark_all();
        }
    }

    fn arrive(&mut self, arrival: inbox::Arrival) {
        let is_heartbeat = matches!(arrival, inbox::Arrival::Frame(_, WorkerFrame::Heartbeat));
        *self.only_heartbeats.get_or_insert(true) &= is_heartbeat;
        let changes =
            self.workers
                .arrive(arrival, &self.view.store(), self.clock.now(), &mut || {
                    self.ids.mint()
                });
        self.changes.extend(changes);
        for (node, rows) in self.workers.requests.drain(..) {
            self.agenda
                .report(&self.view.store(), node, rows, self.clock.now());
        }
        for (node, rows) in self.workers.fetches.drain(..) {
            self.agenda.report_fetches(node, rows);
        }
        for source in self.workers.webhooks.drain(..) {
            // An error means that nobody listens.
            let _ = self.view.webhooks.send(source);
        }
    }

    /// Begins a rest if nothing but heartbeats arrives, so that the loop wakes once for many of them.
    fn gather_heartbeats(&mut self) {
        if self.only_heartbeats.take() == Some(true)
            && !self.is_due()
            && let Some(rest) = pace::rest(self.workers.sessions(), Duration::ZERO)
        {
            self.rests_until = self.rests_until.max(Instant::now() + rest);
        }
    }

    /// Reports whether the next round waits for more changes.
    fn rests(&self) -> bool {
        self.writes.is_empty() && Instant::now() < self.rests_until
    }

    /// Reports whether the next round already has work.
    fn is_due(&self) -> bool {
        self.may_propose()
            && (!self.writes.is_empty()
                || !self.changes.is_empty()
                || self.agenda.is_due(self.clock.now()))
    }

    /// Returns when to run the next round without an event.
    fn wake(&self, rests: bool) -> Instant {
        let behind = if self.workers.is_behind() {
            SLOW_WORKER_INTERVAL
        } else {
            HEALTH_CHECK_INTERVAL
        };
        let soonest = (self.swept + SWEEP_INTERVAL).min(Instant::now() + behind);
        if rests {
            return soonest.min(self.rests_until);
        }
        // With a full disk the agenda waits until there is room.
        let agenda = self
            .agenda
            .next_wake()
            .filter(|_| self.may_propose())
            .map(|at| self.clock.when(at));
        let sessions = self.workers.next_wake().map(|at| self.clock.when(at));
        agenda
            .into_iter()
            .chain(sessions)
            .fold(soonest, Instant::min)
    }
}

/// Counts the status rows; any other change counts as one.
fn count_rows(changes: &[Change]) -> usize {
    let rows = |change: &Change| {
        if let Change::Statuses { rows, .. } = change {
            rows.len()
        } else {
            1
        }
    };
    changes.iter().map(rows).sum()
}

/// Returns the timing of heartbeats for the cluster's setting and size.
fn heartbeat(store: &Store) -> Heartbeat {
    let setting = store.cluster().map(|it| it.spec.heartbeat_period);
    Heartbeat::new(setting.unwrap_or_default(), store.node_count())
}

/// Returns the change that updates this manager's address in the state, if it differs.
fn moved(store: &Store, settings: &Settings) -> Option<Change> {
    let node = store.node(&settings.node)?;
    let own = settings.addr.get();
    let manager = node
        .manager
        .as_ref()
        .filter(|manager| manager.addr != own.to_string())?;
    let mut moved = (**node).clone();
    moved.manager = Some(ManagerStatus {
        raft_id: manager.raft_id,
        addr: own.to_string(),
    });
    moved.status.addr = own.ip().to_string();
    Some(Change::PutNode(Box::new(moved)))
}
