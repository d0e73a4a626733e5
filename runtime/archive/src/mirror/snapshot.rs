//! Passes over a source as it was at one moment, on file systems that share blocks between files.
//!
//! Owns: the clones of changed files, and the comparison with the snapshot before.
//! Invariant: no file is read as it is now, unless its ctime proves that it has not changed.

use super::{DIRECTORY, Entry, Identity, MAX_DEPTH, Pass, Properties, REGULAR, Sender, Source};
use super::{TYPE, at, join};
use crate::{Node, Root};
use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Files of a source whose properties are kept in memory, at 300 bytes each.
const MAX_CLONED: usize = 200_000;

/// Returns the sorted ranges in which two files have the same blocks on disk.
pub type SharedRanges = fn(&File, &File) -> Vec<Range<u64>>;

/// A source at one moment. Its directory is the caller's.
pub struct Snapshot {
    directory: PathBuf,
    /// The source and its files, if the directory has only clones of the changed ones.
    cloned: Option<(Root, Recorded)>,
}

/// A file as it was.
struct Recorded {
    properties: Properties,
    identity: Identity,
    children: BTreeMap<CString, Recorded>,
}

/// The same as an entry of a pass.
struct Cloned<'a> {
    snapshot: &'a Snapshot,
    source: &'a Root,
    file: &'a Recorded,
    path: Vec<u8>,
}

impl Snapshot {
    /// Takes a directory that the file system has frozen, with the inodes and ctimes of the source.
    pub fn of_tree(directory: PathBuf) -> Self {
        let cloned = None;
        Self { directory, cloned }
    }

    /// Records a source to which nothing writes, and clones the files that have changed into an empty
    /// directory. `earlier` is the snapshot of the sender's last pass. An error of `check` ends it. A source
    /// with too many files is [`ErrorKind::Unsupported`].
    pub fn of_clones(
        (sender, earlier): (&Sender, Option<&Self>),
        directory: PathBuf,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<Self> {
        let (mut snapshot, mut count) = (Self::of_tree(directory), 0);
        let mut keep = |node: &Node| {
            count += 1;
            if count > MAX_CLONED {
                return Err(io::Error::new(ErrorKind::Unsupported, "too many files"));
            }
            let identity = node.identity();
            let is_known = sender.trusted.is_some_and(|time| identity.changed.0 < time);
            match earlier.filter(|_| is_known) {
                _ if node.status.st_mode & TYPE != REGULAR => {}
                // It may have no clone. One that it has spares the reading after its next change.
                Some(earlier) => {
                    let [old, new] = [earlier, &snapshot].map(|it| it.clone_path(identity.file));
                    let _ = std::fs::hard_link(old, new);
                }
                None if is_known => {}
                None => snapshot.clone_file(node)?,
            }
            check()
        };
        let top = record(&Node::top(&sender.source)?, b"", 0, &mut keep)?;
        snapshot.cloned = Some((Root::open(&sender.source)?.without_symlinks(), top));
        Ok(snapshot)
    }

    fn clone_path(&self, (device, inode): (u64, u64)) -> PathBuf {
        self.directory.join(format!("{device}-{inode}"))
    }

    /// A clone must have exactly what its pass reads: the next pass leaves out the blocks that it shares. A
    /// writer that is no task is not paused, and may have appended to the file since its status was read.
    fn clone_file(&self, node: &Node) -> io::Result<()> {
        let path = self.clone_path(node.identity().file);
        let mut options = File::options();
        let clone = match options.write(true).create_new(true).mode(0o600).open(path) {
            // The pass reads a file with several names by the first one.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(()),
            opened => opened?,
        };
        rustix::fs::ioctl_ficlone(&clone, node.content()?)?;
        let size = node.status.st_size as u64;
        match clone.metadata()?.len() == size {
            true => Ok(()),
            false => clone.set_len(size),
        }
    }

    /// Opens a file of the snapshot, if that has its content.
    fn open(&self, path: &[u8], file: (u64, u64)) -> io::Result<File> {
        match self.cloned {
            Some(_) => File::open(self.clone_path(file)),
            None => regular(&Root::open(&self.directory)?.without_symlinks(), path)?.content(),
        }
    }

    /// True if files can be cloned within this empty directory.
    pub fn can_clone(directory: &Path) -> bool {
        let clone = || {
            std::fs::write(directory.join("original"), "?")?;
            Self::of_tree(directory.to_owned()).clone_file(&Node::top(&directory.join("original"))?)
        };
        clone().is_ok()
    }
}

fn regular(root: &Root, path: &[u8]) -> io::Result<Node> {
    let node = root.find_link(path)?;
    (node.status.st_mode & TYPE == REGULAR)
        .then_some(node)
        .ok_or_else(has_changed)
}

fn has_changed() -> io::Error {
    io::Error::other("it has changed since the snapshot")
}

fn record(
    node: &Node,
    path: &[u8],
    depth: usize,
    keep: &mut dyn FnMut(&Node) -> io::Result<()>,
) -> io::Result<Recorded> {
    keep(node).map_err(|error| at(path, &error))?;
    let (properties, mut children) = (node.properties()?, BTreeMap::new());
    // The pass refuses a deeper tree.
    if properties.mode & TYPE == DIRECTORY && depth <= MAX_DEPTH {
        for name in node.list()? {
            let child = record(&node.child(&name)?, &join(path, &name), depth + 1, keep)?;
            children.insert(name, child);
        }
    }
    Ok(Recorded {
        properties,
        identity: node.identity(),
        children,
    })
}

impl Entry for Cloned<'_> {
    fn properties(&self) -> io::Result<Properties> {
        Ok(self.file.properties.clone())
    }

