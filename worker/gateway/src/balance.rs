//! Services, their tasks, and the choice of a task for each request.
//!
//! Invariant: of two random tasks, the one with fewer requests in flight is chosen. A recent error counts
//! as one, since a task that fails fast would otherwise look idle.

use crate::outcomes::{Outcome, Outcomes, Start};
use crate::pool::Pool;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};
use wsw_api::gateway::table::{ServiceRow, ServiceState, TaskRow};
use wsw_api::time::Nanos;
use wsw_api::usage::{Activity, ServedCount};
use wsw_api::{ServiceId, TaskId};

/// Requests that wait for a task of one service.
const MAX_WAITING: usize = 512;
/// Requests in flight at a Wasm task of this node from which on other nodes get some. Those pass through
/// both daemons.
const LOCAL_LOAD: u32 = 16;
/// Time for which a task that took no connection is chosen last.
const AVOID_PERIOD: Duration = Duration::from_secs(2);
/// Time for which an error counts as a request in flight.
const ERROR_PERIOD: Duration = Duration::from_millis(250);
/// Requests that pay for one that is sent again, and the number of those that can be saved up.
const RETRY_COST: u32 = 10;
const SAVED_RETRIES: u32 = 100;
/// Least time between two wake-ups of a service.
pub const WAKE_INTERVAL: Duration = Duration::from_secs(1);

pub struct Task {
    pub id: TaskId,
    pub row: TaskRow,
    /// Value of the sticky cookie. It stands for the slot, so it survives updates.
    pub cookie: u64,
    pub pool: Arc<Pool>,
    pub in_flight: AtomicU32,
    is_avoided: AtomicBool,
    errors: AtomicU32,
    start: Arc<Start>,
}

impl Task {
    pub fn new(service: ServiceId, id: TaskId, row: TaskRow) -> Arc<Self> {
        let slot = row.slot.to_be_bytes();
        // Tasks of a global service have no slots.
        let place = if row.slot == 0 {
            &row.node.as_bytes()[..]
        } else {
            &slot
        };
        let hash = digest(&SHA256, &[service.as_bytes(), place].concat());
        Arc::new(Self {
            id,
            row,
            cookie: hash
                .as_ref()
                .first_chunk()
                .map_or(0, |it| u64::from_be_bytes(*it)),
            pool: Arc::default(),
            in_flight: AtomicU32::new(0),
            is_avoided: AtomicBool::new(false),
            errors: AtomicU32::new(0),
            start: Arc::default(),
        })
    }

    pub fn avoid(self: &Arc<Self>) {
        if !self.is_avoided.swap(true, Relaxed) {
            let task = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(AVOID_PERIOD).await;
                task.is_avoided.store(false, Relaxed);
            });
        }
    }

    fn add_error(self: &Arc<Self>) {
        self.errors.fetch_add(1, Relaxed);
        let task = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(ERROR_PERIOD).await;
            task.errors.fetch_sub(1, Relaxed);
        });
    }

    fn load(&self) -> (bool, u32) {
        let requests = self.in_flight.load(Relaxed) + self.errors.load(Relaxed);
        (self.is_avoided.load(Relaxed), requests)
    }
}

/// Running tasks of a service.
#[derive(Default)]
pub struct Backends {
    pub name: Arc<str>,
    pub state: ServiceState,
    pub all: Vec<Arc<Task>>,
    local_wasm: Vec<Arc<Task>>,
}

impl Backends {
    /// Chooses a task that has not been `tried`; that of the `cookie` if possible.
    pub fn choose(&self, cookie: Option<u64>, tried: &[TaskId]) -> Option<&Arc<Task>> {
        let is_new = |task: &&Arc<Task>| !tried.contains(&task.id);
        let own = |cookie| {
            self.all
                .iter()
                .filter(is_new)
                .find(|it| it.cookie == cookie)
        };
        let has_room = |task: &&Arc<Task>| task.load() < (false, LOCAL_LOAD);
        let local = || better_of_two(&self.local_wasm).filter(has_room);
        let any = || better_of_two(&self.all).filter(|it| !it.load().0);
        (cookie.and_then(own))
            .or_else(|| local().filter(is_new))
            .or_else(|| self.local_wasm.iter().filter(is_new).find(has_room))
            .or_else(|| any().filter(is_new))
            .or_else(|| self.all.iter().filter(is_new).min_by_key(|it| it.load()))
    }

    /// True if a request can expect an answer.
    pub fn is_available(&self) -> bool {
        !self.all.is_empty() || self.state == ServiceState::Asleep
    }
}

fn better_of_two(tasks: &[Arc<Task>]) -> Option<&Arc<Task>> {
    let count @ 2.. = tasks.len() else {
        return tasks.first();
    };
    let first = rand::random_range(0..count);
    let second = (first + rand::random_range(1..count)) % count;
    let both = [first, second].into_iter().filter_map(|at| tasks.get(at));
    both.min_by_key(|task| task.load())
}

pub struct Service {
    pub id: ServiceId,
    pub backends: watch::Sender<Backends>,
    /// Places for requests that wait.
    pub waiting: Semaphore,
    pub outcomes: Outcomes,
    created: Instant,
    accounts: Mutex<Accounts>,
}

#[derive(Default)]
struct Accounts {
    activity: Activity,
    /// Cost of the retries that no requests have paid for yet.
    debt: u32,
    woken: Option<Instant>,
}

