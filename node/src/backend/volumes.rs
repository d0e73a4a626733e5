//! Volumes of this node, for the API.

use super::DaemonBackend;
use async_trait::async_trait;
use tokio::sync::oneshot;
use tokio_util::io::SyncIoBridge;
use wsw_api::id::JobId;
use wsw_api::payload::PayloadData;
use wsw_api::time::Nanos;
use wsw_api::volume::project::{Merge, Version};
use wsw_api::volume::transfer::Transfer;
use wsw_api::volume::{OwnCopy, Snapshot};
use wsw_api::{Error, NodeId, Result, TaskId};
use wsw_dockerapi::backend::{ExecStore, RawStream};
use wsw_dockerapi::volume_store::{NewVolume, Volume, VolumeStore};
use wsw_runtime::volumes;

#[async_trait]
impl VolumeStore for DaemonBackend {
    fn volumes(&self) -> Vec<Volume> {
        self.node.runtime.volumes().list()
    }

    async fn ask_volume_plugins(&self) {
        let volumes = self.node.runtime.volumes().clone();
        let _ = wsw_archive::files::blocking(move || volumes.find_plugin_volumes()).await;
    }

    async fn past_of(&self, path: &str) -> wsw_api::volume::data::Found {
        let (volumes, path) = (self.node.runtime.volumes().clone(), path.to_owned());
        let found = wsw_archive::files::blocking(move || volumes.past_of(path.as_ref()));
        found.await.unwrap_or_default()
    }

    async fn paths_left_by(&self, stack: &str, next: Vec<std::path::PathBuf>) -> Vec<String> {
        let (volumes, stack) = (self.node.runtime.volumes().clone(), stack.to_owned());
        let left = wsw_archive::files::blocking(move || volumes.paths_left_by(&stack, &next));
        left.await.unwrap_or_default()
    }

    async fn volume_compare(&self, name: &str, version: Version, accepts: bool) -> Result<Merge> {
        let (volumes, name) = (self.node.runtime.volumes().clone(), name.to_owned());
        let merge = wsw_archive::files::blocking(move || {
            let compared = volumes.compare_with_project(&name, version, accepts);
            compared.map_err(|error| wsw_api::Error::conflict(format!("volume {name}: {error}")))
        });
        merge.await?
    }

    fn volume(&self, name: &str) -> Option<Volume> {
        self.node.runtime.volumes().get(name)
    }

    fn own_volume(&self, task: TaskId, target: &str) -> String {
        volumes::own_name(task, target)
    }

    async fn volume_size(&self, name: &str) -> Result<u64> {
        Ok(self.node.runtime.volumes().size(name).await?)
    }

    async fn volume_create(&self, new: NewVolume) -> Result<Volume> {
        Ok(self.node.runtime.volumes().create(new).await?)
    }

    async fn own_copies(&self) -> Result<Vec<OwnCopy>> {
        Ok(self.node.runtime.volumes().own_copies().await?)
    }

    async fn remove_own_copy(&self, name: &str) -> Result<bool> {
        Ok(self.node.runtime.volumes().remove_own_copy(name).await?)
    }

    async fn volume_transfer(&self, transfer: Transfer, client: RawStream) {
        // Before that, volumes of running containers and tasks seem to be unused.
        self.execs_adopted().await;
        let runtime = tokio::runtime::Handle::current();
        let (volumes, (done, ended)) = (self.node.runtime.volumes().clone(), oneshot::channel());
        // A thread of its own, which the daemon's exit does not wait for.
        let thread = std::thread::Builder::new().name("wsw-transfer".into());
        let started = thread.spawn(move || {
            // A stream from another node needs the runtime until it is dropped.
            let _context = runtime.enter();
            let (input, output) = tokio::io::split(client);
            let (mut input, mut output) = (SyncIoBridge::new(input), SyncIoBridge::new(output));
            let served = volumes.transfer(&transfer, &mut input, &mut output);
            // Closing a connection with unread bytes could discard the last reply.
            let closed = served
                .and_then(|()| output.shutdown())
                .and_then(|()| std::io::copy(&mut input, &mut std::io::sink()));
            let _ = done.send(closed);
        });
        if let (Err(error), _) | (_, Ok(Err(error))) = (started, ended.await) {
            tracing::debug!(%error, "an import or export was cut off");
        }
    }

    async fn volume_snapshots(
        &self,
        node: NodeId,
        url: String,
        secret: PayloadData,
    ) -> Result<Vec<Snapshot>> {
        let listed = crate::node::volume_backups::snapshots(&self.node, node, url, secret);
        listed.await.map_err(Error::conflict)
    }

    async fn standby_ages(&self, node: NodeId) -> Vec<(JobId, Nanos)> {
        crate::node::volume_standbys::ages(&self.node, node).await
    }

    async fn volume_remove(&self, name: &str, force: bool) -> Result<()> {
        // Before that, volumes of running containers and tasks seem to be unused.
        self.execs_adopted().await;
        Ok(self.node.runtime.volumes().remove(name, force).await?)
    }
}
