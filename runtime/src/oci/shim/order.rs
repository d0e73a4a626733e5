//! Order in which requests enter a connection.

use parking_lot::Mutex;

/// Serializes the first polls of requests. A request takes its number and its position in the
/// connection's queue in two steps of its first poll, and shims of containerd 1.7 and newer refuse
/// a request whose number is lower than that of one before it.
pub(super) async fn in_order<T>(order: &Mutex<()>, request: impl Future<Output = T>) -> T {
    let mut request = std::pin::pin!(request);
    let mut begun = false;
    std::future::poll_fn(|context| {
        let permit = (!std::mem::replace(&mut begun, true)).then(|| order.lock());
        let polled = request.as_mut().poll(context);
        drop(permit);
        polled
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn sends_requests_in_the_order_of_their_numbers() {
        let order = Arc::new(Mutex::default());
        let next = Arc::new(AtomicUsize::new(0));
        let sent = Arc::new(Mutex::new(Vec::new()));
        let one = |_| {
            let order = order.clone();
            let next = next.clone();
            let sent = sent.clone();
            tokio::spawn(async move {
                let request = async {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    std::thread::yield_now();
                    sent.lock().push(number);
                    tokio::task::yield_now().await;
                };
                in_order(&order, request).await;
            })
        };
        for task in (0..5_000).map(one).collect::<Vec<_>>() {
            task.await.unwrap();
        }
        assert!(sent.lock().is_sorted());
    }
}