impl Service {
    pub fn new(id: ServiceId) -> Arc<Self> {
        Arc::new(Self {
            id,
            backends: watch::Sender::default(),
            waiting: Semaphore::new(MAX_WAITING),
            outcomes: Outcomes::default(),
            created: Instant::now(),
            accounts: Mutex::default(),
        })
    }

    pub fn set(&self, row: ServiceRow, all: Vec<Arc<Task>>) {
        self.outcomes.judge(row.judged);
        // A canary on another node has to get its share.
        let local_wasm =
            (all.iter()).filter(|task| task.row.shim.is_some() && row.judged.is_none());
        self.backends.send_replace(Backends {
            name: row.name.into(),
            state: row.state,
            local_wasm: local_wasm.cloned().collect(),
            all,
        });
    }

    fn clock(&self, now: Instant) -> Nanos {
        Nanos::try_from(now.duration_since(self.created).as_nanos()).unwrap_or(Nanos::MAX)
    }

    pub fn begin(&self, now: Instant) {
        let mut accounts = self.accounts.lock();
        accounts.activity.begin(self.clock(now));
        accounts.debt = accounts.debt.saturating_sub(1);
    }

    pub fn end(&self, now: Instant) {
        self.accounts.lock().activity.end(self.clock(now));
    }

    pub fn served(&self) -> ServedCount {
        let now = self.clock(Instant::now());
        self.accounts.lock().activity.served(now)
    }

    /// Counts the end of an attempt at one of its tasks.
    pub fn count(&self, task: &Arc<Task>, outcome: Outcome, description: impl FnOnce() -> String) {
        if outcome.is_error() {
            task.add_error();
        }
        let own = (task.row.template.unwrap_or_default(), &task.start);
        self.outcomes.add(own, outcome, Instant::now, description);
    }

    /// Counts a request that is sent again, unless too many were.
    pub fn may_retry(&self) -> bool {
        let mut accounts = self.accounts.lock();
        let may = accounts.debt < RETRY_COST * SAVED_RETRIES;
        accounts.debt += if may { RETRY_COST } else { 0 };
        may
    }

    /// True for one of the requests that wait, once in each interval.
    pub fn should_wake(&self) -> bool {
        let woken = &mut self.accounts.lock().woken;
        woken.take_if(|at| at.elapsed() >= WAKE_INTERVAL);
        let should = woken.is_none();
        woken.get_or_insert_with(Instant::now);
        should
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(shims: &[Option<u32>]) -> Arc<Service> {
        let service = Service::new(ServiceId::default());
        let tasks = (1..).zip(shims).map(|(slot, shim): (u8, _)| {
            let (node, shim) = (Default::default(), *shim);
            let row = TaskRow {
                node,
                slot: slot.into(),
                shim,
                template: None,
            };
            Task::new(service.id, TaskId::from_bytes([slot; 16]), row)
        });
        service.set(ServiceRow::default(), tasks.collect());
        service
    }

    /// Slots that many requests get.
    fn chosen(backends: &Backends, cookie: Option<u64>, tried: &[TaskId]) -> Vec<u32> {
        let slots = (0..500).filter_map(|_| Some(backends.choose(cookie, tried)?.row.slot));
        Vec::from_iter(slots.collect::<std::collections::BTreeSet<_>>())
    }

    #[tokio::test(start_paused = true)]
    async fn busy_and_failed_tasks_are_chosen_last() {
        let service = service(&[None; 3]);
        let backends = service.backends.borrow();
        let [first, second, third] = &backends.all[..] else {
            unreachable!()
        };
        assert_eq!(chosen(&backends, None, &[]), [1, 2, 3]);
        first.in_flight.store(1, Relaxed);
        assert_eq!(chosen(&backends, None, &[]), [2, 3]);
        assert_eq!(chosen(&backends, Some(first.cookie), &[]), [1]);
        second.avoid();
        third.avoid();
        assert_eq!(chosen(&backends, None, &[]), [1]);
        assert_eq!(
            chosen(&backends, Some(first.cookie), &[first.id, second.id]),
            [3]
        );
        assert!(chosen(&backends, None, &[first.id, second.id, third.id]).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_fails_fast_is_not_preferred() {
        let service = service(&[None; 2]);
        let first = service.backends.borrow().all[0].clone();
        service.count(&first, Outcome::NoResponse, String::new);
        assert_eq!(chosen(&service.backends.borrow(), None, &[]), [2]);
        tokio::time::sleep(2 * ERROR_PERIOD).await;
        assert_eq!(chosen(&service.backends.borrow(), None, &[]), [1, 2]);
    }

    #[test]
    fn other_nodes_get_requests_when_local_wasm_tasks_are_busy() {
        let service = service(&[Some(1), None]);
        let backends = service.backends.borrow();
        backends.all[0].in_flight.store(LOCAL_LOAD - 1, Relaxed);
        assert_eq!(chosen(&backends, None, &[]), [1]);
        backends.all[0].in_flight.store(LOCAL_LOAD, Relaxed);
        assert_eq!(chosen(&backends, None, &[]), [2]);
    }

    #[test]
    fn a_tenth_of_the_requests_is_sent_again() {
        let service = service(&[]);
        let retried = (0..10_000).filter(|_| {
            service.begin(Instant::now());
            service.may_retry()
        });
        assert!((1_000..=1_101).contains(&retried.count()));
    }
}
