//! Limits on the connections of a shim, and detection of clients that have disconnected.
//!
//! Owns: the set of open connections.
//! Invariants:
//! - There is no idle timeout. When the limit is reached, the connections that have been idle for
//!   longest are closed, those without any request first, so slow clients cannot block others.
//! - A connection with a request in flight is closed only when its client reads nothing or has
//!   disconnected. TCP does not tell a client that has left from one that has only closed its
//!   sending side, so a half-closed connection is served unless another request needs its slot.
//! - The last part of the limit is reserved for services with few connections, so a flood of one
//!   service cannot block the clients of another.
//!
//! Never: reads or writes a connection.
//!
//! Time is counted in ticks of a second, so that a request costs one load and one store.

use super::watch::Watch;
use parking_lot::{Mutex, MutexGuard};
use rustix::{
    buffer::spare_capacity,
    event::{Timespec, epoll},
};
use std::{
    collections::{BTreeSet, HashMap},
    io,
    os::fd::{BorrowedFd, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::io::Interest;
use tokio::sync::Notify;
use wsw_api::id::ServiceId;
use wsw_shim_common::reactor::register;

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Ticks for which a connection must have been idle before it may be closed for others, so that the
/// connections of one burst do not close each other.
const MIN_IDLE: u64 = 2;
/// Fraction of the limit that is closed at once, so that a flood does not cause a search for each
/// new connection.
const CLOSED_FRACTION: usize = 64;
/// Fraction of the limit that is reserved for services with at most as many connections.
const RESERVED_FRACTION: usize = 16;
/// Disconnected clients processed at once.
const DISCONNECT_BATCH: usize = 256;

/// Connections of a shim.
pub struct Connections {
    limit: usize,
    open: Mutex<OpenConnections>,
    tick: AtomicU64,
    /// Notified when the first connection arrives: the sweeper sleeps while there is none.
    first: Notify,
    /// epoll instance that reports which of the watched connections were closed by their clients.
    disconnects: io::Result<OwnedFd>,
}

#[derive(Default)]
struct OpenConnections {
    next: u64,
    watches: HashMap<u64, (ServiceId, Arc<Watch>)>,
    services: HashMap<ServiceId, usize>,
    /// Connections whose clients have closed their sending side during a request.
    half_closed: BTreeSet<u64>,
    /// Connections that have to close and are still open.
    ending: usize,
    /// Tick of the last search for connections to close.
    last_search: u64,
}

impl OpenConnections {
    fn held_by(&self, service: ServiceId) -> usize {
        self.services.get(&service).copied().unwrap_or(0)
    }
}

impl Connections {
    /// Creates a registry for at most `limit` connections.
    pub fn new(limit: usize) -> Arc<Self> {
        let disconnects = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(io::Error::from);
        // Ticks start above zero, because zero means "never".
        Arc::new(Self {
            limit,
            open: Mutex::default(),
            tick: AtomicU64::new(MIN_IDLE + 1),
            first: Notify::new(),
            disconnects,
        })
    }

    fn lock(&self) -> MutexGuard<'_, OpenConnections> {
        self.open.lock()
    }

    pub fn now(&self) -> u64 {
        self.tick.load(Ordering::Relaxed)
    }

    /// Registers a connection of a service. Returns `None` when the limit is reached; then the
    /// longest idle connections are closed, so a later attempt may succeed.
    pub fn enter(self: &Arc<Self>, service: ServiceId) -> Option<ConnectionPermit> {
        let mut open = self.lock();
        let reserved = self.limit / RESERVED_FRACTION;
        let limit = if open.held_by(service) < reserved {
            self.limit
        } else {
            self.limit - reserved
        };
        if open.watches.len() >= limit {
            self.make_room(&mut open);
            return None;
        }
        let id = open.next;
        open.next += 1;
        let watch = Arc::new(Watch::new(self.clone(), id));
        open.watches.insert(id, (service, watch.clone()));
        *open.services.entry(service).or_default() += 1;
        if open.watches.len() == 1 {
            self.first.notify_one();
        }
        Some(ConnectionPermit { id, service, watch })
    }

    fn make_room(&self, open: &mut OpenConnections) {
        let now = self.now();
        if open.ending > 0 || open.last_search == now {
            return;
        }
        open.last_search = now;
        let reserved = self.limit / RESERVED_FRACTION;
        let waits = |(_, watch): &&(ServiceId, Arc<Watch>)| {
            watch
                .waits_since()
                .is_some_and(|since| now.saturating_sub(since) >= MIN_IDLE)
        };
        let mut waiting: Vec<_> = open.watches.values().filter(waits).collect();
        // The keys are cached because requests change them, and a sort may panic on changing keys.
        waiting.sort_by_cached_key(|(service, watch)| {
            (
                open.held_by(*service) <= reserved,
                watch.has_sent_request(),
                watch.waits_since(),
            )
        });
        let chosen = waiting
            .into_iter()
            .take((self.limit / CLOSED_FRACTION).max(1));
        open.ending = chosen.filter(|(_, watch)| watch.end()).count();
    }

    /// Called when a connection that had to close continues, because a request has arrived.
    pub fn keep_open(&self) {
        let mut open = self.lock();
        open.ending = open.ending.saturating_sub(1);
    }

    /// Advances the ticks and closes connections that exceed a time limit. Runs until dropped.
    pub async fn sweep(self: Arc<Self>) {
        loop {
            if self.lock().watches.is_empty() {
                self.first.notified().await;
            }
            tokio::time::sleep(TICK_INTERVAL).await;
            self.advance(1);
        }
    }

    pub fn advance(&self, ticks: u64) {
        let now = self.tick.fetch_add(ticks, Ordering::Relaxed) + ticks;
        let mut open = self.lock();
        let closing = open
            .watches
            .values()
            .filter(|(_, watch)| watch.is_late(now) && watch.end())
            .count();
        open.ending += closing;
    }

    /// Watches for the client closing its side, which is detected even behind unread data.
    pub fn watch_disconnect(&self, id: u64, descriptor: BorrowedFd<'_>) {
        let flags = epoll::EventFlags::RDHUP | epoll::EventFlags::ET;
        let added = self.disconnects.as_ref().map(|disconnects| {
            epoll::add(
                disconnects,
                descriptor,
                epoll::EventData::new_u64(id),
                flags,
            )
        });
        if !matches!(added, Ok(Ok(()))) {
            tracing::debug!(?added, "cannot watch connection for a disconnect");
        }
    }

    /// Closes the connections of clients that have disconnected. Runs until dropped.
    pub async fn close_disconnected(self: Arc<Self>) -> io::Result<()> {
        let disconnects = self
            .disconnects
            .as_ref()
            .map_err(|error| io::Error::new(error.kind(), error.to_string()))?;
        let ready = register(disconnects.try_clone()?, Interest::READABLE)?;
        loop {
            let mut guard = ready.readable().await?;
            let gone = read_disconnects(disconnects)?;
            if gone.is_empty() {
                guard.clear_ready();
                continue;
            }
            let mut open = self.lock();
            for (id, is_gone) in gone {
                // A connection that has already closed is missing here. Ids are not reused.
                match open.watches.get(&id) {
                    Some((_, watch)) if is_gone => watch.client_disconnected(),
                    Some(_) => {
                        open.half_closed.insert(id);
                    }
                    None => {}
                }
            }
        }
    }

    /// Closes the oldest half-closed connection with a request for `replica`, in favour of the
    /// connection `id`, unless that is half-closed too. Returns true if one was closed.
    pub fn displace(&self, id: u64, replica: usize) -> bool {
        let open = &mut *self.lock();
        if open.half_closed.contains(&id) {
            return false;
        }
        let found = open.half_closed.iter().find_map(|other| {
            let (_, watch) = open.watches.get(other)?;
            watch.occupies(replica).then_some((*other, watch))
        });
        let Some((other, watch)) = found else {
            return false;
        };
        watch.client_disconnected();
        open.half_closed.remove(&other)
    }
}

/// Returns the ids of connections whose clients have closed their side, each with true if the client
/// cannot receive either.
fn read_disconnects(disconnects: &OwnedFd) -> io::Result<Vec<(u64, bool)>> {
    let mut events = Vec::with_capacity(DISCONNECT_BATCH);
    epoll::wait(
        disconnects,
        spare_capacity(&mut events),
        Some(&Timespec {
            tv_sec: 0,
            tv_nsec: 0,
        }),
    )?;
    let gone = epoll::EventFlags::HUP | epoll::EventFlags::ERR;
    let read = |event: &epoll::Event| (event.data.u64(), gone.intersects(event.flags));
    Ok(events.iter().map(read).collect())
}

/// Registration of a connection; removed on drop.
pub struct ConnectionPermit {
    id: u64,
    service: ServiceId,
    pub watch: Arc<Watch>,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.watch.connections().lock();
        open.watches.remove(&self.id);
        open.half_closed.remove(&self.id);
        if let Some(count) = open.services.get_mut(&self.service) {
            *count -= 1;
            if *count == 0 {
                open.services.remove(&self.service);
            }
        }
        if self.watch.is_ending() {
            open.ending = open.ending.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::watch::{HEAD_LIMIT, STUCK_LIMIT, WatchedStream};
    use std::os::unix::net::UnixStream;

    const FLOODED: ServiceId = ServiceId::from_bytes([1; 16]);
    const SMALL: ServiceId = ServiceId::from_bytes([2; 16]);

    fn ends(permit: &ConnectionPermit) -> bool {
        permit.watch.is_ending()
    }

    fn enter(connections: &Arc<Connections>) -> Option<ConnectionPermit> {
        connections.enter(FLOODED)
    }

    #[test]
    fn closes_the_longest_idle_connections_when_full() {
        let connections = Connections::new(3);
        let busy = enter(&connections).unwrap();
        let request = busy.watch.begin(false);
        let idle_client = enter(&connections).unwrap();
        drop(idle_client.watch.begin(false));
        let silent = enter(&connections).unwrap();
        assert!(enter(&connections).is_none());
        assert!(!ends(&silent), "it has just connected");
        connections.advance(MIN_IDLE);
        assert!(enter(&connections).is_none());
        assert_eq!(
            [ends(&busy), ends(&idle_client), ends(&silent)],
            [false, false, true],
            "connections without a request are closed first"
        );
        assert!(
            enter(&connections).is_none(),
            "no further connection is closed before this one has ended"
        );
        drop(silent);
        let next = enter(&connections).unwrap();
        connections.advance(1);
        assert!(enter(&connections).is_none());
        assert_eq!(
            [ends(&busy), ends(&idle_client), ends(&next)],
            [false, true, false],
            "then idle connections, never one with a request in flight"
        );
        drop(request);
    }

    #[test]
    fn reserves_capacity_for_services_with_few_connections() {
        let connections = Connections::new(32);
        let flood: Vec<_> = std::iter::from_fn(|| enter(&connections)).collect();
        assert_eq!(flood.len(), 30);
        let small: Vec<_> = std::iter::from_fn(|| connections.enter(SMALL)).collect();
        assert_eq!(small.len(), 2, "as many as are reserved");
        connections.advance(MIN_IDLE);
        assert!(enter(&connections).is_none() && connections.enter(SMALL).is_none());
        assert_eq!(
            (
                flood.iter().filter(|permit| ends(permit)).count(),
                small.iter().any(ends)
            ),
            (1, false),
            "a connection of the service with many is closed"
        );
        drop((flood, small));
        assert!(connections.lock().services.is_empty() && connections.lock().watches.is_empty());
    }

    #[test]
    fn closes_slow_requests_but_not_idle_connections() {
        let connections = Connections::new(9);
        let permits: Vec<_> = (0..4).map(|_| enter(&connections).unwrap()).collect();
        let [silent, idle, slow, framed] = permits.try_into().map_err(|_| "four").unwrap();
        drop(idle.watch.begin(false));
        drop(slow.watch.begin(false));
        drop(framed.watch.begin(true));
        connections.advance(5 * HEAD_LIMIT);
        assert_eq!(
            [ends(&silent), ends(&idle), ends(&slow), ends(&framed)],
            [true, false, false, false]
        );
        slow.watch.has_read();
        framed.watch.has_read();
        connections.advance(HEAD_LIMIT);
        assert!(!ends(&slow));
        connections.advance(1);
        assert_eq!(
            [ends(&idle), ends(&slow), ends(&framed)],
            [false, true, false]
        );
    }

    #[test]
    fn closes_clients_that_read_nothing() {
        let connections = Connections::new(9);
        let permit = enter(&connections).unwrap();
        let _request = permit.watch.begin(false);
        permit.watch.has_written(false);
        connections.advance(STUCK_LIMIT);
        permit.watch.has_written(true);
        connections.advance(STUCK_LIMIT);
        assert!(!ends(&permit), "it read some data");
        permit.watch.has_written(false);
        connections.advance(STUCK_LIMIT + 1);
        assert!(ends(&permit));
    }

    /// Nothing reads the socket here, so only the kernel can report the close.
    #[tokio::test]
    async fn detects_a_disconnect_behind_unread_data() {
        let connections = Connections::new(9);
        let watcher = tokio::spawn(connections.clone().close_disconnected());
        let pair = || {
            let (client, server) = UnixStream::pair().unwrap();
            std::io::Write::write_all(&mut &client, b"unread").unwrap();
            server.set_nonblocking(true).unwrap();
            let permit = enter(&connections).unwrap();
            (
                client,
                WatchedStream::new(
                    tokio::net::UnixStream::from_std(server).unwrap(),
                    permit.watch.clone(),
                ),
                permit,
            )
        };
        let (leaves, stays, was_gone) = (pair(), pair(), pair());
        drop(was_gone.0);
        let requests = [&leaves.2, &stays.2, &was_gone.2].map(|permit| permit.watch.begin(false));
        requests
            .iter()
            .for_each(|request| request.watch_disconnect());
        was_gone.2.watch.close_requested().await;
        drop(leaves.0);
        leaves.2.watch.close_requested().await;
        assert!(futures_util::FutureExt::now_or_never(stays.2.watch.close_requested()).is_none());
        // A closed descriptor is not watched.
        drop(stays.1);
        stays.2.watch.begin(false).watch_disconnect();
        watcher.abort();
    }
}
