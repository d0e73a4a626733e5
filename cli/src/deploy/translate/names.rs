//! Names in the swarm for keys of a project that cannot be part of a DNS label.

use super::{Translation, mounts::digest};
use crate::compose::convert::Namespace;

/// Longest name of a service or network.
const MAX_NAME: usize = 63;

/// Returns a name as it is, if a swarm accepts it. Otherwise dots become hyphens, and a digest stands for
/// whatever else has to go. `is_taken` tells whether the simple result belongs to another object.
pub(super) fn fitted(name: &str, room: usize, is_taken: impl Fn(&str) -> bool) -> String {
    let simple = name.replace('.', "-");
    let is_plain = |it: char| it.is_ascii_alphanumeric();
    let is_allowed = |it: char| is_plain(it) || "-_".contains(it);
    let fits = simple.len() <= room && simple.ends_with(is_plain) && simple.chars().all(is_allowed);
    if fits && (simple == name || !is_taken(&simple)) {
        return simple;
    }
    let digest = digest(name);
    let start = simple.chars().filter(|it| is_allowed(*it));
    let start: String = start.take(room.saturating_sub(digest.len() + 1)).collect();
    format!("{start}-{digest}")
}

pub(super) fn of_network(name: &str) -> String {
    fitted(name, MAX_NAME, |_| false)
}

impl Translation<'_> {
    /// Returns the name of a service within its stack.
    pub(super) fn short_name(&self, key: &str) -> String {
        let room = MAX_NAME.saturating_sub(self.project.name.len() + 1);
        fitted(key, room, |it| {
            self.project.model["services"].get(it).is_some()
        })
    }

    pub(super) fn full_name(&self, key: &str) -> String {
        Namespace(&self.project.name).scope(&self.short_name(key))
    }
}

#[cfg(test)]
mod tests {
    use super::fitted;

    #[test]
    fn names_fit_and_stay_apart() {
        let name = |key: &str| fitted(key, 12, |it| it == "a-b");
        assert_eq!([name("a-b"), name("db.one")], ["a-b", "db-one"]);
        let changed = ["a.b", "web_", "long-name-one", "long-name-two"].map(name);
        assert!(
            changed.iter().all(|it| it.len() <= 12 && it.len() > 7),
            "{changed:?}"
        );
        assert_ne!(changed[2], changed[3]);
    }
}