    fn identity(&self) -> Identity {
        self.file.identity
    }

    fn list(&self) -> io::Result<Vec<CString>> {
        Ok(self.file.children.keys().cloned().collect())
    }

    fn child(&self, name: &CStr) -> io::Result<Self> {
        let (name, file) = (self.file.children.get_key_value(name)).ok_or(ErrorKind::NotFound)?;
        let path = join(&self.path, name);
        Ok(Self {
            file,
            path,
            ..*self
        })
    }

    fn content(&self) -> io::Result<File> {
        let Identity { file, changed, .. } = self.file.identity;
        // An old file with a new path, below a directory that was renamed.
        if !self.snapshot.clone_path(file).exists() {
            let is_same = |now: Identity| (now.file, now.changed) == (file, changed);
            let node = regular(self.source, &self.path)?;
            self.snapshot.clone_file(&node)?;
            if !is_same(node.identity()) || !is_same(Node::new(node.fd)?.identity()) {
                return Err(has_changed());
            }
        }
        self.snapshot.open(&self.path, file)
    }

    fn next_data(file: &File, from: u64) -> io::Result<Option<u64>> {
        Node::next_data(file, from)
    }
}

impl Sender {
    /// Sends the changes up to a snapshot, as [`Pass::Last`] does. `earlier` has to be the snapshot of the
    /// last pass: the blocks that both share are not read.
    pub fn pass_over_snapshot(
        &mut self,
        snapshot: &Snapshot,
        earlier: Option<(&Snapshot, SharedRanges)>,
        out: &mut impl Write,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let unchanged = |path: &[u8], file, content: &File| {
            let shared = |(earlier, shared): (&Snapshot, SharedRanges)| {
                Some(shared(&earlier.open(path, file).ok()?, content))
            };
            let shared = earlier.and_then(shared).unwrap_or_default();
            // A snapshot has no cached pages, and the blocks around the changed ones are not needed.
            if !shared.is_empty() {
                let _ = rustix::fs::fadvise(content, 0, None, rustix::fs::Advice::Random);
            }
            shared
        };
        let sent = match &snapshot.cloned {
            None => {
                let top = Node::top(&snapshot.directory)?;
                self.walk((&top, &unchanged), Pass::Last, out, progress)
            }
            Some((source, file)) => {
                let path = Vec::new();
                let top = Cloned {
                    snapshot,
                    source,
                    file,
                    path,
                };
                self.walk((&top, &unchanged), Pass::Last, out, progress)
            }
        };
        sent.map(drop)
    }
}
