//! Claims of volumes: made for data that tasks already have, or with the first task that is placed.
//!
//! Owns: the beginning of claims, the end of unused reservations, and the node that claims prescribe
//! for a slot.
//! Invariant: a new claim never takes a slot away from the copy that it has used last. If slots have
//! used copies on several nodes, the volume stays one per node.

use super::emit::Piece;
use super::loops::Input;
use super::work::{Op, Work};
use crate::volumes::{self, Mounted};
use crate::{Mint, Store, local_data, strays};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::feature::{Feature, announced};
use wsw_api::id::{NodeId, ServiceId, VolumeId};
use wsw_api::volume::{ClaimState, MAX_CLAIMS, VolumeClaim};

/// Changes in one piece: with names of maximum length, a third of an entry.
const PIECE_CHANGES: usize = 1_000;

/// Services that have volumes.
pub(super) fn services(view: &Store) -> impl Iterator<Item = ServiceId> + '_ {
    let bound = (view.services()).filter(|service| Mounted::of_service(view, service).is_some());
    bound.map(|service| service.id)
}

/// Claims the volumes that tasks have used without a claim, and drops reservations without a task.
/// `scope` has the services to check, each with some of its slots or none for all.
pub(super) fn pieces(input: Input<'_>, mint: &mut Mint<'_>) -> Vec<Piece> {
    let Input { view, scope, .. } = input;
    let mut uses = volumes::Uses::new(view);
    let mut changes = BTreeMap::new();
    let mut room = room(view);
    for (id, slots) in scope {
        let service = view.service(id);
        let Some(mounted) = service.and_then(|service| Mounted::of_service(view, service)) else {
            continue;
        };
        let is_scaled_away =
            service.is_some_and(|it| !it.spec.mode.is_job() && view.replicas(it) == 0);
        for slot in slots.cloned().unwrap_or_else(|| mounted.slots()) {
            for claim in mounted.claims(slot) {
                if claim.state == ClaimState::Reserved
                    && !uses.of(&claim.name).live.contains(&claim.node)
                {
                    let name = claim.name.clone();
                    changes.insert(name.clone(), Change::RemoveVolumeClaim(name));
                }
            }
            for name in mounted.claimable(slot) {
                if room == 0 || view.volume_claim(&name).is_some() || changes.contains_key(&name) {
                    continue;
                }
                let mut copies = uses.of(&name).copies.iter();
                let Some(node) = copies.next() else { continue };
                let state = match copies.next() {
                    // A replica that was waiting for its node returns to that copy with the next scaling.
                    None if is_scaled_away && local_data::has_other_holder(view, &name, node) => {
                        ClaimState::PerNode
                    }
                    None => ClaimState::Unconfirmed,
                    Some(_) => ClaimState::PerNode,
                };
                let claim =
                    VolumeClaim::new(name.clone(), VolumeId::from_bytes(mint()), *node, state);
                changes.insert(name, Change::PutVolumeClaim(Arc::new(claim)));
                room -= 1;
            }
        }
    }
    in_pieces(&Vec::from_iter(changes.into_values()))
}

/// Lets the claims of anonymous volumes follow their services.
pub(super) fn anonymous(input: Input<'_>, _: &mut Mint<'_>) -> Vec<Piece> {
    let Input {
        view, dirty, scope, ..
    } = input;
    let mut services =
        BTreeSet::from_iter(scope.iter().filter(|it| it.1.is_none()).map(|it| *it.0));
    if dirty.all {
        services.extend(view.services_with_anonymous_claims());
    }

    let of_service = |id| crate::anonymous::changes(view, id);
    in_pieces(&Vec::from_iter(services.into_iter().flat_map(of_service)))
}

fn in_pieces(changes: &[Change]) -> Vec<Piece> {
    let piece = |changes: &[Change]| Piece {
        guards: Vec::new(),
        changes: changes.to_vec(),
    };
    changes.chunks(PIECE_CHANGES).map(piece).collect()
}

fn room(view: &Store) -> usize {
    MAX_CLAIMS.saturating_sub(view.volume_claims().len())
}

/// Claims of the state, and those that this plan makes.
pub(super) struct Claims<'a> {
    view: &'a Store,
    made: BTreeMap<String, Arc<VolumeClaim>>,
    /// Those of them that are no step of a service yet.
    unwritten: Vec<Arc<VolumeClaim>>,
    /// Number of further claims that tasks of this plan may need.
    room: usize,
}

impl<'a> Claims<'a> {
    pub(super) fn new(view: &'a Store) -> Self {
        Self {
            view,
            made: BTreeMap::new(),
            unwritten: Vec::new(),
            room: room(view),
        }
    }

