//! Entries of an untrusted archive of images, or of a layer that is searched for a module.
//!
//! Owns: the rules for names and entry types, and the limits on entries and names.
//! [`wsw_archive::TarReader`] parses the tar.
//! Never: creates a file by a name from the archive.

use std::io::{self, Read};
use wsw_api::runtime::{Error, Result};
use wsw_archive::{Entry, EntryKind, TarReader};

/// Entries of an archive of images: `docker save` writes up to four for each layer, of 1,000 images
/// with some 40 layers each. Each entry becomes a file.
pub(crate) const MAX_FILES: usize = 200_000;
/// Entries of a layer that is searched for a module. A whole system has some ten thousand; they are
/// counted, not written.
pub(crate) const MAX_ENTRIES: usize = 100_000;
/// Total length of an archive's names: usually, 200,000 of them have 100 bytes each.
const MAX_NAME_BYTES: usize = 64 << 20;

/// Kind of an entry.
pub(crate) enum Kind {
    File,
    Directory,
    /// Symbolic link with its target, unchanged.
    Symlink(String),
    /// Hard link with the name of an earlier entry.
    HardLink(String),
}

/// Kind of an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ArchiveKind {
    /// Images. Devices, pipes and files with holes are refused.
    Images,
    /// A layer. Devices, pipes and files with holes are reported as directories; they are not created.
    Layer,
}

/// Calls `visit(name, kind, content, size)` for each entry. Entries whose name is not UTF-8 are
/// skipped: no JSON document can refer to them.
pub(crate) fn walk(
    reader: impl Read,
    archive: ArchiveKind,
    mut visit: impl FnMut(String, Kind, &mut dyn Read, u64) -> Result<()>,
) -> Result<()> {
    let max_entries = match archive {
        ArchiveKind::Layer => MAX_ENTRIES,
        ArchiveKind::Images => MAX_FILES,
    };
    let mut reader = TarReader::new(reader, max_entries as u64);
    let mut is_empty = true;
    let mut name_bytes = 0;
    while let Some(entry) = reader.next_entry().map_err(with_prefix)? {
        is_empty = false;
        name_bytes += name_length(&entry);
        if name_bytes > MAX_NAME_BYTES {
            return Err(Error::Invalid(format!(
                "archive: the names of its entries are longer than {} MiB together",
                MAX_NAME_BYTES >> 20
            )));
        }
        if let Some((name, kind)) = classify(&entry, archive)? {
            visit(name, kind, entry.content, entry.size)?;
        }
    }
    if is_empty && archive == ArchiveKind::Images {
        return Err(Error::Invalid(
            "archive: it holds no files; want a tar of an OCI layout or of \"docker save\"".into(),
        ));
    }
    Ok(())
}

fn with_prefix(error: wsw_archive::Error) -> Error {
    let text = error.to_string();
    if text.starts_with("archive: ") {
        Error::Invalid(text)
    } else {
        Error::Invalid(format!("archive: {text}"))
    }
}

fn name_length(entry: &Entry<'_>) -> usize {
    let target = match &entry.kind {
        EntryKind::Symlink(target) | EntryKind::HardLink(target) => target.len(),
        _ => 0,
    };
    entry.name.len() + target
}

/// Returns name and kind of an entry, or `None` if a name is not UTF-8.
fn classify(entry: &Entry<'_>, archive: ArchiveKind) -> Result<Option<(String, Kind)>> {
    let Ok(name) = str::from_utf8(&entry.name) else {
        return Ok(None);
    };
    let kind = match &entry.kind {
        EntryKind::File if entry.sparse.is_none() => Kind::File,
        EntryKind::Directory => Kind::Directory,
        EntryKind::Symlink(target) | EntryKind::HardLink(target) => {
            let Ok(target) = str::from_utf8(target) else {
                return Ok(None);
            };
            if matches!(entry.kind, EntryKind::Symlink(_)) {
                Kind::Symlink(target.to_owned())
            } else {
                Kind::HardLink(target.to_owned())
            }
        }
        _ if archive == ArchiveKind::Layer => Kind::Directory,
        EntryKind::File => {
            return Err(Error::Invalid(format!(
                "archive: entry {name:?} is a file with holes, which archives of images do not hold"
            )));
        }
        _ => {
            return Err(Error::Invalid(format!(
                "archive: entry {name:?} is of a type (device or pipe) that archives of images do not hold"
            )));
        }
    };
    Ok(Some((name.to_owned(), kind)))
}

/// Normalizes a name below the archive's root: removes `./` and empty parts. Absolute names and `..`
/// are refused.
pub(crate) fn relative(name: &str) -> Result<String> {
    let mut parts = Vec::new();
    for part in name
        .split('/')
        .filter(|part| !part.is_empty() && *part != ".")
    {
        if part == ".." || part.contains('\0') {
            return Err(Error::Invalid(format!(
                "archive: entry {name:?} leads out of the archive"
            )));
        }
        parts.push(part);
    }
    if name.starts_with('/') {
        return Err(Error::Invalid(format!(
            "archive: entry {name:?} has an absolute path"
        )));
    }
    Ok(parts.join("/"))
}

/// Error of a failed read: not a tar, a truncated one, or a broken stream.
pub(crate) fn unreadable(error: io::Error) -> Error {
    wsw_archive::Error::from(error).into()
}

pub(crate) fn truncated() -> Error {
    wsw_archive::Error::truncated().into()
}
