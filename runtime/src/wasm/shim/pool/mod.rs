//! Assigns tasks to Wasm shims.
//!
//! Owns: the shims of this node, the number of tasks in each, and when shims are started and stopped.
//! Invariants: a task's slot (its [`Lease`]) is taken before the shim gets the task and returned
//! when it has exited; a shim of another engine, contract or group is never chosen, nor one that is
//! being stopped.
//! Never: knows more of a task than its service.

mod idle;
mod lease;
mod life;
mod requests;
mod table;

use super::cgroup::{Budget, Cgroups};
use super::client::Shim;
use super::guests::SharedDialer;
use super::process::{HOMES, SOCKETS, ShimPaths};
use crate::mounts::DirectoryAccess;
pub(crate) use lease::Lease;
use lease::Reservation;
use parking_lot::{Mutex, MutexGuard};
use requests::RequestTotals;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use table::{CRASH_WINDOW, Entry, Starting, State};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{Confinement, Network};
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;
use wsw_container_net::ServiceDialer;
use wsw_shim_common::binary::Binary;
use wsw_shim_common::users::User;

/// Tasks that share a shim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Group {
    /// Those that belong to no stack.
    Shared,
    Stack(String),
    Service(ServiceId),
    Own(TaskId),
}

/// Requirements of a task on its shim.
#[derive(Debug, Clone)]
pub(crate) struct Requirements {
    pub group: Group,
    pub network: Network,
    pub service: ServiceId,
    /// Memory limit in bytes.
    pub memory: Option<u64>,
}

/// Settings of the pool.
pub(crate) struct Settings {
    pub binary: Arc<Binary>,
    pub user: Option<User>,
    /// `<exec root>/wasm`: records. Sockets are in `s/` below it, the shims' own directories in `x/`.
    pub directory: PathBuf,
    /// Logs of the tasks, one directory per shim.
    pub logs: PathBuf,
    /// Directory of compiled code.
    pub code: PathBuf,
    /// None without root, and if the machine has no usable hierarchy.
    pub cgroups: Option<Cgroups>,
    /// Sandbox that this machine supports.
    pub confinement: Confinement,
    pub engine_key: String,
    pub capacity: u32,
    pub boot: String,
    pub dialer: SharedDialer,
}

/// Shims of this node.
pub(crate) struct Pool {
    settings: Settings,
    state: Mutex<State>,
    /// Locked while the shims are asked, so that the counts arrive in order.
    requests: tokio::sync::Mutex<RequestTotals>,
}

