//! The loops that run before the services are orchestrated, as one ordered list. A new kind of object adds
//! a row.
//!
//! Invariant: a plan with changes of a loop has no others. The services are planned at once afterwards, with
//! their new specs, claims and addresses; a rollback in the same plan would write the same service.
//! Never: releases. Each of their steps needs the state after the one before, so `Draft` takes them on its
//! copy before it plans.

use super::work::Work;
use super::{
    Dirty, Piece, backups, claims, cron, moves, networks, path_claims, promotions, rollover,
    standbys,
};
use crate::{Mint, Store, floating};
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::entry::Change;
use wsw_api::id::ServiceId;
use wsw_api::time::Time;

/// The services to check, each with its slots unless all are concerned.
pub(super) type Scope<'a> = BTreeMap<ServiceId, Option<&'a BTreeSet<u32>>>;

/// What a loop decides on.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) view: &'a Store,
    pub(super) dirty: &'a Dirty,
    pub(super) scope: &'a Scope<'a>,
    pub(super) now: Time,
}

/// The loops with which one may share a plan.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shares {
    None,
    /// Only those that follow it in the list.
    Later,
    All,
}

struct Loop {
    shares: Shares,
    changes: fn(Input<'_>, &mut Mint<'_>) -> Vec<Piece>,
    /// Time at which it has to check a service again without an event.
    wake: fn(&Work<'_>) -> Option<Time>,
}

#[rustfmt::skip]
const LOOPS: [Loop; 12] = [
    // First, because no mark of a service would bring it back after it had to wait.
    Loop { shares: Shares::All,   changes: holders,             wake: |_| None },
    // Another change of a job in the same plan would count as later than its run.
    Loop { shares: Shares::None,  changes: cron::pieces,        wake: cron::wake },
    Loop { shares: Shares::All,   changes: networks::pieces,    wake: |_| None },
    Loop { shares: Shares::All,   changes: claims::pieces,      wake: |_| None },
    Loop { shares: Shares::All,   changes: path_claims::pieces, wake: |_| None },
    Loop { shares: Shares::All,   changes: moves::pieces,       wake: |_| None },
    Loop { shares: Shares::All,   changes: moves::drain_pieces, wake: moves::next_try },
    // These four write whole claims, as the four before them do.
    Loop { shares: Shares::None,  changes: claims::anonymous,   wake: |_| None },
    Loop { shares: Shares::Later, changes: promotions::pieces,  wake: |_| None },
    Loop { shares: Shares::Later, changes: standbys::pieces,    wake: standbys::next_check },
    Loop { shares: Shares::Later, changes: backups::pieces,     wake: backups::next_check },
    Loop { shares: Shares::All,   changes: rollover::pieces,    wake: |_| None },
];

fn holders(
    Input {
        view, dirty, now, ..
    }: Input<'_>,
    _: &mut Mint<'_>,
) -> Vec<Piece> {
    let is_due = dirty.all || dirty.holders || dirty.payloads || !dirty.nodes.is_empty();
    let rows = is_due.then(|| floating::changes(view, now));
    let piece = |rows| Piece {
        guards: Vec::new(),
        changes: vec![Change::SetHolders(rows)],
    };
    Vec::from_iter(rows.filter(|rows| !rows.is_empty()).map(piece))
}

/// Returns the changes of the loops. One that has to wait for another runs in the next plan.
pub(super) fn changes(input: Input<'_>, mint: &mut Mint<'_>) -> Vec<Piece> {
    let mut pieces = Vec::new();
    for row in &LOOPS {
        if pieces.is_empty() || row.shares == Shares::All {
            pieces.extend((row.changes)(input, mint));
            if row.shares == Shares::None && !pieces.is_empty() {
                break;
            }
        }
    }
    pieces
}

/// Returns the first time at which a loop has to check a service again.
pub(super) fn wake(work: &Work<'_>) -> Option<Time> {
    LOOPS.iter().filter_map(|row| (row.wake)(work)).min()
}
