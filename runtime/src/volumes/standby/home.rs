//! The home's side of a lease: its promise, the terms of its volumes, and its requests to the leader.
//!
//! Invariants: a promise is on disk before any fence is set for it, and until all of them are open again. The
//! home asks for protection only while all fences stand.

use super::super::disk::{self, Meta};
use super::super::{State, Volumes};
use super::{Armed, Refusal, Shipping, snapshots};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wsw_api::id::JobId;
use wsw_api::time::{Nanos, SECOND};
use wsw_api::volume::lease::{Health, LEASE_MARGIN, Phase, Request, Step};
use wsw_api::volume::{CopyState, Standby};
use wsw_api::{TaskId, Time};
use wsw_shim_common::lease::{self, Terms};

/// Pause before a home asks for protection again, after a fence has failed or commits have had to wait.
const REARM_DELAY: Nanos = 30 * SECOND;
/// Wait of a call for its commits. The shim repeats it.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(4);

impl State {
    fn armed(&self, name: &str) -> Option<&Armed> {
        self.volumes.get(name)?.armed.as_deref()
    }

    /// Returns the standbys to which this node has made a promise.
    pub(super) fn armed_standbys(&self) -> BTreeSet<JobId> {
        let armed = self.volumes.values().filter_map(|it| it.armed.as_ref());
        armed.map(|it| it.standby.id).collect()
    }

    /// Returns the standby of a volume whose home is this node. A promise outlasts the claim's.
    fn standby_of(&self, name: &str) -> Option<Standby> {
        let claimed = (self.claims.get(name)).and_then(|it| it.replication.standby.clone());
        match self.armed(name) {
            Some(Armed { standby, .. })
                if claimed.as_ref().is_none_or(|it| it.id != standby.id) =>
            {
                Some(standby.clone())
            }
            _ => claimed,
        }
    }

    /// Asks for a snapshot, or for the commits so far. Returns the ticket.
    pub(super) fn ask_standby(&mut self, id: JobId, is_snapshot: bool) -> Option<u64> {
        let own = self.standbys.shipping.get_mut(&id)?;
        self.standbys.tickets += 1;
        own.asked = self.standbys.tickets;
        if is_snapshot {
            own.snapshot_asked = own.asked;
        }
        own.waiting_since.get_or_insert_with(lease::now);
        own.wake.notify_all();
        Some(own.asked)
    }

    /// Returns the volumes that this node replicates, or has made a promise for.
    fn homed(&self) -> BTreeSet<String> {
        let claims = self.claims.all().into_iter();
        let own = claims
            .filter(|it| it.replication.standby.is_some() && self.claims.get(&it.name).is_some());
        let armed = self.volumes.iter().filter(|(_, it)| it.armed.is_some());
        (own.map(|it| it.name.clone()))
            .chain(armed.map(|(name, _)| name.clone()))
            .collect()
    }

    fn home_step(&self, name: &str, now: Time) -> Step {
        let (Some(claim), armed) = (self.claims.get(name), self.armed(name)) else {
            return Step::Wait;
        };
        let standby = armed
            .map(|it| &it.standby)
            .or(claim.replication.standby.as_ref());
        let is_fit = self.unfenceable(name).is_none()
            && (self.volumes.get(name)).is_some_and(|it| it.copy == Some(claim.copy));
        let health = |standby: &Standby| {
            Some(
                self.standbys
                    .shipping
                    .get(&standby.id)?
                    .health(standby.window?, now),
            )
        };
        let health = standby.filter(|_| is_fit).and_then(health);
        (claim.replication.protection)
            .at_home(armed.map(|it| it.round), health.unwrap_or(Health::Ending))
    }

    /// Returns the terms that a volume has by its promise; none if it needs no fence.
    fn promised_terms(&self, name: &str) -> Option<Terms> {
        let Some(Armed { standby, .. }) = self.armed(name) else {
            // Its metadata is damaged or gone.
            let phase = self.claims.get(name)?.replication.protection.phase;
            return (phase != Phase::Unprotected).then_some(Terms::CLOSED);
        };
        let terms = |window| {
            let own = self.standbys.shipping.get(&standby.id)?;
            Some(Terms {
                until: own
                    .lease
                    .end(window)
                    .filter(|_| own.farewell.sealed.is_none())?,
                is_synchronous: window == 0,
            })
        };
        Some(standby.window.and_then(terms).unwrap_or(Terms::CLOSED))
    }

