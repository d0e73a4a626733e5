//! Generic resources of a node: the free ones, and their assignment to tasks.
//!
//! Owns: claims, and the check that a claim is still valid (SwarmKit's `genericresource`). A task
//! reserves a number of a kind; on a node with named resources it gets the first free names, in the
//! node's order.
//! Invariant: nothing is assigned twice, and never more than the node reports.

use crate::Store;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::generic::{GenericReservation, GenericResource};
use wsw_api::object::Node;

/// Resources assigned to a task.
pub(super) type Claim = Arc<[GenericResource]>;

/// Free resources of one kind.
#[derive(Debug, Clone)]
enum Remainder<'a> {
    Number(u64),
    Names(Vec<&'a str>),
}

/// Free resources of a node, by kind.
#[derive(Debug, Clone, Default)]
pub(super) struct Free<'a>(BTreeMap<&'a str, Remainder<'a>>);

impl<'a> Free<'a> {
    /// All resources that the node reports.
    pub(super) fn all(node: &'a Node) -> Self {
        let mut free = Self::default();
        for resource in &node.description.generic {
            match resource {
                GenericResource::Discrete { kind, value } => {
                    free.0.insert(kind, Remainder::Number(*value));
                }
                GenericResource::Named { kind, name } => match free
                    .0
                    .entry(kind)
                    .or_insert_with(|| Remainder::Names(Vec::new()))
                {
                    Remainder::Names(names) => names.push(name),
                    // The daemon refuses both for one kind; the first one counts.
                    Remainder::Number(_) => {}
                },
            }
        }
        free
    }

    /// Resources that are not assigned to live tasks of the node.
    pub(super) fn on(view: &'a Store, node: &'a Node) -> Self {
        let mut free = Self::all(node);
        if view.load(&node.id).claiming > 0 {
            let live = view
                .tasks_on_node(&node.id)
                .filter(|task| task.is_placed() && task.status.state.is_live());
            live.filter_map(|task| task.claims.as_ref())
                .for_each(|claim| _ = free.take(claim));
        }
        free
    }

    /// Subtracts an assigned claim. Returns false, and subtracts what is available, if the node no
    /// longer has all of it.
    pub(super) fn take(&mut self, claim: &[GenericResource]) -> bool {
        let mut whole = true;
        for resource in claim {
            whole &= match (resource, self.0.get_mut(resource.kind())) {
                (GenericResource::Discrete { value, .. }, Some(Remainder::Number(left))) => {
                    let enough = *value <= *left;
                    *left = left.saturating_sub(*value);
                    enough
                }
                (GenericResource::Named { name, .. }, Some(Remainder::Names(names))) => {
                    let before = names.len();
                    names.retain(|free| free != name);
                    names.len() < before
                }
                _ => false,
            };
        }
        whole
    }

    /// True if the reservation fits.
    pub(super) fn has(&self, wants: &[GenericReservation]) -> bool {
        wants.iter().all(|want| {
            // A kind may be reserved twice: both count.
            let wanted = wants
                .iter()
                .filter(|other| other.kind == want.kind)
                .map(|other| other.value)
                .fold(0, u64::saturating_add);
            match self.0.get(want.kind.as_str()) {
                Some(Remainder::Number(left)) => wanted <= *left,
                Some(Remainder::Names(names)) => {
                    wanted <= u64::try_from(names.len()).unwrap_or(u64::MAX)
                }
                None => wanted == 0,
            }
        })
    }

    /// Assigns resources for a reservation; none if it does not fit or is empty.
    pub(super) fn claim(&mut self, wants: &[GenericReservation]) -> Option<Claim> {
        if wants.is_empty() || !self.has(wants) {
            return None;
        }
        let mut claim = Vec::new();
        for GenericReservation { kind, value } in wants.iter().filter(|want| want.value > 0) {
            match self.0.get_mut(kind.as_str()) {
                Some(Remainder::Number(left)) => {
                    *left = left.saturating_sub(*value);
                    claim.push(GenericResource::Discrete {
                        kind: kind.clone(),
                        value: *value,
                    });
                }
                Some(Remainder::Names(names)) => {
                    let count = usize::try_from(*value)
                        .unwrap_or(usize::MAX)
                        .min(names.len());
                    claim.extend(names.drain(..count).map(|name| GenericResource::Named {
                        kind: kind.clone(),
                        name: name.to_owned(),
                    }));
                }
                None => {}
            }
        }
        (!claim.is_empty()).then(|| claim.into())
    }
}
