//! Moves of volumes: their beginning, their phases, and their end.
//!
//! Owns: the choice of a node for a drain, and the reasons to give up.
//! Invariants: all volumes of a move change their phase and their home in one entry. The home
//! changes only after every task there has terminated and the target has confirmed each copy.

use super::emit::Piece;
use super::groups::{Group, Groups, check_version};
use super::loops::Input;
use super::nodes::Table;
use super::work::Work;
use crate::volumes::{self, Mounted, node_name};
use crate::{Mint, Store};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::feature::{Feature, announced};
use wsw_api::id::{JobId, NodeId};
use wsw_api::object::Node;
use wsw_api::spec::Availability;
use wsw_api::time::{Nanos, SECOND, Time};
use wsw_api::volume::{
    CANCELLED, ClaimState, Failure, MAX_MOVES, Move, MovePhase, MoveProgress, Repository,
    StandbyProgress, VolumeClaim,
};

/// Pause before a drain tries a move again.
const RETRY_DELAY: Nanos = 30 * SECOND;

pub(super) fn put(claim: &VolumeClaim, change: impl FnOnce(&mut VolumeClaim)) -> Change {
    let mut claim = claim.clone();
    change(&mut claim);
    Change::PutVolumeClaim(Arc::new(claim))
}

pub(super) fn fail(claim: &VolumeClaim, reason: &str, at: Time) -> Change {
    let reason = reason.to_owned();
    put(claim, |claim| {
        (claim.moving, claim.failed_move) = (None, Some(Failure { reason, at }))
    })
}

impl Group<'_> {
    /// Checks what does not depend on the target. `others` is the number of volumes that are moving.
    fn check(&self, others: usize) -> Result<(), String> {
        for (name, claim) in &self.claims {
            if claim.moving.is_some() || claim.replication.protection.is_promoting() {
                return Err(format!("volume {name} is moving already"));
            }
            if claim.state != ClaimState::Confirmed || self.view.is_outdated(claim) {
                return Err(format!(
                    "volume {name} is not ready; see `wsw volume ls --cluster`"
                ));
            }
        }
        if others + self.claims.len() > MAX_MOVES {
            return Err(format!("at most {MAX_MOVES} volumes move at a time"));
        }
        if let Some(why) = home_trouble(self.view, &self.home) {
            return Err(why);
        }
        let live = (self.view.tasks_on_node(&self.home)).filter(|task| task.is_runnable());
        for task in live.filter(|task| !self.templates.contains_key(&task.service)) {
            let template = self.view.template(&task.service, task.template);
            let mut mounts = template.iter().flat_map(|own| &own.spec.container.mounts);
            if let Some((template, mount)) = template.zip(mounts.find(|mount| {
                mount.is_plain_volume() && self.claims.contains_key(mount.source.as_str())
            })) {
                let (service, name) = (&template.annotations.name, &mount.source);
                return Err(format!(
                    "service {service} uses volume {name} on its node, and would not follow it"
                ));
            }
        }
        Ok(())
    }

    /// The standby, or else the suitable node with the fewest tasks and moves to it.
    fn choose(
        &self,
        table: &Table<'_>,
        incoming: &BTreeMap<NodeId, u32>,
    ) -> Result<NodeId, String> {
        let suitable = table
            .rows
            .iter()
            .filter(|row| self.check_target(row, false).is_ok());
        let best = suitable.min_by_key(|row| {
            let load = row.active + incoming.get(&row.node.id).unwrap_or(&0);
            (self.standby_on(row.node.id).is_none(), load)
        });
        best.map(|row| row.node.id)
            .ok_or_else(|| "no suitable node".to_owned())
    }

    /// Returns the standby of all the volumes, if it is this node and has a current copy.
    fn standby_on(&self, node: NodeId) -> Option<JobId> {
        let id = self.claims.values().next()?.replication.id()?;
        let is_current = |claim: &&VolumeClaim| {
            let own = &claim.replication;
            (own.id(), own.node()) == (Some(id), Some(node))
                && matches!(
                    own.progress,
                    StandbyProgress::Current | StandbyProgress::Unfenced(_)
                )
        };
        self.claims.values().all(is_current).then_some(id)
    }

    fn begin(&self, to: NodeId, mint: &mut Mint<'_>) -> Vec<Change> {
        let moving = Move {
            id: JobId::from_bytes(mint()),
            to,
            phase: MovePhase::Copying,
            progress: MoveProgress::Sending(0),
            restore: None,
            standby: self.standby_on(to),
        };
        let begin = |claim: &mut VolumeClaim| {
            (claim.moving, claim.failed_move) = (Some(moving.clone()), None)
        };
        self.claims
            .values()
            .map(|claim| put(claim, begin))
            .collect()
    }
}

