//! Outcomes of a service's requests by the version of their tasks, for the judgement of updates.
//!
//! Invariant: a task that is still starting makes no errors. Without a health check it gets requests as soon as
//! its process runs; the report says for how long it has been refusing them.

use http::StatusCode;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use wsw_api::gateway::requests::{Counter, Judged, Requests};
use wsw_api::time::Nanos;

/// Time from a task's first response in which it may say that it is not ready, as a proxy in front of a slow
/// application does. Its first good response ends this.
const WARM_UP_PERIOD: Duration = Duration::from_secs(8);
/// A refusal is reported until the task answers, which needs another attempt. So the report also ends when the
/// service has had no request for the first time, or the task none for the second.
const REFUSAL_PERIODS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// End of one attempt. A client that leaves makes none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    NoConnection,
    NoResponse,
    Response(StatusCode),
}

impl Outcome {
    pub fn is_error(self) -> bool {
        match self {
            Self::NoConnection => false,
            Self::NoResponse => true,
            Self::Response(status) => status.as_u16() >= 500,
        }
    }

    pub const fn status(self) -> Option<u16> {
        match self {
            Self::Response(status) => Some(status.as_u16()),
            Self::NoConnection | Self::NoResponse => None,
        }
    }
}

/// How far one task has come in its start.
#[derive(Default)]
pub struct Start {
    is_over: AtomicBool,
    first_answer: OnceLock<Instant>,
}

impl Start {
    /// True if this attempt shows that the task is not ready yet.
    fn is_unready(&self, outcome: Outcome, now: impl FnOnce() -> Instant) -> bool {
        if self.is_over.load(Relaxed) {
            return false;
        }
        let now = now();
        let is_unready = match outcome.status() {
            _ if outcome == Outcome::NoConnection => true,
            None | Some(502..=504) => now - *self.first_answer.get_or_init(|| now) < WARM_UP_PERIOD,
            Some(_) => false,
        };
        self.is_over.store(!is_unready, Relaxed);
        is_unready
    }
}

#[derive(Default)]
pub struct Outcomes(Mutex<State>);

#[derive(Default)]
struct State {
    counter: Counter,
    /// New tasks that are not ready, with their first and last refusal.
    refusing: Vec<(Weak<Start>, Instant, Instant)>,
    /// It is kept only while there are such tasks.
    last_request: Option<Instant>,
}

impl Outcomes {
    pub fn judge(&self, judged: Option<Judged>) {
        let mut state = self.0.lock();
        if state.counter.judge(judged) {
            state.refusing.clear();
        }
    }

    pub fn add(
        &self,
        (template, start): (u64, &Arc<Start>),
        outcome: Outcome,
        now: impl Fn() -> Instant,
        description: impl FnOnce() -> String,
    ) {
        let (is_unready, mut state) = (start.is_unready(outcome, &now), self.0.lock());
        if is_unready && state.counter.is_new(template) {
            let (own, now) = (Arc::downgrade(start), now());
            match state.refusing.iter_mut().find(|it| it.0.ptr_eq(&own)) {
                Some((_, _, last)) => *last = now,
                None => state.refusing.push((own, now, now)),
            }
        }
        // Without a connection, another task takes the request.
        if !is_unready && outcome != Outcome::NoConnection {
            state.counter.add(template, outcome.is_error(), description);
        }
        state.last_request = (!state.refusing.is_empty()).then(now);
    }

    pub fn report(&self, now: Instant) -> Option<Requests> {
        let mut state = self.0.lock();
        let is_starting = |start: Arc<Start>| !start.is_over.load(Relaxed);
        (state.refusing).retain(|it| it.0.upgrade().is_some_and(is_starting));
        let is_visited = (state.last_request).is_some_and(|at| now - at < REFUSAL_PERIODS.0);
        let recent =
            (state.refusing.iter()).filter(|it| is_visited && now - it.2 < REFUSAL_PERIODS.1);
        let longest = recent.map(|(_, first, last)| *last - *first).max();
        Some(Requests {
            refused_for: longest.map(|it| it.as_nanos().try_into().unwrap_or(Nanos::MAX)),
            ..state.counter.report()?
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::time::SECOND;

    /// Returns the requests, the errors and the seconds of refusals after these attempts of one new task.
    fn after(attempts: &[(u64, Option<u16>)]) -> (u64, u64, Option<u64>) {
        let (outcomes, start, begun) = (Outcomes::default(), Arc::default(), Instant::now());
        outcomes.judge(Some(Judged::default()));
        let mut now = begun;
        for (second, status) in attempts {
            now = begun + Duration::from_secs(*second);
            let status = status.map(|it| StatusCode::from_u16(it).unwrap());
            let outcome = status.map_or(Outcome::NoConnection, Outcome::Response);
            outcomes.add((0, &start), outcome, || now, String::new);
        }
        let report = outcomes.report(now).unwrap();
        let refused = report.refused_for.map(|nanos| nanos / SECOND);
        (report.new.requests, report.new.errors, refused)
    }

    #[test]
    fn a_task_that_starts_makes_no_errors() {
        assert_eq!(after(&[(0, None), (90, None)]), (0, 0, Some(90)));
        let slow = [
            (0, None),
            (90, Some(503)),
            (97, Some(502)),
            (101, Some(200)),
        ];
        assert_eq!(after(&slow), (1, 0, None));
    }

    #[test]
    fn a_refusal_stands_while_other_tasks_get_the_requests() {
        let (outcomes, begun) = (Outcomes::default(), Instant::now());
        let at = |second| begun + Duration::from_secs(second);
        let is_refusing = |second| outcomes.report(at(second)).unwrap().refused_for.is_some();
        let (new, old, good) = (Arc::default(), Arc::default(), StatusCode::OK);
        outcomes.judge(Some(Judged::default()));
        outcomes.add((0, &new), Outcome::NoConnection, || begun, String::new);
        outcomes.add((1, &old), Outcome::Response(good), || at(20), String::new);
        assert!(is_refusing(21) && !is_refusing(30));
        drop(new);
        assert!(!is_refusing(21));
    }

    #[test]
    fn errors_count_after_the_start() {
        assert_eq!(after(&[(0, Some(500))]), (1, 1, None));
        assert_eq!(after(&[(0, Some(404)), (1, Some(503))]), (2, 1, None));
        assert_eq!(after(&[(0, Some(503)), (8, Some(503))]), (1, 1, None));
        assert_eq!(after(&[(0, Some(200)), (1, None)]), (1, 0, None));
    }
}
