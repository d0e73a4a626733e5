//! Requests of one shim's guests: names, connections in overlay networks, and stores of the swarm.
//!
//! Owns: the tasks of the shim for which it may ask, and the number of running requests.
//! Invariants: a request for a task of another shim is refused, whatever the shim claims. The client
//! address of a connection comes from the table of networks, not from the shim.
//! Never: decides what a task can reach; the [`ServiceDialer`] does.

mod channel;
mod keyvalue;

pub use keyvalue::SwarmStores;
pub(crate) use keyvalue::{SharedStores, SwarmStore};

use channel::Channel;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use wsw_api::TaskId;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{
    GuestCall, GuestRequest, GuestResult, HandoverOutcome, MAX_ADDRESSES, MAX_RESOLVED,
};
use wsw_container_net::ServiceDialer;

/// Maximum number of running requests per shim. Each may hold a connection's descriptor.
const MAX_REQUESTS: usize = 512;
/// Look-ups in the node's resolver that run at once for one shim. Each occupies a thread.
const MAX_LOOKUPS: usize = 4;
/// Time for a new worker to get the table of networks from a leader.
const TABLE_TIMEOUT: Duration = Duration::from_secs(4);

/// The worker's [`ServiceDialer`], shared by all shims; none until it knows the networks.
pub(crate) type SharedDialer = watch::Sender<Option<Arc<dyn ServiceDialer>>>;

/// What a task may ask for beside its networks.
#[derive(Clone, Default)]
pub(crate) struct Storage {
    pub store: Option<SwarmStore>,
    /// Set if it has volumes.
    pub volumes: Option<crate::volumes::Volumes>,
    /// It may connect to names outside of its networks.
    pub reaches_out: bool,
}

/// See the module's documentation.
pub(crate) struct Guests {
    dialer: SharedDialer,
    tasks: Mutex<BTreeMap<TaskId, Storage>>,
    running: Arc<Semaphore>,
    lookups: Semaphore,
    /// Gone when the shim has closed it.
    channel: Mutex<Weak<Channel>>,
}

impl Guests {
    pub(crate) fn new(dialer: SharedDialer) -> Arc<Self> {
        Arc::new(Self {
            dialer,
            tasks: Mutex::default(),
            running: Arc::new(Semaphore::new(MAX_REQUESTS)),
            lookups: Semaphore::new(MAX_LOOKUPS),
            channel: Mutex::default(),
        })
    }

    /// Opens a channel for requests, unless there is one.
    pub(crate) fn serve(self: &Arc<Self>, path: &Path) -> Result<()> {
        let mut current = self.channel.lock();
        if current.strong_count() > 0 {
            return Ok(());
        }
        let channel = Channel::connect(path)
            .map_err(|e| Error::io(format_args!("connect to {}", path.display()), &e))?;
        let channel = Arc::new(channel);
        *current = Arc::downgrade(&channel);
        let guests = self.clone();
        tokio::spawn(async move {
            if let Err(error) = channel.serve(guests).await {
                tracing::debug!(%error, "channel for requests of guests closed");
            }
        });
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, Storage>> {
        self.tasks.lock()
    }

    /// Accepts requests for a task until the admission is dropped.
    pub(crate) fn admit(self: &Arc<Self>, task: TaskId, storage: Storage) -> Admission {
        self.lock().insert(task, storage);
        Admission {
            guests: self.clone(),
            task,
        }
    }

    /// Reserves room for a request.
    pub(super) fn reserve(&self) -> Option<OwnedSemaphorePermit> {
        self.running.clone().try_acquire_owned().ok()
    }

    /// Answers a request. The shim keeps its copy of the connection until the answer.
    pub(super) async fn answer(
        &self,
        request: GuestRequest,
        connection: Option<OwnedFd>,
    ) -> GuestResult {
        let GuestRequest { task, call, .. } = request;
        let Some(Storage {
            store,
            volumes,
            reaches_out,
        }) = self.lock().get(&task).cloned()
        else {
            tracing::warn!(%task, "request for a task of another shim refused");
            return GuestResult::Refused;
        };
        if let GuestCall::Resolve(name) = &call {
            return if reaches_out {
                self.resolve(name).await
            } else {
                GuestResult::Refused
            };
        }
        if call == GuestCall::Replicate {
            return match volumes {
                Some(volumes) if volumes.replicate(task).await => GuestResult::Replicated,
                _ => GuestResult::Busy,
            };
        }
        if call == GuestCall::KeyValue {
            let Some((store, file)) = store.zip(connection) else {
                return GuestResult::Refused;
            };
            let answered = store.answer(task, file).await;
            return answered.map_or(GuestResult::Refused, |()| GuestResult::Replied);
        }
        let Some(dialer) = self.dialer().await else {
            return GuestResult::Refused;
        };
        match (call, connection) {
            (GuestCall::Lookup(name), None) => match dialer.lookup(task, &name) {
                Some(addresses) => GuestResult::Addresses(
                    addresses
                        .into_iter()
                        .filter_map(|address| match address {
                            IpAddr::V4(four) => Some(four),
                            // Each owner of an IPv6 address also has an IPv4 address.
                            IpAddr::V6(_) => None,
                        })
                        .take(MAX_ADDRESSES)
                        .collect(),
                ),
                None => GuestResult::Unknown,
            },
            (GuestCall::Connect { port, target }, Some(connection)) => {
                let Some(own) = dialer.source(task, target.ip()) else {
                    return GuestResult::Refused;
                };
                let client = SocketAddr::new(own, port);
                match dialer.deliver(client, target, connection.as_fd()).await {
                    Ok(HandoverOutcome::Taken) => GuestResult::Connected,
                    Ok(_) => GuestResult::Refused,
                    Err(error) => {
                        tracing::debug!(%task, %target, %error, "cannot deliver a connection");
                        GuestResult::Refused
                    }
                }
            }
            _ => {
                tracing::warn!(%task, "request of a shim with a wrong number of descriptors");
                GuestResult::Refused
            }
        }
    }

    /// Looks a name up for a shim whose sandbox no longer shows the node's settings.
    async fn resolve(&self, name: &str) -> GuestResult {
        let Ok(_permit) = self.lookups.acquire().await else {
            return GuestResult::Refused;
        };
        let found = tokio::net::lookup_host((name, 0))
            .await
            .into_iter()
            .flatten();
        let found = found.map(|address| address.ip().to_canonical());
        GuestResult::Resolved(found.take(MAX_RESOLVED).collect())
    }

    async fn dialer(&self) -> Option<Arc<dyn ServiceDialer>> {
        let mut dialer = self.dialer.subscribe();
        let known = tokio::time::timeout(TABLE_TIMEOUT, dialer.wait_for(Option::is_some)).await;
        known.ok()?.ok()?.clone()
    }
}

/// Permission of a shim to send requests for one task; revoked when dropped.
pub(crate) struct Admission {
    guests: Arc<Guests>,
    task: TaskId,
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.guests.lock().remove(&self.task);
    }
}