pub(super) fn home_trouble(view: &Store, node: &NodeId) -> Option<String> {
    let is_away = view.node(node).is_none() || view.is_down(node);
    is_away.then(|| format!("{} is down", node_name(view, node)))
}

/// Begins a restore, which ends a backup in progress.
pub(crate) fn restore(
    view: &Store,
    claim: &VolumeClaim,
    to: NodeId,
    source: (Repository, String),
    mint: &mut Mint<'_>,
) -> Result<Change, String> {
    home_trouble(view, &to).map_or_else(|| check_version(view, &to, Feature::VolumeClaims), Err)?;
    crate::backups::secret(view, &source.0)?;
    let is_busy = claim.moving.is_some() || claim.replication.protection.is_promoting();
    if is_busy || !claim.binds() || claim.state == ClaimState::Reserved {
        return Err("it is not ready; see `wsw volume ls --cluster`".into());
    }
    if let Some(path) = &claim.path {
        check_version(view, &to, Feature::SafeBackups)?;
        // The node itself replaces no data. But the real swarm may be using the path of a copy.
        let is_in_use = !view.allows(wsw_api::outside::Outside::Storage)
            || view.services().any(|service| {
                crate::kept::written_paths(&service.spec).any(|it| it.name() == path.source)
                    && view.running_tasks(&service.id) > 0
            });
        if is_in_use && claim.state != ClaimState::Lost && home_trouble(view, &claim.node).is_none()
        {
            return Err(format!(
                "it stands for the path {}; stop its services and move that directory away first, or use --as",
                path.source
            ));
        }
    }
    if view.moving_volumes().count() >= MAX_MOVES {
        return Err(format!("at most {MAX_MOVES} volumes move at a time"));
    }
    Ok(put(claim, |claim| {
        claim.moving = Some(Move {
            id: JobId::from_bytes(mint()),
            to,
            phase: MovePhase::Copying,
            progress: MoveProgress::Sending(0),
            restore: Some(source),
            standby: None,
        });
        claim.failed_move = None;
        claim.backups.abort("the volume is restored");
        claim.backups.key = crate::backup_keys::at_beginning(view);
    }))
}

/// Returns the volumes that move together with this one.
pub(crate) fn companions<'a>(
    view: &'a Store,
    claim: &'a VolumeClaim,
) -> impl Iterator<Item = &'a str> {
    Groups::new(view).of(claim).claims.into_keys()
}

/// Begins the move that a user asks for. An error is the reason against it.
pub(crate) fn request(
    view: &Store,
    claim: &VolumeClaim,
    (to, force): (NodeId, bool),
    mint: &mut Mint<'_>,
) -> Result<Vec<Change>, String> {
    if to == claim.node && claim.binds() {
        return Err(format!("{} is its home", node_name(view, &to)));
    }
    if let Some(path) = &claim.path {
        return Err(format!(
            "it stands for the path {}, which stays on its node",
            path.source
        ));
    }
    let (group, table) = (Groups::new(view).of(claim), Table::new(view));
    group.check(view.moving_volumes().count())?;
    let row = table.find(&to).and_then(|at| table.rows.get(at));
    group.check_target(row.ok_or_else(|| format!("node {to} not found"))?, force)?;
    Ok(group.begin(to, mint))
}

