//! The files of claims that stand for a path of this node.
//!
//! Invariants: the path is opened through no link that a task could have made. A restore replaces no file, and the
//! path appears only with all of them, because a task starts as soon as it exists. A file or directory that is in
//! the way has a [`marker`] until then.

use super::Volumes;
use super::disk;
use super::kept_paths::{self, GIT_PLACEHOLDERS, RESTORING, marker};
use rustix::fs::renameat;
use rustix::io::Errno;
use sha2::{Digest, Sha256};
use std::ffi::OsStr;
use std::fs;
use std::io::{self, BufRead, BufReader, BufWriter};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use wsw_api::local_data::LocalData;
use wsw_api::volume::CopyState;
use wsw_api::volume::data::Found;
use wsw_archive::mirror::{Pass, Receiver, Sender};
use wsw_archive::proc_path;
use wsw_archive::untrusted::open_granted;

/// Name under which a snapshot has a path that is a single file.
pub(super) const SINGLE_FILE: &str = ".wsw-file";

/// A file or directory that keeps its meaning, whatever happens to its name.
pub(super) struct Opened(OwnedFd);

impl Opened {
    pub(super) fn new(path: &Path, create: bool) -> io::Result<Self> {
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        open_granted(path, create).map(Self).map_err(named)
    }

    pub(super) fn path(&self) -> PathBuf {
        let handle = PathBuf::from(proc_path(self.0.as_fd()));
        match handle.is_dir() {
            true => handle.join("."),
            false => handle,
        }
    }
}

/// Reports whether a file or directory has no data that a restore could replace.
fn is_bare(path: &Path) -> io::Result<bool> {
    if path.is_file() {
        return Ok(path.metadata()?.len() == 0);
    }
    let ignored = GIT_PLACEHOLDERS
        .into_iter()
        .chain([RESTORING, "lost+found"]);
    let mut entries = fs::read_dir(path)?;
    Ok(entries.all(|it| it.is_ok_and(|it| ignored.clone().any(|name| it.file_name() == name))))
}

fn mark(path: &Path) -> io::Result<Opened> {
    Opened::new(&marker(path), true)
}

fn is_file_or_directory(path: &Path) -> bool {
    path.is_dir() || path.is_file()
}

/// Reports whether restored data stands for a single file.
fn is_single_file(data: &Path) -> io::Result<bool> {
    let status = data.join(SINGLE_FILE).symlink_metadata();
    Ok(status.is_ok_and(|it| it.is_file()) && fs::read_dir(data)?.count() == 1)
}

fn is_equal(one: &Path, other: &Path) -> io::Result<bool> {
    let digest = |path: &Path| -> io::Result<_> {
        let mut digest = Sha256::new();
        let mut file = BufReader::new(fs::File::open(path)?);
        while let block @ [_, ..] = file.fill_buf()? {
            digest.update(block);
            let length = block.len();
            file.consume(length);
        }
        Ok(digest.finalize())
    };
    Ok(digest(one)? == digest(other)?)
}

fn in_the_way(path: &Path) -> io::Error {
    let other = Some(marker(path)).filter(|it| it.exists());
    let other = other.map(|it| format!(", or, if that is the right data, remove {}", it.display()));
    io::Error::other(format!(
        "{} has other data. Move it away and restore again{}",
        path.display(),
        other.unwrap_or_default()
    ))
}

/// Opens the directory of a path, and creates it if it is missing.
fn parent_of(path: &Path) -> io::Result<(Opened, &OsStr)> {
    let parts = path.parent().zip(path.file_name());
    let (parent, name) = parts.ok_or(io::ErrorKind::InvalidInput)?;
    Ok((Opened::new(parent, true)?, name))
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
    /// Returns true if a path of a restored swarm has the files that its services have written on this node. Any
    /// other one is marked, so that they wait. Blocking.
    pub fn has_files_or_waits(&self, path: &Path) -> io::Result<bool> {
        if !is_file_or_directory(path) || marker(path).exists() {
            return Ok(false);
        }
        if self.kept.names_of(path).iter().any(|it| it == path) && !is_bare(path)? {
            return Ok(true);
        }
        mark(path).map(|_| false)
    }

    /// Returns what this node remembers of the services that have written to a path. Blocking.
    pub fn past_of(&self, path: &Path) -> Found {
        let names = self.kept.names_of(path);
        let others = names.iter().filter(|it| *it != path);
        Found {
            is_known: !names.is_empty(),
            other_names: others.map(|it| it.display().to_string()).collect(),
            loss: self.kept.loss(path),
            ties_no_task: super::kept_paths::ties_no_task(path),
            ..Found::default()
        }
    }

    /// Returns the warnings about paths that lack the data of their running tasks.
    pub fn path_warnings(&self) -> Vec<wsw_api::problem::Warning> {
        self.kept.warnings()
    }

    /// Returns the paths and volumes that keep services on this node, whenever they change.
    pub fn local_data(&self) -> tokio::sync::watch::Receiver<Vec<LocalData>> {
        self.kept.summaries()
    }

    /// Returns the paths in which a stack has data that its next paths lack. Blocking.
    pub fn paths_left_by(&self, stack: &str, next: &[PathBuf]) -> Vec<String> {
        let left = self.kept.left_by(stack, next);
        left.iter().map(|it| it.display().to_string()).collect()
    }

    /// Fails if a path lacks the files that its services have had.
    pub(super) fn check_path(&self, path: &Path) -> io::Result<()> {
        let loss = self.kept.loss(path);
        loss.map_or(Ok(()), |why| {
            Err(io::Error::other(format!("{}: {why}", path.display())))
        })
    }

    /// Compares a path with its claim. A socket or a device is not backed up.
    pub(super) fn inspect_path(&self, path: &Path, bytes: Option<u64>) -> CopyState {
        match self.check_path(path).and_then(|()| path.metadata()) {
            Ok(found) if found.is_dir() || found.is_file() => CopyState::Present { bytes },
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
        if is_single_file(&data)? {
            return self.restore_file(&data, path);
        }
        if path.is_dir() {
            if !is_bare(path)? {
                return Err(in_the_way(path));
            }
            let restored = mark(path)?;
            self.copy_tree(&data, &restored)?;
            return unwrap_restored(&Opened::new(path, false)?, &restored);
        }

        let (directory, name) = parent_of(path)?;
        let renamed = match renameat(rustix::fs::CWD, &data, &directory.0, name) {
            Err(Errno::XDEV) => {
                let beside = format!(".{}.restoring", name.display());
                self.copy_tree(&data, &Opened::new(&path.with_file_name(&beside), true)?)?;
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

    /// The same for a single file. One with the same content, as in a new clone of the project, is not in the way.
    fn restore_file(&self, data: &Path, path: &Path) -> io::Result<()> {
        if path.try_exists()? {
            let opened = Opened::new(path, false)?;
            let (found, saved) = (opened.path(), data.join(SINGLE_FILE));
            if !(found.is_file() && (is_bare(&found)? || is_equal(&found, &saved)?)) {
                return Err(in_the_way(path));
            }
        }

        let (directory, name) = parent_of(path)?;
        let beside = kept_paths::beside(path);
        let restored = Opened::new(&beside, true)?;
        self.copy_tree(data, &restored)?;
        renameat(&restored.0, SINGLE_FILE, &directory.0, name)?;
        let marker = beside.file_name().unwrap_or_default();
        fs::remove_dir(directory.path().join(marker))?;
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
