//! Digests of files for cache keys: everything that a copy keeps, except times.
//!
//! Invariant: each field is preceded by its length, so that different files never give the same
//! input.

use super::select::{CopySource, MAX_DEPTH, is_left_out};
use crate::Error;
use crate::ignore::IgnoreFile;
use rustix::fs::FileType;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::io::Read;
use wsw_archive::MAX_LINKS;
use wsw_archive::Node;

const BUFFER: usize = 128 << 10;
/// Part of every key. Raise it when a step gives another result than in a released version, so that
/// the cache entries of that version are not found.
const RULES: u8 = 2;

/// Collects everything that a cache key depends on.
#[derive(Clone)]
pub(crate) struct Hasher(Sha256);

impl Hasher {
    /// Begins a key; `parent` is the key of the state before the step.
    pub(crate) fn new(parent: &str) -> Self {
        let mut this = Self(Sha256::new());
        this.add(&[RULES]);
        this.add(parent.as_bytes());
        this
    }

    pub(crate) fn add(&mut self, field: &[u8]) {
        self.0.update((field.len() as u64).to_le_bytes());
        self.0.update(field);
    }

    pub(crate) fn finish(self) -> String {
        hex::encode(self.0.finalize())
    }

    /// Adds a file, or a directory with its content. With `owners` the owners count, too.
    pub(crate) fn add_files(
        &mut self,
        file: &CopySource,
        exclude: &IgnoreFile,
        owners: bool,
    ) -> Result<(), Error> {
        let name = wsw_archive::path::base(&file.path);
        // The name of a directory does not matter: its content is copied.
        if !file.node.is_directory() {
            self.add(name.as_bytes());
        }
        self.add(file.kept_path.as_bytes());
        self.add_node(&file.node, "", exclude, owners, 0, &mut HashMap::new())
    }

    fn add_node(
        &mut self,
        node: &Node,
        path: &str,
        exclude: &IgnoreFile,
        owners: bool,
        depth: usize,
        links: &mut HashMap<(u64, u64), String>,
    ) -> Result<(), Error> {
        let failed = |error| super::at("read", path, error);
        // A copied directory gives only its content.
        let is_source_directory = depth == 0 && node.is_directory();
        if !is_source_directory {
            self.add(&node.status.st_mode.to_le_bytes());
            self.add(&node.status.st_rdev.to_le_bytes());
            let attributes = wsw_archive::kept_attributes(&node.fd);
            for (name, value) in attributes.map_err(|error| super::at("lgetxattr", path, error))? {
                self.add(name.as_bytes());
                self.add(&value);
            }
            self.add(b"");
        }
        if !node.is_directory() {
            // The first name of a file with several tells hard links from equal files.
            let inode = (node.status.st_dev, node.status.st_ino);
            self.add(links.get(&inode).map_or("", String::as_str).as_bytes());
            if node.status.st_nlink > 1 && links.len() < MAX_LINKS {
                links.entry(inode).or_insert_with(|| path.to_owned());
            }
        }
        if owners && !is_source_directory {
            self.add(&node.status.st_uid.to_le_bytes());
            self.add(&node.status.st_gid.to_le_bytes());
        }
        match node.kind() {
            FileType::RegularFile => self.add_content(node, path),
            FileType::Symlink => {
                self.add(node.link_target().map_err(failed)?.as_bytes());
                Ok(())
            }
            FileType::Directory if depth == MAX_DEPTH => Err(Error::Failed(format!(
                "{path}: more than {MAX_DEPTH} directories within each other"
            ))),
            FileType::Directory => {
                for name in node.names().map_err(failed)? {
                    let text = name.to_string_lossy();
                    let inner = match path {
                        "" => text.into_owned(),
                        path => format!("{path}/{text}"),
                    };
                    let entry = node.entry(&name).map_err(failed)?;
                    if is_left_out(exclude, &inner, &entry) {
                        continue;
                    }
                    self.add(name.as_bytes());
                    self.add_node(&entry, &inner, exclude, owners, depth + 1, links)?;
                }
                // Marks the end: the next file is not one of this directory.
                self.add(b"");
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn add_content(&mut self, node: &Node, path: &str) -> Result<(), Error> {
        let mut file = node
            .read()
            .map_err(|error| super::at("open", path, error))?;
        let mut content = Sha256::new();
        let mut buffer = vec![0; BUFFER];
        loop {
            match file.read(&mut buffer) {
                Ok(0) => break,
                Ok(read) => content.update(buffer.get(..read).unwrap_or_default()),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => return Err(super::at("read", path, error)),
            }
        }
        self.add(&content.finalize());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::select;
    use super::*;
    use std::fs;
    use std::path::Path;
    use wsw_archive::Root;

    fn digest(directory: &Path, exclude: &[&str]) -> String {
        let tree = Root::open(directory).unwrap();
        let exclude = IgnoreFile::of_patterns(exclude.iter().copied()).unwrap();
        let mut hasher = Hasher::new("parent");
        for file in select(&tree, ".", false).unwrap().open(&tree) {
            hasher.add_files(&file.unwrap(), &exclude, false).unwrap();
        }
        hasher.finish()
    }

    #[test]
    fn hard_links_differ_from_equal_files() {
        let dir = tempfile::tempdir().unwrap();
        let (a, b) = (dir.path().join("a"), dir.path().join("b"));
        fs::write(&a, "x").unwrap();
        fs::write(&b, "x").unwrap();
        let separate = digest(dir.path(), &[]);
        fs::remove_file(&b).unwrap();
        fs::hard_link(&a, &b).unwrap();
        assert_ne!(digest(dir.path(), &[]), separate);
    }

    #[test]
    fn keys_of_released_versions_are_not_found() {
        let released = Sha256::digest(b"\x05\0\0\0\0\0\0\0files");
        assert_ne!(Hasher::new("files").finish(), hex::encode(released));
    }

    #[test]
    fn content_and_names_count_but_not_times() {
        let dir = tempfile::tempdir().unwrap();
        let (a, b) = (dir.path().join("a"), dir.path().join("b"));
        for directory in [&a, &b] {
            fs::create_dir_all(directory.join("sub")).unwrap();
            fs::write(directory.join("sub/f"), "x").unwrap();
        }
        let old = std::time::SystemTime::UNIX_EPOCH;
        fs::File::open(b.join("sub/f"))
            .unwrap()
            .set_modified(old)
            .unwrap();
        assert_eq!(digest(&a, &[]), digest(&b, &[]));
        fs::write(b.join("sub/g"), "y").unwrap();
        assert_ne!(digest(&a, &[]), digest(&b, &[]));
        assert_eq!(digest(&a, &["**/g"]), digest(&b, &["**/g"]));
        fs::remove_file(b.join("sub/g")).unwrap();
        fs::write(b.join("sub/f"), "z").unwrap();
        assert_ne!(digest(&a, &[]), digest(&b, &[]));
    }
}
