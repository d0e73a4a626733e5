//! Images from which containers are being created, which no removal may take.
//!
//! Owns: the order of a creation and a removal that happen at the same time. A container uses its
//! image only once it exists; until then its claim takes its place.
//! Invariants: a claimed image stays in the index, and one whose removal has begun cannot be claimed.
//! A claim that is released during a removal counts until the removal has finished, because the
//! removal's list of images in use may be older than the container.
//! Never: outlasts the process.

use super::Images;
use crate::index::{ImageUser, Index};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::runtime::{Error, Result};

/// Stands for the id of a container that does not exist yet, in refusals.
const NEW_CONTAINER: &str = "(new)";

#[derive(Debug, Default)]
struct Table {
    /// Number of claims of each image, by digest.
    claimed: BTreeMap<String, usize>,
    /// Images with a claim that was released during a removal.
    released: BTreeSet<String>,
    /// Images that the removals in progress take.
    removed: BTreeSet<String>,
    /// Number of removals in progress.
    removals: usize,
}

/// See the module's documentation. Clones refer to the same claims.
#[derive(Debug, Clone, Default)]
pub(super) struct Claims(Arc<Mutex<Table>>);

/// Image that stays on this node until this value is dropped.
#[derive(Debug)]
pub struct ClaimedImage {
    claims: Claims,
    digest: String,
}

/// Removal in progress. It ends when this value is dropped, after the index is written.
#[derive(Debug)]
pub(super) struct Removal {
    claims: Claims,
    taken: Vec<String>,
}

impl Claims {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }

    /// Claims an image; none if a removal takes it at this moment.
    fn add(&self, digest: String) -> Option<ClaimedImage> {
        let mut table = self.lock();
        if table.removed.contains(&digest) {
            return None;
        }
        let count = table.claimed.entry(digest.clone()).or_default();
        *count += 1;
        drop(table);
        Some(ClaimedImage {
            claims: self.clone(),
            digest,
        })
    }

    /// Begins a removal. The images in use are listed afterwards.
    pub(super) fn begin_removal(&self) -> Removal {
        self.lock().removals += 1;
        Removal {
            claims: self.clone(),
            taken: Vec::new(),
        }
    }
}

impl ClaimedImage {
    /// Returns the image's digest.
    pub fn digest(&self) -> &str {
        &self.digest
    }
}

impl Drop for ClaimedImage {
    fn drop(&mut self) {
        let mut table = self.claims.lock();
        let left = table.claimed.remove(&self.digest).unwrap_or_default();
        if left > 1 {
            table.claimed.insert(self.digest.clone(), left - 1);
        }
        if table.removals > 0 {
            table.released.insert(self.digest.clone());
        }
    }
}

impl Removal {
    /// Removes images from the index. `remove` gets `in_use` with the claimed images added.
    pub(super) fn choose<T>(
        &mut self,
        index: &mut Index,
        mut in_use: BTreeMap<String, ImageUser>,
        remove: impl FnOnce(&mut Index, &BTreeMap<String, ImageUser>) -> Result<T>,
    ) -> Result<T> {
        let before = index.list();
        // Held until the images are marked: none is claimed in between.
        let mut table = self.claims.lock();
        for digest in table.claimed.keys().chain(&table.released) {
            let user = in_use.entry(digest.clone());
            user.or_insert_with(|| ImageUser {
                container: NEW_CONTAINER.to_owned(),
                is_running: true,
            });
        }
        let done = remove(index, &in_use)?;
        let gone = before
            .into_iter()
            .map(|image| image.digest)
            .filter(|digest| index.image(digest).is_none());
        self.taken = gone.collect();
        table.removed.extend(self.taken.iter().cloned());
        Ok(done)
    }
}

impl Drop for Removal {
    fn drop(&mut self) {
        let mut table = self.claims.lock();
        for digest in &self.taken {
            table.removed.remove(digest);
        }
        table.removals = table.removals.saturating_sub(1);
        if table.removals == 0 {
            table.released.clear();
        }
    }
}

impl Images {
    /// Finds the image of a new container. It stays on this node until the result is dropped, which
    /// must not happen before the container counts as its user.
    pub fn claim(&self, reference: &str) -> wsw_api::Result<ClaimedImage> {
        let missing = || Error::NoSuchImage(reference.to_owned());
        let digest = self.find(reference)?.digest;
        let claimed = self.claims.add(digest).ok_or_else(missing)?;
        // A removal may have finished just before the claim.
        let image = self.snapshot().image(&claimed.digest);
        image.ok_or_else(missing)?;
        Ok(claimed)
    }
}
