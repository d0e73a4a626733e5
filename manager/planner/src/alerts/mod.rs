//! Alerts: which problems have lasted, and which messages are due.
//!
//! ```text
//!   Problems ──> watch ──> alerts ──> outbox ──> Message ──> (sender) ──> Alerter::answered
//!                            └──> Alerter::unstored ──> Raft
//! ```
//! Owns: the leader's alerts. They begin as those of the state, and are written back to it, so that a new
//! leader repeats no message and begins only the running delays again.
//! Invariants: delays and pauses follow a monotonic clock. A swarm without a lasting problem causes no write.
//! Never: sends anything.

mod message;
mod outbox;
#[cfg(test)]
mod tests;
mod watch;

pub use message::{Message, Status};
pub use outbox::{Refusal, is_muted, wants};

use crate::Store;
use crate::problems::Problems;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use outbox::Queue;
use std::collections::BTreeMap;
use std::sync::Arc;
use watch::Watch;
use wsw_api::alert::Alert;
use wsw_api::problem::Subject;
use wsw_api::time::Time;

/// Alerts in one write: with texts and names of usual length, a tenth of an entry.
const MAX_ROWS: usize = 50;

type Table = OrdMap<Subject, Arc<Alert>>;

/// One moment by two clocks.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    pub monotonic: Time,
    pub wall: Time,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Alerter {
    alerts: Table,
    watch: Watch,
    queues: BTreeMap<String, Queue>,
}

impl Alerter {
    pub fn new(alerts: Table, clock: Clock) -> Self {
        Self {
            alerts,
            watch: Watch::new(clock.monotonic),
            queues: BTreeMap::new(),
        }
    }

    /// Opens and ends alerts by the problems of this moment.
    pub fn observe(&mut self, view: &Store, problems: &Problems, clock: Clock) {
        self.watch.observe(&mut self.alerts, view, problems, clock);
    }

    /// Adds the notices for what has happened since the last call.
    pub fn notice(&mut self, view: &Store, clock: Clock) {
        self.watch
            .notice_releases(&mut self.alerts, view, clock.wall);
    }

    /// True if it has no alert, and no problem on the way to one.
    pub fn is_idle(&self) -> bool {
        self.alerts.is_empty() && self.watch.is_idle()
    }

    /// Returns the next rows by which the state differs from these alerts.
    pub fn unstored(&self, view: &Store) -> Vec<(Subject, Option<Arc<Alert>>)> {
        let rows = view.alerts().diff(&self.alerts).map(|item| match item {
            DiffItem::Add(key, new)
            | DiffItem::Update {
                new: (key, new), ..
            } => (key.clone(), Some(new.clone())),
            DiffItem::Remove(key, _) => (key.clone(), None),
        });
        rows.take(MAX_ROWS).collect()
    }
}
