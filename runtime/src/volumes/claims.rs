//! Volumes whose home is this node: their claims, compared with the disk.
//!
//! Owns: the claims that the leader has sent, and the identity of a copy in `volume.json`.
//! Invariants: a confirmed volume is never created a second time. No task starts on a reserved one
//! before the leader has confirmed it.

use super::disk::{self, Meta};
use super::{Kind, State, Volumes};
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wsw_api::NodeId;
use wsw_api::id::JobId;
use wsw_api::runtime::{Error, Result};
use wsw_api::volume::{
    AtHome, ClaimState, CopyId, CopyState, StrayCopy, VolumeClaim, is_stray, settings,
};

/// Surveys that send an empty list of stray copies after one that was not: the leader may compare the
/// first with a state that does not have the earlier list yet.
const EMPTY_LISTS: u8 = 2;
/// Wait of a task for its volume's confirmation. After it the task shows why it waits, and tries again.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Claims {
    /// This node.
    pub(super) node: NodeId,
    /// None until a leader has sent them.
    table: Option<BTreeMap<String, Arc<VolumeClaim>>>,
    /// Until then, the copies that an earlier daemon process knew as claimed.
    remembered: BTreeMap<String, CopyId>,
    /// Copies that a user has removed, until their claims have ended.
    pub(super) removed: BTreeSet<CopyId>,
    pub(super) sizes: BTreeMap<CopyId, u64>,
    pub(super) next_measurement: Option<Instant>,
    /// Number of further surveys that send the list of stray copies, even an empty one.
    stray_lists: u8,
}

impl Claims {
    pub(super) fn count(&self) -> u32 {
        let count = self.table.as_ref().map_or(0, BTreeMap::len);
        count.try_into().unwrap_or(u32::MAX)
    }

    pub(super) fn all(&self) -> Vec<Arc<VolumeClaim>> {
        self.table
            .iter()
            .flat_map(BTreeMap::values)
            .cloned()
            .collect()
    }

    /// Claim of a volume, whatever part this node has in it.
    pub(super) fn any(&self, name: &str) -> Option<&Arc<VolumeClaim>> {
        self.table.as_ref()?.get(name)
    }

    /// Claim of a volume whose home is this node, unless its removal is being reported.
    pub(super) fn get(&self, name: &str) -> Option<Arc<VolumeClaim>> {
        let claim = self.any(name).filter(|claim| claim.node == self.node)?;
        (!self.removed.contains(&claim.copy)).then(|| claim.clone())
    }

    pub(super) fn is_target(&self, claim: &VolumeClaim) -> bool {
        (claim.moving.as_ref()).is_some_and(|moving| moving.to == self.node)
    }

    pub(super) fn is_standby(&self, claim: &VolumeClaim) -> bool {
        claim.replication.node() == Some(self.node)
    }

    /// Returns the standby whose copy this node is to delete.
    pub(super) fn dismissal(&self, claim: &VolumeClaim) -> Option<JobId> {
        let (id, node) = claim.replication.dismissed?;
        (node == self.node).then_some(id)
    }

    /// True once a leader has sent them.
    pub(super) const fn is_known(&self) -> bool {
        self.table.is_some()
    }

    pub(super) fn is_previous_home(&self, claim: &VolumeClaim) -> bool {
        claim.moved_from == Some(self.node)
    }

    pub(super) fn is_mover(&self, claim: &VolumeClaim) -> bool {
        claim.mover() == self.node && !self.removed.contains(&claim.copy)
    }

    pub(super) fn needs_secret(&self, name: &str) -> bool {
        (self.any(name)).is_some_and(|claim| claim.repository_of(self.node).is_some())
    }

    /// Identity under which the cluster knows a volume. Without word from a leader it is the stored one.
    pub(super) fn copy(&self, name: &str, meta: &Meta) -> Option<CopyId> {
        match &self.table {
            Some(_) => self.get(name).map(|claim| claim.copy),
            None => meta.copy,
        }
    }

    /// True if this node is the volume's home, or the volume has the stamp of any claim.
    pub(super) fn has_or_had(&self, name: &str, meta: &Meta) -> bool {
        let keeps = |claim: Arc<VolumeClaim>| claim.binds() || claim.anonymous.is_some();
        meta.copy.is_some() || self.get(name).is_some_and(keeps)
    }

    pub(super) fn is_stray(&self, name: &str, stamp: CopyId) -> bool {
        is_stray(self.node, stamp, self.any(name).map(|claim| &**claim))
    }

    pub(super) fn has_strays(&self) -> bool {
        self.stray_lists > 0
    }

    /// True if a survey is to send this list of stray copies.
    pub(super) fn is_worth_sending(&mut self, rows: &[StrayCopy]) -> bool {
        if self.table.is_none() {
            return false;
        }
        let is_due = self.has_strays() || !rows.is_empty();
        self.stray_lists = match rows {
            [] => self.stray_lists.saturating_sub(1),
            _ => EMPTY_LISTS,
        };
        is_due
    }

