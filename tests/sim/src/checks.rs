//! Invariants that are checked with every entry that a manager applies.
//!
//! Owns: the history of applied states, and the first offence. All managers have the same entry,
//! answer and state at an index; a slot has one runnable task; placements fulfil their filters; an
//! update keeps its parallelism and order, whoever leads; nothing moves back; no task is made for a
//! service that does not exist; a write is in the state as a whole or not at all. To add an
//! invariant: a function of two stores, called in `of_states`.

use crate::promises::Promises;
use crate::trace::{Trace, event, hash};
use crate::volumes::Ledger;
use crate::writers::Writers;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use wsw_api::entry::{ApplyResult, Entry};
use wsw_api::spec::ServiceMode;
use wsw_api::task::{DesiredState, Task};
use wsw_planner::Store;
use wsw_planner::checks;

/// The whole state is compared at each multiple of this index, and for each snapshot.
const WHOLE: u64 = 8;

/// Entry, answer and state of the first manager at an index.
struct FirstResult {
    entry: Entry,
    answer: ApplyResult,
    state: Option<u64>,
}

/// The checks of a run.
pub struct Checks {
    trace: Arc<Trace>,
    pub promises: Promises,
    pub volumes: Ledger,
    pub writers: Writers,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    seen: BTreeMap<u64, FirstResult>,
    /// Newest state that a manager has applied.
    newest: Option<Store>,
    offence: Option<String>,
    is_suspended: bool,
}

impl Checks {
    /// Checks of a run that begins.
    pub fn new(trace: Arc<Trace>) -> Self {
        Self {
            trace,
            promises: Promises::default(),
            volumes: Ledger::default(),
            writers: Writers::default(),
            inner: Mutex::default(),
        }
    }

    /// Newest state that a manager has applied.
    pub fn newest(&self) -> Option<Store> {
        self.inner.lock().newest.clone()
    }

    /// Entries that were applied after this index.
    pub fn entries_after(&self, index: u64) -> Vec<Entry> {
        let inner = self.inner.lock();
        let later = inner.seen.range(index + 1..);
        later.map(|(_, seen)| seen.entry.clone()).collect()
    }

    /// The first offence, if there was one.
    pub fn offence(&self) -> Option<String> {
        self.inner.lock().offence.clone()
    }

    /// Stops comparing the managers' entries, for a scenario in which they differ on purpose.
    pub fn suspend(&self) {
        self.inner.lock().is_suspended = true;
    }

    /// Reports an offence.
    pub fn fail(&self, what: String) {
        let mut inner = self.inner.lock();
        if inner.offence.is_none() {
            event!(self.trace, "OFFENCE: {what}");
            inner.offence = Some(what);
        }
    }

    /// Checks an entry that a manager has applied.
    pub fn applied(
        &self,
        host: usize,
        index: u64,
        entry: &Entry,
        answer: &ApplyResult,
        after: &Store,
    ) {
        let state = index.is_multiple_of(WHOLE).then(|| state_hash(after));
        let mut inner = self.inner.lock();
        let found = match inner.seen.get(&index) {
            _ if inner.is_suspended => {
                if inner.newest.as_ref().is_none_or(|it| it.index() < index) {
                    inner.newest = Some(after.clone());
                }
                None
            }
            Some(seen) if seen.entry != *entry => {
                Some(format!("another entry: {entry:?} after {:?}", seen.entry))
            }
            Some(seen) if seen.answer != *answer => Some(format!(
                "another answer: {answer:?} after {:?}",
                seen.answer
            )),
            Some(seen) if seen.state != state => Some("another state".to_owned()),
            Some(_) => None,
            None => {
                let what = format!(
                    "{} changes, {} requests",
                    entry.changes.len(),
                    entry.requests.len()
                );
                event!(
                    self.trace,
                    "host {host}: applies {index}: {what}, {answer:?}, state {:x}",
                    state.unwrap_or(0)
                );
                tracing::info!(index, ?entry, "applied");
                inner.seen.insert(
                    index,
                    FirstResult {
                        entry: entry.clone(),
                        answer: answer.clone(),
                        state,
                    },
                );
                let before = inner.newest.replace(after.clone());
                before.and_then(|before| caught(|| of_states(&before, after)))
            }
        };
        drop(inner);
        if let Some(found) = found {
            self.fail(format!("host {host} at index {index}: {found}"));
        }
    }

