//! Requests of a service by the version that has answered them: what a gateway counts, and reports during an
//! update. The planner judges the update by the sum of all reports.
//!
//! Invariant: a report has totals, so one that is lost or repeated changes nothing, and a new leader needs
//! no history.

use crate::time::{Nanos, Time};
use serde::{Deserialize, Serialize};

/// Beginning of the reason why an update has failed by its requests. The rest has only numbers and
/// [descriptions](describe), so it can be sent to receivers of alerts.
pub const FAILED: &str = "failed requests: ";
/// Kinds of failed requests in a report.
pub const MAX_FAILURES: usize = 8;
const MAX_DESCRIPTION: usize = 160;
/// Segments of a path in a description, and the length of one.
const SHOWN_SEGMENTS: usize = 3;
const MAX_SEGMENT: usize = 20;
/// Versions of a service whose requests are remembered.
const MAX_VERSIONS: usize = 4;
/// A version's history has between this many and twice as many of its last requests. It has no age, so that
/// a quiet site has one too.
const HISTORY: u64 = 5_000;
/// Errors among the last 16 requests of the old version that mean an outage of something else.
const OUTAGE: u32 = 8;

/// An update that is judged by its requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judged {
    /// Versions of the template.
    pub new: u64,
    pub old: u64,
    pub since: Time,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    pub requests: u64,
    /// Those with a status of 500 or more, or without a response.
    pub errors: u64,
}

impl Tally {
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            errors: self.errors.saturating_add(other.errors),
        }
    }

    fn add(&mut self, is_error: bool) {
        self.requests += 1;
        self.errors += u64::from(is_error);
    }
}

/// Report of one gateway about one update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Requests {
    pub judged: Judged,
    pub new: Tally,
    /// Of the old version, since the first request of the new one.
    pub old: Tally,
    /// The last requests of the old version, also those before the update.
    pub history: Tally,
    /// Failed requests of the new version, with their numbers.
    pub failures: Vec<(String, u64)>,
    /// The old version fails too, so nothing is counted.
    pub has_outage: bool,
    /// Time for which a new task has been refusing requests. It may still be starting.
    pub refused_for: Option<Nanos>,
}

/// The last requests of one version.
#[derive(Debug, Default)]
struct History {
    template: u64,
    full: Tally,
    open: Tally,
    /// One bit for each of the last requests, set for an error.
    latest: u16,
}

/// Counts the requests of one service.
#[derive(Debug, Default)]
pub struct Counter {
    /// The version that had the last request comes first.
    versions: Vec<History>,
    report: Option<Requests>,
}

impl Counter {
    /// Begins or ends the counts for an update. True unless it is the one that was judged before.
    pub fn judge(&mut self, judged: Option<Judged>) -> bool {
        let is_other = self.report.as_ref().map(|report| report.judged) != judged;
        if is_other {
            self.report = judged.map(|judged| Requests {
                judged,
                ..Requests::default()
            });
        }
        is_other
    }

    /// True for the version that is being judged.
    pub fn is_new(&self, template: u64) -> bool {
        (self.report.as_ref()).is_some_and(|report| report.judged.new == template)
    }

    /// Counts a request of a task with this template. `description` is called for an error of the new version.
    pub fn add(&mut self, template: u64, is_error: bool, description: impl FnOnce() -> String) {
        self.remember(template, is_error);
        let Some(judged) = self.report.as_ref().map(|report| report.judged) else {
            return;
        };
        let old = self.old(judged).map(|old| (old.template, old.latest));
        let report = self.report.get_or_insert_default();
        if old.is_some_and(|(_, latest)| latest.count_ones() >= OUTAGE) {
            // The versions' shares of the requests change, so errors that both have would not cancel out.
            *report = Requests {
                judged,
                has_outage: true,
                ..Requests::default()
            };
        } else if template == judged.new {
            report.has_outage = false;
            report.new.add(is_error);
            if is_error {
                add_failure(&mut report.failures, description(), 1);
            }
        } else if old.is_some_and(|(old, _)| old == template) && report.new.requests > 0 {
            report.old.add(is_error);
        }
    }

    fn remember(&mut self, template: u64, is_error: bool) {
        let known = self.versions.iter().position(|it| it.template == template);
        let mut own = known.map(|at| self.versions.remove(at)).unwrap_or_default();
        if own.open.requests == HISTORY {
            own.full = std::mem::take(&mut own.open);
        }
        own.open.add(is_error);
        own.latest = own.latest << 1 | u16::from(is_error);
        self.versions.truncate(MAX_VERSIONS - 1);
        self.versions.insert(0, History { template, ..own });
    }

    /// Tasks keep an earlier template if only the placement has changed since.
    fn old(&self, judged: Judged) -> Option<&History> {
        let others = self.versions.iter().filter(|it| it.template != judged.new);
        others.min_by_key(|it| it.template != judged.old)
    }

