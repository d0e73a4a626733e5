//! Lifecycle of a shim: started for its first task or found again after a restart of the daemon, and
//! forgotten when its process exits.

use super::table::Entry;
use super::{Group, Pool, Settings};
use crate::mounts::DirectoryAccess;
use crate::wasm::shim::cgroup::Budget;
use crate::wasm::shim::client::Shim;
use crate::wasm::shim::process::{self, HOMES, ShimArgs};
use crate::wasm::shim::record::{self, Record};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::SetOnce;
use wsw_api::runtime::Result;
use wsw_api::shim::{CONTRACT, Network};
use wsw_archive::files;

impl Pool {
    /// Reconnects to the shims of a previous daemon process and forgets those that do not answer.
    pub(crate) async fn reconnect(self: &Arc<Self>) {
        // Numbers with existing files are not reused: a new shim must not find tasks or logs of an
        // older one in its directories.
        for directory in [&self.settings.directory.join(HOMES), &self.settings.logs] {
            files::numbered(directory)
                .into_iter()
                .for_each(|number| self.skip_number(number));
        }
        for record in record::read_all(&self.settings.directory) {
            let paths = self.paths(record.number);
            let expected = self
                .settings
                .user
                .map_or_else(|| rustix::process::geteuid().as_raw(), |user| user.uid);
            let same_boot = record.boot == self.settings.boot;
            let shim = if same_boot {
                Shim::reconnect(record.number, paths.clone(), Some(expected)).await
            } else {
                None
            };
            let number = record.number;
            self.skip_number(number);
            let shim = shim.map(|shim| shim.speaking(record.contract, &self.settings.dialer));
            let Some(shim) = shim.map(Arc::new) else {
                tracing::warn!(
                    shim = record.number,
                    "shim of previous daemon process is gone"
                );
                paths.remove_sockets();
                record::remove(&self.settings.directory, number);
                continue;
            };
            let current = record.engine == self.settings.engine_key && record.contract == CONTRACT;
            let cell = Arc::new(SetOnce::new_with(Some(Ok(shim.clone()))));
            let Record {
                group,
                network,
                capacity,
                ..
            } = record;
            let entry = Entry {
                group,
                network,
                current,
                ending: false,
                tasks: BTreeMap::new(),
                budget: Budget::default(),
                room: capacity,
                shim: cell,
            };
            self.lock().shims.insert(record.number, entry);
            self.watch(&shim);
        }
    }

    /// Removes the files of a process that is gone. Its directories stay until they are empty.
    pub(super) fn forget(&self, number: u32) {
        record::remove(&self.settings.directory, number);
        self.paths(number).remove_empty();
    }

    /// Removes the empty directories of shims that are gone.
    pub(crate) fn sweep(&self) {
        let numbers = [&self.settings.directory.join(HOMES), &self.settings.logs]
            .map(|directory| files::numbered(directory))
            .concat();
        numbers
            .into_iter()
            .for_each(|number| self.sweep_one(number));
        if let Some(cgroups) = &self.settings.cgroups {
            cgroups.sweep(|number| self.lock().shims.contains_key(&number));
        }
    }

    /// Removes the directories of one shim if it is gone and they are empty.
    pub(crate) fn sweep_one(&self, number: u32) {
        // The table also contains shims that are being started.
        if !self.lock().shims.contains_key(&number) {
            self.paths(number).remove_empty();
        }
    }

    fn skip_number(&self, number: u32) {
        let mut state = self.lock();
        state.next = state.next.max(number);
    }

    pub(super) async fn start(
        self: &Arc<Self>,
        number: u32,
        group: Group,
        network: Network,
        directories: &[DirectoryAccess],
    ) -> Result<Arc<Shim>> {
        let Settings {
            binary,
            user,
            directory,
            code,
            engine_key,
            capacity,
            boot,
            ..
        } = &self.settings;
        let capacity = *capacity;
        let record = Record {
            number,
            engine: engine_key.clone(),
            contract: CONTRACT,
            capacity,
            group,
            network,
            boot: boot.clone(),
        };
        record.write(directory)?;
        let paths = self.paths(number);
        let process = process::start(
            binary,
            *user,
            &paths,
            &ShimArgs {
                code,
                network,
                capacity,
                directories,
            },
        )?;
        let shim = Shim::await_start(number, paths, process).await?;
        let shim = Arc::new(shim.speaking(CONTRACT, &self.settings.dialer));
        if shim.confinement() != self.settings.confinement {
            tracing::warn!(shim = number, got = ?shim.confinement(), "confinement of Wasm shim differs from node's");
        }
        tracing::info!(
            shim = number,
            pid = shim.pid(),
            network = network.as_str(),
            "Wasm shim started"
        );
        self.watch(&shim);
        Ok(shim)
    }

    /// Removes the shim from the table when it dies, and remembers the services of its tasks.
    fn watch(self: &Arc<Self>, shim: &Arc<Shim>) {
        let pool = Arc::downgrade(self);
        let number = shim.number;
        let life = shim.life().clone();
        tokio::spawn(async move {
            let how = life.exited().await;
            let Some(pool) = pool.upgrade() else { return };
            pool.forget(number);
            let mut state = pool.lock();
            let Some(entry) = state.shims.remove(&number) else {
                return;
            };
            if entry.tasks.is_empty() {
                tracing::info!(shim = number, how, "Wasm shim exited");
                let _ = files::remove(&pool.paths(number).log);
                return;
            }
            tracing::warn!(shim = number, how, tasks = entry.count(), "Wasm shim died");
            state.lost += 1;
            for service in entry.tasks.keys() {
                state.suspect(*service);
            }
        });
    }
}
