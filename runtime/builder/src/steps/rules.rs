//! Limits of a user's build: its base images, its network and downloads, and a cache of its stack's own.
//!
//! Invariant: a step can give any result, such as a package with a back door. So no key of the cache and no
//! cache mount is shared between stacks.

use super::{Session, State};
use crate::Error;
use crate::files::Hasher;
use wsw_api::access::{self, BuildRules, Grant};

impl Session {
    fn rules(&self) -> Option<&BuildRules> {
        self.build.options.rules.as_ref()
    }

    fn refuse(
        &self,
        what: &str,
        missing: impl FnOnce(&BuildRules) -> Option<Grant>,
    ) -> Result<(), Error> {
        match self
            .rules()
            .and_then(|rules| Some((&rules.images.stack, missing(rules)?)))
        {
            None => Ok(()),
            Some((stack, grant)) => Err(Error::Failed(format!(
                "stack {stack} has no grant for {what}. An administrator allows it with: {}",
                access::command(stack, [&grant])
            ))),
        }
    }

    fn require_privileges(&self, what: &str, is_asked: bool) -> Result<(), Error> {
        self.refuse(what, |rules| {
            (is_asked && !rules.is_privileged).then_some(Grant::Privileged)
        })
    }

    pub(super) fn check_image(&self, name: &str) -> Result<(), Error> {
        self.refuse(&format!("the image {name}"), |rules| {
            rules.images.missing(name)
        })
    }

    pub(super) fn check_network(&self, network: &str) -> Result<(), Error> {
        let is_own = ["default", "bridge", "none"].contains(&network);
        self.require_privileges(&format!("the network {network} in a build"), !is_own)
    }

    /// The daemon downloads the file itself, so plain HTTP would reach what listens on the node's loopback.
    pub(super) fn check_download(&self, url: &str) -> Result<(), Error> {
        self.require_privileges("ADD of a URL without https", !url.starts_with("https://"))
    }

    /// Returns the first state of a stage with a key of the stack's own. All later keys follow from it.
    pub(super) fn of_stack(&self, mut state: State) -> State {
        if let Some(rules) = self.rules() {
            let mut key = Hasher::new(&state.key);
            key.add(format!("stack {}", rules.images.stack).as_bytes());
            state.key = key.finish();
        }
        state
    }

    /// Returns the beginning of the ids of cache mounts.
    pub(super) fn cache_prefix(&self) -> String {
        let stack = self.rules().map(|rules| &rules.images.stack);
        stack
            .map(|stack| format!("stack {stack}: "))
            .unwrap_or_default()
    }
}
