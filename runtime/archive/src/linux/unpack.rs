//! Unpacks a tar below a folder of a tree that another user may change at the same time, as docker
//! does.
//!
//! Owns: Docker's rules and error texts for the entries of an archive.
//! Invariants: the kernel resolves each parent folder below the root; every file is newly created in
//! it and gets its metadata through a handle; no pipe, device or existing file is opened for writing;
//! `trusted.*` attributes are never set; nothing is written to a pseudo file system.

use super::child::Child;
use super::metadata::{CHOWN, Metadata};
use super::root::Root;
use crate::error::{CopyError, Error, go_error_text};
use crate::path::{self, Renames};
use crate::reader::{Entry, EntryKind, TarReader};
use rustix::fs::{FileType, StatVfsMountFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// Total length of the folder names remembered until the end. A folder's time is set then, because
/// each new entry in the folder changes it. Beyond this limit it is set at once.
const MAX_FOLDER_BYTES: usize = 16 << 20;
const BUFFER: usize = 128 << 10;

/// Error texts of moby.
const ROOT_READ_ONLY: &str = "container rootfs is marked read-only";
const MOUNT_READ_ONLY: &str = "mounted volume is marked read-only";

/// Owner of the created files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The owner that the archive names for each entry.
    Archive,
    /// One uid and gid for all.
    Fixed(u32, u32),
    /// The calling user.
    Caller,
}

#[derive(Debug, Clone, Copy)]
pub struct UnpackOptions<'a> {
    /// Folder of the root to unpack in. It has to exist.
    pub folder: &'a str,
    /// The same folder as error messages name it.
    pub shown_folder: &'a str,
    pub owner: Owner,
    /// Refuse to replace a folder by another kind of file, and the other way round.
    pub keeps_kinds: bool,
}

/// Unpacks a whole archive.
pub fn unpack(
    root: &Root,
    options: UnpackOptions<'_>,
    renames: &Renames,
    archive: &mut impl Read,
) -> Result<(), CopyError> {
    let folder = root.folder(options.folder).map_err(|error| match error {
        Errno::NOENT => CopyError::NotFound,
        Errno::NOTDIR => CopyError::Invalid("extraction point is not a directory".into()),
        error => CopyError::from_io("open", options.folder, error),
    })?;
    let mount = rustix::fs::fstatvfs(&folder);
    if mount.is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY)) {
        return Err(read_only(root, options.folder));
    }
    let mut target = Target {
        root,
        options,
        last_parent: None,
        folder_times: Vec::new(),
        folder_bytes: 0,
    };
    let mut reader = TarReader::new(archive, u64::MAX).allow_unpadded_end();
    while let Some(mut entry) = reader.next_entry()? {
        let name = renames.apply(utf8(&entry.name)?);
        if let EntryKind::HardLink(to) = &mut entry.kind {
            *to = renames.apply(&String::from_utf8_lossy(to)).into_bytes();
        }
        target.add(&name, &mut entry)?;
    }
    target.set_folder_times();
    Ok(())
}

/// Names in an archive for `docker cp` have to be UTF-8.
fn utf8(name: &[u8]) -> Result<&str, CopyError> {
    str::from_utf8(name).map_err(|_| {
        let name = String::from_utf8_lossy(name);
        CopyError::Invalid(format!("name {name:?} is not UTF-8"))
    })
}

fn read_only(root: &Root, path: &str) -> CopyError {
    CopyError::ReadOnly(if root.is_on_root_file_system(path) {
        ROOT_READ_ONLY
    } else {
        MOUNT_READ_ONLY
    })
}

/// The folder that an archive is unpacked in.
struct Target<'a> {
    root: &'a Root,
    options: UnpackOptions<'a>,
    /// Parent of the previous entry, by name. Most entries have the same parent.
    last_parent: Option<(String, OwnedFd)>,
    /// Folders whose modification time is set at the end.
    folder_times: Vec<(String, i64)>,
    folder_bytes: usize,
}

/// Names of one entry.
#[derive(Clone, Copy)]
struct Place<'a> {
    child: Child<'a>,
    /// Name below the target folder.
    name: &'a str,
    /// Full path for error messages.
    shown: &'a str,
}

impl Place<'_> {
    fn failed(&self, operation: &str, error: impl Into<io::Error>) -> CopyError {
        CopyError::from_io(operation, self.shown, error)
    }
}

