//! Work that concurrent callers share: a pull or a compilation that many tasks need at once.
//!
//! Invariant: a result is shared only by callers that came while the work was in progress. Later
//! ones start again, because it may be outdated by then.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Work in progress, by key.
#[derive(Debug)]
pub(super) struct Shared<T>(Mutex<BTreeMap<String, Arc<OnceCell<T>>>>);

impl<T> Default for Shared<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Shared<T> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<OnceCell<T>>>> {
        self.0.lock()
    }

    /// Returns the result of the work with this key that is in progress, or does it. If the caller
    /// that does it is cancelled, another one starts again.
    pub(super) async fn run(&self, key: &str, work: impl Future<Output = T>) -> T {
        let cell = self.lock().entry(key.to_owned()).or_default().clone();
        let result = cell.get_or_init(|| work).await.clone();
        let mut running = self.lock();
        if running
            .get(key)
            .is_some_and(|known| Arc::ptr_eq(known, &cell))
        {
            running.remove(key);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[tokio::test]
    async fn concurrent_callers_share_a_result() {
        let (shared, count) = (Shared::default(), AtomicU32::new(0));
        let call = |key| {
            shared.run(key, async {
                let number = count.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                number
            })
        };
        let all = futures_util::future::join_all(["a", "a", "b", "a"].map(call)).await;
        assert_eq!(all, [0, 0, 1, 0]);
        assert_eq!(call("a").await, 2, "a later caller starts again");
    }
}
