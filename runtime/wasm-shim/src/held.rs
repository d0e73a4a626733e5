//! Permits that last until a stream of WASI 0.3 has closed.
//!
//! wasmtime-wasi's streams keep the descriptor of their socket open after the guest has dropped the
//! socket. Each of them has a future with its result, which resolves when the stream is dropped.

use crate::quota::Permit;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::oneshot;
use wasmtime::{
    AsContextMut, StoreContextMut,
    component::{FutureConsumer, FutureReader, Lift, Lower, Source},
};

/// Result of a stream.
pub trait StreamEnd: Lift + Lower + Send + Sync + 'static {
    /// Result of a stream that closed without one.
    fn interrupted() -> Self;
}

/// Reads the result of a stream, passes it on, and releases the permit.
struct PermitHolder<T> {
    result: Option<oneshot::Sender<T>>,
    permit: Option<Arc<Permit>>,
}

impl<D: 'static, T: StreamEnd> FutureConsumer<D> for PermitHolder<T> {
    type Item = T;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut store: StoreContextMut<'_, D>,
        mut source: Source<'_, T>,
        _: bool,
    ) -> Poll<wasmtime::Result<()>> {
        let mut outcome = None;
        source.read(&mut store, &mut outcome)?;
        if let (Some(outcome), Some(result)) = (outcome, self.result.take()) {
            // The guest may not wait for it.
            let _ = result.send(outcome);
        }
        drop(self.permit.take());
        Poll::Ready(Ok(()))
    }
}

/// Returns a future with the same result; the permit is held until the stream has closed.
pub fn until_end<T: StreamEnd>(
    store: &mut impl AsContextMut,
    completion: FutureReader<T>,
    permit: Option<Arc<Permit>>,
) -> wasmtime::Result<FutureReader<T>> {
    let (result, answer) = oneshot::channel();
    let held = PermitHolder {
        result: Some(result),
        permit,
    };
    completion.pipe(&mut *store, held)?;
    let answer = async move {
        let outcome = answer.await;
        Ok::<_, wasmtime::Error>(outcome.unwrap_or_else(|_| T::interrupted()))
    };
    FutureReader::new(&mut *store, answer)
}
