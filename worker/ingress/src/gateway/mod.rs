//! The daemon's side of the gateway (`wsw_api::gateway::shim`).
//!
//! ```text
//! agent ── rows ──► keeper ── process ──► gateway ── its connections ──► shims
//!   ▲                 ├── listeners          └── the rest, and wake-ups ──► fallback ──► relay, waking
//!   └──── status ─────┘
//! ```
//! Invariants: a process runs exactly while the table has rows. One of an earlier daemon keeps its
//! table until the leader has sent a new one. The table is in memory only.
//! Never: reads a request.

mod fallback;
mod keeper;
mod listeners;
mod process;

pub use process::retire_all;

use crate::relay::Relay;
use crate::{Handover, Waking};
use keeper::Keeper;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::task::AbortOnDropHandle;
use wsw_api::ServiceId;
use wsw_api::gateway::requests::Requests;
use wsw_api::gateway::shim::{Answer, Command, Counts};
use wsw_api::gateway::table::{Changes, Key, Row};
use wsw_api::usage::ServedCount;

/// Questions that wait for the process; further ones get no answer.
const MAX_QUESTIONS: usize = 16;
/// Longest wait for counters. They are part of a later answer then.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// What the agent reports to the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    pub problems: Vec<String>,
    /// Last value of the row [`Key::Confirm`] that has reached the process.
    pub confirmed: Option<u64>,
}

/// Parts of the node that the gateway uses.
pub struct Context {
    /// Address on which it listens; none for all.
    pub address: Option<IpAddr>,
    pub handover: Arc<dyn Handover>,
    pub relay: Arc<Relay>,
    pub waking: Arc<Waking>,
}

/// Changes that the keeper has not taken yet.
#[derive(Default)]
struct Pending {
    complete: bool,
    rows: BTreeMap<Key, Option<Row>>,
}

struct Shared {
    context: Context,
    pending: Mutex<Pending>,
    changed: Notify,
    /// Services whose updates are judged.
    judged: Mutex<BTreeSet<ServiceId>>,
    /// Notified when a connection took the way through the daemon: a channel may be missing.
    fell_back: Notify,
}

type Question = (Command, oneshot::Sender<Answer>);

/// Handle of the keeper. The process outlives it.
pub struct Gateway {
    shared: Arc<Shared>,
    questions: mpsc::Sender<Question>,
    status: watch::Receiver<Status>,
    keeper: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Gateway {
    /// Adopts the process of an earlier daemon, if there is one.
    pub fn start(context: Context) -> Arc<Self> {
        let shared = Arc::new(Shared {
            context,
            pending: Mutex::default(),
            changed: Notify::new(),
            judged: Mutex::default(),
            fell_back: Notify::new(),
        });
        let (questions, asked) = mpsc::channel(MAX_QUESTIONS);
        let (reports, status) = watch::channel(Status::default());
        let keeper = tokio::spawn(Keeper::new(shared.clone(), reports).run(asked));
        Arc::new(Self {
            shared,
            questions,
            status,
            keeper: Mutex::new(Some(AbortOnDropHandle::new(keeper))),
        })
    }

    /// Changes the table. With `complete`, all other rows are removed.
    pub fn apply(&self, complete: bool, rows: Changes) {
        if !complete && rows.is_empty() {
            return;
        }
        let (mut pending, mut judged) = (self.shared.pending.lock(), self.shared.judged.lock());
        if complete {
            judged.clear();
            pending.complete = true;
            pending.rows.clear();
        }
        for row in &rows {
            match row {
                (Key::Service(id), Some(Row::Service(row))) if row.judged.is_some() => {
                    judged.insert(*id)
                }
                (Key::Service(id), _) => judged.remove(id),
                _ => false,
            };
        }
        pending.rows.extend(rows);
        self.shared.changed.notify_one();
    }

    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Requests of those services that have routes.
    pub async fn served(&self, services: Vec<ServiceId>) -> Vec<(ServiceId, ServedCount)> {
        match self.ask(Command::Served(services)).await {
            Some(Answer::Served(counts)) => counts,
            _ => Vec::new(),
        }
    }

    /// Reports about the updates that are judged.
    pub async fn requests(&self) -> Vec<(ServiceId, Requests)> {
        if self.shared.judged.lock().is_empty() {
            return Vec::new();
        }
        match self.ask(Command::Requests).await {
            Some(Answer::Requests(reports)) => reports,
            _ => Vec::new(),
        }
    }

    /// Counters of the process; none without one.
    pub async fn counts(&self) -> Option<Counts> {
        match self.ask(Command::Counts).await? {
            Answer::Counts(counts) => Some(counts),
            _ => None,
        }
    }

    async fn ask(&self, command: Command) -> Option<Answer> {
        let (answer, answered) = oneshot::channel();
        self.questions.try_send((command, answer)).ok()?;
        let answered = tokio::time::timeout(ANSWER_TIMEOUT, answered).await;
        answered.ok()?.ok()
    }

    /// Stops the keeper; the process goes on.
    pub async fn stop(&self) {
        let keeper = self.keeper.lock().take();
        if let Some(keeper) = keeper {
            keeper.abort();
            // Its copies of the listening sockets are closed after this.
            let _ = keeper.await;
        }
    }

    /// Stops the keeper, and lets the process exit after its last request.
    pub async fn retire(&self) {
        self.stop().await;
        if let Some(home) = self.shared.context.handover.gateway_home() {
            retire_all(home, None).await;
        }
    }
}
