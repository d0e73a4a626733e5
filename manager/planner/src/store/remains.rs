//! Names that are not free although their object or owner is gone, because backups, images and the caches of
//! builds are kept by these names.
//!
//! Invariant: `apply` records them by itself, so no way to remove something can forget it.

use super::{ChangeSet, Store};
use crate::kept::{is_named_by_release, split_adopted};
use imbl::OrdMap;
use wsw_api::access::{Kind, Name, Remains, stack_of};
use wsw_api::feature::Feature;
use wsw_api::host_labels;
use wsw_api::object::Service;
use wsw_api::volume::VolumeClaim;

/// Records in every manager's memory. Beyond them, only the repository and the nodes know what is left.
const MAX_REMAINS: usize = 100_000;

impl Store {
    /// Volumes and images, and with [`Kind::Any`] the stacks whose grants were removed.
    pub fn remains(&self) -> &OrdMap<Name, Remains> {
        &self.remains
    }

    /// Returns a number that tells a stack from earlier ones with its name.
    pub fn generation(&self, stack: &str) -> u64 {
        let ended = self.remains.get(&Name::new(Kind::Any, stack));
        ended.map_or(0, |it| it.index)
    }

    fn leave(&mut self, name: Name, heir: Option<&str>) {
        // The values of a store end with it.
        let has_remains = name.kind != Kind::Store;
        // Only administrators end a stack, and its generation has to change.
        let has_room = name.kind == Kind::Any || self.remains.len() < MAX_REMAINS;
        if has_remains && has_room && self.knows(Feature::Owners) {
            let (heir, index) = (heir.map(str::to_owned), self.index);
            let remains = Remains {
                heir,
                index,
                has_untagged: false,
            };
            self.remains.insert(name, remains);
        }
    }

    /// Keeps the name of a deleted volume that has backups.
    pub(super) fn leave_backups(&mut self, claim: &VolumeClaim) {
        let (name, backups) = (Name::new(Kind::Volume, &*claim.name), &claim.backups);
        // A backup may fail after it has made its snapshot.
        let has_any =
            backups.last.is_some() || backups.running.is_some() || backups.failure.is_some();
        // Without tags, only this record says that the snapshots are its owner's.
        let is_untagged = (backups.last.as_ref()).is_some_and(|(_, it)| it.owner.is_none());
        let owner = self.owner(&name).map(str::to_owned);
        if is_untagged || (has_any && owner.is_none()) {
            self.leave(name.clone(), owner.as_deref());
            if let Some(remains) = self.remains.get_mut(&name) {
                remains.has_untagged = owner.is_some();
            }
        }
    }

    /// Keeps the names of the images that an administrator has built for the stack of a removed service, and those
    /// of the anonymous volumes that it has adopted.
    pub(super) fn leave_names(&mut self, service: &Service) {
        let Some(stack) = stack_of(&service.spec.annotations.labels) else {
            return;
        };
        let images = host_labels::images(&service.spec.task.container);
        let images = images.iter().map(|it| Name::of_image(it));
        let mounts = service.spec.task.container.mounts.iter();
        // A stack with grants owns such volumes already, and its users could write any name here.
        let is_trusted = self.guarded(Some(stack)).is_none();
        let named = mounts.filter(|it| is_trusted && is_named_by_release(it));
        let adopted = named.flat_map(|mount| {
            let first = split_adopted(&mount.source);
            std::iter::successors(first, |(_, others)| split_adopted(others))
        });
        let volumes = adopted.map(|(own, _)| Name::new(Kind::Volume, own));
        for name in images.filter(|it| it.has_prefix(stack)).chain(volumes) {
            if self.owner(&name).is_none() && !self.remains.contains_key(&name) {
                self.leave(name, Some(stack));
            }
        }
    }

    /// Gives names to stacks, or takes them away.
    pub(super) fn set_owners(&mut self, rows: &[(Name, Option<String>)], touched: &mut ChangeSet) {
        touched.owners = true;
        for (name, owner) in rows {
            if let Some(stack) = owner {
                self.remains.remove(name);
                self.owners.insert(name.clone(), stack.clone());
            } else if let Some(earlier) = self.owners.remove(name) {
                self.leave(name.clone(), Some(&earlier));
            }
        }
    }

    /// Takes all names from a stack. A later stack with its name is another one, and inherits nothing.
    pub(super) fn end_stack(&mut self, stack: &str) {
        let owned = self.owners.iter().filter(|(_, owner)| *owner == stack);
        let promised = (self.remains.iter()).filter(|(_, it)| it.heir.as_deref() == Some(stack));
        let names = (owned.map(|it| it.0.clone())).chain(promised.map(|it| it.0.clone()));
        for name in Vec::from_iter(names) {
            self.owners.remove(&name);
            self.leave(name, None);
        }
        self.leave(Name::new(Kind::Any, stack), None);
    }
}
