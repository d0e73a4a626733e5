//! When certificates are ordered, renewed, tried again and forgotten.
//!
//! Invariants: only hosts of routes get orders. No host is refused five times within an hour, which
//! Let's Encrypt would punish. A certificate outlasts its route until it expires.
//! Never: talks to an issuer. Times are those of the wall clock.

use crate::Store;
use std::collections::BTreeMap;
use wsw_api::gateway::certificate::{Certificate, Failure, INTERNAL, Issued};
use wsw_api::gateway::route::Tls;
use wsw_api::time::{HOUR, MINUTE, Nanos, SECOND, Time};

/// Pauses after the first refusals of a host; the last one repeats. The second attempt follows soon,
/// because it uses the other kind of challenge.
const REFUSAL_PAUSES: [Nanos; 7] = [
    5 * SECOND,
    5 * MINUTE,
    20 * MINUTE,
    40 * MINUTE,
    HOUR,
    2 * HOUR,
    6 * HOUR,
];
/// First and longest pause while an issuer does not answer; it doubles.
const OUTAGE_PAUSES: (Nanos, Nanos) = (2 * SECOND, HOUR);
/// Pause after a rate limit: without advice, and at most.
const LIMITED_PAUSES: (Nanos, Nanos) = (HOUR, 7 * 24 * HOUR);
/// Length of a stored reason.
const MAX_FAILURE_TEXT: usize = 500;

/// Next work for one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Work {
    /// Begin or continue an order at this issuer.
    Issue(String),
    /// Ask the issuer when to renew.
    Check,
    Remove,
}

/// Why an attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The order can be continued.
    Outage,
    /// With the pause that the issuer asks for.
    Limited(Option<Nanos>),
    Refused,
}

/// Issuer of a host's certificate; none if that comes from a secret, or nobody issues it.
pub fn issuer<'a>(host: &str, source: &Tls, directory: &'a str) -> Option<&'a str> {
    match source {
        Tls::Internal => Some(INTERNAL),
        Tls::Auto if !host.starts_with('*') => Some(directory),
        Tls::Auto | Tls::Secret(_) => None,
    }
}

/// Returns the next work for each host, the earliest first.
pub fn agenda<'a>(
    view: &'a Store,
    wanted: &'a BTreeMap<String, Tls>,
    directory: &str,
) -> Vec<(Time, &'a str, Work)> {
    let issuer = |host: &str| issuer(host, wanted.get(host)?, directory);
    let mut agenda = Vec::new();
    for host in wanted.keys() {
        if let Some(issuer) = issuer(host) {
            let (at, work) = next(view.certificate(host).map(|it| &**it), issuer);
            agenda.push((at, host.as_str(), work));
        }
    }
    for unused in view.certificates().filter(|it| issuer(&it.host).is_none()) {
        let expiry = unused.issued.as_ref().map(|it| it.not_after);
        // A route that comes and goes keeps its pause.
        let pause = unused.failure.as_ref().map(|it| it.retry_at.after(HOUR));
        let at = expiry.max(pause).unwrap_or_default();
        agenda.push((at, unused.host.as_str(), Work::Remove));
    }
    agenda.sort_by_key(|(at, ..)| *at);
    agenda
}

fn next(stored: Option<&Certificate>, issuer: &str) -> (Time, Work) {
    let issued = stored.and_then(|it| it.issued.as_ref().filter(|it| it.issuer == issuer));
    let failure = stored.and_then(|it| it.failure.as_ref().filter(|it| it.issuer == issuer));
    let at = issued
        .map(|it| it.renew_at)
        .max(failure.map(|it| it.retry_at));
    match (at.unwrap_or_default(), issued.and_then(|it| it.check_at)) {
        (at, Some(check)) if check < at && failure.is_none() => (check, Work::Check),
        (at, _) => (at, Work::Issue(issuer.to_owned())),
    }
}

/// Time of renewal without the issuer's advice: after two thirds of the lifetime.
pub fn renewal(not_before: Time, not_after: Time) -> Time {
    not_before.after(not_after.since(not_before) / 3 * 2)
}

/// Time of renewal within the window that the issuer advises; `chance` is a random number. A
/// certificate is kept for a hundredth of its lifetime at least, so that wrong advice causes no flood of orders.
pub fn advised_renewal(issued: &Issued, (start, end): (Time, Time), chance: u64) -> Time {
    if (start..=end).contains(&issued.renew_at) {
        return issued.renew_at;
    }
    let lifetime = issued.not_after.since(issued.not_before);
    let (earliest, latest) = (
        issued.not_before.after(lifetime / 100),
        issued.not_before.after(lifetime / 10 * 9),
    );
    start
        .after(chance % end.since(start).max(1))
        .clamp(earliest, latest)
}

/// Records a failed attempt.
pub fn fail(own: &mut Certificate, issuer: &str, cause: Cause, reason: &str, now: Time) {
    let earlier = own.failure.take().filter(|it| it.issuer == issuer);
    let (attempts, mut refusals) = earlier.map_or((0, 0), |it| (it.attempts, it.refusals));
    let pause = match cause {
        Cause::Outage => (OUTAGE_PAUSES.0 << attempts.min(16)).min(OUTAGE_PAUSES.1),
        Cause::Limited(asked) => asked
            .unwrap_or(LIMITED_PAUSES.0)
            .clamp(MINUTE, LIMITED_PAUSES.1),
        Cause::Refused => {
            let [.., longest] = REFUSAL_PAUSES;
            let pause = REFUSAL_PAUSES.get(refusals as usize).copied();
            (refusals, own.order) = (refusals.saturating_add(1), None);
            pause.unwrap_or(longest)
        }
    };
    let printable = reason
        .chars()
        .map(|it| if it.is_control() { ' ' } else { it });
    own.failure = Some(Failure {
        issuer: issuer.to_owned(),
        reason: printable.take(MAX_FAILURE_TEXT).collect(),
        attempts: attempts.saturating_add(1),
        refusals,
        retry_at: now.after(pause),
    });
}
