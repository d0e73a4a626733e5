//! Removal of unused images: `docker image prune`, and the periodic removal of images that were
//! pulled only for tasks.
//!
//! Invariants: an image that a task runs is never removed, whatever the filters say. The periodic
//! removal writes to the disk only if there is something to remove.

use super::Images;
use crate::index::{ImageUser, Index};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::Time;
use wsw_api::image::{Image, ImageRemoval, Prune};
use wsw_api::reference::Reference;
use wsw_api::time::Nanos;
use wsw_archive::files;

/// True if the filters select an image.
fn wants(prune: &Prune, image: &Image) -> bool {
    let has = |wanted: &String| match wanted.split_once('=') {
        Some((name, value)) => image.labels.get(name).is_some_and(|found| found == value),
        None => image.labels.contains_key(wanted),
    };
    (prune.all || image.tags.is_empty())
        && prune
            .until
            .is_none_or(|until| image.created.is_none_or(|created| created < until))
        && prune.labels.iter().all(has)
        && !prune.not_labels.iter().any(has)
}

/// Last use of each image without a tag, as the periodic removal found it.
///
/// Kept in memory only: after a start of the daemon, an image counts as used when it is first found.
#[derive(Debug, Default)]
pub(super) struct LastUses(Mutex<BTreeMap<String, Time>>);

impl LastUses {
    /// Records the images that are in use now; returns those that have been unused for
    /// `period`.
    fn unused(
        &self,
        images: &[Image],
        in_use: &BTreeSet<String>,
        now: Time,
        period: Nanos,
    ) -> BTreeSet<String> {
        let mut uses = self.0.lock();
        let untagged: BTreeSet<&String> = images
            .iter()
            .filter(|image| image.tags.is_empty())
            .map(|image| &image.digest)
            .collect();
        uses.retain(|digest, _| untagged.contains(digest));
        for digest in untagged {
            let last = uses.entry(digest.clone()).or_insert(now);
            if in_use.contains(digest) {
                *last = now;
            }
        }
        uses.iter()
            .filter(|(_, last)| last.after(period) <= now)
            .map(|(digest, _)| digest.clone())
            .collect()
    }
}

impl Images {
    /// Removes the selected images, and the spare tags of those in use. Returns the removed names and
    /// ids, and the number of freed bytes.
    pub async fn prune(
        &self,
        prune: Prune,
        in_use: impl FnOnce() -> BTreeMap<String, ImageUser>,
    ) -> wsw_api::Result<(Vec<ImageRemoval>, u64)> {
        let mut removal = self.claims.begin_removal();
        let in_use = in_use();
        let used_digests: BTreeSet<String> = in_use.keys().cloned().collect();
        let references = prune.used_names.iter();
        let references = references.filter_map(|name| Reference::parse(name).ok());
        let used_tags: BTreeSet<String> = references.map(|name| name.tagged()).collect();
        let before = self.size();
        let changed = self.change(move |index| {
            let done = removal.choose(index, in_use, |index, in_use| {
                let unwanted =
                    |image: &Image| !in_use.contains_key(&image.digest) && wants(&prune, image);
                let mut done = delete(index, unwanted);
                // The name by which a new container has claimed an image is unknown.
                for digest in &used_digests {
                    if index.image(digest).is_some_and(|it| wants(&prune, &it)) {
                        done.extend(index.untag_spare(digest, &used_tags));
                    }
                }
                Ok(done)
            })?;
            Ok((done, removal))
        });
        let (done, _removal) = changed.await?;
        Ok((done, before.saturating_sub(self.size())))
    }

    /// Total size of all blobs, each counted once.
    pub fn size(&self) -> u64 {
        let index = self.snapshot();
        let size =
            |blob: &&str| std::fs::metadata(self.blobs().path(blob)).map_or(0, |data| data.len());
        index.blobs().iter().map(size).sum()
    }

    /// Disk space of all blobs and unpacked layers, with those of the build cache.
    pub async fn disk_usage(&self) -> u64 {
        let inner = self.inner.clone();
        let measure =
            move || inner.snapshots.size() + wsw_archive::space::used_by(&inner.root.join("blobs"));
        files::blocking(measure).await.unwrap_or_default()
    }

    /// Stored size of each layer of an image.
    pub async fn layer_sizes(&self) -> BTreeMap<String, u64> {
        let (images, blobs) = (self.list(), self.blobs().clone());
        let sizes = files::blocking(move || {
            let layers: BTreeSet<String> =
                images.into_iter().flat_map(|image| image.layers).collect();
            let size = |layer: String| {
                let status = std::fs::metadata(blobs.path(&layer)).ok()?;
                Some((layer, status.len()))
            };
            layers.into_iter().filter_map(size).collect()
        });
        sizes.await.unwrap_or_default()
    }

    /// Removes images without a tag that neither a task of this node (`running`) nor a service
    /// (`named`) uses, `period` after their last use, and expired partial downloads. Returns
    /// the number of removed images.
    pub async fn collect(
        &self,
        running: impl FnOnce() -> BTreeSet<String>,
        named: Vec<String>,
        now: Time,
        period: Nanos,
    ) -> wsw_api::Result<usize> {
        self.downloads.expire();
        let mut removal = self.claims.begin_removal();
        let index = self.snapshot();
        let in_use = named
            .iter()
            .filter_map(|name| index.content(name).ok())
            .chain(running())
            .collect::<BTreeSet<_>>();
        let is_kept = |digest: &String| {
            in_use.contains(digest) || index.image(digest).is_some_and(|it| !it.tags.is_empty())
        };
        let in_use = &in_use | &index.companions(is_kept);
        let unused = self.last_uses.unused(&index.list(), &in_use, now, period);
        if unused.is_empty() {
            return Ok(0);
        }
        let changed = self.change(move |index| {
            let gone = removal.choose(index, BTreeMap::new(), |index, claimed| {
                // An image may have been tagged meanwhile.
                let unwanted = |image: &Image| {
                    image.tags.is_empty()
                        && unused.contains(&image.digest)
                        && !claimed.contains_key(&image.digest)
                };
                let done = delete(index, unwanted).into_iter();
                let images = done.filter(|step| matches!(step, ImageRemoval::Deleted(_)));
                Ok(images.count())
            })?;
            Ok((gone, removal))
        });
        let (gone, _removal) = changed.await?;
        Ok(gone)
    }
}

/// Removes the selected images from the index.
fn delete(index: &mut Index, unwanted: impl Fn(&Image) -> bool) -> Vec<ImageRemoval> {
    let images = index.list().into_iter().filter(unwanted);
    let digests: BTreeSet<String> = images.map(|image| image.digest).collect();
    let digests = &digests - &index.companions(|image| !digests.contains(image));
    let steps = digests.iter().flat_map(|digest| index.delete(digest));
    steps.collect()
}
