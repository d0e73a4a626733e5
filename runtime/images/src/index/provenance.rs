//! How each image has come to this node, which decides who may use it.
//!
//! Invariant: an image from a registry is private unless it is known to have come without a login.

use super::Index;
use crate::source::{Proof, Source, proof};
use std::collections::BTreeSet;
use wsw_api::access::Provenance;
use wsw_api::image::Arrival;
use wsw_api::reference::{Parts, Reference};

/// Returns `REPOSITORY@DIGEST`.
fn exact(reference: &Reference) -> Option<String> {
    Some(format!("{}@{}", reference.name, reference.digest.as_ref()?))
}

impl Index {
    pub(crate) fn provenance(&self, digest: &str) -> Provenance {
        let Some(record) = self.images.get(digest) else {
            return Provenance::Private;
        };
        match record.provenance {
            Some(known @ (Provenance::Public | Provenance::Swarm)) => known,
            _ if let Some(origin) = &record.origin => {
                origin.provenance.unwrap_or(Provenance::Swarm)
            }
            _ if !record.image.repo_digests.is_empty() => Provenance::Private,
            // An earlier version has loaded or built it.
            known => known.unwrap_or(Provenance::Swarm),
        }
    }

    /// Gives an image a full name with tag. It stays in that repository when another image takes the name.
    pub(super) fn set_name(&mut self, name: String, digest: &str) {
        self.remember_repository(digest, &name);
        if let Some(record) = self.record_mut(digest) {
            let at = record.image.tagged_at.unwrap_or_default();
            record.named_at.insert(name.clone(), at);
            record.pushed.remove(&name);
        }
        self.names.insert(name, digest.to_owned());
    }

    pub(crate) fn set_pushed(&mut self, digest: &str, name: String) {
        if let Some(record) = self.record_mut(digest) {
            record.pushed.insert(name);
        }
    }

    pub(crate) fn is_pushed(&self, name: &str) -> bool {
        let record = self.names.get(name).and_then(|it| self.images.get(it));
        record.is_some_and(|it| it.pushed.contains(name))
    }

    pub(crate) fn remember_repository(&mut self, digest: &str, reference: &str) {
        if let Some(record) = self.record_mut(digest) {
            (record.repositories).insert(Parts::split(reference).full_name());
        }
    }

    pub(super) fn remember_aliases(&mut self, digest: &str) {
        for alias in self.aliases(digest) {
            self.remember_repository(digest, &alias);
        }
    }

    /// Records the repositories and the times of the names that an earlier version has stored.
    pub(crate) fn remember_repositories(&mut self) {
        for (name, digest) in self.names.clone() {
            let record = self.images.get(&digest);
            if record.is_some_and(|it| !it.named_at.contains_key(&name)) {
                self.set_name(name, &digest);
            }
        }
        for digest in Vec::from_iter(self.images.keys().cloned()) {
            self.remember_aliases(&digest);
        }
    }

    /// Returns the places that have an image.
    fn sources_of_image(&self, digest: &str) -> Vec<Source> {
        if self.provenance(digest) == Provenance::Public {
            return vec![Source::Public];
        }
        // Of the images that were built together for several platforms, the first has the names.
        let lists = self.lists.values().map(|list| &list.images);
        let lists = lists.filter(|images| images.iter().any(|it| it == digest));
        let firsts = lists.filter_map(|images| images.first().map(String::as_str));
        let records = firsts.chain([digest]).filter_map(|it| self.images.get(it));
        let names = records.flat_map(|record| record.repositories.iter().cloned());
        names.map(Source::Repository).collect()
    }

    /// Returns the places that have a blob of some image.
    pub(crate) fn sources_of(&self, blob: &str) -> Vec<Source> {
        let images = self.images.iter();
        let holders = images.filter(|(_, record)| record.blobs.contains(blob));
        let sources = holders.flat_map(|(digest, _)| self.sources_of_image(digest));
        sources.collect()
    }

    /// True if a name in this repository may stand for an image without any proof.
    pub(crate) fn is_open_to(&self, digest: &str, repository: &str) -> bool {
        proof(repository, &self.sources_of_image(digest)) == Proof::Nothing
    }

    /// True if an image is public, or has been in this very repository, even if that is an official one.
    pub(crate) fn is_in(&self, digest: &str, repository: &str) -> bool {
        let sources = self.sources_of_image(digest);
        sources.iter().any(|source| match source {
            Source::Public => true,
            Source::Repository(name) => name == repository,
        })
    }

    /// True if a reference has the digest of a platform index that this node knows only from other repositories.
    pub(crate) fn is_foreign_index(&self, text: &str) -> bool {
        let (Ok(reference), Ok(image)) = (Reference::parse(text), self.content(text)) else {
            return false;
        };
        let means_index = |tag: &String| {
            Parts::split(tag).full_name() == reference.name && self.list_of(tag) == reference.digest
        };
        reference.digest.as_ref() != Some(&image)
            && exact(&reference).is_some_and(|it| !self.aliases(&image).contains(&it))
            && !self.tags(&image).iter().any(means_index)
    }

    /// True if no repository is known to have an image. An earlier version has forgotten it when a later build took
    /// the tag.
    pub(crate) fn has_no_source(&self, digest: &str) -> bool {
        self.sources_of_image(digest).is_empty()
    }

    /// Takes the word of a service of an earlier version for the repository of the image that it names by digest.
    pub(crate) fn keep_earlier(&mut self, reference: &Reference) {
        let Some(exact) = exact(reference) else {
            return;
        };
        match self.content(&exact) {
            Ok(image) if self.has_no_source(&image) => self.remember_repository(&image, &exact),
            Ok(_) => {}
            Err(_) => drop(self.earlier.insert(exact)),
        }
    }