impl Target<'_> {
    fn add(&mut self, name: &str, entry: &mut Entry<'_>) -> Result<(), CopyError> {
        let name = path::clean(name);
        let shown = path::join(self.options.shown_folder, &name);
        if leads_out(&name) {
            return Err(CopyError::Invalid(format!(
                "{name:?} is outside of {:?}",
                self.options.shown_folder
            )));
        }
        let name = name.trim_start_matches('/');
        if matches!(name, "." | "") {
            // The target folder itself keeps its metadata.
            return Ok(());
        }
        let (folder, file) = name.rsplit_once('/').unwrap_or(("", name));
        let parent = self.parent(folder)?;
        let place = Place {
            child: Child::new(parent.as_fd(), file.as_bytes())
                .map_err(|error| CopyError::from_io("lstat", &shown, error))?,
            name,
            shown: &shown,
        };
        self.create(place, entry)
            .map_err(|error| self.explain(error, folder))
    }

    /// Replaces the text of an error by docker's if the cause is a read-only mount.
    fn explain(&self, error: CopyError, folder: &str) -> CopyError {
        match error {
            CopyError::Failed(text) if text.ends_with("read-only file system") => {
                read_only(self.root, &path::join(self.options.folder, folder))
            }
            CopyError::NotFound => {
                CopyError::Failed("a file or folder was taken away meanwhile".into())
            }
            other => other,
        }
    }

    /// Opens a folder below the target folder. Missing folders are created.
    fn parent(&mut self, folder: &str) -> Result<OwnedFd, CopyError> {
        if let Some((name, fd)) = &self.last_parent
            && name == folder
        {
            return fd
                .try_clone()
                .map_err(|error| CopyError::from_io("open", folder, error));
        }
        let full = path::join(self.options.folder, folder);
        let fd = match self.root.folder(&full) {
            Err(Errno::NOENT) => self.create_folders(folder)?,
            other => other.map_err(|error| CopyError::from_io("mkdir", &full, error))?,
        };
        let copy = fd
            .try_clone()
            .map_err(|error| CopyError::from_io("open", &full, error))?;
        self.last_parent = Some((folder.to_owned(), copy));
        Ok(fd)
    }

    fn create_folders(&self, folder: &str) -> Result<OwnedFd, CopyError> {
        let mut created = self.options.folder.to_owned();
        for part in folder.split('/') {
            let failed = |error: io::Error| {
                let reason = go_error_text(&error);
                let error = CopyError::Failed(format!("mkdir {created}/{part}: {reason}"));
                self.explain(error, "")
            };
            let next = path::join(&created, part);
            let new = self.root.create_folder(next.as_bytes(), 0o755);
            if let Some(new) = new.map_err(|error| failed(error.into()))?
                && let Owner::Fixed(uid, gid) = self.options.owner
            {
                let metadata = Metadata {
                    owner: Some((uid, gid)),
                    ..Metadata::default()
                };
                metadata.apply(new).map_err(|error| failed(error.cause))?;
            }
            created = next;
        }
        self.root.folder(&created).map_err(|error| {
            let reason = go_error_text(&error.into());
            CopyError::Failed(format!("mkdir {created}: {reason}"))
        })
    }

    fn create(&mut self, place: Place<'_>, entry: &mut Entry<'_>) -> Result<(), CopyError> {
        self.clear(place, &entry.kind)?;
        let (child, metadata) = (place.child, self.metadata(entry));
        let created = match &entry.kind {
            EntryKind::File => return create_file(place, entry, &metadata),
            EntryKind::Folder => return self.create_folder(place, entry.modified, &metadata),
            EntryKind::HardLink(to) => return self.create_hard_link(place, utf8(to)?),
            EntryKind::Symlink(to) => {
                let to = utf8(to)?;
                // Docker's rule with its error text. Safety does not depend on it: nothing is ever
                // opened through a link that leads out of the root.
                let target = path::join(&path::parent(place.shown), to);
                if !target.starts_with(self.options.shown_folder) {
                    return Err(CopyError::Invalid(format!(
                        "invalid symlink {:?} -> {to:?}",
                        place.shown
                    )));
                }
                child.create_symlink(to.as_bytes(), &metadata)
            }
            EntryKind::Device {
                block,
                major,
                minor,
            } => child.create_device(*block, (*major, *minor), &metadata),
            EntryKind::Fifo => child.create_special(FileType::Fifo, 0, &metadata),
        };
        created.map_err(|error| place.failed(error.operation, error))
    }

    /// Removes what exists under the entry's name, except a folder that the entry is to update.
    fn clear(&self, place: Place<'_>, new: &EntryKind) -> Result<(), CopyError> {
        let existing = place.child.existing();
        let Some(existing) = existing.map_err(|error| place.failed("lstat", error))? else {
            return Ok(());
        };
        let refused = |existing: &str, new: &str| {
            CopyError::Invalid(format!(
                "cannot overwrite {existing} {:?} with {new} {:?}",
                place.shown, self.options.shown_folder
            ))
        };
        match (existing == FileType::Directory, *new == EntryKind::Folder) {
            (true, true) => Ok(()),
            (true, false) if self.options.keeps_kinds => Err(refused("directory", "non-directory")),
            (false, true) if self.options.keeps_kinds => Err(refused("non-directory", "directory")),
            _ => {
                let removed = self.root.remove(&place.child, existing);
                removed.map_err(|error| place.failed("unlinkat", error))
            }
        }
    }

    /// Links to a file below the target folder, from the archive or there before.
    fn create_hard_link(&self, place: Place<'_>, to: &str) -> Result<(), CopyError> {
        let shown = place.shown;
        let name = path::clean(to);
        if leads_out(&name) {
            return Err(CopyError::Invalid(format!(
                "invalid hardlink {shown:?} -> {to:?}"
            )));
        }
        let target = path::join(self.options.folder, &name);
        let linked = self.root.hard_link(target.as_bytes(), &place.child);
        linked.map_err(|error| {
            let reason = go_error_text(&error.into());
            CopyError::Failed(format!("link {target} {shown}: {reason}"))
        })
    }

    /// Creates or updates a directory, and remembers its time for the end.
    fn create_folder(
        &mut self,
        place: Place<'_>,
        modified: i64,
        metadata: &Metadata,
    ) -> Result<(), CopyError> {
        let folder = match place.child.create_folder(0o700) {
            Err(Errno::EXIST) => place
                .child
                .open_folder()
                .map_err(|error| place.failed("open", error))?,
            created => created.map_err(|error| place.failed("mkdir", error))?,
        };
        let folder = self.root.unless_excluded(folder);
        let folder = folder.map_err(|error| place.failed("chmod", error))?;
        set_metadata(folder.as_fd(), place, metadata)?;
        if self.folder_bytes + place.name.len() <= MAX_FOLDER_BYTES {
            self.folder_bytes += place.name.len();
            let path = path::join(self.options.folder, place.name);
            self.folder_times.push((path, modified));
        }
        Ok(())
    }

    fn metadata(&self, entry: &Entry<'_>) -> Metadata {
        Metadata {
            owner: match self.options.owner {
                Owner::Archive => Some((entry.uid, entry.gid)),
                Owner::Fixed(uid, gid) => Some((uid, gid)),
                Owner::Caller => None,
            },
            // Only root may set capabilities.
            ignored_attribute_errors: &[Errno::PERM],
            ..Metadata::of_entry(entry)
        }
    }

    /// Sets the modification times of all unpacked folders, the innermost first. Folders that were
    /// removed meanwhile are skipped.
    fn set_folder_times(self) {
        for (folder, modified) in self.folder_times.iter().rev() {
            if let Ok(folder) = self.root.folder(folder) {
                let _ = Metadata::modified_at(*modified).apply(folder);
            }
        }
    }
}