    /// None unless an update is judged.
    pub fn report(&self) -> Option<Requests> {
        let report = self.report.clone()?;
        let history = self.old(report.judged).map(|old| old.full.plus(old.open));
        Some(Requests {
            history: history.unwrap_or_default(),
            ..report
        })
    }
}

/// Adds to a list of failed requests, unless it is full.
pub fn add_failure(failures: &mut Vec<(String, u64)>, mut description: String, count: u64) {
    description.retain(|it| it == ' ' || it.is_ascii_graphic());
    description.truncate(MAX_DESCRIPTION);
    match failures.iter().position(|it| it.0 == description) {
        Some(at) => failures[at].1 = failures[at].1.saturating_add(count),
        None if failures.len() < MAX_FAILURES => failures.push((description, count)),
        None => {}
    }
}

/// Names a kind of request, such as `GET shop.example.com/orders/* (500)`. Any client chooses the path, and it
/// may contain a token, so only its first few short words are shown.
pub fn describe(method: &str, host: &str, path: &str, status: Option<u16>) -> String {
    let is_word = |text: &&str| {
        let is_plain = |it: char| it.is_ascii_lowercase() || "-_.".contains(it);
        let is_version = matches!(text.as_bytes(), [b'v', b'0'..=b'9']);
        is_version || (text.len() <= MAX_SEGMENT && text.chars().all(is_plain))
    };
    let segments = path.split('/').skip(1).take(SHOWN_SEGMENTS + 1);
    let shown = segments.enumerate().map(|(at, segment)| {
        let word = Some(segment).filter(|it| at < SHOWN_SEGMENTS && is_word(it));
        word.unwrap_or("*")
    });
    let method = Some(method).filter(|it| it.len() <= MAX_SEGMENT);
    let status = status.map_or_else(|| "no response".to_owned(), |status| status.to_string());
    let (method, path) = (method.unwrap_or("*"), Vec::from_iter(shown).join("/"));
    format!("{method} {host}/{path} ({status})")
}

/// Returns the part of an update's message that says which requests have failed.
pub fn failure_in(message: &str) -> Option<&str> {
    message.get(message.find(FAILED)?..)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const JUDGED: Judged = Judged {
        new: 2,
        old: 1,
        since: Time(7),
    };

    fn add(counter: &mut Counter, template: u64, requests: u64, errors: u64) {
        for number in 0..requests {
            counter.add(template, number < errors, || "GET /".into());
        }
    }

    fn tallies(counter: &Counter) -> [(u64, u64); 3] {
        let report = counter.report().unwrap();
        [report.new, report.old, report.history].map(|it| (it.requests, it.errors))
    }

    #[test]
    fn the_period_begins_with_the_new_version() {
        let mut counter = Counter::default();
        add(&mut counter, 1, 100, 2);
        assert_eq!(counter.report(), None);
        counter.judge(Some(JUDGED));
        add(&mut counter, 1, 50, 0);
        add(&mut counter, 2, 10, 4);
        add(&mut counter, 1, 30, 1);
        counter.judge(Some(JUDGED));
        assert_eq!(tallies(&counter), [(10, 4), (30, 1), (180, 3)]);
        assert_eq!(counter.report().unwrap().failures, [("GET /".into(), 4)]);
    }

    #[test]
    fn a_failed_version_is_no_baseline() {
        let mut counter = Counter::default();
        add(&mut counter, 1, 100, 0);
        add(&mut counter, 3, 20, 20);
        counter.judge(Some(JUDGED));
        add(&mut counter, 2, 6, 6);
        assert_eq!(tallies(&counter), [(6, 6), (0, 0), (100, 0)]);
    }

    #[test]
    fn an_outage_of_both_versions_counts_for_neither() {
        let mut counter = Counter::default();
        counter.judge(Some(JUDGED));
        add(&mut counter, 2, 40, 30);
        add(&mut counter, 1, 8, 8);
        add(&mut counter, 2, 40, 40);
        assert!(counter.report().unwrap().has_outage);
        add(&mut counter, 1, 16, 0);
        add(&mut counter, 2, 5, 0);
        assert_eq!(tallies(&counter)[0], (5, 0));
        assert!(!counter.report().unwrap().has_outage);
    }

    #[test]
    fn descriptions_hide_ids_and_tokens() {
        let shown = |path| describe("GET", "a.example", path, Some(500));
        assert_eq!(shown("/"), "GET a.example/ (500)");
        assert_eq!(shown("/api/v2/orders"), "GET a.example/api/v2/orders (500)");
        assert_eq!(shown("/reset/Xk29fQ"), "GET a.example/reset/* (500)");
        assert_eq!(shown("/a/b/c/d/e"), "GET a.example/a/b/c/* (500)");
    }

    proptest! {
        #[test]
        fn descriptions_have_no_markup(path: String) {
            let text = describe("GET", "a", &path, None);
            let is_plain = |it: char| it.is_ascii_alphanumeric() || " ()/*-_.".contains(it);
            prop_assert!(text.chars().all(is_plain) && text.len() < 100);
        }
    }
}
