//! The archive of `docker cp` on its way from another node to a client.
//!
//! Docker's clients unpack it in the directory that contains the destination, and accept any name. So a worker could
//! replace other files of the administrator.
//!
//! Invariants: only the requested file or tree passes. Each header is written anew, so the client reads the names
//! that were checked, whatever its parser makes of unusual records.

use crate::header::{BLOCK, EntryHeader, write_padding};
use crate::reader::{Entry, EntryKind, TarReader};
use crate::untrusted::{Kind, Listing};
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read, Write};
use tar::EntryType;
use unicode_normalization::UnicodeNormalization;

/// Files of one archive that a later hard link can name, and its symbolic links. Each takes 16 bytes.
const MAX_FILES: usize = 10_000_000;
/// Stands for the client's directory, and for the requested file in it.
const PLACE: &str = "copy";

/// What a backslash in a name is to the client that unpacks an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backslash {
    Character,
    /// As on Windows. No such name passes: `link\file` would lead through a link, also one of an earlier copy.
    MayBeSeparator,
}

/// Copies an archive that [`Packer`](crate::Packer) has written under the name `top`. Fails at any other entry.
pub fn copy_tree(
    archive: impl Read,
    top: &str,
    backslash: Backslash,
    mut out: impl Write,
) -> io::Result<()> {
    let mut tree = Tree::new(top, backslash).map_err(io::Error::other)?;
    let mut reader = TarReader::new(archive, u64::MAX);
    while let Some(entry) = reader.next_entry().map_err(io::Error::other)? {
        tree.add(&entry).map_err(|why| {
            let name = entry.name.escape_ascii();
            io::Error::other(format!("the other node has sent \"{name}\": {why}"))
        })?;
        header_of(&entry).write(&mut out)?;
        if io::copy(&mut entry.content.take(entry.size), &mut out)? != entry.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        write_padding(&mut out, entry.size)?;
    }
    out.write_all(&[0; 2 * BLOCK])?;
    out.flush()
}

/// The entries that have passed.
struct Tree<'a> {
    top: &'a str,
    backslash: Backslash,
    listing: Listing,
    /// Hashes of the names of regular files. A hard link names only one of these, because Docker's client would set
    /// its mode through a symbolic link.
    files: HashSet<u64>,
    /// Hashes of the [`folded`] names of symbolic links, which may have replaced a regular file on the client.
    symlinks: HashSet<u64>,
    hasher: RandomState,
}

impl<'a> Tree<'a> {
    fn new(top: &'a str, backslash: Backslash) -> Result<Self, String> {
        let mut listing = Listing::of(PLACE);
        listing.add(&format!("/{PLACE}"), PLACE, Kind::Directory)?;
        Ok(Self {
            top,
            backslash,
            listing,
            files: HashSet::new(),
            symlinks: HashSet::new(),
            hasher: RandomState::new(),
        })
    }

    fn add(&mut self, entry: &Entry<'_>) -> Result<(), String> {
        let is_directory = entry.kind == EntryKind::Directory;
        let name = (entry.name.strip_suffix(b"/")).filter(|_| is_directory);
        let name = name.unwrap_or(&entry.name);
        let (parent, last) = self.locate(name)?;
        // Such a name stands for the destination itself.
        let replaces_destination = matches!(name, b"" | b".") && !is_directory;
        if entry.sparse.is_some() || replaces_destination {
            return Err("no node packs such an entry".into());
        }
        if let EntryKind::HardLink(target) = &entry.kind
            && !self.is_file(target)
        {
            return Err("its target is no regular file of the archive".into());
        }

        let may_be_windows = self.backslash == Backslash::MayBeSeparator;
        if may_be_windows && name.contains(&b'\\') {
            return Err(
                "its backslash may separate names on this client; copy it with wsw cp".into(),
            );
        }
        let own_name = name.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        if may_be_windows
            && matches!(entry.kind, EntryKind::Symlink(_))
            && folded(own_name).is_empty()
        {
            return Err("on Windows it would replace its directory".into());
        }

        let path = format!("{parent}/{last}");
        let kind = match is_directory {
            true => Kind::Directory,
            false => Kind::Special,
        };
        self.listing.add(&path, &last, kind)?;
        if entry.kind == EntryKind::File && self.files.len() < MAX_FILES {
            self.files.insert(self.hasher.hash_one(&entry.name));
        }
        if matches!(entry.kind, EntryKind::Symlink(_)) {
            self.symlinks.insert(self.hasher.hash_one(folded(name)));
        }
        match self.symlinks.len() > MAX_FILES {
            true => Err(format!("more than {MAX_FILES} symbolic links")),
            false => Ok(()),
        }
    }

    /// True if a name is that of a regular file on any client.
    fn is_file(&self, name: &[u8]) -> bool {
        self.files.contains(&self.hasher.hash_one(name)) && !self.is_symlink(name)
    }

    fn is_symlink(&self, name: &[u8]) -> bool {
        self.symlinks.contains(&self.hasher.hash_one(folded(name)))
    }

    /// Returns the directory and the last part of a name in the listing, with escapes for what is not ASCII.
    fn locate(&self, name: &[u8]) -> Result<(String, String), String> {
        let mut parts = name.split(|byte| *byte == b'/');
        let leads_up = parts.any(|part| part == b"..");
        let below = name
            .strip_prefix(self.top.as_bytes())
            .filter(|rest| matches!(rest.first(), None | Some(b'/')))
            .filter(|_| !leads_up && !name.contains(&0))
            .ok_or("it is not the requested file")?;
        let path = format!("/{PLACE}/{PLACE}{}", below.escape_ascii());
        let (parent, last) = path.rsplit_once('/').unwrap_or_default();
        Ok((parent.to_owned(), last.to_owned()))
    }
}

