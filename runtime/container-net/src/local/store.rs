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

fn path(folder: &Path, id: NetworkId) -> PathBuf {
    folder.join(format!("{id}.{EXTENSION}"))
}

/// Reads all networks; none without the folder.
pub(super) fn read(folder: &Path) -> Result<Vec<LocalNetwork>> {
    if !folder.exists() {
        return Ok(Vec::new());
    }
    files::sweep_temporary(folder);
    let entries = std::fs::read_dir(folder)
        .map_err(|e| Error::io(format_args!("read {}", folder.display()), &e))?;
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
pub(super) fn write(folder: &Path, network: &LocalNetwork) -> Result<()> {
    files::folder(folder, 0o700)?;
    let path = path(folder, network.id);
    let bytes = serde_json::to_vec(network)
        .map_err(|error| Error::Invalid(format!("network {}: {error}", network.name())))?;
    files::write_synced(&path, &bytes, 0o600)
        .map_err(|e| Error::io(format_args!("write {}", path.display()), &e))
}

/// Removes the file of a network.
pub(super) fn remove(folder: &Path, id: NetworkId) -> Result<()> {
    let path = path(folder, id);
    files::remove(&path)
        .and_then(|()| files::sync_folder(folder))
        .map_err(|e| Error::io(format_args!("remove {}", path.display()), &e))
}
