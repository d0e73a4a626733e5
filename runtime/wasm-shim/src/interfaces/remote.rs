//! A guest's connection to a database server.
//!
//! Invariants: the client library runs only during a call of the guest, and so on its CPU time. The
//! connection closes with its resource.

use crate::net::stream::ReadBudget;
use futures_util::{
    FutureExt,
    future::{BoxFuture, Fuse},
};
use std::{io, pin::pin, sync::Arc};
use tokio::sync::Mutex;

/// Size of a server's answer to one call, which the host holds in memory.
pub(super) const MAX_ANSWER: i64 = 32 << 20;

/// See the module's documentation.
#[derive(Clone)]
pub(super) struct Remote<C> {
    pub client: C,
    /// The library's future that reads and writes the stream.
    driver: Arc<Mutex<Fuse<BoxFuture<'static, ()>>>>,
    budget: ReadBudget,
}

impl<C> Remote<C> {
    pub(super) fn new(client: C, driver: impl Future + Send + 'static, budget: ReadBudget) -> Self {
        let driver = Arc::new(Mutex::new(driver.map(drop).boxed().fuse()));
        Self {
            client,
            driver,
            budget,
        }
    }

    /// Runs a call of the client. After an error the connection is closed.
    pub(super) async fn run<T>(&self, call: impl Future<Output = T>) -> io::Result<T> {
        let (mut driver, mut call) = (self.driver.lock().await, pin!(call));
        self.budget.set(MAX_ANSWER);
        let output = tokio::select! {
            biased;
            output = &mut call => output,
            () = &mut *driver => call.await,
        };
        if self.budget.is_exceeded() {
            *driver = Fuse::terminated();
            return Err(too_large());
        }
        Ok(output)
    }
}

pub(super) fn too_large() -> io::Error {
    io::Error::other(format!("the answer is larger than {MAX_ANSWER} bytes"))
}
