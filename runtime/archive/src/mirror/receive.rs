//! The receiver: applies the changes of a sender to a directory that nothing else uses.
//!
//! Invariant: every name is one component below an open directory, and no symbolic link is followed.

use super::linux::is_copied;
use super::{BLOCK, Change, MAX_DEPTH, Properties, TreeDigest, ZEROS};
use super::{at, join, out_of_order, read_message};
use crate::{Child, Node, Root, proc_path};
use rustix::fs::{Advice, FallocateFlags, FileType, Mode};
use rustix::io::Errno;
use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Bytes of a file that go to the disk together.
const WRITE_BACK: u64 = 4 << 20;

/// See the module's documentation.
pub struct Receiver {
    root: Root,
    /// Open directories with their paths, the top first. Empty between two passes.
    directories: Vec<(OwnedFd, Vec<u8>)>,
    file: Option<File>,
    /// Path of the last entry, for errors.
    path: Vec<u8>,
    block: Vec<u8>,
}

impl Receiver {
    pub fn new(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            root: Root::open(directory)?.without_symlinks().without_mounts(),
            directories: Vec::new(),
            file: None,
            path: Vec::new(),
            block: vec![0; BLOCK],
        })
    }

    /// Applies all passes, and calls `answer` after each but the last. On success the directory equals
    /// the source, and is synced.
    pub fn run(
        mut self,
        input: &mut impl Read,
        answer: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        while !self.pass(input)? {
            answer()?;
        }
        Ok(())
    }

    /// Applies one pass, and syncs it. Returns true if the directory equals the source now. A pass that was
    /// interrupted can be applied again.
    pub fn pass(&mut self, input: &mut impl Read) -> io::Result<bool> {
        loop {
            match read_message(input)? {
                Change::Pause => return Ok(false),
                Change::Verify(expected) => return self.verify(&expected).map(|()| true),
                Change::Abort(why) => return Err(io::Error::other(why)),
                change => self
                    .apply(change, input)
                    .map_err(|error| at(&self.path, &error))?,
            }
        }
    }

    fn apply(&mut self, change: Change, input: &mut impl Read) -> io::Result<()> {
        if self.directories.is_empty() {
            self.enter(self.root.directory("")?, Vec::new())?;
        }
        match change {
            Change::Enter(name) => {
                if self.child(&name)?.existing()? != Some(FileType::Directory) {
                    self.remove(&name)?;
                }
                let (directory, _) = self.child(&name)?.open_or_create_directory()?;
                self.enter(directory, self.path.clone())
            }
            Change::Leave(properties) => {
                let (directory, path) = self.directories.pop().ok_or_else(out_of_order)?;
                self.path = path;
                set_properties(&directory, &properties)?;
                // Each pass is synced, so that the last one has little to wait for.
                if self.directories.is_empty() {
                    rustix::fs::syncfs(&directory)?;
                }
                Ok(())
            }
            Change::Remove(name) => self.remove(&name),
            Change::Open { name, is_new: true } => {
                self.remove(&name)?;
                self.file = Some(self.child(&name)?.create_file()?);
                Ok(())
            }
            Change::Open {
                name,
                is_new: false,
            } => {
                self.child(&name)?;
                self.file = Some(reopen(&self.root.find_link(&self.path)?)?);
                Ok(())
            }
            Change::Write { offset, length } => {
                let block = self
                    .block
                    .get_mut(..length as usize)
                    .ok_or_else(out_of_order)?;
                input.read_exact(block)?;
                let file = self.file.as_ref().ok_or_else(out_of_order)?;
                file.write_all_at(block, offset)?;
                write_back(file, offset.saturating_add(length.into()));
                Ok(())
            }
            Change::Clear { offset } => clear(self.file.as_ref().ok_or_else(out_of_order)?, offset),
            Change::Close(properties) => {
                let file = self.file.take().ok_or_else(out_of_order)?;
                file.set_len(properties.size)?;
                set_properties(&file.into(), &properties)
            }
            Change::Special(name, properties) => {
                self.remove(&name)?;
                create_special(&self.child(&name)?, &properties)
            }
            Change::Link { name, path } => {
                self.remove(&name)?;
                let (parent, _) = self.directories.last().ok_or_else(out_of_order)?;
                Ok(self
                    .root
                    .hard_link(&path, &Child::new(parent, name.as_bytes())?)?)
            }
            Change::Pause | Change::Verify(_) | Change::Abort(_) => Err(out_of_order()),
        }
    }

    fn enter(&mut self, directory: OwnedFd, path: Vec<u8>) -> io::Result<()> {
        if self.directories.len() > MAX_DEPTH {
            return Err(out_of_order());
        }
        // Without root, its mode from the last pass could forbid changes.
        rustix::fs::fchmod(&directory, Mode::RWXU)?;
        self.directories.push((directory, path));
        Ok(())
    }

    /// Selects an entry of the current directory.
    fn child<'a>(&'a mut self, name: &'a CString) -> io::Result<Child<'a>> {
        let (parent, path) = self.directories.last().ok_or_else(out_of_order)?;
        self.path = join(path, name);
        Ok(Child::new(parent.as_fd(), name.as_bytes())?)
    }

    fn remove(&mut self, name: &CString) -> io::Result<()> {
        let Some(kind) = self.child(name)?.existing()? else {
            return Ok(());
        };
        let (parent, _) = self.directories.last().ok_or_else(out_of_order)?;
        self.root
            .remove(&Child::new(parent, name.as_bytes())?, kind)
    }

    fn verify(&self, expected: &[u8]) -> io::Result<()> {
        let mut digest = TreeDigest::new();
        add_tree(&mut digest, &self.root.find("")?, b"")?;
        if !self.directories.is_empty() || digest.finish() != expected {
            return Err(io::Error::other(
                "the copy differs from the source: either that has changed, or this file system cannot store all its attributes",
            ));
        }
        Ok(())
    }
}

