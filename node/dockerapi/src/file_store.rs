//! Files of this node's tasks (`docker cp`): part of [`crate::backend::Backend`].
//!
//! Owns: the trait. Its default methods describe a node that runs only Wasm tasks.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use std::io;
use wsw_api::files::{Extract, NO_FILES, PathStat};
use wsw_api::{Error, Result, TaskId};

/// Chunks of an archive; an error ends the stream.
pub type ArchiveStream = BoxStream<'static, io::Result<Bytes>>;

/// Access to files by task and path.
#[async_trait]
pub trait FileStore: Send + Sync + 'static {
    /// Returns the metadata of a path; class `NotFound` when it does not exist.
    async fn path_stat(&self, _task: TaskId, _path: &str) -> Result<PathStat> {
        Err(Error::unimplemented(NO_FILES))
    }
    /// Returns the metadata of a path and a tar archive of it.
    async fn path_archive(&self, _task: TaskId, _path: &str) -> Result<(PathStat, ArchiveStream)> {
        Err(Error::unimplemented(NO_FILES))
    }
    /// Passes on the archive that another node has made of a path, and ends it at any other file. `client` is the
    /// request's user agent.
    fn forward_archive(
        &self,
        _path: &str,
        _client: &str,
        _body: ArchiveStream,
    ) -> Result<ArchiveStream> {
        Err(Error::unimplemented(NO_FILES))
    }
    /// Unpacks an archive into a directory.
    async fn path_extract(
        &self,
        _task: TaskId,
        _path: &str,
        _how: Extract,
        _body: ArchiveStream,
    ) -> Result<()> {
        Err(Error::unimplemented(NO_FILES))
    }
}