/// Ends the promotion or move of a volume, or else its backup.
pub(crate) fn cancel(view: &Store, claim: &VolumeClaim, now: Time) -> Vec<Change> {
    if claim.replication.protection.is_promoting() {
        return super::promotions::abort(view, claim, Some(CANCELLED), now);
    }
    if claim.moving.is_none() && claim.backups.running.is_some() {
        return vec![put(claim, |claim| claim.backups.abort(CANCELLED))];
    }
    let id = |claim: &VolumeClaim| claim.moving.as_ref().map(|moving| moving.id);
    let group = view.moving_volumes().filter(|other| id(other) == id(claim));
    group.map(|claim| fail(claim, CANCELLED, now)).collect()
}

/// Advances the moves in progress.
pub(super) fn pieces(input: Input<'_>, _: &mut Mint<'_>) -> Vec<Piece> {
    let Input { view, now, .. } = input;
    let mut moves: BTreeMap<JobId, Vec<(&VolumeClaim, &Move)>> = BTreeMap::new();
    for claim in view.moving_volumes() {
        if let Some(moving) = &claim.moving {
            moves.entry(moving.id).or_default().push((claim, moving));
        }
    }
    let mut uses = volumes::Uses::new(view);
    let steps = moves
        .values()
        .map(|group| step(view, group, &mut uses, now));
    steps
        .filter(|changes| !changes.is_empty())
        .map(piece)
        .collect()
}

pub(super) fn piece(changes: Vec<Change>) -> Piece {
    Piece {
        guards: Vec::new(),
        changes,
    }
}

/// Next step of the volumes of one move.
fn step(
    view: &Store,
    group: &[(&VolumeClaim, &Move)],
    uses: &mut volumes::Uses<'_>,
    now: Time,
) -> Vec<Change> {
    if let Some(reason) = group
        .iter()
        .find_map(|(claim, moving)| trouble(view, claim, moving))
    {
        return group
            .iter()
            .map(|(claim, _)| fail(claim, &reason, now))
            .collect();
    }
    let is_done = |(claim, moving): &(&VolumeClaim, &Move)| match moving.phase {
        MovePhase::Copying => moving.progress >= MoveProgress::Copied,
        // Only a restore goes on without the home.
        MovePhase::Stopping => {
            !uses.of(&claim.name).live.contains(&claim.node)
                || home_trouble(view, &claim.node).is_some()
        }
        MovePhase::Finishing => moving.progress == MoveProgress::Transferred,
    };
    if !group.iter().all(is_done) {
        return Vec::new();
    }
    let next = |(claim, moving): &(&VolumeClaim, &Move)| {
        let enter = |phase| {
            Some(Move {
                phase,
                ..(*moving).clone()
            })
        };
        put(claim, |claim| match moving.phase {
            MovePhase::Copying => claim.moving = enter(MovePhase::Stopping),
            MovePhase::Stopping => claim.moving = enter(MovePhase::Finishing),
            MovePhase::Finishing => {
                // After a restore the standby keeps its copy, as the home does.
                if moving.standby.is_none() && moving.restore.is_none() {
                    super::standbys::dismiss(view, claim);
                }
                arrive(view, claim, moving.to, moving.standby);
            }
        })
    };
    group.iter().map(next).collect()
}

/// Makes the copy that a node has received, or has kept as this standby, the current one.
pub(super) fn arrive(view: &Store, claim: &mut VolumeClaim, to: NodeId, standby: Option<JobId>) {
    let is_restore = claim.moving.as_ref().is_some_and(|it| it.restore.is_some());
    if is_restore && view.knows(Feature::SafeBackups) {
        claim.restored_over = claim.copy.epoch;
    }
    let old = std::mem::replace(&mut claim.node, to);
    claim.moved_from = Some(old).filter(|old| *old != to);
    (claim.copy, claim.state) = (claim.copy.next(), ClaimState::Confirmed);
    claim.moving = None;
    // An earlier version would never report the arrival.
    let reports = |home: &Arc<Node>| announced(&home.description) >= Feature::StrayCopies.level();
    claim.is_arriving = view.knows(Feature::StrayCopies) && view.node(&to).is_some_and(reports);
    claim.backups.abort("the volume has moved");
    claim.replication.restart(standby);
}