fn add_tree(digest: &mut TreeDigest, node: &Node, path: &[u8]) -> io::Result<()> {
    digest.add(path, &Properties::of(node)?)?;
    if node.is_directory() {
        for name in node.names()? {
            add_tree(digest, &node.entry(&name)?, &join(path, &name))?;
        }
    }
    Ok(())
}

/// Opens a regular file of an earlier pass for writing, whatever its mode.
fn reopen(node: &Node) -> io::Result<File> {
    if node.kind() != FileType::RegularFile {
        return Err(out_of_order());
    }
    let path = proc_path(node.fd.as_fd());
    rustix::fs::chmod(&path, Mode::RUSR | Mode::WUSR)?;
    File::options().write(true).open(path)
}

/// Lets the disk write what a file has just received, so that it works beside the network instead of
/// after it. The advice starts that for dirty pages, and does not wait.
fn write_back(file: &File, end: u64) {
    if let Some(begin) = end
        .checked_sub(WRITE_BACK)
        .filter(|_| end.is_multiple_of(WRITE_BACK))
    {
        let _ = rustix::fs::fadvise(file, begin, NonZeroU64::new(WRITE_BACK), Advice::DontNeed);
    }
}

fn clear(file: &File, offset: u64) -> io::Result<()> {
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    match rustix::fs::fallocate(file, hole, offset, BLOCK as u64) {
        Err(Errno::OPNOTSUPP) => file.write_all_at(&ZEROS, offset),
        punched => Ok(punched?),
    }
}

/// Also removes the attributes from an earlier pass, and the ACLs that the file has inherited.
fn set_properties(file: &OwnedFd, properties: &Properties) -> io::Result<()> {
    for (name, _) in crate::attributes(file, is_copied)? {
        rustix::fs::fremovexattr(file, name)?;
    }
    Ok(properties.metadata().apply(file)?)
}

fn create_special(child: &Child<'_, BorrowedFd<'_>>, properties: &Properties) -> io::Result<()> {
    let (metadata, (major, minor)) = (properties.metadata(), properties.device);
    let kind = FileType::from_raw_mode(properties.mode);
    Ok(match &properties.link_target {
        Some(target) => child.create_symlink(target.as_bytes(), &metadata),
        None => child.create_special(kind, rustix::fs::makedev(major, minor), &metadata),
    }?)
}
