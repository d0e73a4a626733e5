//! Queue for the instances of a replica.
//!
//! Owns: the permits and the number of waiting requests.
//! Invariants: permits are granted in order of arrival. The number of waiting requests exceeds
//! the limit only by those that take the slot of an ending one, and only until that has had time to end.
//! Never: inspects a request.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use std::time::Duration;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

/// Time for which a request waits behind others that may have been abandoned.
const DISPLACE_DELAY: Duration = Duration::from_secs(2);

/// Permits for the instances of one replica, with a queue.
pub struct Queue {
    instances: Arc<Semaphore>,
    waiting: AtomicUsize,
    /// Largest number of waiting requests.
    limit: usize,
}

/// Result of requesting an instance.
#[derive(Debug)]
pub enum Admission {
    Granted(OwnedSemaphorePermit),
    QueueFull,
    TimedOut,
    Cancelled,
}

impl Queue {
    pub fn new(instances: u32, limit: u32) -> Self {
        let number = |number: u32| usize::try_from(number).unwrap_or(usize::MAX);
        Self {
            instances: Arc::new(Semaphore::new(
                number(instances).min(Semaphore::MAX_PERMITS),
            )),
            waiting: AtomicUsize::new(0),
            limit: number(limit),
        }
    }

    /// Waits for a permit until `deadline` or until `cut` is cancelled. Calls `waits` when no
    /// permit is free at once. `displace` aborts a request that may have been abandoned, and returns
    /// false if there is none.
    pub async fn admit(
        &self,
        deadline: Instant,
        cut: &CancellationToken,
        waits: impl FnOnce(),
        displace: impl Fn() -> bool,
    ) -> Admission {
        if let Ok(permit) = self.instances.clone().try_acquire_owned() {
            return Admission::Granted(permit);
        }
        let waiting = QueuePosition::new(self);
        let is_over_limit = waiting.position >= self.limit;
        if is_over_limit && !displace() {
            return Admission::QueueFull;
        }
        waits();
        let make_room = async {
            loop {
                tokio::time::sleep(DISPLACE_DELAY).await;
                let has_displaced = std::iter::repeat_with(&displace)
                    .take_while(|it| *it)
                    .count()
                    > 0;
                // The displaced request may have had no instance, or another request has taken it.
                let lacks_room = self.waiting.load(Ordering::SeqCst) > self.limit;
                if is_over_limit && lacks_room && !has_displaced {
                    return Admission::QueueFull;
                }
            }
        };
        tokio::select! {
            biased;
            permit = self.instances.clone().acquire_owned() => permit.map_or(Admission::Cancelled, Admission::Granted),
            () = cut.cancelled() => Admission::Cancelled,
            () = tokio::time::sleep_until(deadline) => Admission::TimedOut,
            refusal = make_room => refusal,
        }
    }
}

/// Position in the queue; released on drop.
struct QueuePosition<'a> {
    queue: &'a Queue,
    position: usize,
}

impl<'a> QueuePosition<'a> {
    fn new(queue: &'a Queue) -> Self {
        Self {
            queue,
            position: queue.waiting.fetch_add(1, Ordering::SeqCst),
        }
    }
}

impl Drop for QueuePosition<'_> {
    fn drop(&mut self) {
        self.queue.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{pin::Pin, task::Poll};

    /// Polls a future once and returns its output if it is ready.
    async fn now<F: Future>(future: &mut Pin<Box<F>>) -> Option<F::Output> {
        std::future::poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(value) => Poll::Ready(Some(value)),
            Poll::Pending => Poll::Ready(None),
        })
        .await
    }

    #[tokio::test]
    async fn admits_requests_in_order_of_arrival() {
        let (queue, cut, later) = (
            Queue::new(1, 4),
            CancellationToken::new(),
            Instant::now() + Duration::from_secs(3_600),
        );
        let come = || Box::pin(queue.admit(later, &cut, || (), || false));
        let Some(Admission::Granted(first)) = now(&mut come()).await else {
            panic!("the first request gets a permit at once")
        };
        let mut waiting = [come(), come(), come()];
        for one in &mut waiting {
            assert!(now(one).await.is_none());
        }
        let mut most = come();
        assert!(now(&mut most).await.is_none());
        assert!(matches!(now(&mut come()).await, Some(Admission::QueueFull)));
        drop(most);
        // A request that leaves the queue frees a position for another, at the end.
        let [second, left, fourth] = waiting;
        drop(left);
        let mut last = come();
        assert!(now(&mut last).await.is_none());
        let mut permit = first;
        for mut next in [second, fourth, last] {
            assert!(now(&mut next).await.is_none());
            drop(permit);
            // A request that arrives now does not overtake the waiting ones.
            let mut between = come();
            assert!(now(&mut between).await.is_none());
            let Some(Admission::Granted(granted)) = now(&mut next).await else {
                panic!("the next request gets the permit")
            };
            permit = granted;
        }
        let mut waits = come();
        assert!(now(&mut waits).await.is_none());
        cut.cancel();
        assert!(matches!(now(&mut waits).await, Some(Admission::Cancelled)));
        assert!(matches!(
            queue
                .admit(Instant::now(), &CancellationToken::new(), || (), || false)
                .await,
            Admission::TimedOut
        ));
        drop(permit);
    }

    #[tokio::test(start_paused = true)]
    async fn refuses_a_request_whose_displacement_frees_no_instance() {
        let (queue, cut) = (Queue::new(1, 0), CancellationToken::new());
        let later = Instant::now() + Duration::from_secs(3_600);
        let _running = queue.admit(later, &cut, || (), || false).await;

        let has_victim = std::cell::Cell::new(true);
        let second = queue.admit(later, &cut, || (), || has_victim.take()).await;
        assert!(matches!(second, Admission::QueueFull), "{second:?}");
    }
}