    /// Checks a snapshot that a manager has installed.
    pub fn installed(&self, host: usize, index: u64, state: &Store) {
        event!(self.trace, "host {host}: installs a snapshot of {index}");
        let inner = self.inner.lock();
        let wrong = inner
            .seen
            .get(&index)
            .and_then(|seen| seen.state)
            .is_some_and(|seen| seen != state_hash(state));
        drop(inner);
        if wrong {
            self.fail(format!(
                "host {host} installs another state at index {index}"
            ));
        }
    }
}

/// Checks two consecutive states.
fn of_states(before: &Store, after: &Store) {
    checks::check_slots(after);
    checks::check_placements(before, after);
    checks::check_forward(before, after);
    checks::check_updates(before, after);
    // The plan for an updated job may follow in an entry of its own.
    checks::check_jobs(after, |job| {
        let mut tasks = after.tasks_of_service(&job.id);
        tasks.any(|task| before.task(&task.id).is_none())
    });
    services_of_tasks(before, after);
    whole_writes(after);
    kept_tasks(before, after);
}

/// The only wanted task of a slot is not stopped while its offline node keeps it.
fn kept_tasks(before: &Store, after: &Store) {
    let is_stopped =
        |task: &&Arc<Task>| task.desired == DesiredState::Shutdown && task.status.state.is_live();
    for task in after.tasks().filter(is_stopped) {
        let wanted = before.tasks_of_service(&task.service).filter(|other| {
            other.desired.wants_run()
                && other.slot == task.slot
                && (task.slot > 0 || other.node == task.node)
        });
        let was_only = wanted.map(|other| other.id).eq([task.id]);
        let is_kept = before.is_kept_offline(task) && after.is_kept_offline(task);
        let is_displaced = wsw_planner::volumes::is_displaced(after, task);
        assert!(
            !(was_only && is_kept) || is_displaced,
            "task {} is taken from its offline node",
            task.id
        );
    }
}

/// No task is made, or wanted again, for a service that does not exist.
fn services_of_tasks(before: &Store, after: &Store) {
    for task in after.tasks().filter(|task| before.task(&task.id).is_none()) {
        let service = before
            .service(&task.service)
            .or_else(|| after.service(&task.service));
        assert!(
            service.is_some_and(|service| !service.pending_delete),
            "task {} is made for service {}, which is not there",
            task.id,
            task.service
        );
    }
    let mut names = BTreeMap::new();
    for service in after.services().filter(|service| !service.pending_delete) {
        let twice = names.insert(service.name().to_owned(), service.id);
        assert_eq!(twice, None, "two services are called {}", service.name());
    }
}

/// Clients write a label and the number of replicas together (`client`).
fn whole_writes(after: &Store) {
    for service in after.services() {
        let label = service
            .spec
            .annotations
            .labels
            .get("replicas")
            .map(String::as_str);
        if let (ServiceMode::Replicated { replicas }, Some(label)) = (service.spec.mode, label) {
            assert_eq!(
                label,
                replicas.to_string(),
                "half a write is in service {}",
                service.name()
            );
        }
    }
}

/// Runs a check; returns the text of its panic.
pub fn caught(check: impl FnOnce()) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(check)).err()?;
    let text = panic
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    Some(text.unwrap_or_else(|| "a check panicked".to_owned()))
}

/// Hash of the whole state.
pub fn state_hash(store: &Store) -> u64 {
    hash(1, &rmp_serde::to_vec(&store.to_snapshot()).unwrap())
}
