//! Background threads for guests that compute for a long time. They run at idle priority, so they
//! only use CPU time that nothing else needs.
//!
//! ```text
//! guest runtime --used up its credit--> queue --> one thread per core, SCHED_IDLE      one slice per guest, round-robin
//!       ^                                    '--> lender thread, normal priority       only while the others get no time
//!       '-----------waits for something-----------'
//! ```
//! Owns: the queue and the threads.
//! Invariants: one thread at a time polls a guest. A new request takes a core from a computing
//! guest at once, because the kernel prefers any other thread to an idle one. On a fully loaded
//! machine the lender thread still gives computing guests [`FLOOR_PERCENT`] of the CPU time.
//! Never: blocks the caller that adds or removes a guest.

#![allow(unsafe_code)]
//!
//! The locks are those of `std`: a fair lock would be handed to a thread that gets no CPU time.

use crate::cpu::nanos;
use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError, TryLockError, Weak,
        atomic::{AtomicU8, AtomicU64, Ordering},
    },
    task::{Context, Wake, Waker},
    time::{Duration, Instant},
};
use tokio::runtime::Handle;

/// Minimum share of each core for computing guests on a fully loaded machine: batch jobs make
/// progress, and requests are hardly affected.
const FLOOR_PERCENT: u32 = 5;
/// Interval at which the lender measures the CPU time of background guests.
const LENDING_WINDOW: Duration = Duration::from_millis(100);
/// After the idle threads have got no CPU time, they may take guests again only in one of
/// this many windows, because a guest that they hold may stall.
const RETRY: u32 = 10;
const STACK: usize = 2 << 20;

type Guest = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Background threads and their queue.
pub struct Background {
    state: Mutex<State>,
    wake: Condvar,
    /// Nanoseconds of CPU time that guests got here in the current window.
    got: AtomicU64,
    threads: usize,
    /// Ends the epoch, so that running guests yield.
    interrupt: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<(Instant, Arc<BackgroundGuest>)>,
    /// Start of the current poll of each idle thread, if it is polling a guest.
    active: Vec<Option<Instant>>,
    /// The idle threads leave the queue to the lender.
    lender_only: bool,
}

impl State {
    /// Returns the start of the longest wait or poll among the guests that are ready to run.
    fn oldest(&self) -> Option<Instant> {
        let waiting = self.queue.front().map(|(since, _)| *since);
        waiting
            .into_iter()
            .chain(self.active.iter().flatten().copied())
            .min()
    }
}

