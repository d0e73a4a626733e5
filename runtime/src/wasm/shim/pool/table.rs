//! Table of the shims: their tasks and their room, and the services whose shims died.

use super::Group;
use crate::wasm::shim::cgroup::Budget;
use crate::wasm::shim::client::Shim;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::SetOnce;
use wsw_api::ServiceId;
use wsw_api::runtime::Result;
use wsw_api::shim::Network;

/// Services whose shims died twice within this time get shims of their own.
pub(super) const CRASH_WINDOW: Duration = Duration::from_secs(600);
/// Maximum number of services whose shims' deaths are remembered; the oldest is dropped first.
const MAX_SUSPECTS: usize = 4_096;

/// Result of starting a shim, once it is known.
pub(super) type Starting = Arc<SetOnce<Result<Arc<Shim>>>>;

#[derive(Default)]
pub(super) struct State {
    pub next: u32,
    pub shims: BTreeMap<u32, Entry>,
    /// Number and time of shim deaths by the services that had tasks in them.
    pub deaths: BTreeMap<ServiceId, (u32, Instant)>,
    /// Number of shims that died with tasks.
    pub lost: u64,
}

pub(super) struct Entry {
    pub group: Group,
    pub network: Network,
    /// Started by this build: takes new tasks.
    pub current: bool,
    /// Being stopped: takes no new tasks.
    pub ending: bool,
    /// Number of tasks by service.
    pub tasks: BTreeMap<ServiceId, u32>,
    /// Sum of the tasks' memory limits.
    pub budget: Budget,
    /// Maximum number of tasks; lowered when the shim reports that it is full.
    pub room: u32,
    /// Set once the shim has answered or failed.
    pub shim: Starting,
}

impl Entry {
    pub(super) fn count(&self) -> u32 {
        self.tasks.values().sum()
    }

    /// True if a new task with these requirements fits.
    pub(super) fn takes(&self, group: &Group, network: Network) -> bool {
        self.current
            && !self.ending
            && (&self.group, self.network) == (group, network)
            && self.count() < self.room
    }

    pub(super) fn live(&self) -> Option<&Arc<Shim>> {
        self.shim.get()?.as_ref().ok()
    }
}

impl State {
    pub(super) fn suspect(&mut self, service: ServiceId) {
        if self.deaths.len() >= MAX_SUSPECTS
            && let Some(oldest) = self
                .deaths
                .iter()
                .min_by_key(|(_, (_, last))| *last)
                .map(|(service, _)| *service)
        {
            self.deaths.remove(&oldest);
        }
        let entry = self.deaths.entry(service).or_insert((0, Instant::now()));
        let fresh = entry.1.elapsed() < CRASH_WINDOW;
        *entry = (if fresh { entry.0 + 1 } else { 1 }, Instant::now());
    }
}
