//! A value with many waiters, woken in the order in which they began to wait. tokio's `watch` wakes
//! them in a random order, which would give one seed of the simulation several histories.

use tokio::sync::{Notify, watch};

/// The value.
#[derive(Default)]
pub struct Ordered<T> {
    value: watch::Sender<T>,
    changed: Notify,
}

impl<T: Copy> Ordered<T> {
    /// Returns the current value.
    pub fn get(&self) -> T {
        *self.value.borrow()
    }

    /// Replaces the value and wakes all waiters.
    pub fn set(&self, value: T) {
        self.value.send_replace(value);
        self.changed.notify_waiters();
    }

    /// Subscribes to the value, for waiters whose order does not matter.
    pub fn subscribe(&self) -> watch::Receiver<T> {
        self.value.subscribe()
    }

    /// Waits for a value that meets a condition, and returns it.
    pub async fn wait_for(&self, is_met: impl Fn(T) -> bool) -> T {
        loop {
            // Created before the comparison, so that no change in between is missed.
            let changed = self.changed.notified();
            let value = self.get();
            if is_met(value) {
                return value;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::sync::Arc;

    #[tokio::test]
    async fn waiters_wake_in_their_order() {
        let (value, woken) = (
            Arc::new(Ordered::default()),
            Arc::new(Mutex::new(Vec::new())),
        );
        let waiters: Vec<_> = (0..50)
            .map(|number| {
                let (value, woken) = (value.clone(), woken.clone());
                tokio::spawn(async move {
                    value.wait_for(|value: u64| value > 1).await;
                    woken.lock().push(number);
                })
            })
            .collect();
        tokio::task::yield_now().await;
        value.set(1);
        tokio::task::yield_now().await;
        assert!(woken.lock().is_empty());
        value.set(2);
        for waiter in waiters {
            waiter.await.unwrap();
        }
        assert_eq!(*woken.lock(), (0..50).collect::<Vec<_>>());
    }
}