impl Pool {
    /// Creates the directories. The sockets' directory belongs to the shims' user, that of the records
    /// does not.
    pub(crate) fn open(settings: Settings) -> Result<Arc<Self>> {
        files::directory(&settings.directory.join(HOMES), 0o711)?;
        let sockets = settings.directory.join(SOCKETS);
        files::directory(&sockets, 0o700)?;
        if let Some(user) = settings.user {
            std::os::unix::fs::chown(&sockets, Some(user.uid), Some(user.gid))
                .map_err(|e| Error::io(format_args!("chown {}", sockets.display()), &e))?;
        }
        Ok(Arc::new(Self {
            settings,
            state: Mutex::default(),
            requests: tokio::sync::Mutex::default(),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn paths(&self, number: u32) -> ShimPaths {
        let mut paths = ShimPaths::new(&self.settings.directory, &self.settings.logs, number);
        if let Some(cgroups) = &self.settings.cgroups {
            paths.cgroup = cgroups.at(number);
        }
        paths
    }

    /// Returns a slot for an adopted task that is already in a shim.
    pub(crate) fn resume(
        self: &Arc<Self>,
        number: u32,
        service: ServiceId,
        memory: Option<u64>,
    ) -> Option<Lease> {
        let mut state = self.lock();
        let entry = state.shims.get_mut(&number)?;
        let shim = entry.live()?.clone();
        self.count(number, entry, service, memory);
        Some(Lease {
            pool: self.clone(),
            service,
            memory,
            shim,
            admission: None,
        })
    }

    /// Sets the way in which tasks reach their overlay networks; none outside of a swarm.
    pub(crate) fn set_dialer(&self, dialer: Option<Arc<dyn ServiceDialer>>) {
        self.settings.dialer.send_replace(dialer);
    }

    /// Returns a slot for a task without mounts and without a memory limit.
    #[cfg(test)]
    pub(crate) async fn take(
        self: &Arc<Self>,
        group: Group,
        network: Network,
        service: ServiceId,
    ) -> Result<Lease> {
        self.take_with(
            Requirements {
                group,
                network,
                service,
                memory: None,
            },
            Vec::new(),
        )
        .await
    }

    /// Returns a slot for a new task and starts a shim if none has room; all tasks that wait for
    /// the same start share its result. `directories` are those outside its own that the new shim may
    /// open for its whole lifetime, so the group must be the task's own.
    pub(crate) async fn take_with(
        self: &Arc<Self>,
        requirements: Requirements,
        directories: Vec<DirectoryAccess>,
    ) -> Result<Lease> {
        let Requirements {
            service, memory, ..
        } = requirements;
        let (number, cell) = self.choose(requirements, directories);
        // This guard returns the slot until the lease exists, because the caller may be cancelled.
        let guard = Reservation {
            pool: self,
            number,
            service,
            memory,
            armed: true,
        };
        let shim = cell.wait().await.clone()?;
        Ok(guard.into_lease(shim))
    }

    fn choose(
        self: &Arc<Self>,
        requirements: Requirements,
        directories: Vec<DirectoryAccess>,
    ) -> (u32, Starting) {
        let Requirements {
            group,
            network,
            service,
            memory,
        } = requirements;
        let mut state = self.lock();
        let suspected = state
            .deaths
            .get(&service)
            .is_some_and(|(deaths, last)| *deaths > 1 && last.elapsed() < CRASH_WINDOW);
        let group = if suspected && matches!(group, Group::Shared | Group::Stack(_)) {
            Group::Service(service)
        } else {
            group
        };
        let fits = |entry: &Entry| entry.takes(&group, network);
        let number = match state.shims.iter().find(|(_, entry)| fits(entry)) {
            Some((number, _)) => *number,
            None => {
                state.next += 1;
                let number = state.next;
                let room = self.settings.capacity;
                let cell = Starting::default();
                state.shims.insert(
                    number,
                    Entry {
                        group: group.clone(),
                        network,
                        current: true,
                        ending: false,
                        tasks: BTreeMap::new(),
                        budget: Budget::default(),
                        room,
                        shim: cell.clone(),
                    },
                );
                // Spawned, because the process exists even if all waiting callers are cancelled.
                let pool = self.clone();
                tokio::spawn(async move {
                    let started = pool.start(number, group, network, &directories).await;
                    if started.is_err() {
                        pool.lock().shims.remove(&number);
                        pool.forget(number);
                    }
                    let _ = cell.set(started);
                    if let Some(entry) = pool.lock().shims.get(&number) {
                        pool.adjust(number, entry);
                    }
                });
                number
            }
        };
        let cell = state.shims.get_mut(&number).map(|entry| {
            self.count(number, entry, service, memory);
            entry.shim.clone()
        });
        (number, cell.unwrap_or_default())
    }

    /// Counts a new task.
    fn count(&self, number: u32, entry: &mut Entry, service: ServiceId, memory: Option<u64>) {
        *entry.tasks.entry(service).or_default() += 1;
        entry.budget.add(memory);
        self.adjust(number, entry);
    }

    fn adjust(&self, number: u32, entry: &Entry) {
        // A shim that is being started has no cgroup yet; its limit is set afterwards.
        if let Some(cgroups) = self
            .settings
            .cgroups
            .as_ref()
            .filter(|_| entry.live().is_some())
        {
            cgroups.adjust(number, entry.budget);
        }
    }

    /// Directories that contain the cgroups of the shims.
    pub(crate) fn cgroup_directories(&self) -> Vec<PathBuf> {
        let cgroups = self.settings.cgroups.as_ref();
        cgroups.map(Cgroups::directories).unwrap_or_default()
    }

    /// Number of the shims, and of those that died with tasks.
    pub(crate) fn shim_counts(&self) -> (u64, u64) {
        let state = self.lock();
        (state.shims.len() as u64, state.lost)
    }

    /// The running shim with this number.
    pub(crate) fn get(&self, number: u32) -> Option<Arc<Shim>> {
        self.lock().shims.get(&number)?.live().cloned()
    }

    /// Numbers of shims that an older build started and that still have tasks.
    #[cfg(test)]
    pub(crate) fn outdated(&self) -> Vec<u32> {
        self.lock()
            .shims
            .iter()
            .filter(|(_, entry)| !entry.current)
            .map(|(number, _)| *number)
            .collect()
    }
}