    fn get(&self, name: &str) -> Option<&Arc<VolumeClaim>> {
        self.made.get(name).or_else(|| self.view.volume_claim(name))
    }

    /// Returns a claim on whose home a new task of the slot has to run; none if any node will do. An
    /// error is the reason why the task waits.
    pub(super) fn home(
        &mut self,
        mounted: Mounted<'_>,
        slot: u32,
    ) -> Result<Option<Arc<VolumeClaim>>, String> {
        let claims = mounted.names(slot).filter_map(|name| self.get(&name));
        let mut claims: Vec<_> = claims.filter(|claim| claim.binds()).cloned().collect();
        for name in mounted.claimable(slot) {
            volumes::awaited(self.view, &name).map_or(Ok(()), Err)?;
            if self.get(&name).is_none()
                && let Some((node, _)) = strays::heir(self.view, &name)?
            {
                claims.push(self.first(name, node));
            }
        }
        if let Some(why) = (claims.iter()).find_map(|claim| volumes::obstacle(self.view, claim)) {
            return Err(why);
        }
        if let Some((first, others)) = claims.split_first()
            && let Some(other) = others.iter().find(|other| other.node != first.node)
        {
            let home = |claim: &VolumeClaim| volumes::node_name(self.view, &claim.node);
            return Err(format!(
                "volume {} is on {}, but volume {} is on {}",
                first.name,
                home(first),
                other.name,
                home(other)
            ));
        }
        let new = mounted
            .claimable(slot)
            .filter(|name| self.get(name).is_none());
        self.room = self.room.checked_sub(new.count()).ok_or_else(|| {
            format!("a swarm has at most {MAX_CLAIMS} claimed volumes; remove some (wsw volume ls --cluster)")
        })?;
        Ok(claims.into_iter().next())
    }

    /// Claims the volumes that a placed slot shares with others, so that these follow it in this plan.
    pub(super) fn share(&mut self, mounted: Mounted<'_>, slot: u32, node: NodeId) {
        for name in mounted.shared(slot) {
            let made = self.make(name, node);
            self.unwritten.extend(made);
        }
    }

    /// Makes a claim, unless the volume has one.
    fn make(&mut self, name: String, node: NodeId) -> Option<Arc<VolumeClaim>> {
        if self.get(&name).is_some() {
            return None;
        }
        let claim = self.first(name.clone(), node);
        self.made.insert(name, claim.clone());
        Some(claim)
    }

    /// True if the slots are to share a volume that has no claim yet.
    pub(super) fn lacks_shared(&self, mounted: Mounted<'_>, slot: u32) -> bool {
        mounted.shared(slot).any(|name| self.get(&name).is_none())
    }

    /// Claims the volumes of the tasks that this plan has placed.
    pub(super) fn reserve(&mut self, work: &mut Work<'_>) {
        let Some(mounted) = work.mounted else { return };
        // The first group is in the first piece, before all tasks that share them.
        (work.ops).extend(
            self.unwritten
                .drain(..)
                .map(|claim| (0, Op::Reserve(claim))),
        );
        let placed = work.ops.iter().filter_map(|(group, op)| match op {
            Op::Assign(task, node) => Some((*group, self.view.task(task)?.slot, *node)),
            Op::Create(at) => {
                let create = work.creates.get(*at as usize)?;
                Some((*group, create.slot, create.node?))
            }
            _ => None,
        });
        for (group, slot, node) in placed.collect::<Vec<_>>() {
            let made = mounted
                .claimable(slot)
                .filter_map(|name| self.make(name, node));
            work.ops
                .extend(made.map(|claim| (group, Op::Reserve(claim))));
        }
    }

    /// Returns the first claim of a volume. It continues a stray copy, or gets its id when it is written.
    fn first(&self, name: String, node: NodeId) -> Arc<VolumeClaim> {
        let heir = strays::heir(self.view, &name).ok().flatten();
        let mut claim = VolumeClaim::new(name, VolumeId::default(), node, self.first_state(&node));
        if let Some((_, stamp)) = heir.filter(|(holder, _)| *holder == node) {
            claim.copy = stamp;
        }
        Arc::new(claim)
    }

    /// An older worker starts the task without waiting for the confirmation.
    fn first_state(&self, node: &NodeId) -> ClaimState {
        let level = self
            .view
            .node(node)
            .map(|node| announced(&node.description));
        if level >= Some(Feature::VolumeClaims.level()) {
            ClaimState::Reserved
        } else {
            ClaimState::Unconfirmed
        }
    }
}
