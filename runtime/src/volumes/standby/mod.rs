//! Standbys: this node as the home that sends snapshots, and as the node that keeps them.
//!
//! ```text
//!   home      snapshots ──> ship ── changes ──> receive ──> replica      standby
//!             fences <── home <────── lease ─────────────── replica
//! ```
//! Owns: the list of both kinds, which follows the claims. [`wsw_api::volume::lease`] makes the decisions.
//! Invariant: both roles go on without a leader, from what is on the disk.
//! Never: opens a connection (the node does).

mod fences;
mod home;
mod kernel;
mod parting;
mod receive;
mod replica;
mod roles;
mod ship;
mod shipping;
mod snapshots;
mod stream;
mod wal;

pub use fences::Fence;
pub use replica::Refusal;

use super::{State, Volumes};
use fences::Fenced;
use replica::Replica;
use serde::{Deserialize, Serialize};
use shipping::Shipping;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::id::JobId;
use wsw_api::time::{Nanos, SECOND};
use wsw_api::volume::{CopyState, Standby};
use wsw_api::{NodeId, TaskId, Time};
use wsw_shim_common::lease::{self, Terms};

/// Interval of [`Volumes::keep_standbys`] while there are any.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which a request is repeated. The leader that got it may be gone.
const REPEAT_INTERVAL: Nanos = SECOND;
/// Time without a claim after which its files count as left over. The claims of a new session come in parts.
const ORPHAN_DELAY: Nanos = 10 * SECOND;

/// What a home has promised, in the metadata of its volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Armed {
    round: u64,
    /// Only its leases count.
    standby: Standby,
}

/// A connection that this node has to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    /// It asks this standby for leases.
    Renew(JobId, NodeId),
    /// It gets snapshots from this home.
    Follow(JobId, NodeId),
    /// It checks that this home is up, before it deletes the copy of a dismissed standby.
    Probe(JobId, NodeId),
}

/// State of this daemon process.
#[derive(Default)]
pub(super) struct Standbys {
    shipping: BTreeMap<JobId, Shipping>,
    replicas: BTreeMap<JobId, Arc<Replica>>,
    /// Containers that have been allowed to start on their volumes, or ask for that.
    tasks: BTreeMap<TaskId, Fenced>,
    /// Terms of the volumes that had a fence at the last tick.
    terms: BTreeMap<String, Terms>,
    /// Those of them whose lease had ended.
    silent: BTreeSet<String>,
    /// Last time at which a claim needed each directory, and the promise of each volume.
    needed: BTreeMap<String, Time>,
    reports: BTreeMap<String, Vec<CopyState>>,
    reported_at: Time,
    /// Number of the last request for a snapshot or for commits.
    tickets: u64,
}

impl Standbys {
    /// Reads the directories of an earlier daemon process.
    pub(super) fn open(directory: &Path) -> Self {
        let mut this = Self::default();
        for id in super::disk::jobs(directory, super::disk::STANDBY) {
            this.replicas.insert(id, Replica::open(directory, id));
        }
        for id in super::disk::jobs(directory, super::disk::SENT) {
            this.needed
                .insert(snapshots::directory_name(id), lease::now());
        }
        this
    }

    pub(super) fn reports(&self, volume: &str) -> Vec<CopyState> {
        self.reports.get(volume).cloned().unwrap_or_default()
    }
}

impl State {
    /// True if nothing has needed this for [`ORPHAN_DELAY`], although a leader has sent the claims.
    fn is_orphan(&mut self, key: &str, is_needed: bool, now: Time) -> bool {
        let last = self.standbys.needed.entry(key.to_owned()).or_insert(now);
        if is_needed || !self.claims.is_known() {
            *last = now;
        }
        now.since(*last) > ORPHAN_DELAY
    }
}

impl Volumes {
    /// Takes the next step for each standby, and renews the fences. Returns the connections to keep. Blocking,
    /// and only to be called once the containers of an earlier daemon process are adopted.
    pub fn keep_standbys(&self) -> BTreeSet<Duty> {
        let mut reports = self.keep_homes();
        for (name, found) in self.keep_replicas() {
            reports.entry(name).or_default().push(found);
        }
        let (state, now) = (&mut *self.lock(), lease::now());
        reports.retain(|name, all| {
            let claim = state.claims.any(name);
            all.retain(|found| claim.is_some_and(|claim| claim.report(found.clone()).is_some()));
            !all.is_empty()
        });
        let own = &mut state.standbys;
        let is_due = reports != own.reports || now.since(own.reported_at) >= REPEAT_INTERVAL;
        if is_due && !reports.is_empty() {
            own.reported_at = now;
            self.signals.survey.notify_one();
        }
        own.reports = reports;
        let renewals = (own.shipping.iter()).map(|(id, it)| Duty::Renew(*id, it.standby.node));
        let homes =
            (own.replicas.iter()).filter_map(|(id, it)| Some(Duty::Follow(*id, it.home()?)));
        let probes = (state.claims.all().into_iter())
            .filter_map(|it| Some(Duty::Probe(state.claims.dismissal(&it)?, it.node)));
        renewals.chain(homes).chain(probes).collect()
    }

    /// Waits until [`Self::keep_standbys`] may have something to do.
    pub async fn standbys_changed(&self) {
        let is_busy = {
            let own = &self.lock().standbys;
            !own.needed.is_empty() || !own.reports.is_empty()
        };
        let tick = tokio::time::sleep(TICK_INTERVAL);
        self.rest().await;
        tokio::select! {
            () = self.signals.standbys.notified() => {}
            () = tick, if is_busy => {}
        }
    }
}
