//! Files and archives: tar, confined writing of untrusted files, atomic writing of our own.
//!
//! ```text
//! reader      tar → entries with their metadata    sparse      files with holes
//! header      metadata → tar headers               chunks      written bytes → chunks of a stream
//! compression formats by their first bytes         decompress  their decoders
//! glob        patterns with wildcards              ignore      `.dockerignore`
//! path        names as Go and Docker split them    accounts    `/etc/passwd` and `/etc/group`
//! atomic      replacing a file in one step         files       the runtime's own files
//! local       `docker cp` at the client            portable    the same without Linux
//! forwarded   `docker cp` from another node: only the requested tree reaches the client
//! mirror/     keeps a directory equal to one that changes, for moves, backups, imports and exports
//! untrusted   the rule for all that others can write, and each place where a node reads it
//! linux/      root   confines paths to a tree      open        `openat2`, repeated
//!             node   reads a file of it            child       creates and removes one
//!             pack   a path → tar                  metadata    its owner, mode and time
//!             unpack tar → a directory             remove      empties a directory
//!             copy   a file of one tree → another tree
//! ```
//!
//! `docker load`, image layers, builds and `docker cp` share the one reader and the one writer. The
//! crate has no network and no containers: the client links it alone.
//!
//! `linux/`, `files` and `decompress` are for Linux only. On other systems [`local::pack`] and
//! [`local::unpack`] use the standard library instead: no protection against changes during the
//! copy, no hard links, devices, pipes and extended attributes.

pub mod accounts;
mod atomic;
mod chunks;
mod compression;
#[cfg(target_os = "linux")]
mod decompress;
pub mod delta;
mod error;
#[cfg(target_os = "linux")]
pub mod files;
#[cfg(target_os = "linux")]
pub mod forwarded;
pub mod glob;
mod header;
pub mod ignore;
#[cfg(target_os = "linux")]
mod linux;
pub mod listed;
pub mod local;
pub mod mirror;
pub mod path;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;
mod reader;
#[cfg(target_os = "linux")]
pub mod space;
mod sparse;
#[cfg(target_os = "linux")]
pub mod untrusted;

pub use atomic::{AtomicFile, Durability};
pub use chunks::ChunkWriter;
pub use compression::Compression;
#[cfg(target_os = "linux")]
pub use decompress::Decompressor;
pub use error::{CopyError, Error, Result, go_error_text};
pub use header::{BLOCK, EntryHeader, write_padding};
#[cfg(target_os = "linux")]
pub use linux::{
    Child, DIRECTORY, FileCopier, HANDLE, MAX_LINKS, Metadata, Node, Owner, Packer, Root,
    UnpackOptions, WriteError, attributes, kept_attributes, open_resolved, proc_path, remove_tree,
    unpack,
};
pub use path::Renames;
pub use reader::{Entry, EntryKind, MAX_LAYER_ENTRIES, TarReader};
pub use sparse::SparseMap;
