//! The images that a stack may run and build on. The rules are a value, because a build may run on a node
//! that has no state.

use super::{Grant, Kind, Name, nearest_stack};
use crate::reference::{Parts, familiar, is_digest, is_hex};
use serde::{Deserialize, Serialize};

/// What the state says about images, for one stack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRules {
    pub stack: String,
    /// Its own images, and those that it shares.
    pub allowed: Vec<Name>,
    /// Those that other stacks own.
    pub foreign: Vec<Name>,
    /// All stacks of the swarm.
    pub stacks: Vec<String>,
    /// Sources of other images; empty for any.
    pub registries: Vec<String>,
}

/// Limits of a user's build.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildRules {
    pub images: ImageRules,
    pub is_privileged: bool,
    /// Nobody waits for it, so tasks get the CPUs first.
    #[serde(default)]
    pub is_unattended: bool,
}

impl Name {
    /// Returns the name of an image's repository.
    pub fn of_image(reference: &str) -> Self {
        Self::new(Kind::Image, familiar(&Parts::split(reference).full_name()))
    }
}

impl ImageRules {
    /// Returns the grant that the stack lacks for an image.
    pub fn missing(&self, reference: &str) -> Option<Grant> {
        let name = Name::of_image(reference);
        let is_among = |names: &[Name]| names.iter().any(|own| own.covers(&name));
        if is_among(&self.allowed) {
            return None;
        }
        // A node finds an image by a few digits of its ID, which are easy to guess.
        let digits = reference.strip_prefix("sha256:").unwrap_or(reference);
        let is_short_id = is_hex(digits) && !is_digest(&format!("sha256:{digits}"));
        let nearest = nearest_stack(&name, self.stacks.iter().map(String::as_str));
        if is_short_id || is_among(&self.foreign) || nearest.is_some_and(|it| it != self.stack) {
            return Some(Grant::Share(name));
        }
        let parts = Parts::split(reference);
        let full = parts.full_name() + "/";
        let mut sources = self.registries.iter();
        let is_listed = sources.any(|source| full.starts_with(&format!("{source}/")));
        (!is_listed && nearest.is_none() && !self.registries.is_empty())
            .then(|| Grant::Registry(parts.domain_and_path().0.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(registries: &[&str]) -> ImageRules {
        ImageRules {
            stack: "shop".into(),
            allowed: vec![Name::new(Kind::Image, "blog-base")],
            foreign: vec![Name::new(Kind::Image, "example.com/blog/*")],
            stacks: vec!["blog".into(), "shop".into(), "shop-x".into()],
            registries: registries.iter().map(|&source| source.into()).collect(),
        }
    }

    #[test]
    fn images_of_other_stacks_need_a_share() {
        for own in ["postgres:17", "shop-web", "blog-base:2", "db:latest"] {
            assert_eq!(rules(&[]).missing(own), None, "{own}");
        }
        for foreign in [
            "blog-web",
            "docker.io/library/blog-web:1",
            "index.docker.io/library/blog-web",
            "shop-x-web",
            "example.com/blog/web",
            "3f2a",
            "sha256:3f2a",
        ] {
            let missing = rules(&[]).missing(foreign);
            assert!(matches!(missing, Some(Grant::Share(_))), "{foreign}");
        }
    }

    #[test]
    fn registries_limit_all_but_own_images() {
        let rules = rules(&["example.com/acme"]);
        assert_eq!(rules.missing("example.com/acme/app:1"), None);
        assert_eq!(rules.missing("shop-web"), None);
        for (other, source) in [
            ("example.com/acme2/app", "example.com"),
            ("redis", "docker.io"),
        ] {
            assert_eq!(rules.missing(other), Some(Grant::Registry(source.into())));
        }
    }
}
