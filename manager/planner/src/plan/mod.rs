//! `plan`: the changes that bring the state to what its users specified.
//!
//! Owns: the order of the work (orchestrate, schedule, split into pieces) and the services that a
//! dirty mark leads to.
//! ```text
//!   Dirty ─> scope ─> loops ─> orchestrate each service (Work: ops, creates, waiting) ─> schedule ─> emit (pieces)
//! ```
//! Invariants: reads state, never events; planning a settled state gives an empty plan; a slot has
//! one runnable task outside a rollout or a move; a desired state never moves back; the same inputs
//! give the same plan.

mod addresses;
mod after;
mod backlog;
pub(crate) mod backups;
mod claims;
mod converged;
mod cron;
mod demands;
pub mod diagnosis;
mod drain;
mod emit;
mod filter;
mod generic;
mod global;
mod groups;
mod history;
mod job;
mod loops;
pub(crate) mod moves;
mod networks;
mod nodes;
mod one_off;
mod overlap;
mod path_claims;
pub(crate) mod promotions;
pub mod protection;
mod rebalance;
mod removal;
mod replicated;
mod restart;
mod rollover;
mod schedule;
mod slot;
mod spread;
mod stale;
mod standbys;
pub(crate) mod standing;
pub(crate) mod swarm_backups;
mod together;
mod update;
mod work;

#[cfg(test)]
mod address_tests;
#[cfg(test)]
mod after_tests;
#[cfg(test)]
mod backlog_tests;
mod backup_hooks;
#[cfg(test)]
mod backup_key_tests;
#[cfg(test)]
mod backup_tests;
#[cfg(test)]
mod claim_tests;
#[cfg(test)]
mod cron_tests;
#[cfg(test)]
mod demand_tests;
#[cfg(test)]
mod diagnosis_tests;
#[cfg(test)]
mod fetch_tests;
#[cfg(test)]
mod fit_tests;
#[cfg(test)]
mod follow_tests;
#[cfg(test)]
mod generic_tests;
#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod job_tests;
#[cfg(test)]
mod move_tests;
#[cfg(test)]
mod node_change_tests;
#[cfg(test)]
mod offline_tests;
#[cfg(test)]
mod placement_tests;
#[cfg(test)]
mod rebalance_tests;
#[cfg(test)]
mod request_tests;
#[cfg(test)]
mod restart_tests;
#[cfg(test)]
mod stage_tests;
#[cfg(test)]
mod standby_tests;
#[cfg(test)]
mod start_first_tests;
#[cfg(test)]
mod stray_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod together_tests;
#[cfg(test)]
mod unnamed_data_tests;
#[cfg(test)]
mod unrecorded_data_tests;
#[cfg(test)]
mod update_change_tests;
#[cfg(test)]
mod update_tests;

pub(crate) use addresses::no_address;
pub(crate) use after::WAITS;
pub use backlog::Backlog;
pub use converged::has_converged_by_load;
pub(crate) use cron::has_schedule;
pub use cron::next_run_by_wall_clock;
pub(crate) use cron::write as write_job;
pub use emit::Piece;
pub(crate) use filter::{forbidden, suitable_nodes};
pub(crate) use job::skip as skip_job;
pub use stale::is_current;
pub(crate) use stale::replaces_tasks;
pub use update::Reports;
pub(crate) use update::{STALLED, behind, judged};

use crate::fetches::{Asked, Fetched};
use crate::{Mint, Store};
use addresses::Addresses;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use work::Work;
use wsw_api::entry::{Change, Guard};
use wsw_api::feature::Feature;
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::Service;
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::ServiceMode;
use wsw_api::time::Time;

/// Objects that may need a decision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dirty {
    /// Services to check as a whole.
    pub services: BTreeSet<ServiceId>,
    /// Slots whose tasks changed, while the rest of their services did not.
    pub slots: BTreeMap<ServiceId, BTreeSet<u32>>,
    /// Nodes on which tasks of global services changed. `slots` has these services, with slot 0.
    pub homes: BTreeSet<NodeId>,
    /// Nodes whose record changed: state, availability, labels, description.
    pub nodes: BTreeSet<NodeId>,
    /// Some node has more free resources than before.
    pub capacity: bool,
    /// Some secret or config changed.
    pub payloads: bool,
    /// Claims of volumes that changed.
    pub claims: BTreeSet<String>,
    /// Something changed that may concern any volume.
    pub volumes: bool,
    /// The holder of a floating address has been silent for too long.
    pub holders: bool,
    /// Everything, after a change of leader, for the periodic sweep, or after a refused entry.
    pub all: bool,
    /// What the last plan has left of each update in progress. No mark.
    pub backlogs: BTreeMap<ServiceId, Backlog>,
    /// What the gateways have counted for these updates. No mark either.
    pub reports: Reports,
    /// What the nodes have answered about images; none if they cannot be asked. No mark either.
    pub fetched: Option<Fetched>,
}

