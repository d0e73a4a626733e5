//! Volumes of this node: part of [`crate::backend::Backend`].
//!
//! Owns: the trait. Never: Docker's names and formats.

use crate::buildkit::RawStream;
use async_trait::async_trait;
use std::path::PathBuf;
use wsw_api::id::JobId;
use wsw_api::payload::PayloadData;
use wsw_api::time::Nanos;
use wsw_api::volume::project::{Merge, Version};
use wsw_api::volume::transfer::Transfer;
pub use wsw_api::volume::{ANONYMOUS, NewVolume, Volume};
use wsw_api::volume::{OwnCopy, Snapshot};
use wsw_api::{Error, NodeId, Result, TaskId};

/// Volumes of this node.
#[async_trait]
pub trait VolumeStore: Send + Sync + 'static {
    /// Returns all volumes, ordered by name.
    fn volumes(&self) -> Vec<Volume>;
    /// Adds the volumes that only plugins know of.
    async fn ask_volume_plugins(&self) {}
    /// Returns what the node remembers of the services that have written to a path.
    async fn past_of(&self, _path: &str) -> wsw_api::volume::data::Found {
        Default::default()
    }
    /// Returns the paths in which a stack has data that its next paths lack.
    async fn paths_left_by(&self, _stack: &str, _next: Vec<PathBuf>) -> Vec<String> {
        Vec::new()
    }
    /// Returns one volume.
    fn volume(&self, name: &str) -> Option<Volume>;
    /// Returns the name of the volume that a task's mount without a source uses at `target`.
    fn own_volume(&self, task: TaskId, target: &str) -> String;
    /// Returns the number of bytes on disk.
    async fn volume_size(&self, name: &str) -> Result<u64>;
    /// Creates a volume. An existing one is returned unchanged.
    async fn volume_create(&self, new: NewVolume) -> Result<Volume>;
    /// Removes an unused volume. With `force`, a missing one is no error.
    async fn volume_remove(&self, name: &str, force: bool) -> Result<()>;
    /// Lists the copies of volumes that the node has made or set aside.
    async fn own_copies(&self) -> Result<Vec<OwnCopy>> {
        Ok(Vec::new())
    }
    /// Deletes a copy that is set aside. False if there is none of this name.
    async fn remove_own_copy(&self, _name: &str) -> Result<bool> {
        Ok(false)
    }
    /// Imports or exports a volume. The client learns the outcome from the stream.
    async fn volume_transfer(&self, _transfer: Transfer, _client: RawStream) {}
    /// Returns what a version of a project would do to a volume. With `accepts`, the volume counts as having it.
    async fn volume_compare(
        &self,
        _name: &str,
        _version: Version,
        _accepts: bool,
    ) -> Result<Merge> {
        Err(Error::unimplemented("this node compares no volumes"))
    }
    /// Lists the snapshots of a repository as a node of the swarm sees it, the oldest first.
    async fn volume_snapshots(
        &self,
        _node: NodeId,
        _url: String,
        _secret: PayloadData,
    ) -> Result<Vec<Snapshot>> {
        Err(Error::unimplemented("this node lists no snapshots"))
    }
    /// Returns the age of each copy that a node keeps as a standby; none if it does not answer.
    async fn standby_ages(&self, _node: NodeId) -> Vec<(JobId, Nanos)> {
        Vec::new()
    }
}
