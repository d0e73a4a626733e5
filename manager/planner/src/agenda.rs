//! The leader's agenda: objects to plan again, and times at which something is due without an
//! event.
//!
//! Owns: dirty marks between two plans, one wake-up time per service (delays, time-outs), and the
//! backlogs of updates with the reports of their requests. It lasts as long as a leadership; a new one starts with everything
//! dirty.
//! Invariant: a mark is removed only by the plan that handles it.

use crate::fetches::{Asker, Fetches};
use crate::plan::{Backlog, Dirty, Plan, Reports};
use crate::release::Stacks;
use crate::store::{ChangeSet, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::fetch::{Fetch, FetchKey, FetchProgress};
use wsw_api::gateway::requests::Requests;
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::time::Time;

/// Objects to plan, and when.
#[derive(Debug, Clone, Default)]
pub struct Agenda {
    dirty: Dirty,
    at: BTreeMap<ServiceId, Time>,
    queue: BTreeSet<(Time, ServiceId)>,
    /// Services that wait for another one ([`Plan::held`]).
    held: BTreeMap<ServiceId, Option<ServiceId>>,
    backlogs: BTreeMap<ServiceId, Backlog>,
    pub(crate) reports: Reports,
    pub(crate) stacks: Stacks,
    /// None if no node can be asked for images.
    pub(crate) fetches: Option<Fetches>,
    /// Time at which the holders of floating addresses are due.
    pub(crate) holders_at: Option<Time>,
}

impl Agenda {
    /// Creates the agenda of a new leadership: everything is dirty.
    pub fn new() -> Self {
        Self {
            dirty: Dirty::everything(),
            ..Self::default()
        }
    }

    /// The same for a caller that sends [`Self::take_fetches`] to the nodes, and passes on their answers.
    pub fn with_fetches() -> Self {
        Self {
            fetches: Some(Fetches::default()),
            ..Self::new()
        }
    }

    /// Takes the nodes whose images to fetch have changed, each with all of them.
    pub fn take_fetches(&mut self) -> Vec<(NodeId, Vec<Arc<Fetch>>)> {
        (self.fetches.as_mut())
            .map(Fetches::take_changed)
            .unwrap_or_default()
    }

    /// Records a node's answers about images, and marks what waits for them.
    pub fn report_fetches(&mut self, node: NodeId, rows: Vec<(FetchKey, FetchProgress)>) {
        let Some(fetches) = &mut self.fetches else {
            return;
        };
        let answers = rows.into_iter();
        for news in answers.filter_map(|(key, it)| fetches.report(&(node, key), it)) {
            for asker in news.askers {
                match asker {
                    Asker::Update(service) if news.is_of_failure => {
                        self.dirty.services.insert(service);
                    }
                    Asker::Update(service) => {
                        self.dirty.slots.entry(service).or_default();
                    }
                    Asker::Release(stack) if news.is_end => self.stacks.wake_now(stack),
                    // It looks at the progress once a second.
                    Asker::Release(_) => {}
                }
            }
        }
    }

    /// Marks the objects that an applied entry changed.
    pub fn touch(&mut self, touched: &ChangeSet) {
        self.dirty.services.extend(&touched.services);
        for (service, slots) in &touched.decide {
            self.dirty.slots.entry(*service).or_default().extend(slots);
        }
        self.stacks.marked.extend(touched.stacks.iter().cloned());
        self.dirty.homes.extend(&touched.homes);
        self.dirty.nodes.extend(&touched.nodes);
        self.dirty.capacity |= touched.capacity;
        self.dirty.payloads |= !touched.payloads.is_empty();
        self.dirty.claims.extend(touched.claims.iter().cloned());
        self.dirty.volumes |= touched.volume_homes;
        // The history limit is a setting of the cluster.
        self.dirty.all |= touched.cluster;
        // A new service may be the one that others wait for.
        let is_any = !touched.services.is_empty();
        let has_news = |service: &ServiceId| {
            touched.endpoints.contains(service)
                || touched.starts.contains(service)
                || touched.decide.contains_key(service)
        };
        let held = self.held.iter();
        let free = held.filter(|(_, on)| is_any || on.as_ref().is_some_and(has_news));
        self.dirty.services.extend(free.map(|(held, _)| *held));
    }

    /// Records what a node's gateway has counted, and marks the updates that this may fail.
    pub fn report(
        &mut self,
        view: &Store,
        node: NodeId,
        rows: Vec<(ServiceId, Requests)>,
        now: Time,
    ) {
        for (service, report) in rows {
            if self.reports.add(view, (node, service), report, now) {
                self.dirty.slots.entry(service).or_default();
            }
        }
    }

    /// Marks everything: for the periodic sweep, or after a refused or lost entry.
    pub fn mark_all(&mut self) {
        self.dirty.all = true;
    }

    /// Time at which something is due without an event.
    pub fn next_wake(&self) -> Option<Time> {
        let service = self.queue.first().map(|(at, _)| *at);
        let updates = self.backlogs.values().filter_map(|backlog| backlog.wake);
        let others = [service, self.stacks.next_wake(), self.holders_at];
        updates.chain(others.into_iter().flatten()).min()
    }

    /// True when there is something to plan.
    pub fn is_due(&self, now: Time) -> bool {
        !self.dirty.is_empty() || self.next_wake().is_some_and(|at| at <= now)
    }

    /// Takes the stacks whose releases may have a step to take.
    pub(crate) fn take_stacks(&mut self, view: &Store, now: Time) -> BTreeSet<String> {
        self.stacks.take(view, &self.dirty, now)
    }

    /// Takes all marks and everything that is due.
    pub fn take(&mut self, now: Time) -> Dirty {
        let mut dirty = std::mem::take(&mut self.dirty);
        while let Some((at, service)) = self.queue.first().copied().filter(|(at, _)| *at <= now) {
            self.queue.remove(&(at, service));
            self.at.remove(&service);
            dirty.services.insert(service);
        }
        dirty.holders = self.holders_at.take_if(|at| *at <= now).is_some();
        self.reports.since.get_or_insert(now);
        dirty.reports = self.reports.clone();
        dirty.fetched = self.fetches.as_ref().map(|it| it.fetched.clone());
        dirty.backlogs = self.backlogs.clone();
        // The plan returns the backlogs that it is given, unless their services are gone.
        self.backlogs.retain(|service, backlog| {
            let is_due = backlog.wake.is_some_and(|at| at <= now);
            if is_due {
                dirty.slots.entry(*service).or_default();
            }
            !is_due && !dirty.services.contains(service)
        });
        dirty
    }

    /// Records when the services of a plan are due again.
    pub fn absorb(&mut self, plan: &Plan) {
        for (service, wake) in &plan.wakes {
            if let Some((fetches, asked)) = self.fetches.as_mut().zip(plan.fetches.get(service)) {
                fetches.ask(
                    &Asker::Update(*service),
                    asked,
                    !plan.partial.contains(service),
                );
            }
            self.held.remove(service);
            self.backlogs.remove(service);
            let old = self.at.remove(service);
            if let Some(old) = old {
                self.queue.remove(&(old, *service));
            }
            // Slots that this plan left out may be due earlier.
            let kept = old.filter(|_| plan.partial.contains(service));
            if let Some(at) = wake.iter().copied().chain(kept).min() {
                self.at.insert(*service, at);
                self.queue.insert((at, *service));
            }
        }
        self.held.extend(&plan.held);
        self.backlogs.extend(plan.backlogs.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    #[test]
    fn newer_wakes_replace_older_ones() {
        let (a, b) = (fixture::service_id(1), fixture::service_id(2));
        let mut agenda = Agenda::default();
        let wakes = |list: &[(ServiceId, Option<Time>)]| Plan {
            wakes: list.iter().copied().collect(),
            ..Plan::default()
        };
        agenda.absorb(&wakes(&[(a, Some(Time(10))), (b, Some(Time(20)))]));
        agenda.absorb(&wakes(&[(a, Some(Time(30)))]));
        assert_eq!(agenda.next_wake(), Some(Time(20)));
        assert!(!agenda.is_due(Time(19)));
        assert_eq!(agenda.take(Time(25)).services, BTreeSet::from([b]));
        agenda.absorb(&Plan {
            partial: BTreeSet::from([a]),
            ..wakes(&[(a, None)])
        });
        assert_eq!(
            agenda.next_wake(),
            Some(Time(30)),
            "a look at some slots keeps the others' wake"
        );
        agenda.absorb(&wakes(&[(a, None)]));
        assert_eq!(agenda.next_wake(), None);
        assert!(agenda.take(Time(99)).is_empty());
    }
}