/// Reason to give a move up. A node that waits for its session with a new leader is none.
fn trouble(view: &Store, claim: &VolumeClaim, moving: &Move) -> Option<String> {
    if let MoveProgress::Failed(reason) = &moving.progress {
        return Some(reason.clone());
    }
    if moving.restore.is_some() {
        return home_trouble(view, &moving.to);
    }
    if claim.state != ClaimState::Confirmed {
        return Some(format!("volume {} was lost", claim.name));
    }
    let target = view.node(&moving.to);
    let is_closed = target.is_some_and(|node| node.spec.availability != Availability::Active);
    home_trouble(view, &claim.node)
        .or_else(|| home_trouble(view, &moving.to))
        .or_else(|| {
            is_closed.then(|| {
                format!(
                    "{} is not available for new tasks",
                    node_name(view, &moving.to)
                )
            })
        })
}

/// Claims of a slot that a drain is to move, and that are not moving.
fn drained<'a>(
    view: &'a Store,
    mounted: Mounted<'a>,
    slot: u32,
) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
    mounted.claims(slot).filter(move |claim| {
        let home = view.node(&claim.node);
        home.is_some_and(|home| home.spec.availability == Availability::Drain)
            && claim.state == ClaimState::Confirmed
            && claim.moving.is_none()
    })
}

fn retry_at(claim: &VolumeClaim) -> Option<Time> {
    (claim.failed_move.as_ref()).map(|failed| failed.at.after(RETRY_DELAY))
}

/// Begins the moves that drains call for. `scope` as in [`super::claims::pieces`].
pub(super) fn drain_pieces(input: Input<'_>, mint: &mut Mint<'_>) -> Vec<Piece> {
    let Input {
        view, scope, now, ..
    } = input;
    let table = LazyCell::new(|| Table::new(view));
    let mut groups = Groups::new(view);
    let (mut pieces, mut seen) = (Vec::new(), BTreeSet::new());
    let mut incoming: BTreeMap<NodeId, u32> = BTreeMap::new();
    for moving in view
        .moving_volumes()
        .filter_map(|claim| claim.moving.as_ref())
    {
        *incoming.entry(moving.to).or_default() += 1;
    }
    let mut moving = view.moving_volumes().count();
    for (id, slots) in scope {
        let service = view.service(id).filter(|service| !service.pending_delete);
        let mounted = service.and_then(|service| Mounted::of_service(view, service));
        let Some(mounted) = mounted.filter(|mounted| mounted.moves_on_drain()) else {
            continue;
        };
        let slots = slots.cloned().unwrap_or_else(|| mounted.slots());
        for claim in slots
            .into_iter()
            .flat_map(|slot| drained(view, mounted, slot))
        {
            // The end of another move brings the next turn.
            if moving >= MAX_MOVES
                || seen.contains(claim.name.as_str())
                || retry_at(claim).is_some_and(|at| at > now)
            {
                continue;
            }
            let group = groups.of(claim);
            seen.extend(group.claims.keys().copied());
            match group
                .check(moving)
                .and_then(|()| group.choose(&table, &incoming))
            {
                Ok(to) => {
                    moving += group.claims.len();
                    *incoming.entry(to).or_default() += 1;
                    pieces.push(piece(group.begin(to, mint)));
                }
                Err(why)
                    if claim
                        .failed_move
                        .as_ref()
                        .is_some_and(|last| last.reason == why) => {}
                Err(why) => pieces.push(piece(vec![fail(claim, &why, now)])),
            }
        }
    }
    pieces
}

/// Time at which a drain tries a failed move of the service's volumes again.
pub(super) fn next_try(work: &Work<'_>) -> Option<Time> {
    let (view, mounted, now) = (work.view, work.mounted?, work.now);
    if !mounted.moves_on_drain() {
        return None;
    }
    let claims = mounted
        .slots()
        .into_iter()
        .flat_map(|slot| drained(view, mounted, slot));
    let times = claims.filter_map(|claim| retry_at(claim));
    times
        .map(|at| if at > now { at } else { now.after(RETRY_DELAY) })
        .min()
}
