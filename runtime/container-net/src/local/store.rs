//! Files of the node's own networks: one JSON document each.
//!
//! Invariant: a file is complete or absent. One that cannot be read is left alone and reported.

use std::path::{Path, PathBuf};
use wsw_api::NetworkId;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::LocalNetwork;
use wsw_archive::files;

/// Size of one file: a request for a network is smaller.
const MAX_FILE: u64 = 4 << 20;
const EXTENSION: &str = "json";

fn path(directory: &Path, id: NetworkId) -> PathBuf {
    directory.join(format!("{id}.{EXTENSION}"))
}

/// Reads all networks; none without the directory.
pub(super) fn read(directory: &Path) -> Result<Vec<LocalNetwork>> {
    if !directory.exists() {
        return Ok(Vec::new());
    }
    files::sweep_temporary(directory);
    let entries = std::fs::read_dir(directory)
        .map_err(|e| Error::io(format_args!("read {}", directory.display()), &e))?;
    let paths = entries.flatten().map(|entry| entry.path());
    let documents = paths.filter(|path| path.extension().is_some_and(|ext| ext == EXTENSION));
    Ok(documents.filter_map(|path| read_one(&path)).collect())
}

fn read_one(path: &Path) -> Option<LocalNetwork> {
    let parsed = files::read_bounded(path, MAX_FILE)
        .map_err(|error| error.to_string())
        .and_then(|bytes| {
            serde_json::from_slice(&bytes).map_err(|error: serde_json::Error| error.to_string())
        });
    parsed
        .inspect_err(|error| {
            tracing::error!(path = %path.display(), error, "cannot read a network of this node; restore the file and restart the daemon, or delete it and create the network again");
        })
        .ok()
}

/// Writes a network durably.
pub(super) fn write(directory: &Path, network: &LocalNetwork) -> Result<()> {
    files::directory(directory, 0o700)?;
    let path = path(directory, network.id);
    let bytes = serde_json::to_vec(network)
        .map_err(|error| Error::Invalid(format!("network {}: {error}", network.name())))?;
    files::write_synced(&path, &bytes, 0o600)
        .map_err(|e| Error::io(format_args!("write {}", path.display()), &e))
}

/// Removes the file of a network.
pub(super) fn remove(directory: &Path, id: NetworkId) -> Result<()> {
    let path = path(directory, id);
    files::remove(&path)
        .and_then(|()| files::sync_directory(directory))
        .map_err(|e| Error::io(format_args!("remove {}", path.display()), &e))
}
