//! Layers of Linux images in their two forms: a tar by the rules of the OCI, and a directory for
//! overlayfs.
//!
//! ```text
//! unpack   tar → directory              written   what a writable directory changes
//! pack     those changes → tar          export    a stack of directories → one tar
//! ```
//! Never: knows which images use a layer.

mod attributes;
pub(crate) mod copy;
pub(crate) mod export;
pub(crate) mod pack;
pub(crate) mod unpack;
mod whiteouts;
pub(crate) mod written;
