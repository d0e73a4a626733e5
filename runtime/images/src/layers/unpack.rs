//! Unpacks the tar of one layer to a directory for overlayfs: files with owners, modes, times and
//! attributes. Whiteouts are applied last ([`super::whiteouts`]). Names are bytes in any encoding.
//!
//! Invariants: nothing outside the layer's directory is created, changed or linked, whatever names and
//! links the archive has (all of it is written through a [`Root`]); `trusted.*` attributes of
//! an archive are never set; entries, names, extension records and bytes are limited.
//! Never: gives a directory its final name.

use super::copy::{copy_exactly, copy_up, write_pieces};
use super::whiteouts::{LowerLayers, ParentCache, Removal, Whiteouts, hide, make_opaque};
use rustix::fs::{FileType, Mode};
use rustix::io::Errno;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_archive::path::{prefixes, split_bytes};
use wsw_archive::{Child, DIRECTORY, Entry, EntryKind, Metadata, Root};

pub(super) const WHITEOUT: &[u8] = b".wh.";
pub(super) const OPAQUE: &[u8] = b".wh..wh..opq";
/// Internal files of aufs, which some old images contain.
const AUFS: &[u8] = b".wh..wh.";
/// Directories of a layer. They are remembered until the end, when their times are set.
const MAX_DIRECTORIES: usize = 500_000;

/// A layer that is being unpacked into `root`.
pub(crate) struct LayerUnpacker<'a> {
    root: Root,
    /// The same tree as overlayfs merges it: no symbolic link is followed.
    literal: Root,
    /// Directories of the lower layers, the topmost first.
    below: &'a [PathBuf],
    /// Parent of the previous entry, by name. Most entries have the same parent.
    last: Option<(Vec<u8>, OwnedFd)>,
    directories: Vec<(Vec<u8>, i64)>,
    whiteouts: Whiteouts,
}

impl<'a> LayerUnpacker<'a> {
    pub(crate) fn open(root: &Path, below: &'a [PathBuf]) -> Result<Self> {
        let open = || {
            rustix::fs::open(root, DIRECTORY, Mode::empty())
                .map(Root::untrusted)
                .map_err(|e| Error::io("open the layer's directory", &e.into()))
        };
        Ok(Self {
            root: open()?.without_mounts(),
            literal: open()?.without_symlinks(),
            below,
            last: None,
            directories: Vec::new(),
            whiteouts: Whiteouts::default(),
        })
    }

    /// Unpacks one entry.
    pub(crate) fn add(&mut self, entry: &mut Entry<'_>) -> Result<()> {
        let path = relative(&entry.name)?;
        if path.is_empty() {
            // The root itself.
            let top = self.root.directory("").map_err(io::Error::from);
            return top
                .and_then(|top| self.finish_directory(&top, &path, entry))
                .map_err(|error| failed(&path, &error));
        }
        let (directory, name) = split_bytes(&path);
        if name == OPAQUE {
            return self.whiteouts.add(directory.to_vec(), Removal::Content);
        }
        if name.starts_with(AUFS) {
            return Ok(());
        }
        if let Some(hidden) = name.strip_prefix(WHITEOUT) {
            if matches!(hidden, b"" | b"." | b"..") {
                return Err(Error::Invalid(format!(
                    "entry {:?} hides no name",
                    shown(&path)
                )));
            }
            let hidden = if directory.is_empty() {
                hidden.to_vec()
            } else {
                [directory, b"/", hidden].concat()
            };
            return self.whiteouts.add(hidden, Removal::Whole);
        }
        let parent = self
            .parent(directory)
            .map_err(|error| failed(&path, &error))?;
        let child = cleared(&self.root, &parent, name, &entry.kind);
        self.create(child.map_err(|error| failed(&path, &error))?, &path, entry)
    }

