//! Decides how often a future is polled: until it waits for an event from outside, or only for its own events.
//!
//! An instance of WASI 0.3 wakes itself several times for each request. The runtime would put it at the
//! end of its queue each time, where its next request waits for all other connections.
//! Invariant: no wake-up is lost. One that a poll has not answered is passed on to the task.

use futures_util::{StreamExt, stream::FuturesUnordered, task::AtomicWaker};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
};

/// Polls after which a future that keeps waking itself lets other tasks run.
const MAX_POLLS: usize = 6;

/// Waker of one future, which holds back wake-ups while that is polled.
pub struct Settler {
    wakes: Arc<Wakes>,
    waker: Waker,
}

#[derive(Default)]
struct Wakes {
    task: AtomicWaker,
    is_polled: AtomicBool,
    is_woken: AtomicBool,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, SeqCst);
        if !self.is_polled.load(SeqCst) {
            self.task.wake();
        }
    }
}

impl Default for Settler {
    fn default() -> Self {
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(wakes.clone());
        Self { wakes, waker }
    }
}

impl Settler {
    /// Calls `poll` until it is ready or has not been woken meanwhile, as long as `may_go_on`.
    pub fn poll<T>(
        &self,
        cx: &Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
        may_go_on: impl Fn() -> bool,
    ) -> Poll<T> {
        let wakes = &*self.wakes;
        wakes.task.register(cx.waker());
        wakes.is_polled.store(true, SeqCst);
        for _ in 0..MAX_POLLS {
            wakes.is_woken.store(false, SeqCst);
            let polled = poll(&mut Context::from_waker(&self.waker));
            if polled.is_ready() {
                return polled;
            }
            if !wakes.is_woken.load(SeqCst) || !may_go_on() {
                break;
            }
        }
        wakes.is_polled.store(false, SeqCst);
        if wakes.is_woken.load(SeqCst) {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

/// Polls a future only after its own wake-ups, and not with each of those of its task.
pub async fn seldom(future: impl Future) {
    FuturesUnordered::from_iter([future]).next().await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    /// Polls a future that wakes itself so many times. Returns the numbers of its polls and of the
    /// task's wake-ups, after one more from outside.
    fn settle(own_wakes: usize, may_go_on: bool) -> (usize, usize) {
        let (settler, task) = (Settler::default(), Arc::new(Task::default()));
        let (mut polls, mut kept) = (0, None);
        let future = |cx: &mut Context<'_>| {
            polls += 1;
            if polls <= own_wakes {
                cx.waker().wake_by_ref();
            }
            kept = Some(cx.waker().clone());
            Poll::<()>::Pending
        };
        let waker = Waker::from(task.clone());
        let polled = settler.poll(&Context::from_waker(&waker), future, || may_go_on);
        assert!(polled.is_pending());
        kept.unwrap().wake();
        (polls, task.0.load(SeqCst))
    }

    #[test]
    fn only_unanswered_wakes_reach_the_task() {
        assert_eq!(settle(0, true), (1, 1));
        assert_eq!(settle(3, true), (4, 1));
        assert_eq!(settle(100, true), (MAX_POLLS, 2));
        assert_eq!(settle(3, false), (1, 2));
    }
}
