//! The beginning and the end of alerts.
//!
//! Invariant: a problem that another one explains opens no alert of its own. Its delay begins when that one
//! is gone.

use super::{Clock, Table};
use crate::Store;
use crate::problems::{Problem, Problems};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::alert::{Alert, MAX_ALERTS};
use wsw_api::automation::STACK;
use wsw_api::id::ServiceId;
use wsw_api::problem::{Kind, Object, Subject};
use wsw_api::release::State;
use wsw_api::time::{MINUTE, Nanos, SECOND, Time};

/// Time without a problem after which its alert ends, and after which the time that it has lasted is
/// forgotten. So a problem that comes and goes is one alert.
const QUIET_PERIOD: Nanos = 5 * MINUTE;
/// A new leader opens nothing for this long: nodes reconnect, and a restore begins its work.
const SETTLE_PERIOD: Nanos = 30 * SECOND;
/// [`Sighting::share`] of a problem that has lasted for its whole delay.
const WHOLE: u128 = 1 << 40;
/// Services that an alert names, and stacks that it is sent for.
const MAX_NAMED: usize = 8;
const MAX_STACKS: usize = 100;

/// A problem that is seen now, or was within [`QUIET_PERIOD`].
#[derive(Debug)]
struct Sighting {
    /// By the wall clock.
    since: Time,
    last: Clock,
    /// Part of its delay that has passed. Each kind that it has had counts by its own delay.
    share: u128,
}

#[derive(Debug)]
pub(super) struct Watch {
    begun: Time,
    looked: Option<Time>,
    sightings: BTreeMap<Subject, Sighting>,
    /// The last completed release of each stack.
    released: Option<BTreeMap<String, u64>>,
    /// Lasting problems beyond [`MAX_ALERTS`].
    pub(super) uncounted: usize,
}

impl Watch {
    pub(super) fn new(begun: Time) -> Self {
        Self {
            begun,
            looked: None,
            sightings: BTreeMap::new(),
            released: None,
            uncounted: 0,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.sightings.is_empty()
    }

    pub(super) fn observe(
        &mut self,
        alerts: &mut Table,
        view: &Store,
        all: &Problems,
        clock: Clock,
    ) {
        let (now, affected) = (clock.monotonic, affected(all));
        self.uncounted = 0;
        for problem in all.iter() {
            let (subject, mut open) = (&problem.subject, open(alerts, &problem.subject).cloned());
            let is_explained = open.is_none() && is_explained(alerts, all, problem);
            let Some(delay) = problem.delay.filter(|_| !is_explained) else {
                // One that was turned off ends without a message: it is not resolved.
                open.and_then(|_| alerts.remove(subject));
                self.sightings.remove(subject);
                continue;
            };
            let looked = self.looked;
            let seen = self.sighting(subject, clock);
            let passed = match Some(seen.last.monotonic) == looked {
                true => now.since(seen.last.monotonic),
                false => 0,
            };
            let share = (u128::from(passed) * WHOLE).checked_div(delay.into());
            seen.share = seen.share.saturating_add(share.map_or(WHOLE, |it| it + 1));
            seen.last = clock;
            // Each failover loses other writes, so each is told.
            let is_news = |old: &Arc<Alert>| {
                problem.kind == Kind::FailedOver && !old.detail.starts_with(&problem.figures)
            };
            if open.take_if(|old| is_news(old)).is_some() {
                alerts.remove(subject);
                seen.since = clock.wall;
            }
            let (since, is_due) = (seen.since, seen.share >= WHOLE);
            let new = || alert(view, problem, affected.get(subject), since);
            match open {
                Some(old) => {
                    let changed = follow(&old, new(), problem.kind);
                    alerts.extend(changed.map(|it| (subject.clone(), Arc::new(it))));
                }
                None if !is_due || now.since(self.begun) < SETTLE_PERIOD => {}
                None if alerts.len() >= MAX_ALERTS => self.uncounted += 1,
                None => drop(alerts.insert(subject.clone(), Arc::new(new()))),
            }
        }
        self.end_quiet(alerts, clock);
        self.looked = Some(now);
    }

    fn sighting(&mut self, subject: &Subject, clock: Clock) -> &mut Sighting {
        self.sightings.entry(subject.clone()).or_insert(Sighting {
            since: clock.wall,
            last: clock,
            share: 0,
        })
    }

    fn end_quiet(&mut self, alerts: &mut Table, clock: Clock) {
        let is_quiet = |it: &Sighting| clock.monotonic.since(it.last.monotonic) >= QUIET_PERIOD;
        for alert in alerts.clone().values().filter(|it| it.ended.is_none()) {
            // That of an earlier leader counts as seen now.
            let seen = self.sighting(&alert.subject, clock);
            if is_quiet(seen) {
                let ended = Alert {
                    ended: Some(seen.last.wall),
                    ..Alert::clone(alert)
                };
                alerts.insert(alert.subject.clone(), Arc::new(ended));
            }
        }
        self.sightings.retain(|_, seen| !is_quiet(seen));
    }

    /// Adds a notice, which is an alert that has ended, for each release that has completed since the last
    /// look.
    pub(super) fn notice_releases(&mut self, alerts: &mut Table, view: &Store, wall: Time) {
        let complete = view
            .last_releases()
            .filter(|it| it.state == State::Complete);
        let released = complete.map(|it| (it.stack.clone(), it.number)).collect();
        let known = self.released.replace(released);
        let is_new = |(stack, number): &(&String, &u64)| {
            known
                .as_ref()
                .is_some_and(|it| it.get(*stack) != Some(number))
        };
        for (stack, number) in self.released.iter().flatten().filter(is_new) {
            let notice = Alert {
                subject: Object::Notice.with(format!("{stack}/{number}")),
                name: stack.clone(),
                summary: format!("release {number} of {stack} is complete"),
                detail: String::new(),
                advice: String::new(),
                stacks: [stack.clone()].into(),
                since: wall,
                ended: Some(wall),
                told: BTreeMap::new(),
            };
            if alerts.len() < MAX_ALERTS {
                alerts.insert(notice.subject.clone(), Arc::new(notice));
            }
        }
    }
}

/// Returns an open alert as it is now, if that is worth a write. It takes the words of another kind,
/// unless that is a milder one. It is sent again only when a mild problem has become serious.
fn follow(old: &Alert, now: Alert, kind: Kind) -> Option<Alert> {
    let mut new = old.clone();
    let further = now.stacks.difference(&old.stacks).cloned();
    (new.stacks).extend(further.take(MAX_STACKS.saturating_sub(old.stacks.len())));
    let mut mild = Kind::ALL.iter().filter(|it| it.is_mild());
    let was_mild = mild.any(|it| it.sentence(&old.name) == old.summary);
    if now.summary != old.summary && (was_mild || !kind.is_mild()) {
        if was_mild && !kind.is_mild() {
            new.told.clear();
        }
        (new.summary, new.detail, new.advice) = (now.summary, now.detail, now.advice);
    }
    (new != *old).then_some(new)
}

fn open<'a>(alerts: &'a Table, subject: &Subject) -> Option<&'a Arc<Alert>> {
    alerts.get(subject).filter(|alert| alert.ended.is_none())
}

