//! When certificates are ordered, renewed, tried again and forgotten.
//!
//! Invariants: only hosts of routes get orders. No host is refused five times within an hour, which
//! Let's Encrypt would punish. A certificate outlasts its route until it expires.
//! Never: talks to an issuer. Times are those of the wall clock.

use crate::Store;
use std::collections::BTreeMap;
use wsw_api::gateway::certificate::{Certificate, Failure, INTERNAL, Issued};
use wsw_api::gateway::route::Tls;
use wsw_api::gateway::settings::Acme;
use wsw_api::outside::Outside;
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
/// Attempts to remove a record from DNS, with pauses that grow. A forgotten record does no harm.
const MAX_REMOVALS: u32 = 8;
/// Length of a stored reason.
const MAX_FAILURE_TEXT: usize = 500;

/// Next work for one certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Work {
    /// Begin or continue an order at this issuer.
    Issue(String),
    /// Ask the issuer when to renew.
    Check,
    /// Remove a record from DNS, or give up the order that needs it.
    Clean,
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

/// Returns the name of the certificate that is ordered for a host, and its issuer; none if it comes from a
/// secret, or nobody issues it.
pub fn order<'a>(host: &str, source: &Tls, acme: &'a Acme) -> Option<(String, &'a str)> {
    match (source, acme.order_for(host)) {
        (Tls::Internal, _) => Some((host.to_owned(), INTERNAL)),
        (Tls::Auto, (name, solver)) if solver.is_some() || !host.starts_with('*') => {
            Some((name, &acme.directory))
        }
        (Tls::Auto | Tls::Secret(_), _) => None,
    }
}

/// What the state has for a host.
#[derive(Debug, Clone, Copy, Default)]
pub struct Stored<'a> {
    /// The certificate that clients get. After a change of `acme-dns` that is the former one, until the new
    /// one is there.
    pub issued: Option<&'a Issued>,
    /// The one that is ordered.
    pub ordered: Option<&'a Certificate>,
}

impl<'a> Stored<'a> {
    pub fn of(view: &'a Store, host: &str, source: &Tls, acme: &Acme) -> Self {
        let name = order(host, source, acme).map(|(name, _)| name);
        let ordered = name
            .and_then(|name| view.certificate(&name))
            .map(|it| &**it);
        let parent = host.find('.').map(|at| &host[at..]);
        let domain = format!(".{host}");
        let shared = [Some(domain.as_str()), parent].into_iter().flatten();
        let former = [host]
            .into_iter()
            .chain(shared.filter(|_| *source == Tls::Auto));
        let former = former
            .filter_map(|name| view.certificate(name))
            .map(|it| &**it);
        let issued = ordered
            .into_iter()
            .chain(former)
            .find_map(|it| it.issued.as_ref());
        Self { issued, ordered }
    }

    pub fn failure(&self) -> Option<&'a Failure> {
        self.ordered?.failure.as_ref()
    }
}

/// Returns the next work for each certificate, the earliest first.
pub fn agenda(
    view: &Store,
    hosts: &BTreeMap<String, Tls>,
    acme: &Acme,
    now: Time,
) -> Vec<(Time, String, Work)> {
    let issued = |name: &str| view.certificate(name).and_then(|it| it.issued.as_ref());
    let mut wanted = BTreeMap::new();
    for (host, source) in hosts {
        if let Some((name, issuer)) = order(host, source, acme) {
            // A host's own certificate is renewed until that of its domain works.
            let has_own = issued(host).is_some_and(|it| it.issuer == issuer);
            if issued(&name).is_none() && has_own && !host.starts_with('*') {
                wanted.insert(host.clone(), issuer);
            }
            wanted.insert(name, issuer);
        }
    }
    let mut agenda = Vec::new();
    for own in view.certificates() {
        let is_unused = !wanted.contains_key(&own.host);
        let (at, work) = match own.leftover() {
            Some(record) => (record.retry_at, Work::Clean),
            None if !is_unused => continue,
            None if !own.records.is_empty() => (Time(0), Work::Clean),
            None => {
                let expiry = own.issued.as_ref().map(|it| it.not_after);
                // A route that comes and goes keeps its pause.
                let pause = own.failure.as_ref().map(|it| it.retry_at.after(HOUR));
                (expiry.max(pause).unwrap_or_default(), Work::Remove)
            }
        };
        agenda.push((at, own.host.clone(), work));
    }
    for (name, issuer) in wanted {
        let stored = view.certificate(&name).map(|it| &**it);
        let (at, work) = next(stored, issuer);
        let is_misdated = stored.is_some_and(|it| is_of_later_clock(view, it, now));
        match is_misdated {
            true => agenda.push((Time(0), name, Work::Issue(issuer.to_owned()))),
            false => agenda.push((at, name, work)),
        }
    }
    let is_inside = |work: &Work| *work == Work::Remove || *work == Work::Issue(INTERNAL.into());
    agenda.retain(|(.., work)| view.allows(Outside::Certificates) || is_inside(work));
    agenda.sort_by_key(|(at, ..)| *at);
    agenda
}

/// True if a certificate or its next attempt has a date from a clock that was ahead. A clock from before the
/// swarm began is the wrong one itself.
fn is_of_later_clock(view: &Store, own: &Certificate, now: Time) -> bool {
    let is_early = |it: &Issued| it.issuer == INTERNAL && it.not_before > now;
    let is_sane = view.cluster().is_some_and(|it| it.meta.created_at <= now);
    let retry = own.failure.as_ref().map(|it| it.retry_at);
    is_sane
        && retry.map_or_else(
            || own.issued.as_ref().is_some_and(is_early),
            |at| at > now.after(2 * LIMITED_PAUSES.1),
        )
}

/// Records an attempt to remove the record with this value.
pub fn cleaned(own: &mut Certificate, value: &str, is_removed: bool, now: Time) {
    own.records.retain_mut(|record| {
        if record.value != value {
            return true;
        }
        record.attempts += 1;
        record.retry_at = now.after(OUTAGE_PAUSES.0 << (2 * record.attempts).min(12));
        !is_removed && record.attempts < MAX_REMOVALS
    });
}

/// Records that the removal of the record with this value is still running. It stays the first of the records,
/// but an order that is due comes before it.
pub fn await_removal(own: &mut Certificate, value: &str, now: Time) {
    for record in &mut own.records {
        let turn = now.after(Nanos::from(record.value != value));
        record.retry_at = record.retry_at.max(turn);
    }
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
