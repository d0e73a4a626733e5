//! Keeps a directory equal to another one that may change meanwhile, in several passes.
//!
//! ```text
//!   source ──> Sender ── changes ──> Receiver ──> copy
//!                ↕ manifest of the last pass, on disk
//! ```
//! Owns: the stream of changes, and the digest with which both sides compare their trees.
//! Invariants: after a pass over a source that did not change, the copy has its content, owners,
//! modes, times, extended attributes, hard links and holes. Memory does not grow with the bytes of the
//! files. The receiver writes nothing outside of its directory, whatever it is sent.

mod exchange;
#[cfg(target_os = "linux")]
mod linux;
mod manifest;
mod portable;
#[cfg(target_os = "linux")]
mod receive;
mod send;
#[cfg(target_os = "linux")]
mod snapshot;
#[cfg(all(test, target_os = "linux"))]
mod tests;

pub use exchange::{Observer, Reply, download, into_empty, receive, supervise, upload};
#[cfg(target_os = "linux")]
pub use receive::Receiver;
pub use send::{Pass, Sender};
#[cfg(target_os = "linux")]
pub use snapshot::{SharedRanges, Snapshot};

use ring::digest::{Context, SHA256};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

/// Ending of the name of a volume that stands for one file of a project, and has it under its own name.
pub const ONE_FILE: &str = ".file";

/// Unit in which files are compared and sent. One of zeros becomes a hole.
const BLOCK: usize = 64 << 10;
/// Directories within each other: each takes a descriptor and a stack frame.
const MAX_DEPTH: usize = 256;
/// Size limit of a message without its block: the attributes of a file, or the labels of a volume, at
/// two bytes for each of theirs.
const MAX_MESSAGE: usize = 4 << 20;

/// The type of a file within its mode, and some of its values.
const TYPE: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;
const REGULAR: u32 = 0o100_000;
const SOCKET: u32 = 0o140_000;

static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// One step of a pass. Names are those in the directory that was entered last.
#[derive(Debug, Serialize, Deserialize)]
enum Change {
    /// Enters a directory, which replaces any other kind of file.
    Enter(CString),
    /// Sets the properties of the directory and returns to its parent. The last one ends the pass.
    Leave(Properties),
    Remove(CString),
    /// Opens a regular file: the existing one, or a new one in place of whatever has its name.
    Open {
        name: CString,
        is_new: bool,
    },
    /// So many bytes follow the message.
    Write {
        offset: u64,
        length: u32,
    },
    /// Turns a block into a hole.
    Clear {
        offset: u64,
    },
    /// Sets size and properties of the open file.
    Close(Properties),
    /// Creates a symbolic link, a pipe or a device.
    Special(CString, Properties),
    /// Creates a further name for the file at this path.
    Link {
        name: CString,
        path: Vec<u8>,
    },
    /// Follows a pass that is not the last one. The receiver answers it.
    Pause,
    /// Follows a pass over a source at rest. The receiver compares its tree with this digest.
    Verify(Vec<u8>),
    /// Ends the stream of an export with the sender's error.
    Abort(String),
}

/// Everything about a file besides its name and content.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Properties {
    /// Type and permissions.
    mode: u32,
    owner: (u32, u32),
    /// Seconds and nanoseconds.
    modified: (i64, u32),
    /// Length of a regular file.
    size: u64,
    /// Major and minor number of a device.
    device: (u32, u32),
    link_target: Option<CString>,
    attributes: Vec<(String, Vec<u8>)>,
}

/// A file of the source, as a system shows it.
trait Entry: Sized {
    fn properties(&self) -> io::Result<Properties>;
    fn identity(&self) -> Identity;
    /// Names in a directory, sorted by their bytes.
    fn list(&self) -> io::Result<Vec<CString>>;
    fn child(&self, name: &CStr) -> io::Result<Self>;
    fn content(&self) -> io::Result<File>;
    /// Offset of the first block at or after `from` that is not a hole.
    fn next_data(file: &File, from: u64) -> io::Result<Option<u64>>;
}

/// A source that may be in use.
trait Source: Entry {
    /// Opens its top. Only here a symbolic link is followed.
    fn top(path: &Path) -> io::Result<Self>;
    /// Returns true if the first write to a clean page changes the ctime of a file here, and then writes all
    /// pages.
    fn clean(&self) -> io::Result<bool>;
}

/// What tells a file from others, and from its earlier state.
#[derive(Clone, Copy, Default)]
struct Identity {
    /// Device and inode.
    file: (u64, u64),
    has_other_names: bool,
    /// Its ctime in seconds and nanoseconds.
    changed: (i64, u32),
}

fn out_of_order() -> io::Error {
    io::Error::other("the changes are out of order")
}

/// Returns random bytes.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut bytes);
    filled.map_err(|_| io::Error::other("there are no random numbers"))?;
    Ok(bytes)
}

/// Digest of the names and properties in a tree, in the order of a walk. It omits the content, which
/// QUIC protects between nodes.
struct TreeDigest(Context);

impl TreeDigest {
    fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    fn add(&mut self, path: &[u8], properties: &Properties) -> io::Result<()> {
        let mut properties = properties.clone();
        // Some file systems store seconds only.
        properties.modified.1 = 0;
        self.0.update(path);
        self.0.update(&[0]);
        self.0
            .update(&rmp_serde::to_vec(&properties).map_err(io::Error::other)?);
        Ok(())
    }

    fn finish(self) -> Vec<u8> {
        self.0.finish().as_ref().to_vec()
    }
}

/// Adds the path of a file to an error.
fn at(path: &[u8], error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("/{}: {error}", String::from_utf8_lossy(path)),
    )
}

/// Returns the path of an entry of a directory, relative to the top.
fn join(directory: &[u8], name: &CString) -> Vec<u8> {
    let separator: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    [directory, separator, name.as_bytes()].concat()
}

/// Tells the receiver why the stream ends.
pub fn abort(out: &mut impl Write, error: &io::Error) -> io::Result<()> {
    write_message(out, &Change::Abort(error.to_string())).and_then(|()| out.flush())
}

/// Writes a message behind its length.
pub fn write_message(out: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    let bytes = rmp_serde::to_vec(message).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_le_bytes())?;
    out.write_all(&bytes)
}

/// Reads what [`write_message`] wrote.
pub fn read_message<T: DeserializeOwned>(input: &mut impl Read) -> io::Result<T> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length) as usize;
    if length > MAX_MESSAGE {
        return Err(io::Error::other(format!("a message of {length} bytes")));
    }
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    rmp_serde::from_slice(&bytes).map_err(io::Error::other)
}