/// True if a cause of the problem is an alert, or will be no later than the problem itself.
fn is_explained(alerts: &Table, all: &Problems, problem: &Problem) -> bool {
    all.causes(problem).any(|cause| {
        open(alerts, &cause.subject).is_some()
            || (cause.delay.is_some() && cause.delay <= problem.delay)
    })
}

/// Returns the services that suffer from each cause.
fn affected(all: &Problems) -> BTreeMap<&Subject, BTreeSet<ServiceId>> {
    let mut affected = BTreeMap::<_, BTreeSet<_>>::new();
    for effect in all.iter().filter(|it| it.subject.object == Object::Service) {
        for cause in all.causes(effect) {
            let services = affected.entry(&cause.subject).or_default();
            services.extend(&effect.services);
        }
    }
    affected
}

fn alert(
    view: &Store,
    problem: &Problem,
    affected: Option<&BTreeSet<ServiceId>>,
    since: Time,
) -> Alert {
    let affected = || affected.into_iter().flatten();
    let services = affected().chain(&problem.services);
    let stacks = services.filter_map(|id| view.service(id)?.spec.annotations.labels.get(STACK));
    let own = match problem.subject.object {
        Object::Release | Object::Source => Some(&problem.name),
        Object::Image => (view.service_by_name(&problem.name))
            .and_then(|it| it.spec.annotations.labels.get(STACK)),
        _ => None,
    };
    let stacks: BTreeSet<&String> = stacks.chain(own).collect();
    let names = affected().filter_map(|id| Some(view.service(id)?.name()));
    let names: BTreeSet<&str> = names.collect();
    let named: Vec<&str> = names.iter().copied().take(MAX_NAMED).collect();
    let effects = match names.len() - named.len() {
        _ if named.is_empty() => String::new(),
        0 => format!("affects {}", named.join(", ")),
        more => format!("affects {} and {more} more", named.join(", ")),
    };
    let parts = [problem.figures.as_str(), &effects];
    let parts: Vec<&str> = parts.into_iter().filter(|it| !it.is_empty()).collect();
    Alert {
        subject: problem.subject.clone(),
        name: problem.name.clone(),
        summary: problem.kind.sentence(&problem.name),
        detail: parts.join(", "),
        advice: problem.remedy(),
        stacks: stacks.into_iter().take(MAX_STACKS).cloned().collect(),
        since,
        ended: None,
        told: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_follow_the_problem_and_only_a_worse_one_is_told_again() {
        let alert = |kind: Kind| Alert {
            subject: Object::Service.with("web"),
            name: "web".into(),
            summary: kind.sentence("web"),
            detail: String::new(),
            advice: String::new(),
            stacks: Default::default(),
            since: Time::default(),
            ended: None,
            told: [(
                "all".to_owned(),
                wsw_api::alert::Told::Open(Time::default()),
            )]
            .into(),
        };
        let after = |old, new| {
            let changed = follow(&alert(old), alert(new), new)?;
            assert_eq!(changed.summary, new.sentence("web"));
            Some(changed.told.is_empty())
        };
        assert_eq!(after(Kind::Starting, Kind::Degraded), Some(false));
        assert_eq!(after(Kind::Starting, Kind::Crashing), Some(true));
        assert_eq!(after(Kind::Crashing, Kind::Starting), None);
    }
}
