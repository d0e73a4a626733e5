//! Files of this node's tasks and standalone containers (`docker cp`), for the API.
//!
//! Owns: the conversion between the crates' types. The runtime opens the files.

use super::DaemonBackend;
use async_trait::async_trait;
use futures_util::StreamExt;
use std::sync::Arc;
use tokio_util::io::StreamReader;
use wsw_api::event::{CopyStep, What};
use wsw_api::files::{Extract, PathStat};
use wsw_api::{Result, TaskId};
use wsw_dockerapi::backend::{ArchiveStream, FileStore};
use wsw_runtime::{ArchiveChunks, ContainerFiles};

fn stream_of(mut chunks: ArchiveChunks) -> ArchiveStream {
    futures_util::stream::poll_fn(move |context| chunks.poll_recv(context)).boxed()
}

impl DaemonBackend {
    async fn files(&self, task: TaskId) -> Result<Arc<ContainerFiles>> {
        self.node.container(task)?.files().await
    }
}

#[async_trait]
impl FileStore for DaemonBackend {
    async fn path_stat(&self, task: TaskId, path: &str) -> Result<PathStat> {
        self.files(task).await?.stat(path).await
    }

    async fn path_archive(&self, task: TaskId, path: &str) -> Result<(PathStat, ArchiveStream)> {
        let (stat, chunks) = self.files(task).await?.archive(path).await?;
        self.emit(task, What::Copied(CopyStep::Out));
        Ok((stat, stream_of(chunks)))
    }

    fn forward_archive(
        &self,
        path: &str,
        client: &str,
        body: ArchiveStream,
    ) -> Result<ArchiveStream> {
        wsw_runtime::forward_archive(path, client, StreamReader::new(body)).map(stream_of)
    }

    async fn path_extract(
        &self,
        task: TaskId,
        path: &str,
        how: Extract,
        body: ArchiveStream,
    ) -> Result<()> {
        self.files(task)
            .await?
            .extract(path, how, StreamReader::new(body))
            .await?;
        self.emit(task, What::Copied(CopyStep::In));
        Ok(())
    }
}
