//! The files that a path has now. All calls block.
//!
//! Never: follows a link below the path, or opens anything but a regular file.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use wsw_archive::{Node, Root, files};

/// Entries below a directory that are listed, the uppermost first.
const MAX_LISTED: usize = 10_000;
/// Bytes that are read at each end of a file.
const SAMPLE_BYTES: u64 = 256 << 10;
/// Size of an index of Git with about half a million files.
const MAX_INDEX_BYTES: u64 = 64 << 20;
/// Types of the file systems that other nodes can write to, in `statfs(2)`.
const SHARED: [u32; 9] = [
    0x0000_6969, // NFS
    0xff53_4d42, // CIFS
    0xfe53_4d42, // SMB 2
    0x00c3_6400, // Ceph
    0x6573_5546, // FUSE, such as GlusterFS
    0x0102_1997, // 9P
    0x7461_636f, // OCFS2
    0x0116_1970, // GFS2
    0x0bd0_0bd0, // Lustre
];
/// Files by which the directory of a project is known, beside that of Git.
pub(super) const COMPOSE_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
];

/// Inode and time of birth, which tell a file or directory from another one in its place.
pub(crate) type Identity = (u64, Option<SystemTime>);

pub(super) fn identity(path: &Path) -> Option<Identity> {
    Some(Stamp::of(&path.metadata().ok()?).identity)
}

/// FAT has other inodes after each mount.
pub(super) fn is_same(one: Identity, other: Identity) -> bool {
    one == other || (one.1.is_some() && one.1 == other.1)
}

/// What the status of a file says of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub identity: Identity,
    pub bytes: u64,
    pub modified: SystemTime,
}

impl Stamp {
    fn of(status: &fs::Metadata) -> Self {
        // Earlier times cannot be stored.
        let clamp = |time: SystemTime| time.max(UNIX_EPOCH);
        Self {
            identity: (status.ino(), status.created().ok().map(clamp)),
            bytes: status.len(),
            modified: status.modified().map_or(UNIX_EPOCH, clamp),
        }
    }

    /// True for a copy that has kept the time of its original, as `rsync -a` and `tar` make one.
    pub fn is_copy(&self) -> bool {
        self.identity.1.is_some_and(|born| self.modified < born)
    }

    pub fn age(&self) -> Duration {
        let born = self.identity.1.unwrap_or(self.modified);
        born.elapsed().unwrap_or_default()
    }
}

/// Summary of a file's content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sample {
    digest: [u32; 2],
    pub is_binary: bool,
    #[serde(default)]
    pub is_sqlite: bool,
}

/// The uppermost entries below a directory. A path that is a file has that file, under the empty name.
#[derive(Debug, Default)]
pub(super) struct Scan {
    pub files: BTreeMap<String, Stamp>,
    pub directories: Vec<PathBuf>,
    pub entries: usize,
}

impl Sample {
    /// True if the words of a file of this size say what it holds. Those of a database move between its pages.
    pub const fn has_words(&self, bytes: u64) -> bool {
        !self.is_binary || (self.is_sqlite && bytes <= 2 * SAMPLE_BYTES)
    }
}

impl Scan {
    pub fn is_cut(&self) -> bool {
        self.entries == MAX_LISTED
    }
}

/// Seconds and nanoseconds of a file's last change, and its size, as Git stores them.
type GitStamp = [u32; 3];

/// A path, of which each part is read when it is first asked for.
pub(super) struct Tree {
    path: PathBuf,
    scan: OnceCell<Scan>,
    checkout: OnceCell<BTreeSet<GitStamp>>,
    project_changed: OnceCell<Option<SystemTime>>,
}

impl Tree {
    pub fn at(path: &Path) -> Self {
        Self {
            path: path.canonicalize().unwrap_or_else(|_| path.to_owned()),
            scan: OnceCell::new(),
            checkout: OnceCell::new(),
            project_changed: OnceCell::new(),
        }
    }

    /// True if tasks of other nodes may have the path too.
    pub fn is_shared(&self) -> bool {
        rustix::fs::statfs(&self.path).is_ok_and(|it| SHARED.contains(&(it.f_type as u32)))
    }

    fn status(&self, name: &str) -> Option<fs::Metadata> {
        let status = match name {
            "" => self.path.metadata(),
            _ => self.path.join(name).symlink_metadata(),
        };
        status.ok().filter(fs::Metadata::is_file)
    }

    pub fn stamp(&self, name: &str) -> Option<Stamp> {
        self.status(name).as_ref().map(Stamp::of)
    }

    /// Returns the time of a file's last change, which no program can choose.
    pub fn changed(&self, name: &str) -> Option<SystemTime> {
        changed(&self.status(name)?)
    }

    /// Returns that time for the Compose file above the path, unless Git has written the file.
    pub fn project_changed(&self) -> Option<SystemTime> {
        *self.project_changed.get_or_init(|| {
            let above = self.path.ancestors().skip(1);
            let mut files = above.flat_map(|top| COMPOSE_FILES.map(|it| top.join(it)));
            let status = files.find_map(|it| it.metadata().ok())?;
            changed(&status).filter(|_| !self.is_checked_out(&Stamp::of(&status)))
        })
    }

