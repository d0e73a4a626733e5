//! Receiver of a file transfer: a client lists its files, this side asks for their content.
//!
//! Owns: the order of the packets and the limits. No async code: the caller passes the packets on.
//! Invariants: at most [`WINDOW`] files are requested at a time, so that few are open and neither side
//! has to buffer more than these requests. No symbolic link is followed. Files belong to the daemon's
//! user, whatever the client says: in a build context all files belong to root.

use crate::messages::session::{Packet, Stat};
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Write};
use std::time::Duration;
use wsw_archive::{Metadata, Root};

/// Files that are requested at a time.
pub const WINDOW: usize = 32;

/// Bits of Go's file modes.
pub(super) const GO_DIRECTORY: u32 = 1 << 31;
pub(super) const GO_LINK: u32 = 1 << 27;
/// All kinds of files but regular ones: directory, link, device, pipe, socket, irregular.
const GO_KINDS: u32 = GO_DIRECTORY | GO_LINK | 1 << 26 | 1 << 25 | 1 << 24 | 1 << 21 | 1 << 19;
const GO_SET_USER: u32 = 1 << 23;
const GO_SET_GROUP: u32 = 1 << 22;
const GO_STICKY: u32 = 1 << 20;

/// Limits of one transfer.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub files: u32,
    /// Content of all files together.
    pub bytes: u64,
}

/// Summary of a transfer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TransferSummary {
    pub bytes: u64,
    /// Devices, pipes and sockets, which are left out.
    pub special_files: u32,
}

/// Metadata in Go's form. It is set when nothing is written any more, which the mode may forbid.
#[derive(Clone, Copy)]
struct ModeAndTime {
    mode: u32,
    /// Nanoseconds since the Unix epoch.
    modified: i64,
}

impl From<ModeAndTime> for Metadata {
    fn from(sent: ModeAndTime) -> Self {
        let since_epoch = Duration::from_nanos(u64::try_from(sent.modified).unwrap_or_default());
        Self {
            mode: Some(permissions(sent.mode)),
            modified: since_epoch.try_into().ok(),
            ..Self::default()
        }
    }
}

/// Regular file whose content is wanted.
struct FileRequest {
    id: u32,
    path: String,
    metadata: ModeAndTime,
}

struct Download {
    path: String,
    file: File,
    metadata: ModeAndTime,
}

pub struct Receiver {
    tree: Root,
    limits: Limits,
    /// Id of the next listed file.
    next: u32,
    wanted: VecDeque<FileRequest>,
    downloads: BTreeMap<u32, Download>,
    /// Their modes and times are set at the end, because new files change them.
    directories: Vec<(String, ModeAndTime)>,
    is_listed: bool,
    has_finished: bool,
    received: TransferSummary,
}

impl Receiver {
    pub fn new(tree: Root, limits: Limits) -> Self {
        Self {
            tree: tree.without_symlinks().without_mounts(),
            limits,
            next: 0,
            wanted: VecDeque::new(),
            downloads: BTreeMap::new(),
            directories: Vec::new(),
            is_listed: false,
            has_finished: false,
            received: TransferSummary::default(),
        }
    }

    /// Processes a packet and adds the replies. Returns the summary at the end of the transfer.
    pub fn handle(
        &mut self,
        packet: Packet,
        replies: &mut Vec<Packet>,
    ) -> Result<Option<TransferSummary>, String> {
        match packet.kind {
            Packet::STAT => match packet.stat {
                Some(stat) => self.list(stat)?,
                None => self.is_listed = true,
            },
            Packet::DATA => self.write(packet.id, &packet.data)?,
            Packet::FINISH if self.has_finished => return self.end().map(Some),
            Packet::ERROR => return Err(String::from_utf8_lossy(&packet.data).into_owned()),
            other => return Err(format!("unexpected packet {other} in a file transfer")),
        }
        self.request(replies)?;
        let is_complete = self.is_listed && self.wanted.is_empty() && self.downloads.is_empty();
        if is_complete && !self.has_finished {
            self.has_finished = true;
            replies.push(Packet {
                kind: Packet::FINISH,
                ..Packet::default()
            });
        }
        Ok(None)
    }

    fn list(&mut self, stat: Stat) -> Result<(), String> {
        if self.is_listed {
            return Err(format!(
                "{:?} is listed after the end of the list",
                stat.path
            ));
        }
        if self.next >= self.limits.files {
            return Err(format!("more than {} files", self.limits.files));
        }
        let id = self.next;
        self.next += 1;
        if !matches!(stat.mode & GO_KINDS, 0 | GO_DIRECTORY | GO_LINK) {
            self.received.special_files += 1;
            return Ok(());
        }
        self.create(id, &stat).map_err(|e| failed(&stat.path, e))
    }

