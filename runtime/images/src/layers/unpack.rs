//! Unpacks the tar of one layer to a folder for overlayfs: files with owners, modes, times and
//! attributes. Whiteouts are applied last ([`super::whiteouts`]). Names are bytes in any encoding.
//!
//! Invariants: nothing outside the layer's folder is created, changed or linked, whatever names and
//! links the archive has (the kernel opens each parent below the folder with `RESOLVE_IN_ROOT`, and
//! last components are never followed); `trusted.*` attributes of an archive are never set;
//! entries, names, extension records and bytes are limited.
//! Never: gives a folder its final name.

use super::copy::{copy_exactly, copy_up, status_in, write_pieces};
use super::whiteouts::{LowerLayers, ParentCache, Removal, Whiteouts, hide, make_opaque};
use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_archive::{Entry, EntryKind};

pub(super) const WHITEOUT: &[u8] = b".wh.";
pub(super) const OPAQUE: &[u8] = b".wh..wh..opq";
/// Internal files of aufs, which some old images contain.
const AUFS: &[u8] = b".wh..wh.";
pub(super) const FOLDER: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::CLOEXEC);
/// Folders of a layer. They are remembered until the end, when their times are set.
const MAX_FOLDERS: usize = 500_000;

/// A layer that is being unpacked into `root`.
pub(crate) struct LayerUnpacker<'a> {
    root: OwnedFd,
    /// Folders of the lower layers, the topmost first.
    below: &'a [PathBuf],
    /// Parent of the previous entry, by name. Most entries have the same parent.
    last: Option<(Vec<u8>, OwnedFd)>,
    folders: Vec<(Vec<u8>, i64)>,
    whiteouts: Whiteouts,
}

/// Entry of this layer at a path.
enum LayerEntry {
    Folder(OwnedFd),
    /// A file or link at the path or at one of its parents. It hides all lower layers.
    Other,
    Missing,
}

impl<'a> LayerUnpacker<'a> {
    pub(crate) fn open(root: &Path, below: &'a [PathBuf]) -> Result<Self> {
        let root = rustix::fs::open(root, FOLDER, Mode::empty())
            .map_err(|e| Error::io("open the layer's folder", &e.into()))?;
        Ok(Self {
            root,
            below,
            last: None,
            folders: Vec::new(),
            whiteouts: Whiteouts::default(),
        })
    }

    /// Unpacks one entry.
    pub(crate) fn add(&mut self, entry: &mut Entry<'_>) -> Result<()> {
        let path = relative(&entry.name)?;
        if path.is_empty() {
            // The root itself.
            return self
                .finish_folder(b".", entry)
                .map_err(|error| failed(&path, &error));
        }
        let (folder, name) = split(&path);
        if name == OPAQUE {
            return self.whiteouts.add(folder.to_vec(), Removal::Content);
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
            let hidden = if folder.is_empty() {
                hidden.to_vec()
            } else {
                [folder, b"/", hidden].concat()
            };
            return self.whiteouts.add(hidden, Removal::Whole);
        }
        let parent = self.parent(folder).map_err(|error| failed(&path, &error))?;
        self.create(&parent, name, &path, entry)
    }

    fn create(
        &mut self,
        parent: &OwnedFd,
        name: &[u8],
        path: &[u8],
        entry: &mut Entry<'_>,
    ) -> Result<()> {
        let doing = |error: io::Error| failed(path, &error);
        clear(parent, name, entry.kind == EntryKind::Folder).map_err(doing)?;
        let mode = Mode::from_raw_mode(entry.mode & 0o7777);
        match &entry.kind {
            EntryKind::File => {
                let flags = OFlags::WRONLY
                    | OFlags::CREATE
                    | OFlags::EXCL
                    | OFlags::NOFOLLOW
                    | OFlags::CLOEXEC;
                let file = rustix::fs::openat(parent, name, flags, Mode::RUSR | Mode::WUSR)
                    .map_err(|e| doing(e.into()))?;
                let mut file = File::from(file);
                match &entry.sparse {
                    None => copy_exactly(&mut *entry.content, entry.size, &mut file, path)?,
                    Some(map) => write_pieces(&mut *entry.content, map, &mut file, path)?,
                }
                set_metadata(file.as_fd(), entry).map_err(doing)
            }
            EntryKind::Folder => {
                match rustix::fs::mkdirat(parent, name, Mode::RWXU) {
                    Ok(()) | Err(Errno::EXIST) => {}
                    Err(error) => return Err(doing(error.into())),
                }
                self.finish_folder(path, entry).map_err(doing)
            }
            EntryKind::Symlink(to) => {
                rustix::fs::symlinkat(to, parent, name).map_err(|e| doing(e.into()))?;
                self.set_metadata_by_name(parent, name, entry, None)
                    .map_err(doing)
            }
            EntryKind::HardLink(to) => self.create_hard_link(parent, name, path, to),
            EntryKind::Device {
                block,
                major,
                minor,
            } => {
                let kind = if *block {
                    FileType::BlockDevice
                } else {
                    FileType::CharacterDevice
                };
                let device = rustix::fs::makedev(*major, *minor);
                rustix::fs::mknodat(parent, name, kind, Mode::RUSR | Mode::WUSR, device)
                    .map_err(|e| doing(e.into()))?;
                self.set_metadata_by_name(parent, name, entry, Some(mode))
                    .map_err(doing)
            }
            EntryKind::Fifo => {
                rustix::fs::mknodat(parent, name, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)
                    .map_err(|e| doing(e.into()))?;
                self.set_metadata_by_name(parent, name, entry, Some(mode))
                    .map_err(doing)
            }
        }
    }

