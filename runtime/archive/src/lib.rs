//! Tar archives: reading them, writing them, and copying files out of and into a tree of files.
//! Patterns that choose the files of a build's context.
//!
//! ```text
//! reader   tar → entries with their metadata       sparse   files with holes
//! header   metadata → tar headers                  chunks   written bytes → chunks of a stream
//! path     names as Go and docker split them       local    files of the calling user (`docker cp` at the client)
//! glob     patterns with wildcards                 ignore   `.dockerignore`, for client and builder
//! files    the daemon's own files: exact modes, atomic writes (Linux only)
//! portable the same without the functions of Linux
//! linux/   root    a tree that another user may change while it is copied          open     `openat2`, repeated
//!          pack    a path of it → tar              unpack   tar → a folder of it      remove   emptying a folder
//! ```
//!
//! `docker load`, image layers and `docker cp` share the one reader. The crate has no network
//! and no containers: the client links it alone.
//!
//! Linux only, because they need `openat2`, `O_PATH`, extended attributes and file ownership:
//! everything in `linux/` (`Root`, `Packer`, `unpack`, `remove_tree`). On other systems
//! [`local::pack`] and [`local::unpack`] use the standard library instead: no protection against
//! changes during the copy, no hard links, devices, pipes and extended attributes. All other modules
//! work everywhere.

mod chunks;
mod compression;
#[cfg(target_os = "linux")]
mod decompress;
mod error;
#[cfg(target_os = "linux")]
pub mod files;
pub mod glob;
mod header;
pub mod ignore;
#[cfg(target_os = "linux")]
mod linux;
pub mod local;
pub mod path;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;
mod reader;
mod sparse;

pub use chunks::ChunkWriter;
pub use compression::Compression;
#[cfg(target_os = "linux")]
pub use decompress::Decompressor;
pub use error::{CopyError, Error, Result, go_error_text};
pub use header::{BLOCK, EntryHeader, write_padding};
#[cfg(target_os = "linux")]
pub use linux::{
    Child, FOLDER, HANDLE, Metadata, Node, Owner, Packer, Root, UnpackOptions, WriteError,
    empty_folder, kept_attributes, open_resolved, proc_path, remove_tree, unpack,
};
pub use path::Renames;
pub use reader::{Entry, EntryKind, MAX_LAYER_ENTRIES, TarReader};
pub use sparse::SparseMap;
