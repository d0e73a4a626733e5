//! The list of images with their names and descriptions.
//!
//! Owns: `index.json`, always replaced as a whole; `journal` has what was added since.
//! Invariants: every name refers to an image in the list; a file written by a newer version is
//! refused.

pub(crate) mod held;
mod journal;
mod lists;
pub(crate) mod origins;
mod provenance;
mod removal;

pub(crate) use journal::IndexFiles;
pub use removal::ImageUser;

use held::HeldLayers;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use wsw_api::Time;
use wsw_api::access::Provenance;
use wsw_api::image::Image;
use wsw_api::reference::{self, Reference, familiar};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::Description;
use wsw_archive::files;

const VERSION: u32 = 1;
/// Size of `index.json`: enough for thousands of images.
const MAX_INDEX: u64 = 64 << 20;

/// An image and the blobs it needs.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    image: Image,
    blobs: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<origins::Origin>,
    /// How it came first. None if that was before version 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    provenance: Option<Provenance>,
    /// Stacks whose users have built it here.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    builders: BTreeSet<String>,
    /// Full names of all repositories in which it has had a tag or a digest.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    repositories: BTreeSet<String>,
    /// When it got each of its full names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    named_at: BTreeMap<String, Time>,
    /// Full names under which it was pushed after it last got them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pushed: BTreeSet<String>,
}

impl Record {
    /// The image with its names as Docker shows them.
    fn shown(&self, tags: &[String]) -> Image {
        let short = |name: &String| familiar(name).to_owned();
        Image {
            tags: tags.iter().map(short).collect(),
            repo_digests: self.image.repo_digests.iter().map(short).collect(),
            ..self.image.clone()
        }
    }
}

/// Names and images. A copy shares its content with the original.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Index {
    version: u32,
    /// Digest of each full name with tag.
    names: OrdMap<String, String>,
    images: OrdMap<String, Arc<Record>>,
    #[serde(default, skip_serializing_if = "HeldLayers::is_empty")]
    pub(crate) held: HeldLayers,
    /// By the digest of their platform index.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    lists: OrdMap<String, lists::List>,
    /// `REPOSITORY@DIGEST` of the images on other nodes that services named before version 0.5.0.
    #[serde(default, skip_serializing_if = "OrdSet::is_empty")]
    earlier: OrdSet<String>,
}

impl Default for Index {
    fn default() -> Self {
        Self {
            version: VERSION,
            names: OrdMap::new(),
            images: OrdMap::new(),
            held: HeldLayers::default(),
            lists: OrdMap::new(),
            earlier: OrdSet::new(),
        }
    }
}

