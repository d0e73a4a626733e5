//! Files of managed plugins.
//!
//! ```text
//! <data root>/plugins/<id>/plugin.json    the plugin as the API shows it
//!                          mounts/        its propagated mount
//! <exec root>/plugins/<short id>/         its socket
//! ```
//! Invariant: a directory without `plugin.json` is an interrupted installation or removal.

use rustix::mount::{MountPropagationFlags, UnmountFlags};
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use wsw_api::plugin::{Config, MAX_CONFIG, Plugin};
use wsw_api::{Error, Result};
use wsw_archive::{Decompressor, Owner, Renames, Root, UnpackOptions, files};
use wsw_runtime::volumes::Endpoint;
use wsw_settings::Paths;

const RECORD: &str = "plugin.json";

/// Directories of one plugin.
pub(super) struct Directories {
    own: PathBuf,
    pub sockets: PathBuf,
    pub mounts: PathBuf,
}

pub(super) fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal(format!("the files of a plugin: {error}"))
}

fn make(directory: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

/// Reads a configuration, and refuses a plugin that wsw cannot use.
pub(super) fn parse(bytes: &[u8]) -> Result<Config> {
    let config = wsw_gojson::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes));
    let config: Config = config.map_err(|error| Error::invalid(format!("config.json: {error}")))?;
    config.check().map(|()| config)
}

/// Reads all plugins, and deletes what interrupted steps have left.
pub(super) fn scan(paths: &Paths) -> Vec<Plugin> {
    let entries = fs::read_dir(paths.data_root.join("plugins"))
        .into_iter()
        .flatten()
        .flatten();
    let read = |entry: fs::DirEntry| {
        let record = files::read_bounded(&entry.path().join(RECORD), 4 * MAX_CONFIG);
        let plugin = match record.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Directories::of(paths, &entry.file_name().to_string_lossy())
                    .remove()
                    .map(|()| None)
            }
            plugin => plugin.map(Some),
        };
        let ignored = |error: &io::Error| tracing::error!(%error, path = %entry.path().display(), "cannot read a plugin");
        plugin.inspect_err(ignored).ok()?
    };
    entries.filter_map(read).collect()
}

impl Directories {
    pub(super) fn of(paths: &Paths, id: &str) -> Self {
        let own = paths.data_root.join("plugins").join(id);
        Self {
            // The path of a socket has to be short.
            sockets: paths
                .exec_root
                .join("plugins")
                .join(id.get(..12).unwrap_or(id)),
            mounts: own.join("mounts"),
            own,
        }
    }

    pub(super) fn endpoint(&self, config: &Config) -> Endpoint {
        Endpoint {
            socket: self.sockets.join(&config.interface.socket),
            mounts: Some((config.propagated_mount.clone().into(), self.mounts.clone())),
        }
    }

    pub(super) fn write(&self, plugin: &Plugin) -> io::Result<()> {
        make(&self.own)?;
        files::write_synced(&self.own.join(RECORD), &serde_json::to_vec(plugin)?, 0o600)
    }

    /// Unpacks the archive of `plugin create`. Returns its configuration and root file system.
    pub(super) fn unpack(&self, archive: impl Read + 'static) -> Result<(Config, PathBuf)> {
        let directory = self.own.join("archive");
        make(&directory).map_err(failed)?;
        let root = Root::open(&directory).map_err(failed)?;
        let options = UnpackOptions {
            directory: "",
            shown_directory: "",
            owner: Owner::Archive,
            keeps_kinds: false,
        };
        let bad = |error: &dyn std::fmt::Display| Error::invalid(format!("archive: {error}"));
        let mut archive = Decompressor::All {
            xz_memory_kib: 128 << 10,
        }
        .open(archive)
        .map_err(|error| bad(&error))?;
        wsw_archive::unpack(&root, options, &Renames::default(), &mut archive)
            .map_err(|error| bad(&error))?;
        let (config, files) = (directory.join("config.json"), directory.join("rootfs"));
        let kind = |path: &Path| path.symlink_metadata().map(|status| status.file_type());
        if !kind(&config).is_ok_and(|kind| kind.is_file())
            || !kind(&files).is_ok_and(|kind| kind.is_dir())
        {
            return Err(bad(
                &"it needs the file config.json and the directory rootfs",
            ));
        }
        let config = files::read_bounded(&config, MAX_CONFIG);
        let config = config.map_err(|error| Error::invalid(format!("config.json: {error}")))?;
        Ok((parse(&config)?, files))
    }

    pub(super) fn remove_archive(&self) {
        let _ = wsw_archive::remove_tree(&self.own.join("archive"));
    }

    fn is_shared(&self) -> bool {
        // Only a mount point has a propagation.
        rustix::mount::mount_change(&self.mounts, MountPropagationFlags::SHARED).is_ok()
    }

    /// Creates what the plugin's container mounts.
    pub(super) fn prepare(&self) -> io::Result<()> {
        make(&self.sockets)?;
        make(&self.mounts)?;
        if !self.is_shared() {
            rustix::mount::mount_bind(&self.mounts, &self.mounts)?;
            // Leaves the peer group of the file system that it is on.
            rustix::mount::mount_change(&self.mounts, MountPropagationFlags::PRIVATE)?;
            rustix::mount::mount_change(&self.mounts, MountPropagationFlags::SHARED)?;
        }
        Ok(())
    }

    /// Undoes [`Self::prepare`], with all that the plugin has left mounted.
    pub(super) fn release(&self) -> io::Result<()> {
        if self.is_shared() {
            rustix::mount::unmount(&self.mounts, UnmountFlags::DETACH)?;
        }
        let _ = fs::remove_dir_all(&self.sockets);
        Ok(())
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        self.release()?;
        files::remove(&self.own.join(RECORD))?;
        if self.own.exists() {
            wsw_archive::remove_tree(&self.own)?;
        }
        Ok(())
    }
}
