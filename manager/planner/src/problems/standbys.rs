//! Problems of standbys, and the news of a failover.

use super::Problem;
use crate::plan::protection;
use crate::volumes::node_name;
use crate::{Store, standbys, volumes};
use wsw_api::problem::{Kind, Object};
use wsw_api::time::HOUR;
use wsw_api::volume::{ClaimState, StandbyProgress, VolumeClaim};

pub(super) fn problems(view: &Store) -> Vec<Problem> {
    let mut uses = volumes::Uses::new(view);
    let mut all = Vec::from_iter(view.volume_claims().filter_map(|it| failed_over(view, it)));
    for claim in view.replicated_volumes() {
        if let Some(mut found) = of_standby(view, claim) {
            found.services.extend(&uses.of(&claim.name).services);
            all.push(found);
        }
    }
    all
}

/// Without its home a volume has a greater problem.
fn of_standby(view: &Store, claim: &VolumeClaim) -> Option<Problem> {
    if standbys::is_homeless(view, claim) {
        return None;
    }
    let (own, subject) = (&claim.replication, Object::Standby.with(&claim.name));
    let (kind, reason) = match (own.node(), standbys::behind(view, claim)) {
        (None, _) => (Kind::NoStandby, own.obstacle.clone()?),
        (_, Some(reason)) => (Kind::StandbyBehind, reason),
        _ => (Kind::Unprotected, protection::unprotected(view, claim)?),
    };
    let mut found = Problem::new(subject, kind, reason);
    found.cause = own.node().map(|node| Object::Node.with(node));
    // A large volume takes its time.
    if kind == Kind::Unprotected
        && own.obstacle.is_none()
        && own.progress == StandbyProgress::Copying
    {
        found.delay = Some(HOUR);
    }
    let advice = "Remove the cause, and the standby catches up by itself. See its state";
    Some(found.fixed_by(advice, "wsw volume ls --cluster"))
}

/// Lasts as long as the old home has the copy that may have the lost writes.
fn failed_over(view: &Store, claim: &VolumeClaim) -> Option<Problem> {
    let last = claim.replication.promotion.as_ref()?;
    let mut copies = view.strays_of(&claim.name);
    let copy = copies.find(|(node, it)| *node == last.from && it.stamp.epoch == last.epoch);
    let is_away = claim.moved_from == Some(last.from) && view.node(&last.from).is_some();
    if copy.is_none() && !is_away {
        return None;
    }
    let (from, at) = (node_name(view, &last.from), last.at.utc());
    let reason = match last.snapshot {
        Some(since) => format!(
            "it left {from} at {at}, without the writes after {}",
            since.utc()
        ),
        None => format!("it left {from} at {at}, with all commits"),
    };
    let found = Problem {
        figures: reason.clone(),
        ..Problem::new(Object::Volume.with(&claim.name), Kind::FailedOver, reason)
    };
    Some(match copy {
        _ if claim.state == ClaimState::Lost => found.fixed_by(
            format!("Keep the old copy on {from}: the new home has lost the volume. See its copies"),
            "wsw volume ls --cluster",
        ),
        Some((_, copy)) => found.fixed_by(
            format!("Check that the volume has all earlier data, and take what you need from the old copy. Then remove it, on {from}"),
            format!(
                "wsw volume rm {}",
                copy.aside.as_ref().unwrap_or(&claim.name)
            ),
        ),
        None => found.fixed_by(
            format!("Start {from}, which has the old copy. If it is gone for good, demote it if it is a manager, and remove it"),
            format!("wsw node rm {}", last.from),
        ),
    })
}
