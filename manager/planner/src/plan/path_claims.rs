//! The claims of paths, by which the swarm's backup has them.
//!
//! Invariant: the name of such a claim is random, so that no user can take it first and get its snapshots.

use super::emit::Piece;
use super::groups::check_version;
use super::loops::Input;
use super::moves::piece;
use crate::{Mint, backups};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::TaskState;
use wsw_api::entry::Change;
use wsw_api::feature::Feature;
use wsw_api::id::VolumeId;
use wsw_api::object::Service;
use wsw_api::volume::{ClaimState, ClaimedPath, MAX_CLAIMS, VolumeClaim};

/// Characters of a path's last component in the name of its claim.
const NAME_CHARACTERS: usize = 24;
/// Changes in one plan. The next sweep makes the rest.
const MAX_CHANGES: usize = 100;

fn claim(path: ClaimedPath, mint: &mut Mint<'_>) -> Change {
    let id = VolumeId::from_bytes(mint());
    let last = path.source.rsplit('/').next().unwrap_or_default().chars();
    let word = String::from_iter(
        last.filter(char::is_ascii_alphanumeric)
            .take(NAME_CHARACTERS),
    );
    let name = format!("path.{word}-{:.12}", id.to_string());
    let first = VolumeClaim::new(name, id, path.pinned, ClaimState::Confirmed);
    let path = Some(Box::new(path));
    Change::PutVolumeClaim(Arc::new(VolumeClaim { path, ..first }))
}

/// Claims the paths on which tasks have run. A sweep ends the claims that no service needs, unless they have snapshots.
pub(super) fn pieces(input: Input<'_>, mint: &mut Mint<'_>) -> Vec<Piece> {
    let Input {
        view, dirty, scope, ..
    } = input;
    let services = scope.keys().filter_map(|id| view.service(id));
    let has_run = |service: &Service, path: &ClaimedPath| {
        let mut tasks = view.tasks_of_service(&service.id);
        let is_done = |state| matches!(state, TaskState::Running | TaskState::Complete);
        tasks.any(|it| {
            it.node == Some(path.pinned)
                && it.template == service.template
                && is_done(it.status.state)
        })
    };
    let wanted = services.flat_map(|service| {
        let paths = backups::saved_paths(view, service).into_iter();
        paths.map(move |path| (has_run(service, &path), path))
    });
    let wanted = BTreeSet::from_iter(wanted);
    if wanted.is_empty() && !dirty.all {
        return Vec::new();
    }

    let known = Vec::from_iter(
        view.volume_claims()
            .filter_map(|it| Some((it, it.path.as_deref()?))),
    );
    let is_new = |path: &ClaimedPath| {
        known.iter().all(|(_, own)| *own != path)
            && check_version(view, &path.pinned, Feature::SafeBackups).is_ok()
            && view.volume_claims().len() < MAX_CLAIMS
    };
    let is_unused = |path: &ClaimedPath| dirty.all && wanted.iter().all(|(_, own)| own != path);
    let is_idle = |claim: &VolumeClaim| claim.moving.is_none() && claim.backups.last.is_none();
    let ended = known
        .iter()
        .filter(|(claim, path)| is_unused(path) && is_idle(claim));
    let ended = ended.map(|(claim, _)| Change::RemoveVolumeClaim(claim.name.clone()));
    let new = wanted
        .iter()
        .filter(|(has_run, path)| *has_run && is_new(path));
    let new = new.map(|(_, path)| claim(path.clone(), mint));
    let changes = Vec::from_iter(ended.chain(new).take(MAX_CHANGES));
    Vec::from_iter((!changes.is_empty()).then(|| piece(changes)))
}