    /// Brings the list of standbys up to date.
    fn follow_standbys(&mut self, names: &BTreeSet<String>, now: Time) {
        let standbys = Vec::from_iter(names.iter().filter_map(|name| self.standby_of(name)));
        let mut known = std::mem::take(&mut self.standbys.shipping);
        for standby in standbys {
            let own = self.standbys.shipping.entry(standby.id).or_insert_with(|| {
                (known.remove(&standby.id)).unwrap_or_else(|| Shipping::new(standby.clone(), now))
            });
            own.setback.take_if(|(at, _)| now.since(*at) > REARM_DELAY);
            let has_stalled = own
                .waiting_since
                .is_some_and(|at| now.since(at) > LEASE_MARGIN);
            if has_stalled && standby.window == Some(0) {
                own.setback = Some((
                    now,
                    "commits have waited too long for the standby; its home tries again soon"
                        .into(),
                ));
            }
            (self.standbys.needed).insert(snapshots::directory_name(standby.id), now);
            if own.standby != standby {
                own.standby = standby;
                own.wake.notify_all();
            }
        }
        for ended in known.values() {
            ended.wake.notify_all();
        }
    }
}

impl Volumes {
    /// Takes the home's next steps, and returns its reports.
    pub(super) fn keep_homes(&self) -> BTreeMap<String, Vec<CopyState>> {
        let (names, forgotten) = self.set_terms();
        let failures = self.renew_fences();
        let (state, now) = (&mut *self.lock(), lease::now());
        for name in forgotten
            .iter()
            .filter(|name| !failures.contains_key(*name))
        {
            self.promise(state, name, None);
        }
        let mut reports: BTreeMap<String, Vec<CopyState>> = BTreeMap::new();
        for name in names {
            let (request, progress) = self.conclude(state, &name, failures.get(&name), now);
            reports.insert(name, request.into_iter().chain(progress).collect());
        }
        let directories = Vec::from_iter(state.standbys.needed.keys().cloned());
        for name in directories
            .iter()
            .filter(|name| name.starts_with(disk::SENT))
        {
            if state.is_orphan(name, false, now) {
                state.standbys.needed.remove(name);
                snapshots::discard(&self.directory, name);
            }
        }
        self.signals.changed.notify_all();
        self.signals.replicated.notify_waiters();
        reports
    }

    /// Makes the promises that are due, and sets the terms. Returns the volumes that have a standby, and those
    /// whose promise ends once their fences are open.
    fn set_terms(&self) -> (BTreeSet<String>, Vec<String>) {
        let (state, now) = (&mut *self.lock(), lease::now());
        let (names, mut forgotten, mut terms) = (state.homed(), Vec::new(), BTreeMap::new());
        state.follow_standbys(&names, now);
        (state.standbys.needed).retain(|key, _| key.starts_with('.') || names.contains(key));
        for name in &names {
            let claim = state.claims.get(name);
            if state.is_orphan(name, claim.is_some(), now) {
                state.abandon(name);
                self.promise(state, name, None);
            }
            match (state.home_step(name, now), claim) {
                (Step::Promise, Some(claim)) => {
                    let (round, standby) = (
                        claim.replication.protection.round,
                        &claim.replication.standby,
                    );
                    self.promise(
                        state,
                        name,
                        standby.clone().map(|standby| Armed { round, standby }),
                    );
                }
                (Step::Forget, _) => {
                    forgotten.push(name.clone());
                    terms.insert(name.clone(), Terms::OPEN);
                    continue;
                }
                _ => {}
            }
            terms.extend(state.promised_terms(name).map(|own| (name.clone(), own)));
        }
        state.standbys.terms = terms;
        state.note_silence(now);
        (names, forgotten)
    }

