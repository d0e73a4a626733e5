//! Rules of the source tree and the manual, as tests: `make check` runs them.
//!
//! Invariant: no dependencies, so that they are built and run in seconds. The library reads the tree
//! and the manual's pages, for `tests/it` too.

#![allow(clippy::expect_used, reason = "a failed test is a panic")]

pub mod pages;

#[cfg(test)]
mod commands;
#[cfg(test)]
mod import_cycles;
#[cfg(test)]
mod limits_table;
#[cfg(test)]
mod links;
#[cfg(test)]
mod sources;
#[cfg(test)]
mod summary;
#[cfg(test)]
mod vocabulary;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Root directory of the checkout. Cargo runs tests in the directory of their crate.
pub fn root() -> &'static Path {
    static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
        let current = std::env::current_dir().expect("the directory exists");
        let mut above = current.ancestors();
        let root = above.find(|directory| directory.join("guest-examples").is_dir());
        root.expect("tests run in a checkout").to_owned()
    });
    &ROOT
}

/// Text files of the repository, without build output, by their path relative to its root.
pub fn files(keep: impl Fn(&str) -> bool) -> Vec<(String, String)> {
    let mut directories: Vec<PathBuf> = vec![root().to_owned()];
    let mut found = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory)
            .expect("the checkout is readable")
            .flatten()
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = entry.path();
            if path.is_dir() {
                if name != "target" && name != ".git" {
                    directories.push(path);
                }
            } else if keep(&name)
                && let Ok(text) = std::fs::read_to_string(&path)
            {
                found.push((
                    path.strip_prefix(root())
                        .expect("it is below")
                        .display()
                        .to_string(),
                    text,
                ));
            }
        }
    }
    found.sort();
    found
}

/// Manifests of the crates that the product is made of, by their path.
pub fn product_manifests() -> Vec<(String, String)> {
    let others = ["tests/", "guest-examples/", "manager/patches/"];
    let mut manifests = files(|name| name == "Cargo.toml");
    manifests.retain(|(path, _)| !others.iter().any(|other| path.starts_with(other)));
    manifests
}

/// Fails the test with the list of offences, unless it is empty.
#[track_caller]
pub fn none(what: &str, offences: &[String]) {
    assert!(offences.is_empty(), "{what}:\n{}", offences.join("\n"));
}