    /// Returns the checksums of the words at both ends of a file.
    pub fn words(&self, name: &str, stamp: &Stamp) -> BTreeSet<u32> {
        let content = self.read_ends(name, stamp.bytes).unwrap_or_default();
        let words = content.split(|it| it.is_ascii() && !it.is_ascii_alphanumeric());
        words
            .filter(|it| !it.is_empty())
            .map(crc32fast::hash)
            .collect()
    }

    /// A file that cannot be read is known by its size alone.
    pub fn sample(&self, name: &str, stamp: &Stamp) -> Sample {
        let content = self.read_ends(name, stamp.bytes).unwrap_or_default();
        let digest = Sha256::new_with_prefix(stamp.bytes.to_be_bytes()).chain_update(&content);
        let digest = digest.finalize();
        Sample {
            digest: [word(&digest, 0), word(&digest, 1)],
            is_binary: content.contains(&0),
            is_sqlite: content.starts_with(b"SQLite format 3\0"),
        }
    }

    fn find(&self, name: &str) -> Option<Node> {
        let (directory, name) = match name {
            "" => (self.path.parent()?, self.path.file_name()?.to_str()?),
            _ => (&*self.path, name),
        };
        Root::open(directory)
            .ok()?
            .without_symlinks()
            .find(name)
            .ok()
    }

    /// Makes a file outlast a power cut. One that cannot be read is not known by its content anyway.
    pub fn sync(&self, name: &str) {
        if let Some(file) = self.find(name).and_then(|it| it.read().ok()) {
            let _ = file.sync_all();
        }
    }

    fn read_ends(&self, name: &str, bytes: u64) -> Option<Vec<u8>> {
        let node = self.find(name)?;
        let mut content = node.read_up_to(SAMPLE_BYTES.min(bytes)).ok()?;

        let mut rest = node.read().ok()?;
        let start = bytes.saturating_sub(SAMPLE_BYTES).max(SAMPLE_BYTES);
        rest.seek(SeekFrom::Start(start)).ok()?;
        rest.take(bytes.saturating_sub(start))
            .read_to_end(&mut content)
            .ok()?;
        Some(content)
    }

    pub fn scan(&self) -> &Scan {
        self.scan.get_or_init(|| {
            let mut scan = Scan::default();
            scan.files.extend(self.stamp("").map(|it| ("".into(), it)));
            let mut next = VecDeque::from([PathBuf::new()]);
            while let Some(directory) = next.pop_front() {
                let entries = fs::read_dir(self.path.join(&directory));
                let entries = entries.into_iter().flatten().flatten();
                let own = entries.filter(|it| it.file_name() != ".git");
                for entry in own.take(MAX_LISTED - scan.entries) {
                    scan.entries += 1;
                    let name = directory.join(entry.file_name());
                    match (entry.metadata(), name.to_str()) {
                        (Ok(status), _) if status.is_dir() => next.push_back(name),
                        (Ok(status), Some(name)) if status.is_file() => {
                            scan.files.insert(name.to_owned(), Stamp::of(&status));
                        }
                        _ => {}
                    }
                }
                scan.directories.push(directory);
            }
            scan
        })
    }

    /// True if the index of the repository around the path has this very file.
    pub fn is_checked_out(&self, stamp: &Stamp) -> bool {
        let time = stamp.modified.duration_since(UNIX_EPOCH);
        let time = time.unwrap_or_default();
        let low_half = |number: u64| u32::try_from(number & u64::from(u32::MAX)).unwrap_or(0);
        let own = [
            low_half(time.as_secs()),
            time.subsec_nanos(),
            low_half(stamp.bytes),
        ];
        let read = || git_stamps(&read_git_index(&self.path).unwrap_or_default());
        self.checkout.get_or_init(read).contains(&own)
    }
}

fn changed(status: &fs::Metadata) -> Option<SystemTime> {
    let seconds = status.ctime().try_into().ok()?;
    UNIX_EPOCH.checked_add(Duration::new(seconds, status.ctime_nsec().try_into().ok()?))
}

/// Returns one of the big-endian words that the bytes consist of.
fn word(bytes: &[u8], index: usize) -> u32 {
    let word = bytes.as_chunks().0.get(index);
    word.copied().map_or(0, u32::from_be_bytes)
}

/// Git itself is not run, because a repository's configuration names commands.
fn read_git_index(path: &Path) -> Option<Vec<u8>> {
    let top = path.ancestors().find(|it| it.join(".git").exists())?;
    let mut git = top.join(".git");
    if git.is_file() {
        let link = String::from_utf8(files::read_bounded(&git, 8 << 10).ok()?).ok()?;
        git = top.join(link.strip_prefix("gitdir: ")?.trim_end());
    }
    let root = Root::open(&git).ok()?;
    root.read("index", MAX_INDEX_BYTES).ok()?
}

/// In each version of the index, and with each hash, an entry begins with ten words of `stat`. So entries are found by
/// their mode; a chance match adds a stamp that no file has.
fn git_stamps(index: &[u8]) -> BTreeSet<GitStamp> {
    let is_entry = |it: &&[u8]| matches!(it[24..28], [0, 0, 0x81, 0xa4 | 0xed]);
    let entries = index.windows(40).filter(is_entry);
    entries.map(|it| [2, 3, 9].map(|at| word(it, at))).collect()
}