impl Background {
    /// Starts the threads. They set their priority before this returns, because the sandbox may
    /// forbid it later.
    pub fn start(interrupt: impl Fn() + Send + Sync + 'static) -> io::Result<Arc<Self>> {
        let threads = std::thread::available_parallelism()?.get();
        let state = Mutex::new(State {
            active: vec![None; threads],
            ..State::default()
        });
        let this = Arc::new(Self {
            state,
            wake: Condvar::new(),
            got: AtomicU64::new(0),
            threads,
            interrupt: Box::new(interrupt),
        });
        let (ready, readied) = std::sync::mpsc::channel();
        for n in 0..threads {
            let (own, ready) = (this.clone(), ready.clone());
            let thread = std::thread::Builder::new()
                .name("background".to_owned())
                .stack_size(STACK);
            thread.spawn(move || {
                let _ = ready.send(become_idle());
                own.run(n);
            })?;
        }
        for _ in 0..threads {
            if let Ok(Err(error)) = readied.recv() {
                tracing::warn!("cannot set idle priority for background threads: {error}");
            }
        }
        let own = this.clone();
        std::thread::Builder::new()
            .name("lender".to_owned())
            .stack_size(STACK)
            .spawn(move || own.lend())?;
        Ok(this)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a guest in the background; `tokio` is the runtime that it belongs to. Dropping the
    /// returned handle drops the guest.
    pub fn spawn(self: &Arc<Self>, guest: Guest, tokio: Handle) -> GuestHandle {
        let guest = Arc::new(BackgroundGuest {
            guest: Mutex::new(Some(guest)),
            step: AtomicU8::new(WAITING),
            tokio,
            home: Arc::downgrade(self),
        });
        BackgroundGuest::wake_by_ref(&guest);
        GuestHandle(guest)
    }

    fn push(&self, guest: Arc<BackgroundGuest>) {
        let mut state = self.lock();
        state.queue.push_back((Instant::now(), guest));
        drop(state);
        // The lender and the idle threads wait on one condition variable; a thread that has nothing
        // to do goes back to sleep.
        self.wake.notify_all();
    }

    /// Loop of an idle thread.
    fn run(&self, thread: usize) {
        let mut state = self.lock();
        loop {
            let next = if state.lender_only {
                None
            } else {
                state.queue.pop_front()
            };
            let Some((_, guest)) = next else {
                state = self
                    .wake
                    .wait(state)
                    .unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            if let Some(active) = state.active.get_mut(thread) {
                *active = Some(Instant::now());
            }
            drop(state);
            self.got.fetch_add(guest.poll(), Ordering::Relaxed);
            state = self.lock();
            if let Some(active) = state.active.get_mut(thread) {
                *active = None;
            }
        }
    }

    /// Loop of the lender.
    fn lend(&self) {
        let floor = nanos(LENDING_WINDOW) / 100
            * u64::from(FLOOR_PERCENT)
            * u64::try_from(self.threads).unwrap_or(1);
        let mut round = 0_u32;
        loop {
            let mut state = self.lock();
            while state.oldest().is_none() {
                state = self
                    .wake
                    .wait(state)
                    .unwrap_or_else(PoisonError::into_inner);
            }
            drop(state);
            self.got.store(0, Ordering::Relaxed);
            std::thread::sleep(LENDING_WINDOW);
            let mut got = self.got.load(Ordering::Relaxed);
            let mut state = self.lock();
            let starved = got < floor
                && state
                    .oldest()
                    .is_some_and(|since| since.elapsed() >= LENDING_WINDOW);
            round = if starved { round.wrapping_add(1) } else { 0 };
            state.lender_only = starved && !round.is_multiple_of(RETRY);
            let freed = !state.lender_only && !state.queue.is_empty();
            drop(state);
            if freed {
                self.wake.notify_all();
            }
            if starved {
                // A guest that an idle thread holds yields as soon as that thread runs again.
                (self.interrupt)();
                while got < floor
                    && let Some((_, guest)) = { self.lock().queue.pop_front() }
                {
                    got += guest.poll().max(1);
                }
            }
        }
    }
}

/// Guest that was moved to the background.
struct BackgroundGuest {
    /// `None` after the guest has exited or its handle was dropped.
    guest: Mutex<Option<Guest>>,
    step: AtomicU8,
    tokio: Handle,
    home: Weak<Background>,
}

/// States of a guest: waiting for an event, queued, being polled, and being polled with a wake-up
/// since.
const WAITING: u8 = 0;
const QUEUED: u8 = 1;
const POLLING: u8 = 2;
const WOKEN: u8 = 3;

impl BackgroundGuest {
    /// Polls the guest once; returns the CPU time used.
    fn poll(self: &Arc<Self>) -> u64 {
        self.step.store(POLLING, Ordering::SeqCst);
        let begin = thread_time();
        let mut guest = self.guest.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(future) = guest.as_mut() {
            let _tokio = self.tokio.enter();
            let waker = Waker::from(self.clone());
            if future
                .as_mut()
                .poll(&mut Context::from_waker(&waker))
                .is_ready()
            {
                *guest = None;
            }
        }
        drop(guest);
        if self
            .step
            .compare_exchange(POLLING, WAITING, Ordering::SeqCst, Ordering::SeqCst)
            .is_err()
        {
            self.step.store(QUEUED, Ordering::SeqCst);
            self.queue();
        }
        thread_time().saturating_sub(begin)
    }

    fn queue(self: &Arc<Self>) {
        if let Some(home) = self.home.upgrade() {
            home.push(self.clone());
        }
    }
}

impl Wake for BackgroundGuest {
    fn wake(self: Arc<Self>) {
        Self::wake_by_ref(&self);
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let next = |step| match step {
            WAITING => Some(QUEUED),
            POLLING => Some(WOKEN),
            _ => None,
        };
        if self
            .step
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, next)
            == Ok(WAITING)
        {
            self.queue();
        }
    }
}

/// Handle of a guest in the background; dropping it drops the guest.
pub struct GuestHandle(Arc<BackgroundGuest>);

impl Drop for GuestHandle {
    fn drop(&mut self) {
        match self.0.guest.try_lock() {
            Ok(mut guest) => {
                let _tokio = self.0.tokio.enter();
                *guest = None;
            }
            Err(TryLockError::Poisoned(guest)) => *guest.into_inner() = None,
            // The guest is running: its future checks at the end of the slice whether the handle
            // still exists.
            Err(TryLockError::WouldBlock) => {
                if let Some(home) = self.0.home.upgrade() {
                    (home.interrupt)();
                }
                // If it has just passed that check, the next poll stops it.
                BackgroundGuest::wake_by_ref(&self.0);
            }
        }
    }
}

/// Returns the CPU time of this thread in nanoseconds.
pub fn thread_time() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    seconds
        .saturating_mul(1_000_000_000)
        .saturating_add(u64::try_from(time.tv_nsec).unwrap_or_default())
}

/// Gives this thread idle priority; lowering the own priority needs no privilege.
fn become_idle() -> io::Result<()> {
    // SAFETY: all zeroes is a valid `sched_param`; idle threads have priority 0.
    let parameter: libc::sched_param = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid during the call; 0 is the calling thread.
    let set = unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const parameter) };
    if set == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}
