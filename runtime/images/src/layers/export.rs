//! Writes all files that layers show together as one archive (`docker export`).
//!
//! Owns: the walk through the merged directories, in the order of names.
//! Invariant: no overlay is mounted for it, so a container may run meanwhile. Volumes, which are
//! mounted over the layers, are not part of the archive.

use super::pack::LayerWriter;
use super::unpack::shown;
use super::whiteouts::{LowerLayers, ParentCache, find, names_in};
use super::written::{MAX_DEPTH, Present};
use rustix::fs::{FileType, Mode};
use rustix::io::Errno;
use std::io::{self, Write};
use std::path::PathBuf;
use wsw_api::runtime::{Error, Result};
use wsw_archive::HANDLE;

struct Export<'a, W> {
    layers: LowerLayers<'a>,
    directories: ParentCache,
    writer: LayerWriter<W>,
    path: Vec<u8>,
}

/// Writes an archive. `layers` has their directories, the topmost first. Blocking.
pub fn export(layers: &[PathBuf], out: impl Write) -> Result<()> {
    let mut export = Export {
        layers: LowerLayers::new(layers),
        directories: ParentCache::default(),
        writer: LayerWriter::new(out),
        path: Vec::new(),
    };
    export.directory(MAX_DEPTH)?;
    export.writer.finish()
}

impl<W: Write> Export<'_, W> {
    fn failed(&self, error: &io::Error) -> Error {
        Error::io(format_args!("export {:?}", shown(&self.path)), error)
    }

    fn directory(&mut self, levels_left: u32) -> Result<()> {
        let Some(levels_left) = levels_left.checked_sub(1) else {
            return Err(Error::Invalid(format!(
                "file {:?}: more than {MAX_DEPTH} directories within each other",
                shown(&self.path)
            )));
        };
        let merged = self.directories.merged(&self.layers, &self.path);
        let names = merged
            .and_then(names_in)
            .map_err(|error| self.failed(&error))?;
        let length = self.path.len();
        for name in &names {
            let is_directory = self.entry(length, name);
            if is_directory.map_err(|error| self.failed(&error))? {
                self.directory(levels_left)?;
            }
            self.path.truncate(length);
        }
        Ok(())
    }

    /// Writes the entry of a name in the directory whose path has this length. Returns true for a directory.
    fn entry(&mut self, length: usize, name: &[u8]) -> io::Result<bool> {
        let merged = self.directories.merged(&self.layers, &self.path)?;
        let found = find(merged, name)?;
        if length > 0 {
            self.path.push(b'/');
        }
        self.path.extend_from_slice(name);
        let Some((directory, _)) = found else {
            // Removed meanwhile.
            return Ok(false);
        };
        let node = match rustix::fs::openat(directory, name, HANDLE, Mode::empty()) {
            Ok(node) => node,
            Err(Errno::NOENT) => return Ok(false),
            Err(error) => return Err(error.into()),
        };
        let status = rustix::fs::fstat(&node)?;
        self.writer.present(
            &self.path,
            &Present {
                node: &node,
                status: &status,
                is_new: true,
                is_opaque: false,
            },
        )?;
        Ok(FileType::from_raw_mode(status.st_mode) == FileType::Directory)
    }
}
