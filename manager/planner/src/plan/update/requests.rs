//! Judgement of an update by the requests that its new version has failed.
//!
//! Owns: the gateways' reports during one leadership, and the rule.
//! Invariant: errors count only beyond those of the old version, so a dead database fails no update.

use crate::Store;
use crate::plan::work::Work;
use imbl::OrdMap;
use std::sync::Arc;
use wsw_api::gateway::requests::{FAILED, Judged, MAX_FAILURES, Requests, Tally, add_failure};
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::{Service, UpdateState};
use wsw_api::spec::ServiceSpec;
use wsw_api::stages::max_errors;
use wsw_api::task::TaskState;
use wsw_api::time::{MINUTE, Nanos, SECOND, Time};

/// Fewer errors fail no update.
const MIN_ERRORS: u64 = 5;
/// Standard deviations of the intervals around both versions' shares of errors. They are compared each second,
/// and with 2 that rolls back 1.5 % of the good versions of a service that fails 5 % of its requests.
const Z: f64 = 2.5;
/// Longest wait for more requests, while there are errors that decide nothing yet.
const DOUBT_PERIOD: Nanos = 30 * SECOND;
/// Time for which a task without a health check may refuse connections. It may be migrating a database.
const LISTEN_TIMEOUT: Nanos = 5 * MINUTE;
/// Time in which a new leader gets the reports, and for which one says what happens now.
const REPORT_PERIOD: Nanos = 5 * SECOND;
const CHECK_INTERVAL: Nanos = SECOND;
/// Kinds of failed requests that a message names.
const NAMED_FAILURES: usize = 3;
const SUSPECT: &str = "; the new version fails more requests than the old one";
const REFUSES: &str = "; a new task does not take requests yet";

/// The last reports of all gateways. A clone shares the memory of the original.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reports {
    /// Beginning of the leadership.
    pub(crate) since: Option<Time>,
    updates: OrdMap<ServiceId, Update>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Update {
    judged: Judged,
    nodes: OrdMap<NodeId, (Time, Arc<Requests>)>,
    first_error: Option<Time>,
}

/// Returns the share of errors that an update to this spec may add; none if it is not judged.
pub(super) fn tolerance(view: &Store, spec: &ServiceSpec) -> Option<f64> {
    let share = max_errors(&spec.annotations.labels).or_else(|_| max_errors(&Default::default()));
    share.ok().flatten().filter(|_| view.is_routed(spec))
}

/// Returns what the gateways count for a service now.
pub(crate) fn judged(view: &Store, service: &Service) -> Option<Judged> {
    let status = service.stage().and(service.update_status.as_ref())?;
    tolerance(view, &service.spec)?;
    (status.state == UpdateState::Updating).then(|| Judged {
        new: service.template,
        old: service.previous_template.unwrap_or_default(),
        since: status.started_at,
    })
}

impl Reports {
    /// Stores a report, unless it is about an earlier update. True if it may change the update's status.
    pub(crate) fn add(
        &mut self,
        view: &Store,
        (node, service): (NodeId, ServiceId),
        mut report: Requests,
        now: Time,
    ) -> bool {
        if view.service(&service).and_then(|it| judged(view, it)) != Some(report.judged) {
            return false;
        }
        let update = self.updates.entry(service).or_default();
        if update.judged != report.judged {
            *update = Update {
                judged: report.judged,
                ..Update::default()
            };
        }
        let has_errors = report.new.errors > 0;
        let has_refused = |it: &(Time, Arc<Requests>)| it.1.refused_for.is_some();
        let is_alarming = has_errors
            || report.refused_for.is_some()
            || update.nodes.get(&node).is_some_and(has_refused);
        update.first_error = update.first_error.or(has_errors.then_some(now));
        report.failures.truncate(MAX_FAILURES);
        update.nodes.insert(node, (now, Arc::new(report)));
        is_alarming
    }

    /// Forgets the updates that have ended.
    pub(crate) fn prune(&mut self, view: &Store) {
        for (id, update) in &self.updates.clone() {
            if view.service(id).and_then(|it| judged(view, it)) != Some(update.judged) {
                self.updates.remove(id);
            }
        }
    }
}

impl Update {
    fn sum(&self, now: Time) -> Requests {
        let mut sum = Requests::default();
        for (at, report) in self.nodes.values() {
            sum.new = sum.new.plus(report.new);
            sum.old = sum.old.plus(report.old);
            sum.history = sum.history.plus(report.history);
            sum.has_outage |= report.has_outage;
            if now.since(*at) < REPORT_PERIOD {
                sum.refused_for = sum.refused_for.max(report.refused_for);
            }
            for (description, count) in &report.failures {
                add_failure(&mut sum.failures, description.clone(), *count);
            }
        }
        sum
    }
}

