//! This node as a standby: its leases, its promotion, and the end of its copies.
//!
//! Invariant: a copy is deleted only when the leader has dismissed it, and its home has answered since: the leader
//! learns of a dead home some seconds late. Any other copy is set aside, because it may be the only one.

use super::super::disk;
use super::super::{State, Volumes};
use super::replica::{Refusal, Replica};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use wsw_api::id::JobId;
use wsw_api::runtime::{Error, Result};
use wsw_api::time::Nanos;
use wsw_api::volume::lease::{Request, Step};
use wsw_api::volume::{CopyId, CopyState, VolumeClaim, WantedImage};
use wsw_shim_common::lease;

impl State {
    /// Returns the copies that this node keeps as the standby of a claim.
    fn replica_of(&self, claim: &VolumeClaim) -> Option<Arc<Replica>> {
        let id = claim
            .replication
            .id()
            .filter(|_| self.claims.is_standby(claim))?;
        self.standbys.replicas.get(&id).cloned()
    }
}

impl Volumes {
    /// Takes the standby's next steps, and returns its reports.
    pub(super) fn keep_replicas(&self) -> Vec<(String, CopyState)> {
        let claims = self.lock().claims.all();
        self.follow_claims(&claims);
        let mut reports = Vec::new();
        for claim in claims {
            let (replica, dismissed) = {
                let state = self.lock();
                let is_gone = |id: &JobId| !state.standbys.replicas.contains_key(id);
                (
                    state.replica_of(&claim),
                    state.claims.dismissal(&claim).filter(is_gone),
                )
            };
            let round = claim.replication.protection.round;
            let request = replica.and_then(|replica| step(&replica, &claim));
            let found = request.map(|request| CopyState::Lease(round, request));
            let all = found.into_iter().chain(dismissed.map(CopyState::Dismissed));
            reports.extend(all.map(|found| (claim.name.clone(), found)));
        }
        reports
    }

    /// Begins the standbys that claims name, and ends the others.
    fn follow_claims(&self, claims: &[Arc<VolumeClaim>]) {
        let (state, now) = (&mut *self.lock(), lease::now());
        for claim in claims.iter().filter(|claim| state.claims.is_standby(claim)) {
            if let Some(standby) = &claim.replication.standby {
                let open = || Replica::open(&self.directory, standby.id);
                let replica = state.standbys.replicas.entry(standby.id);
                let mut status = replica.or_insert_with(open).status.lock();
                status.home = Some(claim.node);
                status.volumes.clone_from(&standby.volumes);
            }
        }
        let current = BTreeSet::from_iter(claims.iter().filter_map(|it| it.replication.id()));
        for (id, replica) in state.standbys.replicas.clone() {
            let (key, files) = (format!("{}{id}", disk::STANDBY), replica.files_at_rest());
            let has = |name: &str| {
                files
                    .as_ref()
                    .is_none_or(|files| files.copy(name).is_some())
            };
            let is_needed = current.contains(&id)
                || (claims.iter()).any(|it| it.replication.source == Some(id) && has(&it.name));
            let is_orphan = state.is_orphan(&key, is_needed, now);
            let Some(mut files) = files.filter(|_| !is_needed) else {
                continue;
            };
            let names = files.record.iter().flat_map(|record| &record.volumes);
            let left = Vec::from_iter(names.filter_map(|name| Some((name, files.copy(name)?))));
            let is_unwanted = |name: &str| {
                (state.claims.any(name)).is_some_and(|it| state.claims.dismissal(it) == Some(id))
            };
            let is_dismissed = replica.status.lock().has_heard_home
                && left.iter().all(|(name, _)| is_unwanted(name));
            let retired = match left.is_empty() || is_dismissed {
                true if files.record.is_some()
                    || is_dismissed
                    || (is_orphan && !files.is_damaged()) =>
                {
                    Ok(())
                }
                false if is_orphan && files.is_whole() => left
                    .iter()
                    .try_for_each(|(name, copy)| self.keep_leftover(state, name, copy)),
                _ => continue,
            };
            match retired.and_then(|()| disk::discard(&self.directory, &replica.path)) {
                Ok(()) => {
                    *files.record = None;
                    state.standbys.replicas.remove(&id);
                    state.standbys.needed.remove(&key);
                    disk::sweep_later(self.directory.to_path_buf());
                    self.signals.survey.notify_one();
                }
                Err(error) => tracing::debug!(%id, %error, "cannot remove the copy of a standby"),
            }
        }
    }