    /// Syncs a promise or its end. After a failure the next tick decides again.
    fn promise(&self, state: &mut State, name: &str, armed: Option<Armed>) {
        let Some(meta) = state
            .volumes
            .get_mut(name)
            .filter(|_| !state.damaged.contains(name))
        else {
            return;
        };
        let id = armed.as_ref().map(|it| it.standby.id);
        let new = Meta {
            armed: armed.map(Box::new),
            ..meta.clone()
        };
        let written = disk::write(&self.directory, name, &new).map(|()| *meta = new);
        if let Some(own) = id.and_then(|id| state.standbys.shipping.get_mut(&id)) {
            own.first_ticket = None;
            own.setback = written
                .err()
                .map(|error| (lease::now(), format!("cannot write its metadata: {error}")));
        }
    }

    /// Returns the request and the progress of a volume whose fences have just been renewed.
    fn conclude(
        &self,
        state: &mut State,
        name: &str,
        failure: Option<&String>,
        now: Time,
    ) -> (Option<CopyState>, Option<CopyState>) {
        let (id, unfenceable) = (
            state.standby_of(name).map(|it| it.id),
            state.unfenceable(name),
        );
        let terms = state.terms(name);
        let mut is_ready = failure.is_none() && terms != Terms::OPEN && terms != Terms::CLOSED;
        let mut progress = None;
        if let Some((id, own)) = id.and_then(|id| Some((id, state.standbys.shipping.get_mut(&id)?)))
        {
            if let Some(why) = failure.filter(|_| unfenceable.is_none()) {
                own.setback = Some((now, format!("cannot fence a task: {why}")));
            }
            progress = own
                .report(unfenceable, now)
                .map(|it| CopyState::Standby(id, it));
            let (first, done) = (own.first_ticket, own.done);
            if terms == Terms::CLOSED && std::mem::take(&mut own.is_revoked) {
                state.ask_standby(id, true);
            }
            // Commits have not waited for the standby until now.
            if is_ready && terms.is_synchronous {
                let first = first.or_else(|| state.ask_standby(id, false));
                (state.standbys.shipping.entry(id)).and_modify(|own| own.first_ticket = first);
                is_ready = first.is_some_and(|first| done >= first);
            }
        }
        let is_closed =
            state.armed(name).is_none() || (terms == Terms::CLOSED && failure.is_none());
        if let Some(id) = id.filter(|_| is_closed) {
            state.send_last_changes(id);
        }
        let round = (state.claims.get(name)).map(|claim| claim.replication.protection.round);
        let request = match (state.home_step(name, now), round) {
            (Step::Ask(request), Some(round)) if is_ready || request != Request::Protect => {
                Some(CopyState::Lease(round, request))
            }
            _ => None,
        };
        (request, progress)
    }

    /// Records the standby's answer to a request that was sent at this time of [`lease::now`].
    pub fn record_grant(&self, id: JobId, requested: Time, answer: Result<(), Refusal>) {
        if let Some(own) = self.lock().standbys.shipping.get_mut(&id) {
            match &answer {
                Ok(()) => own.lease.grant(requested),
                Err(Refusal::Barred) => own.is_revoked |= own.lease.requested.take().is_some(),
                Err(_) => {}
            }
            // The next request is granted.
            own.refusal = answer.err().filter(|why| *why != Refusal::NoCopy);
        }
        self.signals.standbys.notify_one();
    }

    /// Waits until the standby has the commits of a task's databases, if it has to. False if that takes long.
    pub(crate) async fn replicate(&self, task: TaskId) -> bool {
        let mut ticket: Option<(JobId, u64)> = None;
        let is_done = |state: &mut State| {
            let names = state.users.mounted_in(task);
            let standby = names.iter().find_map(|name| state.armed(name));
            let id = standby.map(|armed| armed.standby.id);
            if !state.terms_of_task(task).is_synchronous {
                return true;
            }
            if ticket.map(|(id, _)| id) != id {
                ticket = id.and_then(|id| Some((id, state.ask_standby(id, false)?)));
            }
            let is_confirmed = |(id, ticket)| {
                (state.standbys.shipping.get(&id)).is_some_and(|it| it.done >= ticket)
            };
            ticket.is_some_and(is_confirmed)
        };
        self.await_standbys(COMMIT_TIMEOUT, is_done).await
    }

    pub(super) async fn await_standbys(
        &self,
        limit: Duration,
        mut is_done: impl FnMut(&mut State) -> bool,
    ) -> bool {
        let wait = async {
            loop {
                let changed = self.signals.replicated.notified();
                if is_done(&mut self.lock()) {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(limit, wait).await.is_ok()
    }
}