    fn create(&mut self, child: Child<'_>, path: &[u8], entry: &mut Entry<'_>) -> Result<()> {
        let doing = |error: io::Error| failed(path, &error);
        let metadata = Metadata::of_entry(entry);
        let created = match &entry.kind {
            EntryKind::File => {
                let mut file = child.create_file().map_err(|e| doing(e.into()))?;
                match &entry.sparse {
                    None => copy_exactly(&mut *entry.content, entry.size, &mut file, path)?,
                    Some(map) => write_pieces(&mut *entry.content, map, &mut file, path)?,
                }
                metadata.apply(file)
            }
            EntryKind::Directory => {
                let (directory, _) = child
                    .open_or_create_directory()
                    .map_err(|e| doing(e.into()))?;
                return self
                    .finish_directory(&directory, path, entry)
                    .map_err(doing);
            }
            EntryKind::HardLink(to) => return self.create_hard_link(child, path, to),
            EntryKind::Symlink(to) => child.create_symlink(to, &metadata),
            EntryKind::Device {
                block,
                major,
                minor,
            } => child.create_device(*block, (*major, *minor), &metadata),
            EntryKind::Fifo => child.create_special(FileType::Fifo, 0, &metadata),
        };
        created.map_err(|error| doing(error.cause))
    }

    /// Opens a directory of the layer. Directories without an entry of their own are created with owner
    /// and mode of the lower layers, or as root's with mode 0755.
    fn parent(&mut self, directory: &[u8]) -> io::Result<OwnedFd> {
        if let Some((known, fd)) = &self.last
            && known == directory
        {
            return fd.try_clone();
        }
        let fd = match self.root.directory(directory) {
            Ok(fd) => fd,
            Err(Errno::NOENT) => {
                for path in prefixes(directory) {
                    let new = self.root.create_directory(path, 0o700);
                    if let Some(new) = new.map_err(leads_nowhere)? {
                        self.inherit(&new, path)?;
                    }
                }
                self.root.directory(directory).map_err(leads_nowhere)?
            }
            Err(error) => return Err(error.into()),
        };
        self.last = Some((directory.to_owned(), fd.try_clone()?));
        Ok(fd)
    }

    /// Copies owner and mode of a directory from the lower layers.
    fn inherit(&self, directory: &OwnedFd, path: &[u8]) -> io::Result<()> {
        let (mut owner, mut mode) = ((0, 0), 0o755);
        if let Some(found) = LowerLayers::new(self.below).directories(path)?.first() {
            let status = rustix::fs::fstat(found)?;
            (owner, mode) = ((status.st_uid, status.st_gid), status.st_mode & 0o7777);
        }
        let metadata = Metadata {
            owner: Some(owner),
            mode: Some(mode),
            ..Metadata::default()
        };
        Ok(metadata.apply(directory)?)
    }

    /// Applies the layer's whiteouts after all of its entries are unpacked.
    fn remove_lower(&mut self) -> Result<()> {
        let below = LowerLayers::new(self.below);
        let marks = std::mem::take(&mut self.whiteouts)
            .effective(&below)
            .map_err(|error| Error::io("read the layers below", &error))?;
        let mut parent = ParentCache::default();
        for (path, mark) in marks {
            self.remove(&below, &mut parent, &path, mark)
                .map_err(|error| failed(&path, &error))?;
        }
        Ok(())
    }