    /// Opens a folder of the layer. Folders without an entry of their own are created with owner
    /// and mode of the lower layers, or as root's with mode 0755.
    fn parent(&mut self, folder: &[u8]) -> io::Result<OwnedFd> {
        if let Some((known, fd)) = &self.last
            && known == folder
        {
            return fd.try_clone();
        }
        let fd = match self.open_below(folder) {
            Ok(fd) => fd,
            Err(Errno::NOENT) => {
                let mut made = Vec::new();
                for part in folder.split(|byte| *byte == b'/') {
                    let above = self.open_below(&made).map_err(leads_nowhere)?;
                    if !made.is_empty() {
                        made.push(b'/');
                    }
                    made.extend(part);
                    match rustix::fs::mkdirat(&above, part, Mode::RWXU) {
                        Ok(()) => self.inherit(&above, part, &made)?,
                        Err(Errno::EXIST) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                self.open_below(folder).map_err(leads_nowhere)?
            }
            Err(error) => return Err(error.into()),
        };
        self.last = Some((folder.to_owned(), fd.try_clone()?));
        Ok(fd)
    }

    fn open_below(&self, folder: &[u8]) -> rustix::io::Result<OwnedFd> {
        let folder = if folder.is_empty() { b"." } else { folder };
        wsw_archive::open_resolved(
            &self.root,
            folder,
            FOLDER,
            ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS | ResolveFlags::NO_XDEV,
        )
    }

    /// Copies owner and mode of a folder from the lower layers.
    fn inherit(&self, above: &OwnedFd, name: &[u8], path: &[u8]) -> io::Result<()> {
        let folder = rustix::fs::openat(above, name, FOLDER | OFlags::NOFOLLOW, Mode::empty())?;
        let (mut owner, mut mode) = ((0, 0), 0o755);
        if let Some(found) = LowerLayers::new(self.below).folders(path)?.first() {
            let status = rustix::fs::fstat(found)?;
            (owner, mode) = ((status.st_uid, status.st_gid), status.st_mode & 0o7777);
        }
        rustix::fs::fchown(
            &folder,
            Some(Uid::from_raw(owner.0)),
            Some(Gid::from_raw(owner.1)),
        )?;
        Ok(rustix::fs::fchmod(&folder, Mode::from_raw_mode(mode))?)
    }

    fn entry_at(&self, path: &[u8]) -> io::Result<LayerEntry> {
        match wsw_archive::open_resolved(
            &self.root,
            path,
            FOLDER | OFlags::NOFOLLOW,
            ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
        ) {
            Ok(folder) => Ok(LayerEntry::Folder(folder)),
            Err(Errno::NOENT) => Ok(LayerEntry::Missing),
            Err(Errno::NOTDIR | Errno::LOOP) => Ok(LayerEntry::Other),
            Err(error) => Err(error.into()),
        }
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
        match self.entry_at(path)? {
            LayerEntry::Folder(folder) => make_opaque(&folder),
            LayerEntry::Other => Ok(()),
            LayerEntry::Missing => {
                let Some(lower) = parent.shown(below, path)? else {
                    return Ok(());
                };
                let is_folder = FileType::from_raw_mode(lower.st_mode) == FileType::Directory;
                match mark {
                    Removal::Whole => {
                        let (folder, name) = split(path);
                        hide(&self.parent(folder)?, name)
                    }
                    Removal::Content if is_folder => make_opaque(&self.parent(path)?),
                    Removal::Content => Ok(()),
                }
            }
        }
    }

    /// Links to an earlier entry. A file of a lower layer is copied instead.
    fn create_hard_link(
        &mut self,
        parent: &OwnedFd,
        name: &[u8],
        path: &[u8],
        to: &[u8],
    ) -> Result<()> {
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
        let (folder, file) = split(&to);
        match self
            .open_below(folder)
            .and_then(|holder| rustix::fs::linkat(&holder, file, parent, name, AtFlags::empty()))
        {
            Ok(()) => return Ok(()),
            Err(Errno::NOENT) => {}
            Err(error) => return Err(doing(error.into())),
        }
        for layer in self.below {
            match status_in(layer, &to).map(|status| FileType::from_raw_mode(status.st_mode)) {
                Some(FileType::RegularFile) => {
                    return copy_up(layer, &to, parent, name).map_err(doing);
                }
                Some(_) => break,
                None => {}
            }
        }
        Err(doing(io::ErrorKind::NotFound.into()))
    }

    /// Sets owner, mode and attributes of a folder now, and its time at the end.
    fn finish_folder(&mut self, path: &[u8], entry: &Entry<'_>) -> io::Result<()> {
        let folder = self.open_below(path)?;
        set_metadata(folder.as_fd(), entry)?;
        if self.folders.len() >= MAX_FOLDERS {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("more than {MAX_FOLDERS} folders in a layer"),
            ));
        }
        self.folders.push((path.to_owned(), entry.modified));
        Ok(())
    }

