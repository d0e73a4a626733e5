//! Copies the files of one tree into another: for `COPY`, and to fill a volume from an image.
//!
//! Owns: what becomes of each kind of file. The caller walks the directories, and chooses the metadata.
//! Invariants: hard links and holes are kept; pipes and devices are created, never opened; sockets are
//! left out, because they are useless without their process.

use super::{Child, Metadata, Node, Root, WriteError};
use rustix::fs::{FileType, SeekFrom};
use rustix::io::Errno;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek};

/// Hard links that are remembered. Beyond it, a file is copied again under each name.
pub const MAX_LINKS: usize = 100_000;

/// Copies files other than directories into one tree.
pub struct FileCopier<'a> {
    tree: &'a Root,
    /// Path of the first copy of each file with several names, by its device and inode.
    links: HashMap<(u64, u64), Vec<u8>>,
}

impl<'a> FileCopier<'a> {
    pub fn new(tree: &'a Root) -> Self {
        Self {
            tree,
            links: HashMap::new(),
        }
    }

    /// Creates `new`, whose path in the tree is `path`, as a copy of `source`. Returns a regular file
    /// that was written, which is not synced.
    pub fn copy(
        &mut self,
        source: &Node,
        new: &Child<'_>,
        path: &[u8],
        metadata: &Metadata,
    ) -> Result<Option<File>, WriteError> {
        let kind = source.kind();
        if kind == FileType::Socket || self.link(source, new, path)? {
            return Ok(None);
        }
        match kind {
            FileType::RegularFile => {
                let file = new.create_file().map_err(WriteError::during("open"))?;
                let from = source.read();
                let from = from.map_err(WriteError::during("open source of"))?;
                copy_content(&from, &file).map_err(WriteError::during("write"))?;
                metadata.apply(&file)?;
                return Ok(Some(file));
            }
            FileType::Symlink => {
                let target = source.link_target();
                let target = target.map_err(WriteError::during("readlink"))?;
                new.create_symlink(target.as_bytes(), metadata)?;
            }
            _ => new.create_special(kind, source.status.st_rdev, metadata)?,
        }
        Ok(None)
    }

    /// Creates a hard link if another name of the file was copied before.
    fn link(&mut self, source: &Node, new: &Child<'_>, path: &[u8]) -> Result<bool, WriteError> {
        if source.status.st_nlink <= 1 {
            return Ok(false);
        }
        let key = (source.status.st_dev, source.status.st_ino);
        let Some(first) = self.links.get(&key) else {
            if self.links.len() < MAX_LINKS {
                self.links.insert(key, path.to_vec());
            }
            return Ok(false);
        };
        // A later source may have replaced the first copy.
        if self.tree.find_link(first).is_err() {
            return Ok(false);
        }
        let linked = self.tree.hard_link(first, new);
        linked.map(|()| true).map_err(WriteError::during("link"))
    }
}

/// Copies the ranges of a file that have data, so that a `lastlog` of gigabytes takes no space.
fn copy_content(mut from: &File, mut to: &File) -> io::Result<()> {
    let mut end = 0;
    loop {
        let start = match rustix::fs::seek(from, SeekFrom::Data(end as _)) {
            Err(Errno::NXIO) => return to.set_len(from.metadata()?.len()),
            start => start?,
        };
        end = rustix::fs::seek(from, SeekFrom::Hole(start as _))?;
        from.seek(io::SeekFrom::Start(start))?;
        to.seek(io::SeekFrom::Start(start))?;
        io::copy(&mut from.take(end - start), &mut to)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;
    use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};

    #[test]
    fn keeps_pipes_holes_and_hard_links() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [source, tree] = [&from, &to].map(|dir| Root::open(dir.path()).unwrap());
        let pipe = Child::new(source.as_fd(), b"pipe").unwrap();
        pipe.create_special(FileType::Fifo, 0, &Metadata::default())
            .unwrap();
        std::fs::hard_link(from.path().join("pipe"), from.path().join("again")).unwrap();
        let sparse = File::create(from.path().join("sparse")).unwrap();
        sparse.write_all_at(b"x", 1 << 20).unwrap();
        sparse.set_len(4 << 20).unwrap();

        let mut copier = FileCopier::new(&tree);
        for name in ["pipe", "again", "sparse"].map(str::as_bytes) {
            let node = source.find_link(name).unwrap();
            let new = Child::new(tree.as_fd(), name).unwrap();
            copier
                .copy(&node, &new, name, &Metadata::default())
                .unwrap();
        }

        let copied = |name: &str| to.path().join(name).metadata().unwrap();
        assert!(copied("pipe").file_type().is_fifo());
        assert_eq!(copied("again").ino(), copied("pipe").ino());
        assert!(copied("sparse").blocks() * 512 < 1 << 20);
        let content = |dir: &tempfile::TempDir| std::fs::read(dir.path().join("sparse")).unwrap();
        assert!(content(&from) == content(&to));
    }
}
