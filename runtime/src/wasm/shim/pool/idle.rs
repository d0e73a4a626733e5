//! Shims without tasks: one shared shim per network stays for the next task, the others are stopped.

use super::table::{Entry, State};
use super::{Group, Pool};
use crate::wasm::shim::client::Shim;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::ServiceId;
use wsw_api::shim::Network;

/// Time limit for a shim without tasks to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

impl Pool {
    pub(super) fn give_back(
        self: &Arc<Self>,
        number: u32,
        service: ServiceId,
        memory: Option<u64>,
    ) {
        let mut state = self.lock();
        let Some(entry) = state.shims.get_mut(&number) else {
            return;
        };
        // The shim died, and `watch` still needs the services of its tasks.
        if entry.live().is_some_and(|shim| shim.life().is_over()) {
            return;
        }
        if let Some(count) = entry.tasks.get_mut(&service) {
            *count -= 1;
            if *count == 0 {
                entry.tasks.remove(&service);
            }
            entry.budget.remove(memory);
            self.adjust(number, entry);
        }
        if entry.tasks.is_empty() {
            entry.room = self.settings.capacity;
            let network = entry.network;
            let spare = state
                .shims
                .iter()
                .any(|(other, entry)| *other != number && entry.takes(&Group::Shared, network));
            self.retire(&mut state, number, spare);
        }
    }

    /// Stops an empty shim, except for one current shared shim per network, which stays for the next
    /// task.
    fn retire(&self, state: &mut State, number: u32, spare: bool) {
        let Some(entry) = state.shims.get_mut(&number) else {
            return;
        };
        let keep = entry.current && entry.group == Group::Shared && !spare;
        if keep || entry.ending || !entry.tasks.is_empty() {
            return;
        }
        let Some(shim) = entry.live().cloned() else {
            return;
        };
        entry.ending = true;
        tokio::spawn(async move { shim.shutdown().await });
    }

    /// Stops all shims without tasks: after adoption the unneeded ones (`all` is false), before the
    /// daemon exits the spare ones as well.
    pub(crate) async fn end_idle(&self, all: bool) {
        let idle = {
            let mut state = self.lock();
            let spare = [Network::None, Network::Inet].map(|network| {
                let spare = |entry: &Entry| {
                    entry.current && entry.group == Group::Shared && entry.network == network
                };
                state
                    .shims
                    .iter()
                    .find(|(_, entry)| spare(entry))
                    .map(|(number, _)| *number)
            });
            let unwanted = |number: &u32, entry: &Entry| {
                !entry.ending && entry.tasks.is_empty() && (all || !spare.contains(&Some(*number)))
            };
            let idle = state
                .shims
                .iter_mut()
                .filter(|(number, entry)| unwanted(number, entry));
            idle.filter_map(|(_, entry)| {
                entry.ending = true;
                entry.live().cloned()
            })
            .collect::<Vec<_>>()
        };
        let end = |shim: Arc<Shim>| async move {
            shim.shutdown().await;
            // The record is removed as well, so that the next daemon process does not look for the
            // shim.
            if tokio::time::timeout(EXIT_TIMEOUT, shim.life().exited())
                .await
                .is_ok()
            {
                self.forget(shim.number);
            }
        };
        futures_util::future::join_all(idle.into_iter().map(end)).await;
        if let Some(cgroups) = self.settings.cgroups.as_ref().filter(|_| all) {
            cgroups.close();
        }
    }
}