    /// Creates a directory, a link or an empty file.
    fn create(&mut self, id: u32, stat: &Stat) -> io::Result<()> {
        let child = self.tree.child(stat.path.as_bytes())?;
        let (path, link) = (stat.path.clone(), stat.link.as_bytes());
        let metadata = ModeAndTime {
            mode: stat.mode,
            modified: stat.modified,
        };
        // As with BuildKit, capabilities and security labels of the client's files stay behind.
        let attributes = stat.attributes.clone().into_iter();
        let attributes = attributes.filter(|(name, _)| name.starts_with("user."));
        let attributes = Metadata::default().with_attributes(attributes);
        match stat.mode & GO_KINDS {
            GO_DIRECTORY => {
                attributes.apply(child.create_directory(0o700)?)?;
                self.directories.push((path, metadata));
            }
            GO_LINK => child.create_symlink(link, &metadata.into())?,
            _ if link.is_empty() => {
                attributes.apply(child.create_file()?)?;
                self.wanted.push_back(FileRequest { id, path, metadata });
            }
            _ => self.tree.hard_link(link, &child)?,
        }
        Ok(())
    }

    fn request(&mut self, replies: &mut Vec<Packet>) -> Result<(), String> {
        while self.downloads.len() < WINDOW
            && let Some(FileRequest { id, path, metadata }) = self.wanted.pop_front()
        {
            let file = self.tree.reopen(&path).map_err(|e| failed(&path, e))?;
            let download = Download {
                path,
                file,
                metadata,
            };
            self.downloads.insert(id, download);
            replies.push(Packet {
                kind: Packet::REQUEST,
                id,
                ..Packet::default()
            });
        }
        Ok(())
    }

    /// Writes a part of a file; an empty one ends the file.
    fn write(&mut self, id: u32, data: &[u8]) -> Result<(), String> {
        let Some(download) = self.downloads.get_mut(&id) else {
            return Err(format!("content of file {id}, which was not requested"));
        };
        self.received.bytes += data.len() as u64;
        if self.received.bytes > self.limits.bytes {
            return Err(format!("more than {} bytes", self.limits.bytes));
        }
        if !data.is_empty() {
            let written = download.file.write_all(data);
            return written.map_err(|error| failed(&download.path, error));
        }
        let set = Metadata::from(download.metadata).apply(&download.file);
        set.map_err(|error| failed(&download.path, error))?;
        self.downloads.remove(&id);
        Ok(())
    }

    /// Completes the directories, the innermost first.
    fn end(&mut self) -> Result<TransferSummary, String> {
        for (path, metadata) in self.directories.drain(..).rev() {
            let directory = self.tree.directory(&path).map_err(|e| failed(&path, e))?;
            let set = Metadata::from(metadata).apply(directory);
            set.map_err(|error| failed(&path, error))?;
        }
        Ok(self.received)
    }
}

fn failed(path: &str, error: impl Into<io::Error>) -> String {
    format!("{path:?}: {}", error.into())
}

/// Converts Go's mode to the kernel's permissions.
fn permissions(mode: u32) -> u32 {
    let bit = |go, kernel| if mode & go == 0 { 0 } else { kernel };
    mode & 0o777 | bit(GO_SET_USER, 0o4000) | bit(GO_SET_GROUP, 0o2000) | bit(GO_STICKY, 0o1000)
}