    fn set_metadata_by_name(
        &self,
        parent: &OwnedFd,
        name: &[u8],
        entry: &Entry<'_>,
        mode: Option<Mode>,
    ) -> io::Result<()> {
        rustix::fs::chownat(
            parent,
            name,
            Some(Uid::from_raw(entry.uid)),
            Some(Gid::from_raw(entry.gid)),
            AtFlags::SYMLINK_NOFOLLOW,
        )?;
        if let Some(mode) = mode {
            rustix::fs::chmodat(parent, name, mode, AtFlags::empty())?;
        }
        Ok(rustix::fs::utimensat(
            parent,
            name,
            &times(entry.modified),
            AtFlags::SYMLINK_NOFOLLOW,
        )?)
    }

    /// Applies the whiteouts, sets the times of the folders (which each entry in them changed), and
    /// writes everything to disk.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.remove_lower()?;
        for (path, modified) in self.folders.iter().rev() {
            // Folders that a later entry replaced are skipped.
            if let Ok(folder) = self.open_below(path) {
                let _ = rustix::fs::futimens(&folder, &times(*modified));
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

/// All parents exist at this point, so a missing folder means a broken link.
fn leads_nowhere(error: Errno) -> io::Error {
    match error {
        Errno::NOENT => io::Error::new(
            io::ErrorKind::InvalidData,
            "its folder is a link that leads nowhere in the image",
        ),
        other => other.into(),
    }
}

/// Shortens a name for an error message.
pub(super) fn shown(path: &[u8]) -> String {
    String::from_utf8_lossy(path).chars().take(100).collect()
}

/// Splits a path into folder and last part.
pub(super) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(at) => (
            path.get(..at).unwrap_or_default(),
            path.get(at + 1..).unwrap_or_default(),
        ),
        None => (&[], path),
    }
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

/// Removes an earlier entry of the same name. A folder is kept if the new entry is a folder, too.
fn clear(parent: &OwnedFd, name: &[u8], is_folder: bool) -> io::Result<()> {
    let status = match rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(status) => status,
        Err(Errno::NOENT) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    if FileType::from_raw_mode(status.st_mode) != FileType::Directory {
        return Ok(rustix::fs::unlinkat(parent, name, AtFlags::empty())?);
    }
    if is_folder {
        return Ok(());
    }
    let folder = rustix::fs::openat(parent, name, FOLDER | OFlags::NOFOLLOW, Mode::empty())?;
    wsw_archive::empty_folder(&folder)?;
    Ok(rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR)?)
}

/// Sets owner, mode, attributes and time. The owner is first, because a change of owner clears
/// set-user-id bits and capabilities.
fn set_metadata(file: BorrowedFd<'_>, entry: &Entry<'_>) -> io::Result<()> {
    rustix::fs::fchown(
        file,
        Some(Uid::from_raw(entry.uid)),
        Some(Gid::from_raw(entry.gid)),
    )?;
    rustix::fs::fchmod(file, Mode::from_raw_mode(entry.mode & 0o7777))?;
    for (name, value) in &entry.attributes {
        match rustix::fs::fsetxattr(file, name.as_str(), value, XattrFlags::empty()) {
            // The file system has no attributes. docker ignores this, too.
            Ok(()) | Err(Errno::OPNOTSUPP) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(rustix::fs::futimens(file, &times(entry.modified))?)
}

pub(crate) fn times(seconds: i64) -> Timestamps {
    let at = Timespec {
        tv_sec: seconds,
        tv_nsec: 0,
    };
    Timestamps {
        last_access: at,
        last_modification: at,
    }
}
