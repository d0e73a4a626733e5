//! Single polls of a guest: interrupts them, and measures and limits their CPU time.
//!
//! The thread's CPU clock takes a system call, so short polls are measured with the wall clock.
//! Invariant: the CPU time of each poll is charged to the task, also when the guest panics.

use crate::{
    background::thread_time,
    cpu::{TaskCpu, nanos, since_start},
    ticker::Ticker,
};
use std::{
    cell::Cell,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::time::{Sleep, sleep};
use wasmtime::{Store, UpdateDeadline};

/// Time that each poll may compute before an epoch ends it. An instance that has waited for its next
/// request finds its epoch over at once, and would wait for a whole round of the queue.
const MIN_SLICE_PERIOD: Duration = Duration::from_micros(200);
/// Time for which a reading of the CPU clock is reused. Shorter polls are charged their wall time, so
/// one that the kernel preempts is overcharged by at most this.
const CPU_CLOCK_PERIOD: Duration = Duration::from_micros(500);

thread_local! {
    /// Time and result of the last reading of this thread's CPU clock.
    static READING: Cell<Option<(Instant, u64)>> = const { Cell::new(None) };
    /// Beginning of the current poll on this thread.
    static BEGUN: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The current poll on this thread was interrupted by an epoch.
    static INTERRUPTED: Cell<bool> = const { Cell::new(false) };
}

/// Returns true when an epoch has interrupted the guest during the current poll: it would compute on.
pub fn is_interrupted() -> bool {
    INTERRUPTED.get()
}

/// Makes the guest of a store yield at the end of each epoch. `yield_now` lets the I/O driver run
/// first.
pub fn interrupt_by_epochs<T: 'static>(store: &mut Store<T>) {
    store.set_epoch_deadline(1);
    store.epoch_deadline_callback(|_| {
        if BEGUN
            .get()
            .is_some_and(|at| at.elapsed() < MIN_SLICE_PERIOD)
        {
            return Ok(UpdateDeadline::Continue(1));
        }
        INTERRUPTED.set(true);
        Ok(UpdateDeadline::YieldCustom(
            1,
            Box::pin(tokio::task::yield_now()),
        ))
    });
}

/// Ticker and accounting of a guest.
#[derive(Clone)]
pub(super) struct Meter {
    pub(super) ticker: Arc<Ticker>,
    pub(super) cpu: Arc<TaskCpu>,
}

/// Result of one poll.
pub(super) struct Slice<T> {
    pub(super) poll: Poll<T>,
    /// The guest was interrupted and is ready to continue.
    pub(super) interrupted: bool,
    pub(super) spent: Duration,
}

impl Meter {
    pub(super) fn slice<F: Future>(
        &self,
        guest: &mut GuestFuture<F>,
        cx: &mut Context<'_>,
    ) -> Slice<F::Output> {
        INTERRUPTED.set(false);
        let begun = Instant::now();
        BEGUN.set(Some(begun));
        let polled = self.ticker.enter_guest();
        let mut spent = 0;
        let charge = Charge {
            cpu: &self.cpu,
            begun,
            clock: recent_thread_time(begun),
            spent: &mut spent,
        };
        let poll = guest.future.as_mut().poll(cx);
        drop((charge, polled));
        Slice {
            poll,
            interrupted: INTERRUPTED.get(),
            spent: Duration::from_nanos(spent),
        }
    }
}

/// Returns the CPU time of this thread, as it was at most [`CPU_CLOCK_PERIOD`] ago.
fn recent_thread_time(now: Instant) -> u64 {
    let recent = READING
        .get()
        .filter(|(at, _)| now - *at <= CPU_CLOCK_PERIOD);
    let reading = recent.unwrap_or_else(|| (now, thread_time()));
    READING.set(Some(reading));
    reading.1
}

/// Charges a poll, also when the guest's future panics.
struct Charge<'a> {
    cpu: &'a TaskCpu,
    begun: Instant,
    /// CPU time of the thread before the poll.
    clock: u64,
    spent: &'a mut u64,
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let took = now - self.begun;
        *self.spent = if took <= CPU_CLOCK_PERIOD {
            nanos(took)
        } else {
            nanos(took).min(recent_thread_time(now).saturating_sub(self.clock))
        };
        self.cpu.charge(*self.spent, since_start(now));
    }
}

/// Future of a guest, counted until it is dropped.
pub(super) struct GuestFuture<F> {
    future: Pin<Box<F>>,
    _count: GuestCount,
}

impl<F> GuestFuture<F> {
    pub(super) fn new(guest: F, cpu: &Arc<TaskCpu>) -> Self {
        cpu.add_guest();
        Self {
            future: Box::pin(guest),
            _count: GuestCount(cpu.clone()),
        }
    }
}

struct GuestCount(Arc<TaskCpu>);

impl Drop for GuestCount {
    fn drop(&mut self) {
        self.0.remove_guest();
    }
}

/// Pause of a guest whose task has no tokens, or no lease.
#[derive(Default)]
pub(super) struct Pause(Option<Pin<Box<Sleep>>>);

impl Pause {
    /// Pending while the task may not run; wakes the guest afterwards.
    pub(super) fn poll(&mut self, cpu: &TaskCpu, cx: &mut Context<'_>) -> Poll<()> {
        if !cpu.is_limited() && !cpu.lease.is_over() {
            return Poll::Ready(());
        }
        loop {
            if let Some(pause) = &mut self.0 {
                ready!(pause.as_mut().poll(cx));
                self.0 = None;
            }
            let unleased = cpu
                .lease
                .is_over()
                .then_some(crate::lease::RENEWAL_INTERVAL);
            match unleased.or_else(|| cpu.pause(since_start(Instant::now()))) {
                Some(pause) => self.0 = Some(Box::pin(sleep(pause))),
                None => return Poll::Ready(()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    /// Returns the time that polls are charged, each of which calls `work`.
    fn charged(polls: usize, work: impl Fn()) -> Duration {
        let (ticker, cpu) = (Ticker::new(), Arc::new(TaskCpu::default()));
        let guest = std::future::poll_fn(|_| {
            work();
            Poll::<()>::Pending
        });
        let (mut guest, meter) = (GuestFuture::new(guest, &cpu), Meter { ticker, cpu });
        for _ in 0..polls {
            meter.slice(&mut guest, &mut Context::from_waker(Waker::noop()));
        }
        Duration::from_nanos(meter.cpu.spent())
    }

    #[test]
    fn short_polls_count_and_waiting_does_not() {
        let computes = || {
            let until = thread_time() + 100_000;
            while thread_time() < until {}
        };
        assert!(charged(100, computes) >= Duration::from_millis(9));
        let preempted = || std::thread::sleep(Duration::from_millis(200));
        assert!(charged(1, preempted) < Duration::from_millis(100));
    }
}
