//! Images for several platforms that were built in the swarm: a platform index, and those of its
//! images that this node has.
//!
//! Invariant: a list ends with the removal of any of its images.

use super::Index;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use wsw_api::reference::Reference;
use wsw_api::runtime::{Error, Result};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct List {
    /// The one that stands for the list on this node is the first.
    pub images: Vec<String>,
    /// Full names that mean the whole list. The index has them for the first image.
    names: BTreeSet<String>,
}

impl Index {
    /// Adds a list whose blob is stored, and gives it these names.
    pub(crate) fn add_list(
        &mut self,
        digest: String,
        images: Vec<String>,
        names: Vec<String>,
    ) -> Result<()> {
        if let Some(missing) = images
            .iter()
            .find(|image| !self.images.contains_key(*image))
        {
            return Err(Error::NoSuchImage(missing.clone()));
        }
        // A node that has built all images keeps them when it copies one of them again.
        let new = List {
            images,
            names: BTreeSet::new(),
        };
        let known = self
            .lists
            .get(&digest)
            .filter(|it| it.images.len() >= new.images.len());
        let list = known.cloned().unwrap_or(new);
        let first = list.images.first().cloned().unwrap_or_default();
        self.lists.insert(digest.clone(), list);
        for name in names {
            self.set_name(name.clone(), &first);
            self.name_list(&name, Some(&digest));
        }
        Ok(())
    }

    /// Lets a name mean this list, or none.
    pub(super) fn name_list(&mut self, name: &str, digest: Option<&String>) {
        let earlier = self
            .lists
            .iter()
            .find(|(_, list)| list.names.contains(name));
        if let Some(list) = earlier
            .map(|(digest, _)| digest.clone())
            .and_then(|it| self.lists.get_mut(&it))
        {
            list.names.remove(name);
        }
        if let Some(list) = digest.and_then(|digest| self.lists.get_mut(digest)) {
            list.names.insert(name.to_owned());
        }
    }

    /// Returns the digest of the list that a name or digest means.
    pub(crate) fn list_of(&self, text: &str) -> Option<String> {
        if self.lists.contains_key(text) {
            return Some(text.to_owned());
        }
        let reference = Reference::parse(text)
            .ok()
            .filter(|_| !self.lists.is_empty())?;
        if let Some(digest) = reference.digest {
            return self.lists.contains_key(&digest).then_some(digest);
        }
        let name = reference.tagged();
        let mut lists = self.lists.iter();
        let found = lists.find(|(_, list)| {
            list.names.contains(&name) && list.images.first() == self.names.get(&name)
        });
        found.map(|(digest, _)| digest.clone())
    }

    pub(crate) fn images_of_list(&self, digest: &str) -> &[String] {
        self.lists.get(digest).map_or(&[], |list| &list.images)
    }

    /// Returns the images for other platforms that belong to those which are kept.
    pub(crate) fn companions(&self, is_kept: impl Fn(&String) -> bool) -> BTreeSet<String> {
        let kept = self
            .lists
            .values()
            .filter(|list| list.images.first().is_some_and(&is_kept));
        kept.flat_map(|list| list.images.iter().skip(1).cloned())
            .collect()
    }

    pub(super) fn drop_lists_with(&mut self, image: &String) {
        let lists = std::mem::take(&mut self.lists).into_iter();
        self.lists = lists
            .filter(|(_, list)| !list.images.contains(image))
            .collect();
    }
}
