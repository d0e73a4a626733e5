//! Promotions: a standby becomes the home of its volumes, with the files that it has.
//!
//! Owns: their beginning and their end. [`wsw_api::volume::lease`] has the nodes' part.
//! Invariants: all volumes of a standby change their phase and their home in one entry. Without a person's
//! request, a promotion begins only if all of them are protected.

use super::emit::Piece;
use super::groups::Groups;
use super::loops::Input;
use super::moves::{arrive, home_trouble, piece, put};
use super::protection::is_protected;
use crate::volumes::node_name;
use crate::{Mint, Store, standbys};
use std::collections::BTreeSet;
use wsw_api::entry::Change;
use wsw_api::time::Time;
use wsw_api::volume::lease::Phase;
use wsw_api::volume::{ClaimState, Failure, Promotion, Standby, VolumeClaim};

/// Claims that have the same standby as this one.
fn sharing<'a>(view: &'a Store, claim: &VolumeClaim) -> Vec<&'a VolumeClaim> {
    let names = claim.replication.standby.iter().flat_map(|it| &it.volumes);
    let claims = names.filter_map(|name| view.volume_claim(name));
    let own = claims.filter(|it| it.replication.id() == claim.replication.id());
    own.map(|it| &**it).collect()
}

fn begin(claims: &[&VolumeClaim]) -> Vec<Change> {
    let begin = |claim: &mut VolumeClaim| {
        let own = &mut claim.replication;
        own.was_protected = own.protection.phase == Phase::Protected;
        own.protection = own.protection.enter(Phase::Promoting);
        claim.failed_move = None;
    };
    claims.iter().map(|claim| put(claim, begin)).collect()
}

/// Ends the promotion of a volume, and of those that share its standby. The return of the home needs no reason.
pub(super) fn abort(
    view: &Store,
    claim: &VolumeClaim,
    reason: Option<&str>,
    at: Time,
) -> Vec<Change> {
    let abort = |claim: &mut VolumeClaim| {
        let (own, reason) = (&mut claim.replication, reason.map(str::to_owned));
        own.protection = own.protection.enter(Phase::Unprotected);
        claim.failed_move = reason.map(|reason| Failure { reason, at });
    };
    let all = sharing(view, claim).into_iter();
    all.map(|claim| put(claim, abort)).collect()
}

/// Begins the promotion that a user asks for. An error is the reason against it.
pub(crate) fn request(view: &Store, claim: &VolumeClaim) -> Result<Vec<Change>, String> {
    let node = claim.replication.node().ok_or("it has no standby")?;
    let all = sharing(view, claim);
    if claim.replication.protection.is_promoting() {
        return Ok(Vec::new());
    }
    if !all.iter().any(|claim| standbys::is_homeless(view, claim)) {
        return Err(format!(
            "its home is not down; `wsw volume move {} {}` loses nothing",
            claim.name,
            node_name(view, &node)
        ));
    }
    if all
        .iter()
        .any(|it| it.moving.is_some() || view.is_outdated(it))
    {
        return Err("it is not ready; see `wsw volume ls --cluster`".into());
    }
    home_trouble(view, &node).map_or_else(|| Ok(begin(&all)), Err)
}

/// Begins the failovers that are due, and advances all promotions.
pub(super) fn pieces(input: Input<'_>, _: &mut Mint<'_>) -> Vec<Piece> {
    let Input { view, now, .. } = input;
    let (mut pieces, mut seen) = (Vec::new(), BTreeSet::new());
    if !super::standbys::is_due(input) {
        return pieces;
    }
    let is_concerned = |claim: &VolumeClaim| {
        let protection = claim.replication.protection;
        protection.is_promoting()
            || (protection.phase == Phase::Protected && home_trouble(view, &claim.node).is_some())
    };
    for claim in view.replicated_volumes().filter(|it| is_concerned(it)) {
        let Some(standby) = (claim.replication.standby.as_ref()).filter(|it| seen.insert(it.id))
        else {
            continue;
        };
        let all = sharing(view, claim);
        let changes = if all
            .iter()
            .any(|it| it.replication.protection.is_promoting())
        {
            advance(view, claim, standby, now)
        } else if is_protected(view, claim) {
            begin(&all)
        } else {
            Vec::new()
        };
        pieces.extend((!changes.is_empty()).then(|| piece(changes)));
    }
    pieces
}

/// Next step of a promotion. It waits for a standby that is down.
fn advance(view: &Store, first: &VolumeClaim, standby: &Standby, now: Time) -> Vec<Change> {
    let all = sharing(view, first);
    let protections = || all.iter().map(|claim| claim.replication.protection);
    let has_all = all.iter().all(|claim| claim.state == ClaimState::Confirmed);
    if view.answers(&first.node) && has_all {
        return abort(view, first, None, now);
    }
    if view.node(&standby.node).is_none() {
        return abort(view, first, Some("its standby was removed"), now);
    }
    if !protections().all(|it| it.is_promoting()) {
        return abort(view, first, Some("its standby has no whole copy"), now);
    }
    let promote = |claim: &&VolumeClaim| {
        let Phase::Expired(snapshot) = claim.replication.protection.phase else {
            return None;
        };
        let own = &claim.replication;
        let is_whole = own.has_last_changes || (own.was_protected && standby.window == Some(0));
        let promotion = Promotion {
            from: claim.node,
            epoch: claim.copy.epoch,
            at: view.by_wall_clock(now),
            snapshot: (!is_whole).then_some(snapshot),
        };
        Some(put(claim, |claim| {
            arrive(view, claim, standby.node, Some(standby.id));
            claim.replication.promotion = Some(promotion);
            claim.replication.has_last_changes = false;
        }))
    };
    let changes: Option<Vec<Change>> = all.iter().map(promote).collect();
    let with_reserved = |changes: Vec<Change>| [changes, follow(view, first, standby)].concat();
    changes.map(with_reserved).unwrap_or_default()
}

/// Gives the standby the volumes of the same tasks that are only reserved. They have no data, and would keep the tasks
/// on the old home.
fn follow(view: &Store, first: &VolumeClaim, standby: &Standby) -> Vec<Change> {
    let group = Groups::new(view).of(first);
    let reserved = (group.claims.values()).filter(|it| it.state == ClaimState::Reserved);
    let rehome = |claim: &mut VolumeClaim| {
        (claim.node, claim.state) = (standby.node, ClaimState::Unconfirmed);
    };
    reserved.map(|claim| put(claim, rehome)).collect()
}
