//! The files of claims that stand for a path of this node.
//!
//! Invariants: the path is opened through no link that a task could have made. A restore replaces no file, and the
//! path appears only with all of them, because a task starts as soon as it exists. A directory that is in the
//! way has [`RESTORING`] until then.

use super::Volumes;
use super::disk;
use super::kept_paths::{self, GIT_PLACEHOLDERS, RESTORING};
use rustix::fs::renameat;
use rustix::io::Errno;
use std::fs;
use std::io::{self, BufReader, BufWriter};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use wsw_api::volume::CopyState;
use wsw_archive::mirror::{Pass, Receiver, Sender};
use wsw_archive::proc_path;
use wsw_archive::untrusted::open_granted;

/// A directory that keeps its meaning, whatever happens to its name.
pub(super) struct Opened(OwnedFd);

impl Opened {
    pub(super) fn new(path: &Path, create: bool) -> io::Result<Self> {
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        open_granted(path, create).map(Self).map_err(named)
    }

    pub(super) fn path(&self) -> PathBuf {
        Path::new(&proc_path(self.0.as_fd())).join(".")
    }
}

/// Reports whether a directory has no data that a restore could replace.
fn is_bare(directory: &Path) -> io::Result<bool> {
    let ignored = GIT_PLACEHOLDERS
        .into_iter()
        .chain([RESTORING, "lost+found"]);
    let mut entries = fs::read_dir(directory)?;
    Ok(entries.all(|it| it.is_ok_and(|it| ignored.clone().any(|name| it.file_name() == name))))
}

fn mark(directory: &Path) -> io::Result<Opened> {
    Opened::new(&directory.join(RESTORING), true)
}

/// Moves all files of [`RESTORING`] one level up, gives the directory its owner and mode, and removes it.
fn unwrap_restored(directory: &Opened, restored: &Opened) -> io::Result<()> {
    let status = restored.path().metadata()?;
    for entry in fs::read_dir(restored.path())?.collect::<io::Result<Vec<_>>>()? {
        let name = entry.file_name();
        // A directory cannot replace the file system's own.
        if name == "lost+found" && directory.path().join(&name).exists() {
            fs::remove_dir_all(entry.path())?;
            continue;
        }
        renameat(&restored.0, &name, &directory.0, &name)?;
    }

    let opened = fs::File::open(directory.path())?;
    fchown(&opened, Some(status.uid()), Some(status.gid()))?;
    opened.set_permissions(status.permissions())?;
    opened.sync_all()?;
    fs::remove_dir(directory.path().join(RESTORING))?;
    opened.sync_all()
}

impl Volumes {
    fn data_root(&self) -> &Path {
        self.directory.parent().unwrap_or(&self.directory)
    }

    /// Returns true if a path of a restored swarm has the files that its services have written on this node. Any
    /// other directory is marked, so that they wait. Blocking.
    pub fn has_files_or_waits(&self, path: &Path) -> io::Result<bool> {
        if !path.is_dir() || path.join(RESTORING).exists() {
            return Ok(false);
        }
        if kept_paths::is_known(self.data_root(), path) && !is_bare(path)? {
            return Ok(true);
        }
        mark(path).map(|_| false)
    }

    /// Fails if a path lacks the files that its services have had.
    pub(super) fn check_path(&self, path: &Path) -> io::Result<()> {
        let loss = kept_paths::loss(self.data_root(), path);
        loss.map_or(Ok(()), |why| {
            Err(io::Error::other(format!("{}: {why}", path.display())))
        })
    }

    /// Compares a path with its claim. A single file is not backed up.
    pub(super) fn inspect_path(&self, path: &Path, bytes: Option<u64>) -> CopyState {
        match self.check_path(path).and_then(|()| path.metadata()) {
            Ok(found) if found.is_dir() => CopyState::Present { bytes },
            Ok(_) => CopyState::PerNode,
            Err(_) => CopyState::Missing,
        }
    }

    /// Returns the path that a claim stands for.
    pub(super) fn claimed_path(&self, name: &str) -> Option<PathBuf> {
        Some(PathBuf::from(
            &self.lock().claims.any(name)?.path.as_ref()?.source,
        ))
    }

    /// Moves the files of a restored copy to a path that does not exist, or is a bare directory. Blocking.
    pub(super) fn restore_path(&self, copy: &Path, path: &Path) -> io::Result<()> {
        let data = copy.join(disk::DATA);
        if path.is_dir() {
            if !is_bare(path)? {
                return Err(io::Error::other(format!(
                    "{} has other files. Move it away and restore again, or, if these are its data, remove {RESTORING} from it",
                    path.display()
                )));
            }
            let restored = mark(path)?;
            self.copy_tree(&data, &restored)?;
            return unwrap_restored(&Opened::new(path, false)?, &restored);
        }

        let (parent, name) = path
            .parent()
            .zip(path.file_name())
            .ok_or(io::ErrorKind::InvalidInput)?;
        let directory = Opened::new(parent, true)?;
        let renamed = match renameat(rustix::fs::CWD, &data, &directory.0, name) {
            Err(Errno::XDEV) => {
                let beside = format!(".{}.restoring", name.display());
                self.copy_tree(&data, &Opened::new(&parent.join(&beside), true)?)?;
                renameat(&directory.0, &beside, &directory.0, name)
            }
            renamed => renamed,
        };
        renamed.map_err(|error| {
            io::Error::other(format!(
                "cannot put the files at {}: {error}",
                path.display()
            ))
        })?;
        fs::File::open(directory.path())?.sync_all()
    }

    /// Copies to another file system, and syncs the copy.
    fn copy_tree(&self, from: &Path, to: &Opened) -> io::Result<()> {
        let (receiver, (input, output)) = (Receiver::new(&to.path())?, io::pipe()?);
        let mut sender = Sender::new(from, &self.directory)?;
        std::thread::scope(|threads| {
            let receiving =
                threads.spawn(|| receiver.run(&mut BufReader::new(input), &mut || Ok(())));
            let sent = sender.pass(Pass::Last, &mut BufWriter::new(output), &mut |_| Ok(()));
            let received = receiving
                .join()
                .unwrap_or_else(|_| Err(io::Error::other("its thread has ended")));
            received.and(sent)
        })
    }
}
