//! Volumes of this node, for the API.

use super::DaemonBackend;
use async_trait::async_trait;
use wsw_api::payload::PayloadData;
use wsw_api::volume::{OwnCopy, Snapshot};
use wsw_api::{Error, NodeId, Result, TaskId};
use wsw_dockerapi::backend::ExecStore;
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

    async fn volume_snapshots(
        &self,
        node: NodeId,
        url: String,
        secret: PayloadData,
    ) -> Result<Vec<Snapshot>> {
        let listed = crate::node::volume_backups::snapshots(&self.node, node, url, secret);
        listed.await.map_err(Error::conflict)
    }

    async fn volume_remove(&self, name: &str, force: bool) -> Result<()> {
        // Before that, volumes of running containers and tasks seem to be unused.
        self.execs_adopted().await;
        Ok(self.node.runtime.volumes().remove(name, force).await?)
    }
}
