//! Engine labels from the daemon's `--label`, for constraints such as `engine.labels.disk==ssd`.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;

/// Namespaces of the labels that wsw and Docker set themselves.
const RESERVED: [&str; 4] = ["wsw.", "com.docker.", "io.docker.", "org.dockerproject."];
/// Size limit of all labels: they are part of the node's object in the Raft log.
const MAX_BYTES: usize = 8 << 10;

/// Parses `KEY=VALUE` of each `--label`.
pub fn engine_labels(given: &[String]) -> Result<BTreeMap<String, String>> {
    let bytes: usize = given.iter().map(String::len).sum();
    ensure!(
        bytes <= MAX_BYTES,
        "--label: use at most {MAX_BYTES} bytes in all"
    );
    let labels = pairs("--label", given)?;
    for key in labels.keys() {
        let lower = format!("{}.", key.to_lowercase());
        let is_free = !RESERVED.iter().any(|space| lower.starts_with(space));
        ensure!(is_free, "--label: the namespace of {key:?} is reserved");
    }
    Ok(labels)
}

/// Parses the values of a flag that takes `KEY=VALUE`.
pub(crate) fn pairs(flag: &str, given: &[String]) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for text in given {
        let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
        let (key, value) = pair.with_context(|| format!("{flag}: {text:?} is not KEY=VALUE"))?;
        let earlier = all.insert(key.to_owned(), value.to_owned());
        let is_unique = earlier.is_none_or(|earlier| earlier == value);
        ensure!(is_unique, "{flag}: {key:?} has two values");
    }
    Ok(all)
}
