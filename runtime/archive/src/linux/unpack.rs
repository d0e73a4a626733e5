//! Unpacks a tar below a folder of a tree that another user may change at the same time, as docker
//! does.
//!
//! Owns: creating and replacing the files of an archive, one entry at a time, with their metadata.
//! Invariants: the kernel resolves each parent folder below the root; every file is newly created in
//! it and gets its metadata through a handle; no pipe, device or existing file is opened for writing;
//! `trusted.*` attributes are never set; nothing is written to a pseudo file system.

use super::remove::empty_folder;
use super::root::{FOLDER, HANDLE, Root, file_type, proc_path};
use crate::error::{CopyError, Error, go_error_text};
use crate::local::Renames;
use crate::path;
use crate::reader::{Entry, EntryKind, TarReader};
use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, StatVfsMountFlags, Timespec, Timestamps, Uid, XattrFlags,
};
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
    parent: &'a OwnedFd,
    /// Last part of the name: the file in `parent`.
    file: &'a str,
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
            parent: &parent,
            file,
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
            let failed = |error: Errno| {
                let reason = go_error_text(&error.into());
                let error = CopyError::Failed(format!("mkdir {created}/{part}: {reason}"));
                self.explain(error, "")
            };
            let parent = self.root.folder(&created).map_err(failed)?;
            match rustix::fs::mkdirat(&parent, part, Mode::from_raw_mode(0o755)) {
                Ok(()) => {
                    let flags = FOLDER | OFlags::NOFOLLOW;
                    let new =
                        rustix::fs::openat(&parent, part, flags, Mode::empty()).map_err(failed)?;
                    if let Owner::Fixed(uid, gid) = self.options.owner {
                        set_owner(new.as_fd(), uid, gid).map_err(failed)?;
                    }
                }
                Err(Errno::EXIST) => {}
                Err(error) => return Err(failed(error)),
            }
            created = path::join(&created, part);
        }
        self.root.folder(&created).map_err(|error| {
            let reason = go_error_text(&error.into());
            CopyError::Failed(format!("mkdir {created}: {reason}"))
        })
    }

    fn create(&mut self, place: Place<'_>, entry: &mut Entry<'_>) -> Result<(), CopyError> {
        self.clear(place, &entry.kind)?;
        let Place { parent, file, .. } = place;
        let mode = Mode::from_raw_mode(entry.mode & 0o7777);
        let initial_mode = Mode::RUSR | Mode::WUSR;
        match &entry.kind {
            EntryKind::File => self.create_file(place, entry),
            EntryKind::Folder => {
                match rustix::fs::mkdirat(parent, file, Mode::RWXU) {
                    Ok(()) | Err(Errno::EXIST) => {}
                    Err(error) => return Err(place.failed("mkdir", error)),
                }
                self.finish_folder(place, entry)
            }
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
                rustix::fs::symlinkat(to, parent, file)
                    .map_err(|error| place.failed("symlink", error))?;
                self.set_metadata_by_name(place, entry, None)
            }
            EntryKind::HardLink(to) => self.create_hard_link(place, utf8(to)?),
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
                rustix::fs::mknodat(parent, file, kind, initial_mode, device)
                    .map_err(|error| place.failed("mknod", error))?;
                self.set_metadata_by_name(place, entry, Some((kind, mode)))
            }
            EntryKind::Fifo => {
                rustix::fs::mknodat(parent, file, FileType::Fifo, initial_mode, 0)
                    .map_err(|error| place.failed("mknod", error))?;
                self.set_metadata_by_name(place, entry, Some((FileType::Fifo, mode)))
            }
        }
    }

    fn create_file(&self, place: Place<'_>, entry: &mut Entry<'_>) -> Result<(), CopyError> {
        let flags =
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mode = Mode::RUSR | Mode::WUSR;
        let file = rustix::fs::openat(place.parent, place.file, flags, mode)
            .map_err(|error| place.failed("open", error))?;
        let mut file = File::from(file);
        if entry.sparse.is_some() {
            return Err(CopyError::Invalid(
                "sparse entries are not supported".into(),
            ));
        }
        copy_content(entry, &mut file, place)?;
        self.set_metadata(file.as_fd(), place, entry)?;
        set_time(file.as_fd(), entry.modified).map_err(|error| place.failed("chtimes", error))
    }

    /// Removes what exists under the entry's name, except a folder that the entry is to update.
    fn clear(&self, place: Place<'_>, new: &EntryKind) -> Result<(), CopyError> {
        let Place { parent, file, .. } = place;
        let status = match rustix::fs::statat(parent, file, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(()),
            other => other.map_err(|error| place.failed("lstat", error))?,
        };
        let refused = |existing: &str, new: &str| {
            CopyError::Invalid(format!(
                "cannot overwrite {existing} {:?} with {new} {:?}",
                place.shown, self.options.shown_folder
            ))
        };
        let is_folder = file_type(&status) == FileType::Directory;
        match (is_folder, *new == EntryKind::Folder) {
            (true, true) => return Ok(()),
            (true, false) if self.options.keeps_kinds => {
                return Err(refused("directory", "non-directory"));
            }
            (false, true) if self.options.keeps_kinds => {
                return Err(refused("non-directory", "directory"));
            }
            (false, _) => {
                return rustix::fs::unlinkat(parent, file, AtFlags::empty())
                    .map_err(|error| place.failed("unlinkat", error));
            }
            (true, false) => {}
        }
        let failed = |error: Errno| place.failed("unlinkat", error);
        let flags = FOLDER | OFlags::NOFOLLOW;
        let folder = rustix::fs::openat(parent, file, flags, Mode::empty()).map_err(failed)?;
        if self.root.is_excluded(folder.as_fd()).map_err(failed)? {
            return Err(failed(Errno::ACCESS));
        }
        empty_folder(&folder).map_err(|error| place.failed("unlinkat", error))?;
        rustix::fs::unlinkat(parent, file, AtFlags::REMOVEDIR).map_err(failed)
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
        let (folder, file) = target.rsplit_once('/').unwrap_or((".", &target));
        let folder = if folder.is_empty() { "/" } else { folder };
        let failed = |error: Errno| {
            let reason = go_error_text(&error.into());
            CopyError::Failed(format!("link {target} {shown}: {reason}"))
        };
        let folder = self.root.folder(folder).map_err(failed)?;
        rustix::fs::linkat(&folder, file, place.parent, place.file, AtFlags::empty())
            .map_err(failed)
    }

    /// Sets a folder's owner, mode and attributes now, and its time at the end.
    fn finish_folder(&mut self, place: Place<'_>, entry: &Entry<'_>) -> Result<(), CopyError> {
        let open_failed = |error: Errno| place.failed("open", error);
        let flags = FOLDER | OFlags::NOFOLLOW;
        let folder = rustix::fs::openat(place.parent, place.file, flags, Mode::empty())
            .map_err(open_failed)?;
        if self.root.is_excluded(folder.as_fd()).map_err(open_failed)? {
            return Err(place.failed("chmod", Errno::ACCESS));
        }
        self.set_metadata(folder.as_fd(), place, entry)?;
        if self.folder_bytes + place.name.len() > MAX_FOLDER_BYTES {
            return set_time(folder.as_fd(), entry.modified)
                .map_err(|error| place.failed("chtimes", error));
        }
        self.folder_bytes += place.name.len();
        let path = path::join(self.options.folder, place.name);
        self.folder_times.push((path, entry.modified));
        Ok(())
    }

    fn owner_of(&self, entry: &Entry<'_>) -> Option<(u32, u32)> {
        match self.options.owner {
            Owner::Archive => Some((entry.uid, entry.gid)),
            Owner::Fixed(uid, gid) => Some((uid, gid)),
            Owner::Caller => None,
        }
    }

    /// Sets owner, mode and attributes. The owner is first: a change of owner clears set-user-id bits
    /// and capabilities.
    fn set_metadata(
        &self,
        file: BorrowedFd<'_>,
        place: Place<'_>,
        entry: &Entry<'_>,
    ) -> Result<(), CopyError> {
        if let Some((uid, gid)) = self.owner_of(entry) {
            set_owner(file, uid, gid).map_err(|error| {
                let reason = go_error_text(&error.into());
                CopyError::Failed(format!(
                    "failed to Lchown {:?} for UID {uid}, GID {gid}: {reason}",
                    place.shown
                ))
            })?;
        }
        rustix::fs::fchmod(file, Mode::from_raw_mode(entry.mode & 0o7777))
            .map_err(|error| place.failed("chmod", error))?;
        for (name, value) in &entry.attributes {
            match rustix::fs::fsetxattr(file, name.as_str(), value, XattrFlags::empty()) {
                // The file system has no attributes, or the user may not set them.
                Ok(()) | Err(Errno::OPNOTSUPP | Errno::PERM) => {}
                Err(error) => return Err(place.failed("lsetxattr", error)),
            }
        }
        Ok(())
    }

    /// Sets the metadata of links, pipes and devices, which must not be opened. The mode is set
    /// through a handle, because the name may be a link by now.
    fn set_metadata_by_name(
        &self,
        place: Place<'_>,
        entry: &Entry<'_>,
        mode: Option<(FileType, Mode)>,
    ) -> Result<(), CopyError> {
        let Place { parent, file, .. } = place;
        let failed = |error: Errno| place.failed("chown", error);
        if let Some((uid, gid)) = self.owner_of(entry) {
            let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
            let flags = AtFlags::SYMLINK_NOFOLLOW;
            rustix::fs::chownat(parent, file, Some(uid), Some(gid), flags).map_err(failed)?;
        }
        if let Some((created, mode)) = mode {
            let node = rustix::fs::openat(parent, file, HANDLE, Mode::empty()).map_err(failed)?;
            let status = rustix::fs::fstat(&node).map_err(failed)?;
            if file_type(&status) != created {
                return Err(CopyError::Failed(format!(
                    "chmod {}: it was replaced meanwhile",
                    place.shown
                )));
            }
            rustix::fs::chmod(proc_path(node.as_fd()), mode).map_err(failed)?;
        }
        let times = timestamps(entry.modified);
        rustix::fs::utimensat(parent, file, &times, AtFlags::SYMLINK_NOFOLLOW).map_err(failed)
    }

    /// Sets the modification times of all unpacked folders, the innermost first. Folders that were
    /// removed meanwhile are skipped.
    fn set_folder_times(self) {
        for (folder, modified) in self.folder_times.iter().rev() {
            if let Ok(folder) = self.root.folder(folder) {
                let _ = set_time(folder.as_fd(), *modified);
            }
        }
    }
}

/// True if a cleaned name is not below the folder that it is unpacked in.
fn leads_out(name: &str) -> bool {
    name == ".." || name.starts_with("../") || name.contains('\0')
}

fn set_owner(file: BorrowedFd<'_>, uid: u32, gid: u32) -> Result<(), Errno> {
    rustix::fs::fchown(file, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))
}

fn timestamps(seconds: i64) -> Timestamps {
    let time = Timespec {
        tv_sec: seconds,
        tv_nsec: 0,
    };
    Timestamps {
        last_access: time,
        last_modification: time,
    }
}

fn set_time(file: BorrowedFd<'_>, seconds: i64) -> Result<(), Errno> {
    rustix::fs::futimens(file, &timestamps(seconds))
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
