//! The stacks whose releases a round looks at, so that its cost does not grow with those that rest.
//!
//! Invariant: a release that waits for anything but a time is looked at in every round.

use super::Due;
use crate::Store;
use crate::plan::Dirty;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::access::stack_of;
use wsw_api::time::Time;

#[derive(Debug, Clone, Default)]
pub(crate) struct Stacks {
    pub marked: BTreeSet<String>,
    wakes: BTreeMap<String, Time>,
}

impl Stacks {
    /// Takes the stacks that are marked or due, and those of the dirty services.
    pub fn take(&mut self, view: &Store, dirty: &Dirty, now: Time) -> BTreeSet<String> {
        let mut stacks = std::mem::take(&mut self.marked);
        let mut is_any = dirty.all;
        for id in dirty.services.iter().chain(dirty.slots.keys()) {
            match view.service(id) {
                Some(it) => stacks.extend(stack_of(&it.spec.annotations.labels).map(str::to_owned)),
                None => is_any = true,
            }
        }
        if is_any {
            stacks.extend(view.releases().map(|it| it.head.stack.clone()));
        }
        let is_due = |(_, at): &(&String, &Time)| **at <= now || !dirty.nodes.is_empty();
        stacks.extend(self.wakes.iter().filter(is_due).map(|(it, _)| it.clone()));
        stacks
    }

    /// Records what a stack waits for.
    pub fn note(&mut self, stack: &str, due: &Due) {
        match due.wake {
            Some(at) => self.wakes.insert(stack.to_owned(), at),
            None => self.wakes.remove(stack),
        };
        self.marked.extend(due.is_busy.then(|| stack.to_owned()));
    }

    pub fn wake_now(&mut self, stack: String) {
        self.wakes.insert(stack, Time(0));
    }

    pub fn next_wake(&self) -> Option<Time> {
        self.wakes.values().min().copied()
    }
}
