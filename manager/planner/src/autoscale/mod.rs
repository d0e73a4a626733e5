//! Replicas that follow the load: the number that each service needs, from what workers measure.
//!
//! Owns: the measurements of one leadership, and the decisions on them.
//! Invariants: a higher number is set at once, a lower one only if it was enough for a whole
//! [`WINDOW`]; a missing report never lowers a number. A new leader has no measurements, so its
//! first window begins with the number in force.
//! Never: changes a service that was scaled by hand, or one without a scaling rule.
//! Workers of earlier versions report no load. The others decide for them, and the number never falls
//! so low that none of the others has a replica.
//! ```text
//!   Load of each node ──sum──> demand ──/ target──> need ──> highest of the window ──> Scale
//!   Wake ────────────────────────────────────────────────────────────────────────────> Scale (1)
//!   no task becomes ready ───────────────────────────────────────────────────────────> Scale (0)
//! ```

mod demand;
mod unready;
mod window;

#[cfg(test)]
mod tests;

use crate::Store;
use crate::store::clamp;
use demand::Demand;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use unready::Unready;
use window::{Need, Window};
use wsw_api::automation::{Load, Scale, ScaleRule};
use wsw_api::feature::{Feature, announced};
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::Service;
use wsw_api::time::{MILLISECOND, Nanos, SECOND, Time};

/// Interval between two decisions: the reports of many nodes are evaluated together.
const PERIOD: Nanos = 250 * MILLISECOND;
/// Minimum interval between two changes of one service: the next reports show the effect.
const CHANGE_INTERVAL: Nanos = SECOND;
/// Age from which on a report no longer counts. Workers send one each second, or fewer if they have
/// many tasks to measure.
const REPORT_TTL: Nanos = 20 * SECOND;
/// The same for a node without tasks, whose gateway is silent without requests.
const GATEWAY_REPORT_TTL: Nanos = 3 * SECOND;
/// Time for which a lower number must have been enough.
const WINDOW: Nanos = 60 * SECOND;

/// Measurements of services with a scaling rule.
#[derive(Debug, Clone, Default)]
pub struct Autoscale {
    services: BTreeMap<ServiceId, ServiceMeasurements>,
    /// Services with new reports.
    reported: BTreeSet<ServiceId>,
    /// Services for which requests wait.
    woken: BTreeSet<ServiceId>,
    unready: Unready,
    /// Time of the last evaluation of reports.
    evaluated: Time,
}

/// Measurements of one service.
#[derive(Debug, Clone, Default)]
struct ServiceMeasurements {
    reports: BTreeMap<NodeId, Report>,
    needs: Window,
    /// Number in force at the last evaluation, or decided then. Another one begins a new window.
    replicas: Option<u64>,
    /// Time of the last evaluation. A gap begins a new window, too.
    evaluated: Time,
    /// Time of the last decision, which may not be applied yet.
    decided: Option<Time>,
}

/// Result of one evaluation.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Keep,
    /// The number has to change, but the last change was less than [`CHANGE_INTERVAL`] ago.
    Later,
    Change(Scale),
}

#[derive(Debug, Clone, Copy)]
struct Report {
    at: Time,
    load: Load,
}

/// Load of a service as far as it is known.
struct Measurement {
    demand: Demand,
    /// False if a report is missing: the demand is at least this one then.
    is_complete: bool,
    /// Number of nodes with replicas that report no load, because their version is an earlier one.
    silent_nodes: u64,
}

impl Autoscale {
    /// Records a worker's report ([`wsw_api::session::WorkerFrame::Load`]).
    pub fn report(&mut self, node: NodeId, rows: &[(ServiceId, Load)], now: Time) {
        for (service, load) in rows {
            let measured = self.services.entry(*service).or_default();
            let report = Report {
                at: now,
                load: *load,
            };
            measured.reports.insert(node, report);
            self.reported.insert(*service);
        }
    }

    /// Records that requests wait for a service that sleeps
    /// ([`wsw_api::session::WorkerFrame::Wake`]). Workers repeat it until the service runs: the
    /// resulting change may be lost with its leader.
    pub fn wake(&mut self, service: ServiceId) {
        self.woken.insert(service);
    }

    /// Returns the numbers of replicas to change now, each for one
    /// [`Change::SetScale`](wsw_api::entry::Change::SetScale). Before [`Autoscale::next_wake`] it
    /// only looks for services that do not become ready, for which a call every few seconds is
    /// enough.
    pub fn decide(&mut self, view: &Store, now: Time) -> Vec<(ServiceId, Scale)> {
        let woken = std::mem::take(&mut self.woken).into_iter();
        let mut decisions: Vec<(ServiceId, Scale)> = woken
            .filter_map(|id| Some((id, wake_up(view, &id, now)?)))
            .collect();
        decisions.extend(self.unready.decide(view, now));
        if self.reported.is_empty() || now < self.evaluated.after(PERIOD) {
            return decisions;
        }
        self.evaluated = now;
        self.services.retain(|id, _| view.service(id).is_some());
        for id in std::mem::take(&mut self.reported) {
            let service = view.service(&id).filter(|service| !service.pending_delete);
            let rule = service.and_then(|service| view.scale_rule(service));
            let (Some(service), Some(rule)) = (service, rule) else {
                self.services.remove(&id);
                continue;
            };
            let measured = self.services.entry(id).or_default();
            match measured.evaluate(view, service, &rule, now) {
                Outcome::Keep => {}
                Outcome::Later => drop(self.reported.insert(id)),
                Outcome::Change(scale) => decisions.push((id, scale)),
            }
        }
        decisions
    }