impl Dirty {
    /// Marks everything.
    pub fn everything() -> Self {
        Self {
            all: true,
            ..Self::default()
        }
    }

    fn has_volumes(&self) -> bool {
        self.volumes || !self.claims.is_empty()
    }

    /// True when there is nothing to check.
    pub fn is_empty(&self) -> bool {
        !self.all
            && !self.capacity
            && !self.payloads
            && !self.has_volumes()
            && !self.holders
            && self.services.is_empty()
            && self.slots.is_empty()
            && self.nodes.is_empty()
    }
}

/// Result of [`plan`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Changes in pieces: each fits one entry, keeps every invariant by itself, and does not refer
    /// to a later one.
    pub pieces: Vec<Piece>,
    /// Time of the next check without an event, for each service that was checked.
    pub wakes: BTreeMap<ServiceId, Option<Time>>,
    /// Services of which only some slots were checked: an earlier wake-up time remains valid.
    pub partial: BTreeSet<ServiceId>,
    /// Services whose tasks wait for another service or join it, and that one; none if it does not exist.
    pub held: BTreeMap<ServiceId, Option<ServiceId>>,
    /// What is left of each update in progress, of the services that were checked.
    pub backlogs: BTreeMap<ServiceId, Backlog>,
    /// Images that nodes are to fetch for the slots that were checked.
    pub fetches: BTreeMap<ServiceId, Asked>,
}

impl Plan {
    /// True when there are no changes.
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Earliest time at which something is due without an event.
    pub fn wake_at(&self) -> Option<Time> {
        let updates = self.backlogs.values().map(|backlog| &backlog.wake);
        self.wakes.values().chain(updates).flatten().min().copied()
    }

    /// All changes of all pieces, in order.
    pub fn changes(&self) -> impl Iterator<Item = &Change> + '_ {
        self.pieces.iter().flat_map(|piece| &piece.changes)
    }

    /// All guards of all pieces.
    pub fn guards(&self) -> impl Iterator<Item = &Guard> + '_ {
        self.pieces.iter().flat_map(|piece| &piece.guards)
    }
}

/// Makes all decisions that `dirty` calls for.
pub fn plan(view: &Store, dirty: &Dirty, now: Time, mint: &mut Mint<'_>) -> Plan {
    let slots = single_slots(view, dirty);
    let mut scope: loops::Scope<'_> = slots.iter().map(|(id, slots)| (*id, Some(slots))).collect();
    scope.extend(whole(view, dirty).into_iter().map(|id| (id, None)));
    let input = loops::Input {
        view,
        dirty,
        scope: &scope,
        now,
    };
    let first = loops::changes(input, mint);
    if !first.is_empty() {
        return Plan {
            pieces: first,
            wakes: scope.into_keys().map(|id| (id, Some(now))).collect(),
            ..Plan::default()
        };
    }
    let earlier: BTreeMap<ServiceId, _> = (scope.keys())
        .filter_map(|id| Some((*id, update::earlier(view, view.service(id)?, now)?)))
        .collect();
    let mut works: Vec<Work<'_>> = scope
        .into_iter()
        .filter_map(|(id, slots)| orchestrate(view, (&id, earlier.get(&id)), slots, dirty, now))
        .collect();
    let mut addresses = Addresses::new(view);
    works
        .iter_mut()
        .for_each(|work| addresses.assign_vips(work));
    schedule::place(view, &mut works, &mut addresses);
    let wakes = works
        .iter()
        .map(|work| (work.service.id, work.wake))
        .collect();
    let partial = works
        .iter()
        .filter(|work| work.partial)
        .map(|work| work.service.id)
        .collect();
    let held = works
        .iter()
        .filter_map(|work| Some((work.service.id, work.awaited()?)))
        .collect();
    let backlogs = works
        .iter_mut()
        .filter_map(|work| Some((work.service.id, work.backlog.take()?)))
        .collect();
    let fetches = works
        .iter_mut()
        .map(|work| (work.service.id, std::mem::take(&mut work.fetches)))
        .collect();
    Plan {
        fetches,
        pieces: emit::pieces(works, mint),
        wakes,
        partial,
        held,
        backlogs,
    }
}

