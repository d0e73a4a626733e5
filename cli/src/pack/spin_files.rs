//! The `files` of a component in `spin.toml`.
//!
//! Invariant: only files in the manifest's directory are packed, wherever patterns and links lead: a
//! manifest from elsewhere cannot read its user's keys.

use super::{Layer, archive, digest};
use crate::errors::os_text;
use flate2::{Compression, write::GzEncoder};
use glob::Pattern;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Component, Path, PathBuf};

const BUNDLE: &str = "application/vnd.wasm.content.bundle.v1.tar+gzip";

/// One entry of `files`.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a pattern, or a source with its destination")]
pub(super) enum Mount {
    /// Files that keep their paths.
    Pattern(String),
    Placed {
        source: PathBuf,
        destination: PathBuf,
    },
}

/// Finds the files, by the paths that the guest sees. `directory` is canonical.
pub(super) fn find(
    directory: &Path,
    mounts: &[Mount],
    excluded: &[String],
) -> Result<BTreeMap<String, PathBuf>, String> {
    let pattern = |text: &String| Pattern::new(text).map_err(|error| format!("{text:?}: {error}"));
    let excluded = excluded
        .iter()
        .map(pattern)
        .collect::<Result<Vec<_>, _>>()?;
    let mut found = BTreeMap::new();
    for mount in mounts {
        let (source, destination) = match mount {
            Mount::Pattern(pattern) => (Path::new(pattern), None),
            Mount::Placed {
                source,
                destination,
            } => (source.as_path(), Some(destination)),
        };
        let leaves = || format!("{} leaves the application's directory", source.display());
        if source.has_root() || source.components().any(|part| part == Component::ParentDir) {
            return Err(leaves());
        }
        let whole = directory.join(source);
        let text = source.to_string_lossy();
        let is_pattern = destination.is_none() && Pattern::escape(&text) != text;
        if !is_pattern && !whole.exists() {
            return Err(format!("{} does not exist", source.display()));
        }
        for file in matches(directory, source)? {
            let real = file.canonicalize().map_err(|error| os_text(&error))?;
            let own = file.strip_prefix(directory).ok();
            let own = own
                .filter(|_| real.starts_with(directory))
                .ok_or_else(leaves)?;
            if excluded.iter().any(|pattern| pattern.matches_path(own)) {
                continue;
            }
            let target = match (destination, file.strip_prefix(&whole)) {
                (Some(destination), Ok(below)) => destination.join(below),
                _ => own.to_owned(),
            };
            found.insert(guest_path(&target), file);
        }
    }
    Ok(found)
}

/// Lists the file or all files of the directory with this name, or else those that it matches.
fn matches(directory: &Path, source: &Path) -> Result<Vec<PathBuf>, String> {
    let escaped = |path: &Path| Pattern::escape(&path.to_string_lossy());
    let whole = directory.join(source);
    let pattern = match whole.metadata() {
        Ok(found) if found.is_dir() => {
            format!("{}/**/*", escaped(&whole.components().collect::<PathBuf>()))
        }
        Ok(_) => return Ok(vec![whole]),
        Err(_) => format!("{}/{}", escaped(directory), source.display()),
    };
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", source.display());
    let paths = glob::glob(&pattern).map_err(|error| failed(&error))?;
    let mut paths: Vec<_> = paths
        .collect::<Result<_, _>>()
        .map_err(|error| failed(&error))?;
    paths.retain(|path| path.is_file());
    Ok(paths)
}

/// Joins the parts of a path with slashes, on any system.
fn guest_path(path: &Path) -> String {
    let is_named =
        |part: &Component<'_>| matches!(part, Component::Normal(_) | Component::ParentDir);
    let parts = path.components().filter(is_named);
    let parts: Vec<_> = parts
        .map(|part| part.as_os_str().to_string_lossy())
        .collect();
    parts.join("/")
}

/// Contents of the files of all components, by digest.
#[derive(Default)]
pub(super) struct Bundle(BTreeMap<String, Vec<u8>>);

impl Bundle {
    /// Returns the content's digest.
    pub(super) fn add(&mut self, content: Vec<u8>) -> String {
        let digest = digest(&content);
        self.0.insert(digest.clone(), content);
        digest
    }

    pub(super) fn finish(self) -> io::Result<Option<Layer>> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let files = self
            .0
            .iter()
            .map(|(name, content)| (name.replace(':', "-"), &content[..]));
        let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
        packed.write_all(&archive(files)?)?;
        Ok(Some(Layer::new(BUNDLE, packed.finish()?)))
    }
}