    /// True if this node sets its copy with this stamp aside.
    pub(super) fn has_left(&self, claim: &VolumeClaim, stamp: CopyId) -> bool {
        claim.has_left(self.node, stamp)
    }
}

/// True if the home has had the volume.
fn is_confirmed(claim: &VolumeClaim) -> bool {
    matches!(claim.state, ClaimState::Confirmed | ClaimState::Lost)
}

impl Volumes {
    /// Applies the claims that the leader has sent: all of them if `complete`, or else changes.
    pub fn set_claims(
        &self,
        node: NodeId,
        complete: bool,
        changed: Vec<Arc<VolumeClaim>>,
        removed: &[String],
    ) {
        if !complete && changed.is_empty() && removed.is_empty() {
            return;
        }
        let mut state = self.lock();
        state.claims.node = node;
        if complete {
            // The swarm may have a list of another time.
            state.claims.stray_lists = EMPTY_LISTS;
            state.superseded = None;
        }
        let table = state.claims.table.get_or_insert_default();
        if complete {
            table.clear();
        }
        for name in removed {
            table.remove(name);
        }
        table.extend(changed.into_iter().map(|claim| (claim.name.clone(), claim)));
        state.drop_credentials();
        self.signals.changed.notify_all();
        self.signals.moves.notify_one();
        self.signals.standbys.notify_one();
        self.signals.survey.notify_one();
    }

    /// Confirmed copies whose home is this node, by volume.
    pub fn claimed(&self) -> BTreeMap<String, CopyId> {
        let claims = &self.lock().claims;
        let own = claims
            .all()
            .into_iter()
            .filter_map(|claim| claims.get(&claim.name));
        own.filter(|claim| is_confirmed(claim))
            .map(|claim| (claim.name.clone(), claim.copy))
            .collect()
    }

    /// Takes the result of an earlier [`Self::claimed`], so that no task starts without its data while
    /// there is no leader.
    pub fn remember(&self, claimed: BTreeMap<String, CopyId>) {
        self.lock().claims.remembered = claimed;
    }

    pub(super) fn forget_ended_claims(&self) {
        let claims = &mut self.lock().claims;
        let Some(table) = &claims.table else { return };
        let current: BTreeSet<CopyId> = table.values().map(|claim| claim.copy).collect();
        // The target of a move keeps what it has received, and so does the new home.
        let incoming = table.values().filter(|claim| claims.is_target(claim));
        let awaited = &current | &incoming.map(|claim| claim.copy.next()).collect();
        for copy in disk::copies(&self.directory, disk::RECEIVED).difference(&awaited) {
            // The next survey tries again.
            let _ = disk::discard_received(&self.directory, *copy);
        }
        claims.sizes.retain(|copy, _| current.contains(copy));
        (claims.removed).retain(|copy| {
            current.contains(copy) || disk::forget_removal(&self.directory, *copy).is_err()
        });
    }

    /// Compares a volume with its claim, and marks it as the copy of an unconfirmed one. None if there
    /// is nothing to report.
    pub(super) fn inspect(
        &self,
        state: &mut State,
        name: &str,
    ) -> Result<Option<(Arc<VolumeClaim>, CopyState)>> {
        let Some(claim) = state.claims.any(name).cloned() else {
            return Ok(None);
        };
        if claim.node != state.claims.node {
            self.leave(state, &claim)?;
            let has_left = state.claims.is_previous_home(&claim);
            return Ok(has_left.then_some((claim, CopyState::SetAside)));
        }
        if let Some(path) = &claim.path {
            let found = self.inspect_path(
                path.source.as_ref(),
                state.claims.sizes.get(&claim.copy).copied(),
            );
            return Ok(Some((claim, found)));
        }
        if claim.state == ClaimState::Confirmed {
            self.arrive(state, &claim)?;
        }
        if state.claims.removed.contains(&claim.copy) {
            return Ok(Some((claim, CopyState::Removed)));
        }
        self.reload(state, name);
        let present = CopyState::Present {
            bytes: state.claims.sizes.get(&claim.copy).copied(),
        };
        if claim.state == ClaimState::PerNode {
            return Ok(None);
        }
        if state.is_external(name) {
            return Ok(Some((claim, CopyState::PerNode)));
        }
        let step = self.at_home(state, &claim)?;
        let is_per_node = |meta: &Meta| needs_no_claim(meta, &claim);
        let found = match step {
            AtHome::Use => present,
            _ if state.damaged.contains(name) && disk::has_files(&self.data(name)) => present,
            AtHome::Create | AtHome::Reinstate => return Ok(None),
            AtHome::Refuse => CopyState::Missing,
            AtHome::Stamp if state.volumes.get(name).is_some_and(is_per_node) => CopyState::PerNode,
            // Its first task stamps it.
            AtHome::Stamp if claim.state == ClaimState::Reserved => return Ok(None),
            AtHome::Stamp => {
                self.mark(state, &claim)?;
                present
            }
        };
        Ok(Some((claim, found)))
    }

