//! The labels `wsw.volume.*`, which a mount, its service or the swarm can have.
//!
//! Owns: their names and values. The most specific place counts.
//! Invariant: a stored value that is not valid counts as unset, because earlier versions accepted any.

use crate::error::{Error, Result};
use std::collections::BTreeMap;

/// Prefix of all these labels. A change of them replaces no task.
pub const PREFIX: &str = "wsw.volume.";
/// `cluster` (the default) for a volume with one home; `node` for one of its own on each node.
pub const SCOPE: &str = "wsw.volume.scope";
/// `manual` (the default); `drain` moves the volume when its home is drained.
pub const MOVE: &str = "wsw.volume.move";

/// Each label with its values, the default first.
const CHOICES: [(&str, [&str; 2]); 2] = [(SCOPE, ["cluster", "node"]), (MOVE, ["manual", "drain"])];

type Labels = BTreeMap<String, String>;

/// Refuses unknown labels of the prefix, and values that are not valid.
pub fn check(labels: &Labels) -> Result<()> {
    for (name, value) in labels.iter().filter(|(name, _)| name.starts_with(PREFIX)) {
        let Some((_, [default, other])) = CHOICES.iter().find(|(known, _)| known == name) else {
            return Err(Error::invalid(format!(
                "label {name}: unknown label of the reserved prefix {PREFIX:?}; remove it or correct its name"
            )));
        };
        if value != default && value != other {
            return Err(Error::invalid(format!(
                "label {name}: {value:?} is not valid; use {default} or {other}"
            )));
        }
    }
    Ok(())
}

/// True for the scope `node`. `places` are the labels of a volume and its surroundings, the most
/// specific first.
pub fn is_per_node<'a>(places: impl IntoIterator<Item = &'a Labels>) -> bool {
    first(SCOPE, places) == Some("node")
}

/// True if a drain moves the volume; `places` as in [`is_per_node`].
pub fn moves_on_drain<'a>(places: impl IntoIterator<Item = &'a Labels>) -> bool {
    first(MOVE, places) == Some("drain")
}

fn first<'a>(name: &str, places: impl IntoIterator<Item = &'a Labels>) -> Option<&'a str> {
    let mut values = places.into_iter().filter_map(|labels| labels.get(name));
    values.next().map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: &str, value: &str) -> Labels {
        [(name.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn the_most_specific_label_counts() {
        let (none, node, cluster) = (Labels::new(), one(SCOPE, "node"), one(SCOPE, "cluster"));
        assert!(is_per_node([&none, &node]));
        assert!(!is_per_node([&cluster, &node]));
        assert!(!is_per_node([&none, &one(SCOPE, "nodes")]));
    }

    #[test]
    fn errors_name_the_label() {
        assert_eq!(check(&one("wsw.volumes", "x")), Ok(()));
        for (name, value, wanted) in [
            (SCOPE, "local", "use cluster or node"),
            ("wsw.volume.scop", "node", "unknown label"),
        ] {
            let error = check(&one(name, value)).unwrap_err().message;
            assert!(error.contains(name) && error.contains(wanted), "{error}");
        }
    }
}
