//! Removal of names and images from the index.
//!
//! Owns: moby's rules for what may be removed, and its error texts.
//! Invariant: an image that a container uses stays, without names if the removal is forced: one that
//! has exited needs its files for the next start.

use super::Index;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::image::ImageRemoval;
use wsw_api::reference::{Parts, Reference, familiar};
use wsw_api::runtime::{Error, Result};

/// Characters of an id in an error text.
const SHORT_ID: usize = 12;

/// Container that needs an image on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageUser {
    /// Its id.
    pub container: String,
    /// False for one that has exited or was never started: its image may lose its names by force.
    pub is_running: bool,
}

/// Shortens the id of an image or container.
fn short(id: &str) -> String {
    let id = id.trim_start_matches("sha256:");
    id.chars().take(SHORT_ID).collect()
}

impl Index {
    /// Removes a name, or the image with all its names, as moby's `ImageDelete` does. `in_use` maps
    /// each image in use to one of its containers.
    pub(crate) fn remove(
        &mut self,
        text: &str,
        force: bool,
        in_use: &BTreeMap<String, ImageUser>,
    ) -> Result<Vec<ImageRemoval>> {
        let digest = self.resolve(text)?;
        let user = in_use.get(&digest);
        let Some((gone, mut alias)) = self.names_meant(text, &digest) else {
            return self.remove_image(&digest, force, user);
        };
        let tags = self.tags(&digest);
        // Removing the last tag of a repository also removes the repository's digests.
        if let Some(tag) = gone.first() {
            let repository = Reference::parse(tag)?.name;
            let others = tags
                .iter()
                .filter(|other| !gone.contains(other))
                .any(|other| Reference::parse(other).is_ok_and(|other| other.name == repository));
            if !others {
                alias = self
                    .aliases(&digest)
                    .into_iter()
                    .filter(|alias| Parts::split(alias).repository == repository)
                    .collect();
            }
        }
        let left = tags.iter().filter(|name| !gone.contains(name)).count()
            + self
                .aliases(&digest)
                .iter()
                .filter(|name| !alias.contains(name))
                .count();
        if let Some(user) = user.filter(|_| left == 0 && !force) {
            return Err(Error::Conflict(format!(
                "conflict: unable to remove repository reference {text:?} (must force) - container {} is using its referenced image {}",
                short(&user.container),
                short(&digest)
            )));
        }
        gone.iter().for_each(|name| drop(self.names.remove(name)));
        if let Some(record) = self.record_mut(&digest) {
            record
                .image
                .repo_digests
                .retain(|name| !alias.contains(name));
        }
        let mut done = gone
            .iter()
            .chain(&alias)
            .map(|name| ImageRemoval::Untagged(familiar(name).to_owned()))
            .collect::<Vec<_>>();
        if left == 0 && user.is_none() {
            done.extend(self.delete(&digest));
        }
        Ok(done)
    }

    /// Removes an image with all its names; one that an exited container was made of only loses these.
    fn remove_image(
        &mut self,
        digest: &str,
        force: bool,
        user: Option<&ImageUser>,
    ) -> Result<Vec<ImageRemoval>> {
        let used_by = |state: &str, user: &ImageUser| {
            let container = short(&user.container);
            format!("image is being used by {state} container {container}")
        };
        let obstacle = match user {
            Some(user) if user.is_running => Some(("cannot be forced", used_by("running", user))),
            _ if force => None,
            _ if self.tags(digest).len() > 1 => {
                let why = "image is referenced in multiple repositories";
                Some(("must be forced", why.to_owned()))
            }
            Some(user) => Some(("must be forced", used_by("stopped", user))),
            None => None,
        };
        if let Some((remedy, why)) = obstacle {
            return Err(Error::Conflict(format!(
                "conflict: unable to delete {} ({remedy}) - {why}",
                short(digest)
            )));
        }
        Ok(match user {
            Some(_) => self.untag(digest),
            None => self.delete(digest),
        })
    }

    /// Returns the tags and digests that a text refers to; `None` if it refers to the image itself.
    /// For an image without a digest in the repository (it came from no registry), a digest refers
    /// to the repository's tags.
    fn names_meant(&self, text: &str, digest: &str) -> Option<(Vec<String>, Vec<String>)> {
        let reference = Reference::parse(text).ok()?;
        let Some(wanted) = &reference.digest else {
            let name = reference.tagged();
            return self
                .names
                .get(&name)
                .is_some_and(|to| to == digest)
                .then(|| (vec![name], Vec::new()));
        };
        let alias = format!("{}@{wanted}", reference.name);
        if self.aliases(digest).contains(&alias) {
            return Some((Vec::new(), vec![alias]));
        }
        let mut tags = self.tags(digest);
        tags.retain(|tag| Reference::parse(tag).is_ok_and(|tag| tag.name == reference.name));
        Some((tags, Vec::new()))
    }

    /// Removes the tags of an image that are not among `used`. Its last tag stays.
    pub(crate) fn untag_spare(
        &mut self,
        digest: &str,
        used: &BTreeSet<String>,
    ) -> Vec<ImageRemoval> {
        let tags = self.tags(digest).into_iter();
        let (kept, mut spare): (Vec<_>, Vec<_>) = tags.partition(|tag| used.contains(tag));
        if kept.is_empty() {
            spare.pop();
        }
        let mut done = Vec::new();
        for tag in spare {
            self.names.remove(&tag);
            done.push(ImageRemoval::Untagged(familiar(&tag).to_owned()));
        }
        done
    }

    /// Removes all names of an image.
    fn untag(&mut self, digest: &str) -> Vec<ImageRemoval> {
        let tags = self.tags(digest);
        tags.iter().for_each(|name| drop(self.names.remove(name)));
        let record = self.record_mut(digest);
        let aliases = record.map(|record| std::mem::take(&mut record.image.repo_digests));
        tags.iter()
            .chain(&aliases.unwrap_or_default())
            .map(|name| ImageRemoval::Untagged(familiar(name).to_owned()))
            .collect()
    }

    /// Removes an image and all its names.
    pub(crate) fn delete(&mut self, digest: &str) -> Vec<ImageRemoval> {
        let mut done = self.untag(digest);
        if self.images.remove(digest).is_some() {
            self.drop_lists_with(&digest.to_owned());
            done.push(ImageRemoval::Deleted(digest.to_owned()));
        }
        done
    }
}