/// True if a cleaned name is not below the folder that it is unpacked in.
fn leads_out(name: &str) -> bool {
    name == ".." || name.starts_with("../") || name.contains('\0')
}

fn create_file(
    place: Place<'_>,
    entry: &mut Entry<'_>,
    metadata: &Metadata,
) -> Result<(), CopyError> {
    let file = place.child.create_file();
    let mut file = file.map_err(|error| place.failed("open", error))?;
    if entry.sparse.is_some() {
        return Err(CopyError::Invalid(
            "sparse entries are not supported".into(),
        ));
    }
    copy_content(entry, &mut file, place)?;
    set_metadata(file.as_fd(), place, metadata)
}

fn set_metadata(
    file: BorrowedFd<'_>,
    place: Place<'_>,
    metadata: &Metadata,
) -> Result<(), CopyError> {
    metadata.apply(file).map_err(|error| match metadata.owner {
        Some((uid, gid)) if error.operation == CHOWN => CopyError::Failed(format!(
            "failed to Lchown {:?} for UID {uid}, GID {gid}: {}",
            place.shown,
            go_error_text(&error.cause)
        )),
        _ => place.failed(error.operation, error),
    })
}

fn copy_content(entry: &mut Entry<'_>, file: &mut File, place: Place<'_>) -> Result<(), CopyError> {
    let size = usize::try_from(entry.size).unwrap_or(BUFFER);
    let mut buffer = vec![0_u8; size.clamp(1, BUFFER)];
    let mut copied = 0;
    loop {
        let read = match entry.content.read(&mut buffer) {
            Ok(0) if copied == entry.size => return Ok(()),
            Ok(0) => return Err(Error::truncated().into()),
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(Error::from(error).into()),
        };
        file.write_all(buffer.get(..read).unwrap_or_default())
            .map_err(|error| place.failed("write", error))?;
        copied += read as u64;
    }
}
