//! openraft's runtime in the simulation: tokio on one thread with paused time, randomness from the
//! seed, and machines that can be killed.
//!
//! Owns: the machine of each task; a task that is spawned by a machine's task belongs to the same
//! machine.
//! Invariants: a killed task is never polled again; blocking work takes virtual time while
//! everything else continues, and is done in one step at its end: no second thread affects the
//! order.

use crate::chance;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimWatch;
use openraft_rt_tokio::{TokioInstant, TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime};
use parking_lot::Mutex;
use rand10::SeedableRng;
use rand10::rngs::SmallRng;
use std::cell::Cell;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::{AbortHandle, JoinError, JoinHandle};

tokio::task_local! {
    static MACHINE: Arc<Machine>;
}

/// One run of a process: all of its tasks end together.
#[derive(Debug, Default)]
pub struct Machine {
    dead: AtomicBool,
    tasks: Mutex<Vec<AbortHandle>>,
    /// Duration of its next blocking work, if a scenario has set one.
    delay: Mutex<Option<Duration>>,
}

impl Machine {
    /// Spawns a task of this machine.
    pub fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let task = tokio::spawn(MACHINE.scope(self.clone(), future));
        let mut tasks = self.tasks.lock();
        if self.is_dead() {
            task.abort();
        }
        if tasks.len() > 256 {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(task.abort_handle());
        task
    }

    /// Stops all of its tasks.
    pub fn kill(&self) {
        self.dead.store(true, Ordering::Relaxed);
        self.tasks.lock().drain(..).for_each(|task| task.abort());
    }

    /// Lets its next blocking work take this long.
    pub fn delay_next_blocking(&self, delay: Duration) {
        *self.delay.lock() = Some(delay);
    }

    /// True until the delayed work has begun.
    pub fn has_delay(&self) -> bool {
        self.delay.lock().is_some()
    }

    /// True once it was killed.
    pub fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    /// Runs a function as this machine's; tasks that it spawns belong to the machine.
    pub fn within<T>(self: &Arc<Self>, run: impl FnOnce() -> T) -> T {
        MACHINE.sync_scope(self.clone(), run)
    }
}

/// The runtime.
#[derive(Debug)]
pub struct Simulated;

impl AsyncRuntime for Simulated {
    type JoinError = JoinError;
    type JoinHandle<T: Send + 'static> = JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + Send> = tokio::time::Timeout<T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = TokioMpsc;
    /// tokio's own wakes its waiters in a random order.
    type Watch = SimWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: Send + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        match MACHINE.try_with(Arc::clone) {
            Ok(machine) => machine.spawn(future),
            Err(_) => tokio::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: TokioInstant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(
        deadline: TokioInstant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &JoinError) -> bool {
        error.is_panic()
    }

    fn thread_rng() -> SmallRng {
        SmallRng::seed_from_u64(chance::next())
    }

    fn new(_: usize) -> Self {
        Self
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        block_on(future)
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let done = Self::spawn(async move {
            tokio::time::sleep(blocking_time()).await;
            work()
        });
        async move { done.await.map_err(io::Error::other) }
    }
}

thread_local! {
    /// One in so many pieces of blocking work is slow.
    static SLOW: Cell<usize> = const { Cell::new(12) };
}

/// Sets how often blocking work is slow in this run.
pub fn one_is_slow_in(pieces: usize) {
    SLOW.set(pieces);
}

/// Duration of blocking work: mostly that of a sync, sometimes that of a large snapshot on a busy
/// disk, during which elections are won and lost.
fn blocking_time() -> Duration {
    if let Ok(Some(delay)) = MACHINE.try_with(|machine| machine.delay.lock().take()) {
        delay
    } else if chance::below(SLOW.get()) == 0 {
        chance::millis(200, 4_000)
    } else {
        chance::millis(0, 15)
    }
}

/// Runs a future to its end on virtual time.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(future)
}