/// Returns the same text for names that are one file on macOS or Windows: apart from case, the form of accents,
/// the number of slashes, and dots and spaces at the end of a part.
fn folded(name: &[u8]) -> String {
    let text = String::from_utf8_lossy(name);
    let parts = text.split('/');
    let parts = parts.map(|part| part.trim_end_matches(['.', ' ']));
    let text = Vec::from_iter(parts.filter(|part| !part.is_empty())).join("/");
    let decomposed: String = text.nfd().collect();
    decomposed.to_lowercase().to_uppercase().nfd().collect()
}

fn header_of<'a>(entry: &'a Entry<'_>) -> EntryHeader<'a> {
    let (kind, link, device): (_, &[u8], _) = match &entry.kind {
        EntryKind::File => (EntryType::Regular, &[], (0, 0)),
        EntryKind::Directory => (EntryType::Directory, &[], (0, 0)),
        EntryKind::Fifo => (EntryType::Fifo, &[], (0, 0)),
        EntryKind::Symlink(target) => (EntryType::Symlink, target, (0, 0)),
        EntryKind::HardLink(target) => (EntryType::Link, target, (0, 0)),
        &EntryKind::Device {
            block,
            major,
            minor,
        } => match block {
            true => (EntryType::Block, &[], (major, minor)),
            false => (EntryType::Char, &[], (major, minor)),
        },
    };
    EntryHeader {
        name: &entry.name,
        link,
        kind,
        mode: entry.mode,
        uid: entry.uid,
        gid: entry.gid,
        size: entry.size,
        modified: entry.modified,
        device,
        attributes: entry.attributes.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::fs;
    use std::os::unix::ffi::OsStrExt;

    #[test]
    fn a_packed_tree_passes_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let long = dir.path().join("größe".repeat(30));
        fs::create_dir(&long).unwrap();
        fs::write(long.join("file"), [7; 700]).unwrap();
        fs::write(long.join(OsStr::from_bytes(b"a\\x2d\xff")), "").unwrap();
        fs::hard_link(long.join("file"), dir.path().join("hard")).unwrap();
        std::os::unix::fs::symlink("/etc", dir.path().join("link")).unwrap();
        std::os::unix::fs::symlink("link", dir.path().join("...")).unwrap();

        let file = long.join("file");
        for (source, top) in [
            (dir.path(), "data"),
            (dir.path(), "."),
            (dir.path(), ""),
            (&file, "file"),
        ] {
            let (mut packed, mut passed) = (Vec::new(), Vec::new());
            crate::local::pack(source.to_str().unwrap(), top, &mut packed).unwrap();
            copy_tree(packed.as_slice(), top, Backslash::Character, &mut passed).unwrap();
            assert!(passed == packed, "{top:?}");
        }
    }

    /// `NAME/` is a directory, `NAME>TARGET` a symbolic link, and `NAME=TARGET` a hard link.
    fn passes(top: &str, entries: &str) -> bool {
        let mut builder = Vec::new();
        for entry in entries.split(' ') {
            let (kind, (name, link)) = match (entry.split_once('>'), entry.split_once('=')) {
                (Some(parts), _) => (EntryType::Symlink, parts),
                (_, Some(parts)) => (EntryType::Link, parts),
                _ if entry.ends_with('/') => (EntryType::Directory, (entry, "")),
                _ => (EntryType::Regular, (entry, "")),
            };
            let header = EntryHeader {
                name: name.as_bytes(),
                link: link.as_bytes(),
                kind,
                mode: 0o644,
                uid: 0,
                gid: 0,
                size: 0,
                modified: 0,
                device: (0, 0),
                attributes: Vec::new(),
            };
            header.write(&mut builder).unwrap();
        }
        copy_tree(
            builder.as_slice(),
            top,
            Backslash::MayBeSeparator,
            io::sink(),
        )
        .is_ok()
    }

    #[test]
    fn nothing_leads_out_of_the_requested_tree() {
        assert!(passes("a", "a/ a/d/ a/d/f a/l>../keep a/h=a/d/f"));
        assert!(passes("a", "a/ a/f a/F>f a/g a/h=a/g"));
        assert!(passes("a", "a/ a/甲 a/乙>f a/h=a/甲"));
        for entries in [
            "keep",
            "a keep",
            "a/ ab",
            "a/ a/../keep",
            "a/ a/..\\keep",
            "a>keep a/f",
            "a/ a/l>../keep a/l/f",
            "a/ a/d/ a/d>../keep a/d/f",
            "a/ a/l>../keep a/l\\f",
            "a/ a/l>../keep a/.\\l\\f",
            "a/ a/\\l>../keep a/l\\f",
            "a/ a/l>../keep a/l.\\f",
            "a/ a/longername>../keep a/LONGER~1\\f",
            "a/ a/d/ a/d/\\>../keep a/d/f",
            "a/ a/earlier/f",
            "a/ a/earlier\\f",
            "a/ a/h=keep/f",
            "a/ a/l>../keep a/h=a/l/f",
            "a/ a/l>/keep a/h=a/l",
            "a/ a/h=a/earlier",
            "a/ a/f a/F>/keep a/h=a/f",
            "a/ a/d/ a/d/k a/D/ a/D/\u{212a}>/keep a/h=a/d/k",
            "a/ a/\u{e9} a/e\u{301}>/keep a/h=a/\u{e9}",
        ] {
            assert!(!passes("a", entries), "{entries}");
        }
        assert!(!passes(".", ".>keep"));
    }
}