/// What the requests say about an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Evidence {
    Failed(String),
    /// The update or its stage must not end yet, for this reason.
    Undecided(&'static str),
    /// The new version fails more requests than the old one, but too few to be sure. With the numbers.
    Suspect(String),
    /// With the numbers; none if the update is not judged.
    Passed(Option<String>),
}

impl Evidence {
    pub(super) fn of(work: &Work<'_>) -> Self {
        let (view, service, now) = (work.view, work.service, work.now);
        let Some((judged, reports)) = judged(view, service).zip(work.reports) else {
            return Self::Passed(None);
        };
        let update = reports.updates.get(&service.id);
        let update = update.filter(|it| it.judged == judged);
        let sum = update.map(|it| it.sum(now)).unwrap_or_default();
        let tolerance = tolerance(view, &service.spec).unwrap_or_default();
        let has_old_tasks = || {
            let mut tasks = view.tasks_of_service(&service.id);
            tasks.any(|task| {
                task.template != judged.new
                    && task.is_runnable()
                    && task.status.state == TaskState::Running
            })
        };
        let is_concurrent = sum.new.errors > 0 && sum.old.requests > 0 && has_old_tasks();
        let (new, old) = (sum.new, if is_concurrent { sum.old } else { sum.history });
        if new.errors >= MIN_ERRORS && wilson(new).0 > wilson(old).1 + tolerance {
            return Self::Failed(failure(sum, old));
        }
        if sum.refused_for >= Some(LISTEN_TIMEOUT) {
            let minutes = LISTEN_TIMEOUT / MINUTE;
            return Self::Failed(format!(
                "{FAILED}a new task has refused all for {minutes} minutes; check the port of its route"
            ));
        }
        let is_recent = |at: Option<Time>, period| at.is_some_and(|at| now.since(at) < period);
        let is_suspect = share(new) > share(old) + tolerance;
        let first_error = update.and_then(|it| it.first_error);
        let doubted_since = first_error.max(service.stage().map(|stage| stage.since));
        if sum.refused_for.is_some() {
            return Self::Undecided(REFUSES);
        } else if is_suspect && is_recent(doubted_since, DOUBT_PERIOD) {
            return Self::Undecided(SUSPECT);
        } else if reports.since > Some(judged.since) && is_recent(reports.since, REPORT_PERIOD) {
            return Self::Undecided("");
        }
        let Tally { requests, errors } = new;
        let numbers = match requests {
            _ if sum.has_outage => "not judged, because the old version failed requests too".into(),
            0 => "no requests were counted".into(),
            _ if errors > 0 && old.requests == 0 => format!(
                "{errors} of {requests} requests failed, and the old version had none to compare with"
            ),
            _ => format!("{errors} of {requests} requests failed"),
        };
        match is_suspect {
            true => Self::Suspect(numbers),
            false => Self::Passed(Some(numbers)),
        }
    }

    /// Returns what the message of an update in progress says. It has no numbers, which would be a write each second.
    pub(super) const fn remark(&self) -> &'static str {
        match self {
            Self::Undecided(reason) => reason,
            Self::Failed(_) | Self::Suspect(_) => SUSPECT,
            Self::Passed(_) => "",
        }
    }

    /// True if the update may go on. Otherwise it is checked again soon.
    pub(super) fn permits(&self, work: &mut Work<'_>) -> bool {
        let is_undecided = matches!(self, Self::Undecided(_));
        if is_undecided {
            work.wake_at(work.now.after(CHECK_INTERVAL));
        }
        !is_undecided
    }
}

fn failure(mut sum: Requests, old: Tally) -> String {
    sum.failures.sort_by_key(|it| std::cmp::Reverse(it.1));
    let named = sum.failures.iter().take(NAMED_FAILURES);
    let named: Vec<&str> = named.map(|it| it.0.as_str()).collect();
    format!(
        "{FAILED}{} of {}, against {} of {} with the old version: {}",
        sum.new.errors,
        sum.new.requests,
        old.errors,
        old.requests,
        named.join(", ")
    )
}

/// Not a number without requests, so that no comparison with it holds.
fn share(tally: Tally) -> f64 {
    tally.errors as f64 / tally.requests as f64
}

/// Returns Wilson's score interval for the true share of errors.
fn wilson(tally: Tally) -> (f64, f64) {
    if tally.requests == 0 {
        return (0.0, 1.0);
    }
    let (count, share) = (tally.requests as f64, share(tally).min(1.0));
    let correction = Z * Z / count;
    let middle = share + correction / 2.0;
    let radius = Z * ((share * (1.0 - share) + correction / 4.0) / count).sqrt();
    let scale = 1.0 + correction;
    ((middle - radius) / scale, (middle + radius) / scale)
}
