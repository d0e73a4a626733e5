//! Conditions that hinder a manager: delays, a full or failing disk, a clock that differs from the
//! leader's.
//!
//! Owns: the task that adapts Raft's time-outs, and the warnings for `info` and the log.
//! Invariant: delays do not change the interval of heartbeats, because the other managers may not have
//! stretched their time-outs.

use crate::forward::Leadership;
use crate::manager::{Inner, Manager};
use crate::managers::manager_name;
use crate::raft::link::Links;
use crate::raft::runtime::AdaptiveRuntime;
use crate::raft::timing::{self, Source};
use crate::raft::transport::Lane;
use crate::raft::wire::{PeerRequest, Reply};
use std::sync::Weak;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};
use wsw_api::trust::clock_difference;

/// Interval of measurements on a sole manager, which has no elections.
const SOLE_MANAGER_INTERVAL: Duration = Duration::from_millis(500);
/// Factor of the interval of heartbeats in a large swarm. A manager of an earlier version starts no
/// election at that interval.
const MAX_HEARTBEAT_FACTOR: u32 = 2;
/// Interval and time-out of the comparison with the leader's clock.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Largest difference between managers' clocks without a warning: schedules of jobs have minutes.
const CLOCK_SECONDS: u64 = 60;

impl Manager {
    /// Returns what an operator should fix on this manager.
    pub fn warnings(&self) -> Vec<String> {
        let clock = self.0.clock_warning.lock().clone();
        self.storage_problem()
            .into_iter()
            .chain(clock)
            .chain(self.state_warnings())
            .map(|text| format!("WARNING: {text}"))
            .collect()
    }

    /// Returns a warning if the leader's clock differs from this manager's.
    async fn compare_clock(&self) -> Option<String> {
        let Leadership::There(leader, addr) = self.leading() else {
            return None;
        };
        let request = PeerRequest::ReadIndex;
        let reply =
            self.0
                .links
                .request(leader, &addr, Lane::Control, &request, CLOCK_CHECK_INTERVAL);
        let Ok(Reply::Read(read)) = reply.await else {
            return None;
        };
        let difference = clock_difference(self.0.environment.wall(), read.clock?, CLOCK_SECONDS)?;
        let leader = manager_name(&self.store(), leader);
        Some(format!(
            "the clocks of this manager and of the leader {leader} differ: {difference}"
        ))
    }
}

/// Compares the clocks until the manager stops.
pub async fn watch_clock(manager: Weak<Inner<AdaptiveRuntime>>) {
    loop {
        sleep(CLOCK_CHECK_INTERVAL).await;
        let Some(manager) = manager.upgrade().map(Manager) else {
            return;
        };
        let warning = manager.compare_clock().await;
        let mut known = manager.0.clock_warning.lock();
        if let (None, Some(warning)) = (&*known, &warning) {
            warn!(warning, "wrong clock");
        }
        *known = warning;
    }
}

/// Adapts the time-outs until the manager stops. It runs on Raft's threads, whose delay it measures.
pub async fn adapt(manager: Weak<Inner<AdaptiveRuntime>>, links: Links) {
    let mut logged = Duration::ZERO;
    while let Some(manager) = manager.upgrade().map(Manager) {
        let (configured, store) = (manager.0.raft_config.timing.heartbeat(), manager.store());
        let least = timing::least_factor(configured, store.node_count());
        timing::adapt(configured, links.round_trip(), least);
        let interval = configured * least.min(MAX_HEARTBEAT_FACTOR);
        let slack = timing::lateness();
        if slack > 2 * logged {
            info!(by = ?slack, "CPU, disk or network are slow; time-outs extended");
            logged = slack;
        } else if slack.is_zero() && !std::mem::take(&mut logged).is_zero() {
            info!("time-outs are back to normal");
        }
        let is_alone = store.managers().count() == 1;
        let due = Instant::now()
            + if is_alone {
                SOLE_MANAGER_INTERVAL
            } else {
                interval
            };
        let raft = manager.raft();
        drop((manager, store));
        let is_slower = timing::real(configured) > interval;
        if let Some(raft) = raft.filter(|raft| is_slower && raft.is_leader()) {
            let _stopped = raft.trigger().heartbeat().await;
        }
        sleep_until(due).await;
        timing::record(Source::Cpu, due.elapsed());
    }
}