impl Index {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let bytes = match files::read_bounded(path, MAX_INDEX) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Self::default());
            }
            other => other.map_err(|e| Error::io(format_args!("read {}", path.display()), &e))?,
        };
        let version = serde_json::from_slice::<serde_json::Value>(&bytes)
            .ok()
            .and_then(|value| value.get("version")?.as_u64());
        if version.is_some_and(|version| version > u64::from(VERSION)) {
            return Err(Error::Invalid(format!(
                "{}: written by a newer version of wsw",
                path.display()
            )));
        }
        serde_json::from_slice(&bytes).map_err(|error| {
            Error::Invalid(format!(
                "{}: {error}; move it away to start with no images",
                path.display()
            ))
        })
    }

    fn record_mut(&mut self, digest: &str) -> Option<&mut Record> {
        self.images.get_mut(digest).map(Arc::make_mut)
    }

    /// Returns what it has written.
    fn write(&self, path: &Path) -> Result<Vec<u8>> {
        let bytes = serde_json::to_vec(self)
            .map_err(|error| Error::Invalid(format!("image index: {error}")))?;
        // Refuse to write an index that the next daemon process could not read.
        if bytes.len() as u64 > MAX_INDEX {
            return Err(Error::Invalid(format!(
                "image index: the names and settings of all images are larger than {} MiB; remove images",
                MAX_INDEX >> 20
            )));
        }
        files::write_synced(path, &bytes, 0o600)
            .map_err(|e| Error::io(format_args!("write {}", path.display()), &e))?;
        Ok(bytes)
    }

    /// Adds an image. Its names are removed from the images that had them before. An image that is
    /// already in the list keeps its creation time.
    pub(crate) fn add(&mut self, image: Image, blobs: BTreeSet<String>, names: &[Reference]) {
        let mut record = Record {
            image,
            blobs,
            origin: None,
            provenance: None,
            builders: BTreeSet::new(),
            repositories: BTreeSet::new(),
            named_at: BTreeMap::new(),
            pushed: BTreeSet::new(),
        };
        let digest = record.image.digest.clone();
        if let Some(known) = self.images.get(&digest) {
            record.image.arrival = record.image.arrival_with(&known.image);
            record.image.created = known.image.created;
            record
                .image
                .repo_digests
                .extend(known.image.repo_digests.iter().cloned());
            record.blobs.extend(known.blobs.iter().cloned());
            record.origin.clone_from(&known.origin);
            record.provenance = known.provenance;
            record.builders.clone_from(&known.builders);
            record.repositories.clone_from(&known.repositories);
            record.named_at.clone_from(&known.named_at);
            record.pushed.clone_from(&known.pushed);
        }
        names
            .iter()
            .for_each(|name| self.name_list(&name.tagged(), None));
        record.image.repo_digests.sort();
        record.image.repo_digests.dedup();
        self.images.insert(digest.clone(), Arc::new(record));
        self.remember_aliases(&digest);
        for name in names {
            self.set_name(name.tagged(), &digest);
        }
    }

    /// Lists all images in the order of their digests.
    pub(crate) fn list(&self) -> Vec<Image> {
        let mut tags = BTreeMap::<&String, Vec<String>>::new();
        for (name, digest) in &self.names {
            tags.entry(digest).or_default().push(name.clone());
        }
        let images = self.images.iter();
        images
            .map(|(digest, record)| record.shown(&tags.remove(digest).unwrap_or_default()))
            .collect()
    }

    pub(crate) fn count(&self) -> u64 {
        self.images.len() as u64
    }

    pub(crate) fn image(&self, digest: &str) -> Option<Image> {
        Some(self.images.get(digest)?.shown(&self.tags(digest)))
    }

    /// Returns the digest of the image with exactly this name, and when it got the name. The time
    /// is never zero, by which managers of version 0.4.0 mark a worker's name.
    pub(crate) fn named(&self, name: &Reference) -> Option<(String, Time)> {
        let digest = self.names.get(&name.tagged())?;
        let tagged = self
            .images
            .get(digest)?
            .named_at
            .get(&name.tagged())
            .copied();
        let digest = self
            .list_of(&name.tagged())
            .unwrap_or_else(|| digest.clone());
        Some((digest, tagged.unwrap_or_default().max(Time(1))))
    }

    fn tags(&self, digest: &str) -> Vec<String> {
        self.names
            .iter()
            .filter(|(_, to)| *to == digest)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Resolves a name, digest, id or id prefix to an image's digest. A digest in a reference takes
    /// precedence over its tag, but the image must belong to the reference's repository.
    pub(crate) fn resolve(&self, text: &str) -> Result<String> {
        let digest = self.content(text)?;
        match Reference::parse(text) {
            Ok(reference)
                if reference.digest.is_some() && !self.is_of(&digest, &reference.name) =>
            {
                Err(Error::NoSuchImage(text.to_owned()))
            }
            _ => Ok(digest),
        }
    }

    /// True if the image has a tag or a digest in this repository.
    fn is_of(&self, digest: &str, repository: &str) -> bool {
        let names = self.tags(digest).into_iter().chain(self.aliases(digest));
        names
            .into_iter()
            .any(|name| Reference::parse(&name).is_ok_and(|name| name.name == repository))
    }

    /// Resolves the reference of a task like [`Self::resolve`], but ignores the repository of a
    /// digest: a pinned service keeps running after its repository has moved to a newer image.
    pub(crate) fn content(&self, text: &str) -> Result<String> {
        let missing = || Error::NoSuchImage(text.to_owned());
        let of_list = self
            .list_of(text)
            .and_then(|list| self.images_of_list(&list).first().cloned());
        if let Some(digest) = of_list.or(self.by_id(text)?) {
            return Ok(digest);
        }
        let reference = Reference::parse(text).map_err(|error| {
            if reference::is_digest(text) {
                missing()
            } else {
                error
            }
        })?;
        match &reference.digest {
            // The digest of a platform index refers to the image that was chosen from it.
            Some(digest) => self
                .images
                .get_key_value(digest)
                .map(|(digest, _)| digest.clone())
                .or_else(|| self.by_alias(digest)),
            None => self.names.get(&reference.tagged()).cloned(),
        }
        .ok_or_else(missing)
    }

    fn by_alias(&self, digest: &str) -> Option<String> {
        let has = |record: &&Arc<Record>| {
            record
                .image
                .repo_digests
                .iter()
                .any(|name| name.ends_with(digest))
        };
        self.images
            .values()
            .find(has)
            .map(|record| record.image.digest.clone())
    }

    /// True if the image already has all these names, and has its aliases from a registry.
    pub(crate) fn knows(&self, digest: &str, names: &[Reference], aliases: &[String]) -> bool {
        let has = |record: &Arc<Record>| {
            let image = &record.image;
            (aliases.iter()).all(|alias| image.is_pulled() && image.repo_digests.contains(alias))
        };
        self.images.get(digest).is_some_and(has)
            && names.iter().all(|name| {
                self.names
                    .get(&name.tagged())
                    .is_some_and(|to| to == digest)
            })
    }

    /// Returns the name itself, or all tags of a repository, as pairs of full name and digest.
    pub(crate) fn names_of(&self, reference: &Reference) -> Vec<(String, String)> {
        let prefix = format!("{}:", reference.name);
        let wanted = |name: &str| match &reference.tag {
            Some(_) => name == reference.tagged(),
            None => name.starts_with(&prefix),
        };
        self.names
            .iter()
            .filter(|(name, _)| wanted(name))
            .map(|(name, digest)| (name.clone(), digest.clone()))
            .collect()
    }

    /// Adds a name to an image.
    pub(crate) fn tag(&mut self, text: &str, name: &Reference, now: Time) -> Result<String> {
        let digest = self.resolve(text)?;
        self.name_list(&name.tagged(), self.list_of(text).as_ref());
        if let Some(record) = self.record_mut(&digest) {
            record.image.tagged_at = Some(now);
        }
        self.set_name(name.tagged(), &digest);
        Ok(digest)
    }

    /// Resolves an id or id prefix. An existing name that looks like one takes precedence.
    fn by_id(&self, text: &str) -> Result<Option<String>> {
        let prefix = text.strip_prefix("sha256:");
        let hex = prefix.unwrap_or(text);
        let is_name = prefix.is_none()
            && Reference::parse(text).is_ok_and(|name| self.names.contains_key(&name.tagged()));
        if hex.is_empty() || !reference::is_hex(hex) || is_name {
            return Ok(None);
        }
        let wanted = format!("sha256:{hex}");
        let mut matching = self
            .images
            .range(wanted.clone()..)
            .map(|(digest, _)| digest)
            .take_while(|digest| digest.starts_with(&wanted));
        match (matching.next(), matching.next()) {
            (Some(_), Some(_)) => Err(Error::Invalid(format!(
                "image id {text:?} is ambiguous: several images begin with it"
            ))),
            (found, _) => Ok(found.cloned()),
        }
    }

    fn aliases(&self, digest: &str) -> Vec<String> {
        self.images
            .get(digest)
            .map(|record| record.image.repo_digests.clone())
            .unwrap_or_default()
    }

    /// File names of all blobs that images and held layers need.
    pub(crate) fn blobs(&self) -> BTreeSet<&str> {
        self.images
            .values()
            .flat_map(|record| &record.blobs)
            .chain(self.held.digests())
            .chain(self.lists.keys())
            .map(|digest| digest.trim_start_matches("sha256:"))
            .collect()
    }

    /// True if an image needs this blob, or if it is an image's manifest.
    pub(crate) fn has_blob(&self, digest: &str) -> bool {
        self.images.contains_key(digest)
            || self.lists.contains_key(digest)
            || self
                .images
                .values()
                .any(|record| record.blobs.contains(digest))
    }

    /// Digests of the blobs of one image.
    pub(crate) fn blobs_of(&self, digest: &str) -> BTreeSet<String> {
        self.images
            .get(digest)
            .map(|record| record.blobs.clone())
            .unwrap_or_default()
    }

    /// Describes a module that belongs to an image.
    pub(crate) fn description_of(&self, module: &str) -> Option<Description> {
        let mut images = self.images.values().map(|record| &record.image);
        let image = images.find(|image| image.modules().contains(&module))?;
        Some(Description {
            kind: image.wasm_kind?,
            unserved: image.unserved.clone(),
        })
    }

    /// Digests of the modules of all images.
    pub(crate) fn modules(&self) -> BTreeSet<String> {
        let all = self
            .images
            .values()
            .flat_map(|record| record.image.modules());
        all.map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers the format of an early build, later fields, and unknown future fields.
    #[test]
    fn reads_indexes_of_older_and_newer_versions() {
        let early = r#"{"digest":"sha256:i","platform":{"os":"wasi","architecture":"wasm"},"size":5,"created":7,"labels":{"a":"b"},"wasm_kind":"http",
            "module_digest":"sha256:m","entrypoint":["/a"],"cmd":["b"],"env":["C=d"],"working_dir":"/","manifest_media_type":"t","manifest_size":9,"layers":["sha256:l"]"#;
        let later = r#","repo_digests":["a@sha256:i"],"config_digest":"sha256:c","diff_ids":["sha256:d"],"author":"me","user":"1","stop_signal":"SIGINT","volumes":["/v"],
            "healthcheck":{"test":["CMD","true"],"interval":1,"timeout":2,"start_period":3,"start_interval":4,"retries":5},"shell":["sh"],"tagged_at":8"#;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("index.json");
        let read = |more: &str, version: u32| {
            let image = format!(r#"{{"image":{early}{more}}},"blobs":["sha256:l"]}}"#);
            std::fs::write(&path, format!(r#"{{"version":{version},"names":{{"docker.io/library/app:1":"sha256:i"}},"images":{{"sha256:i":{image}}}}}"#))
                .unwrap();
            Index::read(&path)
        };
        let old = read("", 1).unwrap().image("sha256:i").unwrap();
        assert_eq!(
            (
                old.created,
                old.wasm_kind,
                old.module_digest.as_str(),
                old.layers.len()
            ),
            (
                Some(Time(7)),
                Some(wsw_api::shim::Kind::Http),
                "sha256:m",
                1
            )
        );
        assert_eq!(
            (old.tags.len(), old.healthcheck.is_none(), old.tagged_at),
            (1, true, None)
        );
        let today = read(later, 1).unwrap().image("sha256:i").unwrap();
        let check = today.healthcheck.clone().unwrap();
        assert_eq!(
            (
                today.stop_signal.as_str(),
                today.tagged_at,
                check.test.len(),
                check.retries
            ),
            ("SIGINT", Some(Time(8)), 2, 5)
        );
        let newer = read(&format!(r#"{later},"colour":{{"red":[1]}}"#), 1).unwrap();
        assert_eq!(newer.image("sha256:i"), Some(today));
        assert_eq!(newer.blobs_of("sha256:i").len(), 1);
        assert!(
            read("", 2)
                .unwrap_err()
                .to_string()
                .contains("written by a newer version of wsw")
        );
    }
}