    fn remove(
        &mut self,
        below: &LowerLayers<'_>,
        parent: &mut ParentCache,
        path: &[u8],
        mark: Removal,
    ) -> io::Result<()> {
        match self.literal.directory(path) {
            Ok(directory) => make_opaque(&directory),
            // A file or link at the path or at one of its parents hides all lower layers.
            Err(Errno::NOTDIR | Errno::LOOP) => Ok(()),
            Err(Errno::NOENT) => {
                let Some(lower) = parent.shown(below, path)? else {
                    return Ok(());
                };
                let is_directory = FileType::from_raw_mode(lower.st_mode) == FileType::Directory;
                match mark {
                    Removal::Whole => {
                        let (directory, name) = split_bytes(path);
                        hide(&self.parent(directory)?, name)
                    }
                    Removal::Content if is_directory => make_opaque(&self.parent(path)?),
                    Removal::Content => Ok(()),
                }
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Links to an earlier entry. A file of a lower layer is copied instead.
    fn create_hard_link(&self, child: Child<'_>, path: &[u8], to: &[u8]) -> Result<()> {
        let to = relative(to)?;
        let doing = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => Error::Invalid(format!(
                "entry {:?}: the hard link leads to {:?}, which is not in the image",
                shown(path),
                shown(&to)
            )),
            _ => Error::io(
                format_args!("link {:?} to {:?}", shown(path), shown(&to)),
                &error,
            ),
        };
        match self.root.hard_link(&to, &child) {
            Err(Errno::NOENT) => copy_up(self.below, &to, child).map_err(doing),
            linked => linked.map_err(|error| doing(error.into())),
        }
    }

    /// Sets owner, mode and attributes of a directory now, and its time at the end.
    fn finish_directory(
        &mut self,
        directory: &OwnedFd,
        path: &[u8],
        entry: &Entry<'_>,
    ) -> io::Result<()> {
        Metadata::of_entry(entry).apply(directory)?;
        if self.directories.len() >= MAX_DIRECTORIES {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("more than {MAX_DIRECTORIES} directories in a layer"),
            ));
        }
        self.directories.push((path.to_owned(), entry.modified));
        Ok(())
    }

    /// Applies the whiteouts, sets the times of the directories (which each entry in them changed), and
    /// writes everything to disk.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.remove_lower()?;
        for (path, modified) in self.directories.iter().rev() {
            // Directories that a later entry replaced are skipped.
            if let Ok(directory) = self.root.directory(path) {
                let _ = Metadata::modified_at(*modified).apply(directory);
            }
        }
        rustix::fs::syncfs(&self.root)
            .map_err(|e| Error::io("write a layer to the disk", &e.into()))
    }
}

/// Classifies an error: an invalid name in the archive, or a failure of the disk.
pub(crate) fn failed(path: &[u8], error: &io::Error) -> Error {
    let names = [
        Errno::NAMETOOLONG,
        Errno::LOOP,
        Errno::NOTDIR,
        Errno::INVAL,
        Errno::ISDIR,
    ];
    let shown = shown(path);
    let wrong = matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
    );
    if wrong
        || names
            .iter()
            .any(|name| error.raw_os_error() == Some(name.raw_os_error()))
    {
        return Error::Invalid(format!("entry {shown:?}: {error}"));
    }
    Error::io(format_args!("unpack {shown:?}"), error)
}

/// All parents exist at this point, so a missing directory means a broken link.
fn leads_nowhere(error: Errno) -> io::Error {
    match error {
        Errno::NOENT => io::Error::new(
            io::ErrorKind::InvalidData,
            "its directory is a link that leads nowhere in the image",
        ),
        other => other.into(),
    }
}

/// Shortens a name for an error message.
pub(super) fn shown(path: &[u8]) -> String {
    String::from_utf8_lossy(path).chars().take(100).collect()
}

/// Normalizes a name of an archive. Names that lead out of the layer are refused.
pub(crate) fn relative(name: &[u8]) -> Result<Vec<u8>> {
    let parts = name
        .split(|byte| *byte == b'/')
        .filter(|part| !matches!(*part, b"" | b"."))
        .collect::<Vec<_>>();
    if parts.iter().any(|part| *part == b".." || part.contains(&0)) {
        return Err(Error::Invalid(format!(
            "entry {:?} leads out of the image",
            shown(name)
        )));
    }
    Ok(parts.join(&b'/'))
}

/// Removes an earlier entry of the same name. A directory is kept if the new entry is a directory, too.
fn cleared<'a>(
    root: &Root,
    parent: &'a OwnedFd,
    name: &'a [u8],
    new: &EntryKind,
) -> io::Result<Child<'a>> {
    let child = Child::new(parent.as_fd(), name)?;
    match (child.existing()?, new) {
        (None, _) | (Some(FileType::Directory), EntryKind::Directory) => {}
        (Some(earlier), _) => root.remove(&child, earlier)?,
    }
    Ok(child)
}
