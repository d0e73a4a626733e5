//! The images that a name has in its registry, one for each platform.

use super::Images;
use super::fetch::read;
use super::pull::media_type;
use crate::choose;
use crate::registry::Failure;
use oci_spec::image::ImageIndex;
use std::collections::BTreeSet;
use wsw_api::architecture::Architecture;
use wsw_api::reference::{Reference, familiar};
use wsw_api::registry::RegistryAuth;

/// An index with its entries, or a single image.
#[derive(Debug)]
pub struct Variants {
    pub digest: String,
    /// Architecture and digest of each entry. One without an architecture may run on any node.
    entries: Vec<(Option<String>, String)>,
}

impl Variants {
    /// True if nodes of these architectures get the same images from both.
    pub fn are_same_for(&self, other: &Self, architectures: &BTreeSet<String>) -> bool {
        let is_same = |it: &String| self.candidates(it) == other.candidates(it);
        !architectures.is_empty() && architectures.iter().all(is_same)
    }

    /// Returns the digests among which a node chooses. Without one of its own architecture, it may take any.
    fn candidates(&self, architecture: &str) -> BTreeSet<&str> {
        let own = Architecture::parse(architecture).architecture;
        let has_own = (self.entries.iter()).any(|(it, _)| it.as_ref() == Some(&own));
        let may_run = |it: &Option<String>| !has_own || it.as_ref().is_none_or(|it| *it == own);
        let found = self.entries.iter().filter(|(it, _)| may_run(it));
        found.map(|(_, digest)| digest.as_str()).collect()
    }
}

impl Images {
    /// Asks the registry what a name stands for, with one request for a manifest.
    pub async fn variants(
        &self,
        text: &str,
        auth: Option<&RegistryAuth>,
    ) -> wsw_api::Result<Variants> {
        let reference = Reference::parse(text)?;
        let named = |failure: Failure| {
            failure.of_pull(familiar(&reference.name), &super::pull::shown(&reference))
        };
        let mut mirrors = self.trust.mirrors.of(&reference);
        let (_, fetched) = (self.locate(&mut mirrors, &reference, auth).await).map_err(named)?;

        let mut entries = Vec::new();
        if choose::is_index(&media_type(&fetched)) {
            let index: ImageIndex = read(&fetched)?;
            for entry in index.manifests() {
                let platform = entry.platform().as_ref();
                let architecture = platform
                    .map(|it| Architecture::parse(&it.architecture().to_string()).architecture)
                    .filter(|it| !it.starts_with("wasm"));
                entries.push((architecture, entry.digest().to_string()));
            }
        } else {
            entries.push((None, fetched.digest.clone()));
        }
        Ok(Variants {
            digest: fetched.digest,
            entries,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads entries such as `amd64=1`; `=1` has no architecture.
    fn variants(text: &str) -> Variants {
        let entries = text.split(' ').filter_map(|it| it.split_once('='));
        let entry = |(architecture, digest): (&str, &str)| {
            let architecture = Some(architecture.to_owned()).filter(|it| !it.is_empty());
            (architecture, digest.to_owned())
        };
        Variants {
            digest: text.to_owned(),
            entries: entries.map(entry).collect(),
        }
    }

    #[test]
    fn only_images_that_nodes_may_run_are_compared() {
        for (old, new, nodes, is_same) in [
            ("amd64=1 arm=2", "amd64=1 arm=3", "x86_64", true),
            ("amd64=1 unknown=2", "amd64=1 unknown=3", "x86_64", true),
            ("amd64=1 arm=2", "amd64=1 arm=3", "x86_64 armv7l", false),
            ("amd64=1 arm=2", "amd64=1 arm=3", "x86_64 aarch64", false),
            ("amd64=1 =2", "amd64=1 =3", "x86_64", false),
            ("386=1", "386=2", "x86_64", false),
            ("=1", "=2", "", false),
        ] {
            let nodes = nodes.split_whitespace().map(str::to_owned).collect();
            let found = variants(old).are_same_for(&variants(new), &nodes);
            assert_eq!(found, is_same, "{old} and {new} on {nodes:?}");
        }
    }
}
