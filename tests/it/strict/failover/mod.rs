//! Standbys of volumes, and failover.

mod counter;
mod goodbyes;
mod leases;
pub mod postgres;
mod standbys;

use crate::harness::{Node, until_value};
use serde_json::Value;
use std::time::Instant;

/// Waits until the standby of a volume has this value in a field.
#[track_caller]
fn wait_standby(manager: &Node, volume: &str, field: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    let has_it = |claim: &Value| claim["Standby"][field] == value;
    until_value(
        &format!("{field} {value}"),
        || manager.claim(volume),
        has_it,
    )
}

/// Waits until the standby has a snapshot that was taken after this call began.
#[track_caller]
fn wait_snapshot(manager: &Node, volume: &str) {
    let begun = Instant::now();
    // The standby dates a snapshot by the moment at which it has read the home's first message, so only the
    // second one that seems to be later is sure to be.
    let mut after = begun;
    for _ in 0..2 {
        let look = || (after.elapsed(), manager.claim(volume));
        until_value("a snapshot", look, |(passed, claim)| {
            (claim["Standby"]["Age"].as_u64())
                .is_some_and(|age| u128::from(age) < passed.as_nanos())
        });
        after = Instant::now();
    }
}

/// Directories of the files that a node keeps as the standby of a volume.
pub fn standby_copies(node: &Node, volume: &str) -> Vec<std::path::PathBuf> {
    let tops = entries(node, ".standby-").into_iter();
    let tops = tops.flat_map(|name| std::fs::read_dir(node.data_root().join("volumes").join(name)));
    let all = tops
        .flatten()
        .flatten()
        .map(|it| it.path().join(volume).join("_data"));
    all.filter(|path| path.exists()).collect()
}

/// Names in a node's directory of volumes that begin like this.
fn entries(node: &Node, prefix: &str) -> Vec<String> {
    let all = std::fs::read_dir(node.data_root().join("volumes"))
        .unwrap()
        .flatten();
    let names = all.map(|entry| entry.file_name().into_string().unwrap());
    names.filter(|name| name.starts_with(prefix)).collect()
}