    /// Time of the next decision, which may be in the past; none without new reports and waiting
    /// requests.
    pub fn next_wake(&self) -> Option<Time> {
        if !self.woken.is_empty() {
            return Some(self.evaluated);
        }
        (!self.reported.is_empty()).then(|| self.evaluated.after(PERIOD))
    }
}

/// Starts one replica of a service that sleeps: its load decides about more.
fn wake_up(view: &Store, id: &ServiceId, now: Time) -> Option<Scale> {
    let service = view.service(id).filter(|service| !service.pending_delete)?;
    view.is_asleep(service)
        .then(|| decision(1, now, "requests are waiting"))
}

fn decision(replicas: u64, now: Time, reason: &str) -> Scale {
    Scale {
        replicas,
        since: now,
        reason: reason.into(),
        is_manual: false,
    }
}

impl ServiceMeasurements {
    fn evaluate(
        &mut self,
        view: &Store,
        service: &Arc<Service>,
        rule: &ScaleRule,
        now: Time,
    ) -> Outcome {
        let current = view.replicas(service);
        let last = std::mem::replace(&mut self.evaluated, now);
        let is_same = self.replicas.replace(current) == Some(current);
        let is_known = is_same && now.since(last) < REPORT_TTL;
        let scale = view.scale(&service.id);
        if current == 0 || scale.is_some_and(|scale| scale.is_manual) {
            // Zero ends with a request, a number by hand with an update.
            self.replicas = None;
            return Outcome::Keep;
        }
        if !is_known {
            self.needs = Window::default();
        }
        let Measurement {
            demand,
            is_complete,
            silent_nodes,
        } = self.measure(view, service, rule, now);
        let mut least = if silent_nodes > 0 {
            // Each node keeps its first replica longest, so one remains where the load is measured.
            // The service does not sleep, because these nodes could not wake it.
            current.min(silent_nodes + 1)
        } else if view.can_wake(service) {
            0
        } else {
            1
        };
        let status = service.update_status.as_ref();
        let is_updating = status.is_some_and(|status| status.state.is_in_progress());
        if !is_known || !is_complete || is_updating {
            // An update keeps its number of slots, for which its client waits.
            least = current;
        }
        let replicas = clamp(rule, demand.replicas(current)).max(least);
        self.needs.add(now, Need { replicas, demand });
        let highest = match self.needs.highest(now) {
            Some(highest) if highest.replicas != current => highest,
            _ => return Outcome::Keep,
        };
        let changed = scale.map(|scale| scale.since).max(self.decided);
        if changed.is_some_and(|at| now < at.after(CHANGE_INTERVAL)) {
            return Outcome::Later;
        }
        self.decided = Some(now);
        self.replicas = Some(highest.replicas);
        let reason = if highest.replicas > current {
            highest.demand.to_string()
        } else if highest.replicas == 0 {
            "no requests for a minute".to_owned()
        } else {
            format!("less load for a minute: {}", highest.demand)
        };
        Outcome::Change(decision(highest.replicas, now, &reason))
    }

    /// Sums up the load on all nodes where the service runs.
    fn measure(
        &mut self,
        view: &Store,
        service: &Service,
        rule: &ScaleRule,
        now: Time,
    ) -> Measurement {
        let mut running: BTreeSet<NodeId> = BTreeSet::new();
        let (mut measured, mut all, mut silent_nodes) = (0_u64, 0_u64, 0_u64);
        let placed = view.placed(&service.id);
        for (node, counts) in placed.filter(|(_, counts)| counts.running > 0) {
            let replicas = u64::from(counts.running);
            all += replicas;
            if self.reports.contains_key(&node) || reports_load(view, &node) {
                measured += replicas;
                running.insert(node);
            } else {
                silent_nodes += 1;
            }
        }
        // Nodes without a task report the requests of their gateways.
        let is_routed = view.is_routed(&service.spec);
        self.reports
            .retain(|node, report| match running.contains(node) {
                true => now.since(report.at) < REPORT_TTL,
                false => is_routed && now.since(report.at) < GATEWAY_REPORT_TTL,
            });
        let is_reported = |node| self.reports.contains_key(node);
        let mut demand = Demand::new(rule.target, &service.spec.task.resources);
        for report in self.reports.values() {
            demand.add(&report.load);
        }
        demand.extrapolate(measured, all);
        Measurement {
            demand,
            is_complete: !running.is_empty() && running.iter().all(is_reported),
            silent_nodes,
        }
    }
}

/// True if the version of the node's worker is one that reports the load of its tasks.
fn reports_load(view: &Store, node: &NodeId) -> bool {
    let node = view.node(node);
    node.is_some_and(|node| announced(&node.description) >= Feature::Scaling.level())
}