    fn keep_leftover(
        &self,
        state: &mut State,
        name: &str,
        copy: &std::path::Path,
    ) -> io::Result<()> {
        let parent = copy.parent().ok_or(io::ErrorKind::InvalidInput)?;
        let mut meta = disk::read(parent, name)?;
        meta.copy = meta.copy.map(|stamp| CopyId { epoch: 0, ..stamp });
        disk::write(parent, name, &meta)?;
        state.aside.extend(meta.copy.map(|stamp| stamp.volume));
        disk::set_aside(&self.directory, copy, name)
    }

    /// Calls `place` with the copy that has become the current one of a claim, if this node has kept it as the
    /// standby.
    pub(in crate::volumes) fn take_over(
        &self,
        state: &mut State,
        claim: &VolumeClaim,
        place: impl FnOnce(&mut State, PathBuf) -> Result<()>,
    ) -> Result<()> {
        let source = claim.replication.source;
        let Some(replica) = source
            .and_then(|id| state.standbys.replicas.get(&id))
            .cloned()
        else {
            return Ok(());
        };
        let files = replica
            .files_at_rest()
            .filter(|it| it.record.is_none() || it.is_whole());
        let files = files.ok_or_else(|| {
            Error::Waiting(format!(
                "the last snapshot of volume {} is being applied",
                claim.name
            ))
        })?;
        files
            .copy(&claim.name)
            .map_or(Ok(()), |copy| place(state, copy))
    }

    /// Records the answer to a [`Duty::Probe`](super::Duty::Probe).
    pub fn record_probe(&self, id: JobId) {
        if let Some(replica) = self.lock().standbys.replicas.get(&id) {
            replica.status.lock().has_heard_home = true;
        }
        self.signals.standbys.notify_one();
    }

    /// Returns the age of each copy that this node keeps as a standby.
    pub fn standby_ages(&self) -> Vec<(JobId, Nanos)> {
        let (state, now) = (self.lock(), crate::clock::now());
        let age = |(id, replica): (&JobId, &Arc<Replica>)| {
            Some((*id, now.since(replica.status.lock().taken?)))
        };
        state.standbys.replicas.iter().filter_map(age).collect()
    }

    /// Returns the images of the tasks that would follow the volumes of a standby, by volume.
    pub fn standby_images(&self, id: JobId) -> Vec<(String, Vec<WantedImage>)> {
        let state = self.lock();
        let replica = state.standbys.replicas.get(&id).into_iter();
        let names = replica.flat_map(|it| it.status.lock().volumes.clone());
        names
            .filter_map(|name| state.images.get(&name).map(|images| (name, images.clone())))
            .collect()
    }

    /// Records whether the standby has these images and their paths. Without them it grants no lease.
    pub fn set_image_state(&self, id: JobId, lack: Option<Refusal>) {
        if let Some(replica) = self.lock().standbys.replicas.get(&id) {
            replica.status.lock().image = lack;
        }
    }
}

/// Takes the step that a claim asks of its standby, and returns the request to the leader.
fn step(replica: &Replica, claim: &VolumeClaim) -> Option<Request> {
    let (own, protection) = (&claim.replication, claim.replication.protection);
    // A person who promotes an unprotected standby has accepted the loss.
    let heeds_parting =
        own.was_protected && own.standby.as_ref().is_some_and(|it| it.knows_partings);
    let (step, is_whole) = {
        let own = replica.status.lock();
        let (barred, quiet) = (own.barred.get(&claim.name), lease::now().since(own.granted));
        let step = protection.at_standby(barred.copied(), quiet, own.taken);
        let parting = own.parting.filter(|_| heeds_parting);
        (
            parting.map_or(step, |it| it.amend(step, quiet)),
            own.is_whole,
        )
    };
    let round = match step {
        Step::Wait => return None,
        Step::Ask(Request::Expire(_) | Request::Inherit(_)) if !is_whole => return None,
        Step::Ask(request) => return Some(request),
        Step::Promise => Some(protection.round),
        Step::Forget => None,
    };
    if let Err(error) = replica.bar(&claim.name, round) {
        tracing::warn!(volume = claim.name, %error, "cannot record the state of a standby");
    }
    None
}
