//! Interface to the standalone containers and local networks of this node: part of the
//! [`crate::backend::Backend`].

use crate::file_store::ArchiveStream;
use async_trait::async_trait;
use std::time::Duration;
use wsw_api::network::NetworkSpec;
use wsw_api::standalone::{
    Change, Commit, Endpoint, LocalNetwork, PortBinding, ResourceUpdate, Settings, WaitedExit,
};
use wsw_api::{Error, NetworkId, Result, TaskId};

/// Error text of a node that cannot run standalone containers.
const MISSING: &str = "this node has no standalone containers";

fn missing<T>() -> Result<T> {
    Err(Error::unimplemented(MISSING))
}

/// Standalone containers and local networks. [`crate::backend::Backend::task`] and its relatives
/// serve standalone containers, too: lists, signals, commands, files, usage, logs.
#[async_trait]
pub trait ContainerStore: Send + Sync + 'static {
    /// Creates a container; without a name it gets one. Returns its id and warnings.
    async fn container_create(
        &self,
        _name: Option<String>,
        _settings: Settings,
    ) -> Result<(TaskId, Vec<String>)> {
        missing()
    }
    /// Waits until the states of the containers are known, which takes a moment after a restart of the
    /// daemon: before that, one that runs counts as exited.
    async fn containers_adopted(&self) {}
    /// Finds a container by its name, without a slash.
    fn container_named(&self, _name: &str) -> Option<TaskId> {
        None
    }
    /// Returns the ports on which a running container is published: each with its address and a
    /// single port.
    fn container_ports(&self, _id: TaskId) -> Vec<PortBinding> {
        Vec::new()
    }
    /// Returns the number of bytes that a container has written to its own files.
    async fn container_size(&self, _id: TaskId) -> Result<u64> {
        Ok(0)
    }
    /// Starts a container. Returns false if it runs already.
    async fn container_start(&self, _id: TaskId) -> Result<bool> {
        missing()
    }
    /// Stops a container: signal, grace period, SIGKILL; none for its own settings. Its restart policy
    /// does not apply. Returns false if it does not run.
    async fn container_stop(
        &self,
        _id: TaskId,
        _signal: Option<u32>,
        _grace: Option<Duration>,
    ) -> Result<bool> {
        missing()
    }
    /// Waits for an exit, as `condition` of `POST /containers/{id}/wait` says.
    async fn container_wait(&self, _id: TaskId, _condition: &str) -> Result<WaitedExit> {
        missing()
    }
    async fn container_rename(&self, _id: TaskId, _name: &str) -> Result<()> {
        missing()
    }
    /// Removes a container's links with this alias.
    async fn container_unlink(&self, _id: TaskId, _alias: &str) -> Result<()> {
        missing()
    }
    /// Changes limits and restart policy of a container that may run. Returns warnings.
    async fn container_update(&self, _id: TaskId, _update: ResourceUpdate) -> Result<Vec<String>> {
        missing()
    }
    async fn container_remove(&self, _id: TaskId, _force: bool, _volumes: bool) -> Result<()> {
        missing()
    }
    /// Files that differ from the image.
    async fn container_changes(&self, _id: TaskId) -> Result<Vec<Change>> {
        missing()
    }
    /// All files as a tar archive.
    async fn container_export(&self, _id: TaskId) -> Result<ArchiveStream> {
        missing()
    }
    /// Makes an image of a container. Returns its digest.
    async fn container_commit(&self, _id: TaskId, _commit: Commit) -> Result<String> {
        missing()
    }
    /// Downloads the archive of `docker import URL`.
    async fn image_source(&self, _url: &str) -> Result<ArchiveStream> {
        missing()
    }
    /// Makes an image of a tar archive with files. Returns its digest.
    async fn image_import(&self, _archive: ArchiveStream, _commit: Commit) -> Result<String> {
        missing()
    }

    /// Networks of this node: those with the driver `bridge` that users created.
    fn local_networks(&self) -> Vec<LocalNetwork> {
        Vec::new()
    }
    async fn local_network_create(&self, _spec: NetworkSpec) -> Result<LocalNetwork> {
        missing()
    }
    async fn local_network_remove(&self, _id: NetworkId) -> Result<()> {
        missing()
    }
    /// Connects a container, which may run, to a network of this node or of the swarm.
    async fn network_connect(&self, _container: TaskId, _endpoint: Endpoint) -> Result<()> {
        missing()
    }
    async fn network_disconnect(
        &self,
        _container: TaskId,
        _network: &str,
        _force: bool,
    ) -> Result<()> {
        missing()
    }
}
