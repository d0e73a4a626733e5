//! Slots that an update has yet to finish, as the last plan left them.
//!
//! The agenda keeps them between plans, so that a step of a large update looks only at the slots
//! that have changed and at those that come next.
//! Invariant: planning the whole service gives the same steps, and builds the backlog anew.

use imbl::{OrdMap, OrdSet};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::id::NodeId;
use wsw_api::time::Time;

/// Order in which outdated slots are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Turn {
    /// Replacing it costs no capacity.
    Idle,
    Serving,
    /// Its node cannot fetch the image, and the update goes on all the same.
    Stuck,
}

/// See the module's documentation. A clone shares the memory of the original.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Slots that differ from the spec.
    pub(super) outdated: OrdSet<(Turn, u32)>,
    /// Slots that use the budget, with the end of their delay once it has begun.
    pub(super) busy: OrdMap<u32, Option<Time>>,
    /// Slots for which the last plan had steps.
    pub(super) changed: BTreeSet<u32>,
    /// Nodes that the slots of a global service stand for, in ascending order.
    pub(super) homes: Arc<[NodeId]>,
    /// Time at which the update proceeds without an event.
    pub(crate) wake: Option<Time>,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.outdated.is_empty() && self.busy.is_empty()
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.busy.remove(&slot);
        for turn in [Turn::Idle, Turn::Serving, Turn::Stuck] {
            self.outdated.remove(&(turn, slot));
        }
    }

    /// Slots whose progress may differ by now, although no task has reported anything.
    pub(super) fn due(&self, now: Time) -> impl Iterator<Item = u32> + '_ {
        let rested = (self.busy.iter()).filter(move |(_, until)| until.is_some_and(|at| at <= now));
        rested.map(|(slot, _)| slot).chain(&self.changed).copied()
    }

    /// Slots that fit the budget beside the busy ones; all for a parallelism of 0.
    pub(super) fn next(&self, parallelism: u64) -> BTreeSet<u32> {
        let free = match usize::try_from(parallelism) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(parallelism) => parallelism.saturating_sub(self.busy.len()),
        };
        let slots = self.outdated.iter().map(|(_, slot)| *slot);
        slots.take(free).collect()
    }
}