/// Slots to check without the rest of their services: those whose tasks changed, those with a task on
/// a changed node, and those that wait for room while there may be more. A lost node or a terminated task
/// concerns few tasks of a large service.
fn single_slots(view: &Store, dirty: &Dirty) -> BTreeMap<ServiceId, BTreeSet<u32>> {
    let mut slots = dirty.slots.clone();
    let nodes = dirty.nodes.iter();
    for task in nodes.flat_map(|node| view.tasks_on_node(node)) {
        slots.entry(task.service).or_default().insert(task.slot);
    }
    if !dirty.nodes.is_empty() {
        for service in view.global_services() {
            slots.entry(service).or_default().insert(global::SLOT);
        }
    }
    if dirty.capacity || !dirty.nodes.is_empty() {
        for (service, slot) in view.waiting_slots() {
            slots.entry(service).or_default().insert(slot);
        }
    }
    slots
}

/// Services that a dirty mark may concern as a whole.
fn whole(view: &Store, dirty: &Dirty) -> BTreeSet<ServiceId> {
    if dirty.all {
        return view.all_services().map(|service| service.id).collect();
    }
    let mut services = dirty.services.clone();
    if !dirty.nodes.is_empty() {
        services.extend(rebalance::services(view));
        services.extend(standbys::services(view));
    }
    let is_any = dirty.has_volumes() || !dirty.nodes.is_empty();
    if is_any || !services.is_empty() {
        services.extend(together::partners(
            view,
            (!is_any).then_some(&dirty.services),
        ));
    }
    if dirty.volumes {
        services.extend(claims::services(view));
    }
    services.extend(dirty.claims.iter().flat_map(|it| view.volume_users(it)));
    if (dirty.capacity || !dirty.nodes.is_empty()) && view.knows(Feature::Networks) {
        services.extend(view.address_seekers());
    }
    services
}

/// Plans a service, or only some of its slots if the others are not affected: a large service
/// changes in many small steps.
fn orchestrate<'a>(
    view: &'a Store,
    (id, earlier): (&ServiceId, Option<&'a Arc<Service>>),
    slots: Option<&BTreeSet<u32>>,
    dirty: &'a Dirty,
    now: Time,
) -> Option<Work<'a>> {
    let service = view.service(id)?;
    let new_work = || {
        let mut work = Work::new(view, service, now);
        (work.earlier, work.reports) = (earlier, Some(&dirty.reports));
        work.fetched = dirty.fetched.as_ref();
        work
    };
    // Which slots are within a stage depends on all of them.
    let is_divisible = earlier.is_none() && one_off::idle_timeout(service).is_none();
    if let Some(slots) = slots.filter(|_| is_divisible) {
        let mut work = new_work();
        work.partial = true;
        let backlog = dirty.backlogs.get(id);
        let is_enough = match service.spec.mode {
            _ if service.pending_delete => removal::reconcile_slots(&mut work, slots),
            ServiceMode::Replicated { .. } if work.template.is_some() => {
                replicated::reconcile_slots(&mut work, slots, backlog)
            }
            ServiceMode::Global
                if work.template.is_some() && !is_stopped(&service.spec.annotations.labels) =>
            {
                global::reconcile_nodes(&mut work, dirty, backlog)
            }
            _ => false,
        };
        if is_enough {
            return Some(work);
        }
    }
    let mut work = new_work();
    match service.spec.mode {
        _ if service.pending_delete => removal::reconcile(&mut work),
        _ if one_off::expire(&mut work) => return Some(work),
        _ if cron::awaits_first_run(&work) => {}
        // Without its template a service cannot be planned; the log always contains the template
        // first.
        _ if work.template.is_none() => {}
        _ if job::is_skipped(service) => job::stop_all(&mut work),
        ServiceMode::Global if is_stopped(&service.spec.annotations.labels) => {
            job::stop_all(&mut work)
        }
        ServiceMode::Replicated { .. } => {
            replicated::reconcile(&mut work, view.replicas(service));
        }
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => job::reconcile(&mut work, max_concurrent, total_completions),
        ServiceMode::Global | ServiceMode::GlobalJob => global::reconcile(&mut work),
    }
    if !service.pending_delete
        && let Some(at) = loops::wake(&work)
    {
        work.wake_at(at);
    }
    Some(work)
}