/// Converts the kernel's permissions to Go's mode.
pub(super) fn go_mode(mode: u32) -> u32 {
    let bit = |kernel, go| if mode & kernel == 0 { 0 } else { go };
    mode & 0o777 | bit(0o4000, GO_SET_USER) | bit(0o2000, GO_SET_GROUP) | bit(0o1000, GO_STICKY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::os::unix::fs::PermissionsExt;

    const LIMITS: Limits = Limits {
        files: 100,
        bytes: 1_000,
    };

    fn receiver() -> (tempfile::TempDir, Receiver) {
        let directory = tempfile::tempdir().unwrap();
        let tree = Root::open(directory.path()).unwrap();
        (directory, Receiver::new(tree, LIMITS))
    }

    fn stat(path: &str, mode: u32, link: &str) -> Packet {
        Packet {
            stat: Some(Stat {
                path: path.into(),
                mode,
                modified: 1_000_000_000,
                link: link.into(),
                ..Stat::default()
            }),
            ..Packet::default()
        }
    }

    fn data(id: u32, data: &'static [u8]) -> Packet {
        Packet {
            kind: Packet::DATA,
            id,
            data: Bytes::from_static(data),
            ..Packet::default()
        }
    }

    fn finish() -> Packet {
        Packet {
            kind: Packet::FINISH,
            ..Packet::default()
        }
    }

    /// Passes packets until the first error, and returns the kinds and ids of the replies.
    fn pass(receiver: &mut Receiver, packets: &[Packet]) -> Result<Vec<(i32, u32)>, String> {
        let mut replies = Vec::new();
        for packet in packets {
            receiver.handle(packet.clone(), &mut replies)?;
        }
        Ok(replies.iter().map(|reply| (reply.kind, reply.id)).collect())
    }

    #[test]
    fn receives_directories_files_and_links() {
        let (directory, mut receiver) = receiver();
        let listed = [
            stat("bin", GO_DIRECTORY | 0o500, ""),
            stat("bin/run", GO_SET_USER | 0o750, ""),
            stat("bin/same", 0o750, "bin/run"),
            stat("link", GO_LINK | 0o777, "bin/run"),
            stat("socket", 1 << 24, ""),
            Packet::default(),
        ];
        let requests = pass(&mut receiver, &listed).unwrap();
        assert_eq!(requests, [(Packet::REQUEST, 1)]);
        let content = [data(1, b"#!"), data(1, b"/bin/sh"), data(1, b"")];
        let replies = pass(&mut receiver, &content).unwrap();
        assert_eq!(replies, [(Packet::FINISH, 0)]);
        let end = receiver.handle(finish(), &mut Vec::new()).unwrap();
        let expected = TransferSummary {
            bytes: 9,
            special_files: 1,
        };
        assert_eq!(end, Some(expected));
        for name in ["bin/run", "bin/same", "link"] {
            assert_eq!(
                std::fs::read(directory.path().join(name)).unwrap(),
                b"#!/bin/sh"
            );
        }
        let mode = |name| {
            let status = std::fs::metadata(directory.path().join(name)).unwrap();
            status.permissions().mode() & 0o7777
        };
        assert_eq!((mode("bin"), mode("bin/same")), (0o500, 0o4750));
        assert!(!directory.path().join("socket").exists());
        // Other users than root could not remove the files otherwise.
        let writable = std::fs::Permissions::from_mode(0o700);
        std::fs::set_permissions(directory.path().join("bin"), writable).unwrap();
    }

    #[test]
    fn requests_few_files_at_a_time() {
        let (_directory, mut receiver) = receiver();
        let files = WINDOW as u32 + 2;
        let mut listed: Vec<_> = (0..files)
            .map(|id| stat(&format!("{id}"), 0o644, ""))
            .collect();
        listed.push(Packet::default());
        assert_eq!(pass(&mut receiver, &listed).unwrap().len(), WINDOW);
        let next = pass(&mut receiver, &[data(0, b"")]).unwrap();
        assert_eq!(next, [(Packet::REQUEST, WINDOW as u32)]);
    }

    #[test]
    fn accepts_an_empty_directory() {
        let (_directory, mut receiver) = receiver();
        let replies = pass(&mut receiver, &[Packet::default()]).unwrap();
        assert_eq!(replies, [(Packet::FINISH, 0)]);
        let end = receiver.handle(finish(), &mut Vec::new());
        assert_eq!(end, Ok(Some(TransferSummary::default())));
    }

    #[test]
    fn refuses_what_breaks_the_protocol() {
        let error = Packet {
            kind: Packet::ERROR,
            data: Bytes::from_static(b"permission denied"),
            ..Packet::default()
        };
        let file = stat("a", 0o644, "");
        let large: &'static [u8] = &[0; 1_001];
        let cases: [(&[Packet], &str); 9] = [
            (&[error], "permission denied"),
            (&[finish()], "unexpected packet"),
            (&[data(0, b"x")], "not requested"),
            (&[file.clone(), data(0, large)], "more than 1000 bytes"),
            (&[file.clone(), file.clone()], "\"a\""),
            (&[stat("../a", 0o644, "")], "\"../a\""),
            (&[stat("/a/b", GO_DIRECTORY, "")], "\"/a/b\""),
            (&[stat("a", 0o644, "/etc/passwd")], "\"a\""),
            (&[Packet::default(), file], "after the end"),
        ];
        for (packets, text) in cases {
            let (_directory, mut receiver) = receiver();
            let error = pass(&mut receiver, packets).unwrap_err();
            assert!(error.contains(text), "{error}");
        }
        let (_directory, mut receiver) = receiver();
        let many: Vec<_> = (0..=LIMITS.files)
            .map(|id| stat(&format!("{id}"), GO_DIRECTORY | 0o755, ""))
            .collect();
        let error = pass(&mut receiver, &many).unwrap_err();
        assert_eq!(error, "more than 100 files");
    }
}