    /// True if such a service has named an image of another node like this.
    pub(crate) fn was_named(&self, reference: &Reference) -> bool {
        exact(reference).is_some_and(|it| self.earlier.contains(&it))
    }

    pub(crate) fn is_built_by(&self, digest: &str, stack: &str) -> bool {
        (self.images.get(digest)).is_some_and(|record| record.builders.contains(stack))
    }

    pub(crate) fn builders(&self, digest: &str) -> BTreeSet<String> {
        let record = self.images.get(digest);
        record.map(|it| it.builders.clone()).unwrap_or_default()
    }

    /// Sets the provenance of an image that was copied. Other images have their own.
    pub(crate) fn set_provenance_of_copy(&mut self, digest: &str, provenance: Option<Provenance>) {
        if let Some(origin) = self.record_mut(digest).and_then(|it| it.origin.as_mut()) {
            origin.provenance = provenance;
        }
    }

    /// Lets a restored image count as pulled again, as `REPOSITORY@DIGEST`, or without that as loaded.
    pub(crate) fn set_restored(&mut self, digest: &str, pulled_as: Option<String>) {
        let Some(image) = self.record_mut(digest).map(|it| &mut it.image) else {
            return;
        };
        match pulled_as {
            Some(alias) => {
                image.arrival = Arrival::Direct;
                if !image.repo_digests.contains(&alias) {
                    image.repo_digests.push(alias);
                }
            }
            None if image.is_pulled() => {}
            None => image.arrival = Arrival::Adopted,
        }
    }

    /// True for a copy of which only the sender is known, and which has been in a single repository.
    pub(crate) fn is_plain_copy(&self, digest: &str) -> bool {
        let record = self.images.get(digest);
        record.is_some_and(|it| it.origin.is_some() && it.repositories.len() == 1)
            && self.provenance(digest) == Provenance::Swarm
    }

    pub(crate) fn is_undecided_copy(&self, digest: &str) -> bool {
        let origin = self.images.get(digest).and_then(|it| it.origin.as_ref());
        origin.is_some_and(|it| it.provenance.is_none())
    }

    /// Records how an image has come, unless that is known: `save` and `load` open no built or private image.
    pub(crate) fn set_first_provenance(&mut self, digest: &str, provenance: Provenance) {
        if let Some(record) = self.record_mut(digest) {
            let is_pulled = !record.image.repo_digests.is_empty();
            record.provenance.get_or_insert(match is_pulled {
                true => Provenance::Private,
                false => provenance,
            });
        }
    }

    pub(crate) fn add_builder(&mut self, digest: &str, stack: String) {
        if let Some(record) = self.record_mut(digest) {
            record.builders.insert(stack);
        }
    }

    pub(crate) fn set_provenance(&mut self, digest: &str, provenance: Provenance) {
        if let Some(record) = self.record_mut(digest) {
            record.provenance = Some(provenance);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::Time;
    use wsw_api::image::Image;

    fn open_to(index: &Index, digest: &str) -> [bool; 2] {
        ["a.test/shop", "b.test/other"].map(|name| index.is_open_to(digest, name))
    }

    fn add(index: &mut Index, digest: &str, names: &[Reference]) {
        let image = Image {
            digest: digest.to_owned(),
            ..Image::default()
        };
        index.add(image, BTreeSet::new(), names);
    }

    #[test]
    fn an_image_stays_in_the_repository_of_its_former_tag_or_its_list() {
        let (mut index, name) = (Index::default(), Reference::parse("a.test/shop").unwrap());
        add(&mut index, "old", std::slice::from_ref(&name));
        add(&mut index, "amd64", &[]);
        add(&mut index, "arm64", &[]);
        assert_eq!(open_to(&index, "arm64"), [false, false]);

        let images = vec!["amd64".to_owned(), "arm64".to_owned()];
        (index.add_list("list".into(), images, vec![name.tagged()])).unwrap();
        for digest in ["old", "amd64", "arm64"] {
            assert_eq!(open_to(&index, digest), [true, false], "{digest}");
        }
    }

    #[test]
    fn an_image_that_an_earlier_version_left_without_a_name_is_open_to_its_services_only() {
        let (mut index, name) = (Index::default(), Reference::parse("a.test/shop").unwrap());
        let [untagged, tagged] = ["1", "2"].map(|digit| format!("sha256:{}", digit.repeat(64)));
        for digest in [&untagged, &tagged] {
            add(&mut index, digest, std::slice::from_ref(&name));
            let record = index.record_mut(digest).unwrap();
            (record.provenance, record.repositories) = (None, BTreeSet::new());
            record.named_at.clear();
        }
        index.remember_repositories();
        assert_eq!(open_to(&index, &untagged), [false, false]);

        for text in [
            format!("a.test/shop:1@{untagged}"),
            format!("b.test/other@{tagged}"),
        ] {
            index.keep_earlier(&Reference::parse(&text).unwrap());
        }
        for digest in [&untagged, &tagged] {
            assert_eq!(open_to(&index, digest), [true, false], "{digest}");
        }
    }

    #[test]
    fn a_further_tag_makes_no_other_one_newer() {
        let [name, spare] = ["app:1", "app:old"].map(|it| Reference::parse(it).unwrap());
        let mut index = Index::default();
        add(&mut index, "sha256:a", &[]);
        index.tag("sha256:a", &name, Time(5)).unwrap();
        index.tag("app:1", &spare, Time(9)).unwrap();
        let times = [name, spare].map(|it| index.named(&it).unwrap().1);
        assert_eq!(times, [Time(5), Time(9)]);
    }
}