    /// Reads a volume's directory again: it may have been lost or restored while the daemon ran.
    pub(super) fn reload(&self, state: &mut State, name: &str) {
        match disk::read(&self.directory, name) {
            Ok(meta) => {
                state.volumes.insert(name.to_owned(), meta);
                state.damaged.remove(name);
            }
            Err(_) if matches!(self.directory.join(name).try_exists(), Ok(false)) => {
                state.volumes.remove(name);
                state.damaged.remove(name);
            }
            Err(_) => {}
        }
    }

    /// Makes an existing volume the copy of its claim.
    fn mark(&self, state: &mut State, claim: &VolumeClaim) -> Result<()> {
        let (name, copy) = (&claim.name, Some(claim.copy));
        let meta = state.volumes.get_mut(name);
        // The metadata of a damaged volume is its user's to repair.
        let Some(meta) = meta.filter(|meta| meta.copy != copy && !state.damaged.contains(name))
        else {
            return Ok(());
        };
        let marked = Meta {
            copy,
            ..meta.clone()
        };
        disk::repair(&self.directory, name, &marked)
            .map_err(|e| Error::io(format_args!("write the claim of volume {name}"), &e))?;
        *meta = marked;
        Ok(())
    }

    /// Refuses the use or creation of a volume whose current copy is missing.
    pub(super) fn check_not_lost(&self, state: &mut State, name: &str) -> Result<()> {
        let is_lost = match self.inspect(state, name)? {
            Some((_, found)) => found == CopyState::Missing,
            None if state.claims.table.is_some() => false,
            None => (state.claims.remembered.get(name)).is_some_and(|copy| {
                let own = state.volumes.get(name).and_then(|meta| meta.copy);
                own != Some(*copy) || !self.data(name).is_dir()
            }),
        };
        if !is_lost {
            return Ok(());
        }
        self.signals.survey.notify_one();
        let is_own = |old: &disk::Aside| old.volume.as_deref() == Some(name);
        if disk::has_files(&self.data(name)) || disk::asides(&self.directory).iter().any(is_own) {
            return Err(Error::Waiting(format!(
                "this node has another copy of volume {name} than the swarm expects; see `wsw volume ls --cluster`, and choose one with `wsw volume claim`"
            )));
        }
        let claim = state.claims.get(name);
        if let Some(path) = claim.as_ref().and_then(|claim| claim.path.as_ref()) {
            return Err(Error::Waiting(format!("{} lacks its files", path.source)));
        }
        let remedy = match claim.and_then(|claim| claim.replication.node()) {
            Some(_) => "use its standby with `wsw volume promote`",
            None => "accept the loss with `wsw volume claim`",
        };
        Err(Error::Waiting(format!(
            "this node has lost the data of volume {name}; restore {}, or {remedy}",
            self.directory.join(name).display()
        )))
    }

    /// Reports a volume that a task is about to use, and waits for the confirmation of a reserved one.
    pub(super) fn confirm(&self, state: &mut MutexGuard<'_, State>, name: &str) -> Result<()> {
        let is_open = |claim: &Arc<VolumeClaim>| {
            matches!(claim.state, ClaimState::Reserved | ClaimState::Unconfirmed)
        };
        let Some(claim) = state.claims.get(name).filter(is_open) else {
            return Ok(());
        };
        self.signals.survey.notify_one();
        if state
            .volumes
            .get(name)
            .is_some_and(|meta| needs_no_claim(meta, &claim))
        {
            return Ok(());
        }
        self.mark(state, &claim)?;
        let current = |state: &State| state.claims.get(name).map(|claim| claim.state);
        self.signals.changed.wait_while_for(
            state,
            |state| current(state) == Some(ClaimState::Reserved),
            CONFIRMATION_TIMEOUT,
        );
        match current(state) {
            None | Some(ClaimState::Reserved) => Err(Error::Waiting(format!(
                "waiting for a manager to confirm volume {name}"
            ))),
            Some(_) => Ok(()),
        }
    }

    /// Records that a user removes a claimed volume, which ends its claim.
    pub(super) fn note_removal(&self, state: &mut State, name: &str) -> Result<()> {
        if state
            .claims
            .get(name)
            .is_some_and(|claim| claim.moving.is_some())
        {
            return Err(Error::Conflict(format!(
                "remove {name}: volume is moving to another node"
            )));
        }
        let meta = state.volumes.get(name);
        let Some(copy) = meta.and_then(|meta| state.claims.copy(name, meta)) else {
            return Ok(());
        };
        disk::note_removal(&self.directory, copy)
            .map_err(|e| Error::io(format_args!("remove volume {name}"), &e))?;
        state.claims.removed.insert(copy);
        self.signals.survey.notify_one();
        Ok(())
    }
}

/// True for a volume that was created on this node as shared storage, or with the scope `node`. That
/// label cannot be removed from a volume, so `volume claim` overrides it.
fn needs_no_claim(meta: &Meta, claim: &VolumeClaim) -> bool {
    Kind::read(&meta.options) != Ok(Kind::Plain)
        || (claim.state == ClaimState::Reserved && settings::is_per_node([&meta.labels]))
}
