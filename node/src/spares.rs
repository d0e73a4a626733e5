//! A worker's spare connections: one to each manager that does not lead, in a large swarm.
//!
//! A new leader calls its workers on them. They then need neither a handshake nor the silence of the old
//! leader, which they would notice only after their next heartbeat.
//!
//! Owns: when a spare connection is dialled.
//! Invariant: a worker without one finds the leader, too ([`crate::link`]).

use crate::backoff::Backoff;
use crate::member::Record;
use crate::seams::{Call, Transport};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use tokio::sync::watch;

/// The managers whose call a worker waits for.
#[derive(Default)]
pub struct Awaited(Mutex<BTreeSet<SocketAddr>>);

impl Awaited {
    pub fn contains(&self, manager: &SocketAddr) -> bool {
        self.0.lock().contains(manager)
    }

    fn add(&self, manager: SocketAddr) -> Waiting<'_> {
        self.0.lock().insert(manager);
        Waiting(self, manager)
    }
}

struct Waiting<'a>(&'a Awaited, SocketAddr);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

pub struct Spares<'a> {
    transport: &'a dyn Transport,
    record: &'a Record,
    awaited: &'a Awaited,
    wanted: watch::Receiver<BTreeSet<SocketAddr>>,
    open: BTreeMap<SocketAddr, BoxFuture<'a, Box<dyn Call>>>,
}

impl<'a> Spares<'a> {
    pub fn new(transport: &'a dyn Transport, record: &'a Record, awaited: &'a Awaited) -> Self {
        Self {
            transport,
            record,
            awaited,
            wanted: record.followers(),
            open: BTreeMap::new(),
        }
    }

    /// Waits until a manager calls. The connections to the others stay open.
    pub async fn call(&mut self) -> (SocketAddr, Box<dyn Call>) {
        loop {
            let wanted = self.wanted.borrow_and_update().clone();
            self.open.retain(|manager, _| wanted.contains(manager));
            for manager in wanted {
                (self.open.entry(manager)).or_insert_with(|| {
                    Box::pin(keep(self.transport, self.record, self.awaited, manager))
                });
            }
            let first_call = poll_fn(|cx: &mut Context<'_>| {
                let all = self.open.iter_mut();
                let mut all = all.map(|(at, own)| own.as_mut().poll(cx).map(|call| (*at, call)));
                all.find(Poll::is_ready).unwrap_or(Poll::Pending)
            });
            tokio::select! {
                biased;
                Ok(()) = self.wanted.changed() => {}
                (manager, call) = first_call => {
                    self.open.remove(&manager);
                    return (manager, call);
                }
            }
        }
    }
}

/// Keeps a connection to one manager until that calls.
async fn keep(
    transport: &dyn Transport,
    record: &Record,
    awaited: &Awaited,
    manager: SocketAddr,
) -> Box<dyn Call> {
    let mut backoff = Backoff::new(record.get().node);
    loop {
        tokio::time::sleep(backoff.before_spare() * record.stretch()).await;
        let Some(dialer) = transport.control().await else {
            return std::future::pending().await;
        };
        let begun = tokio::time::Instant::now();
        let _waiting = awaited.add(manager);
        match dialer.wait_for_call(manager).await {
            Ok(call) => return call,
            Err(error) => tracing::debug!(%manager, %error, "no spare connection"),
        }
        backoff.after_spare(begun.elapsed());
    }
}
