//! The paths, links and tests that the manual names exist.

use crate::pages::{pages, quoted};
use crate::{files, none, root};
use std::collections::BTreeSet;
use std::path::PathBuf;

#[test]
fn paths_and_links_exist() {
    let root = root();
    let mut offences = Vec::new();
    for (name, text) in pages() {
        for path in quoted(&text) {
            let is_path = path
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c));
            let top = path.split_once('/').map(|(top, _)| root.join(top));
            let is_ours = is_path && top.is_some_and(|top| !path.starts_with('/') && top.is_dir());
            // Builds and tests write to `target`.
            if is_ours && !path.starts_with("target/") && !root.join(path).exists() {
                offences.push(format!("{name}: {path}"));
            }
        }
        let directory = root.join(&name).parent().map(PathBuf::from);
        let directory = directory.expect("a page is in a directory");
        for link in text.split("](").skip(1).filter_map(|rest| {
            let (link, _) = rest.split_once(')')?;
            (!link.contains(':')).then_some(link)
        }) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                root.join(&name)
            } else {
                directory.join(file)
            };
            let found = std::fs::read(target).is_ok_and(|bytes| {
                let text = String::from_utf8_lossy(&bytes);
                let mut headings = text.lines().filter(|line| line.starts_with('#'));
                anchor.is_empty() || headings.any(|line| anchor_of(line) == anchor)
            });
            if !found {
                offences.push(format!("{name}: {link}"));
            }
        }
    }
    none("paths and links that lead nowhere", &offences);
}

/// Anchor of a heading, as web views of Markdown make it.
fn anchor_of(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text
        .chars()
        .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// A filter without a test would pass without having tested anything.
#[test]
fn named_tests_exist() {
    let tests: BTreeSet<String> = files(|name| name.ends_with(".rs"))
        .iter()
        .flat_map(|(_, text)| text.lines())
        .filter_map(|line| {
            let (_, name) = line.split_once("fn ").or_else(|| line.split_once("mod "))?;
            Some(name.split(['(', ';', ' ', '<']).next()?.to_owned())
        })
        .collect();
    let texts = files(|name| name.ends_with(".md"));
    let (mut checked, mut offences) = (0, Vec::new());
    for (name, text) in &texts {
        for arguments in text.split("cargo test ").skip(1) {
            let end = arguments.find(['`', '\n', ')']).unwrap_or(arguments.len());
            let mut words = arguments[..end].split_whitespace();
            while let Some(word) = words.next() {
                if matches!(word, "-p" | "--test") {
                    words.next();
                } else if !word.starts_with('-') {
                    checked += 1;
                    let exists = word
                        .split("::")
                        .all(|part| tests.iter().any(|test| test.contains(part)));
                    if !exists {
                        offences.push(format!("{name}: {word}"));
                    }
                }
            }
        }
    }
    assert!(checked > 2, "only {checked} names were found");
    none("tests that do not exist", &offences);
}
