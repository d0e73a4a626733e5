//! BuildKit's protocol, as far as the stock `docker build` (the plugin buildx with the driver
//! `docker`) needs it.
//!
//! Owns: gRPC, BuildKit's messages, the sessions of clients and the transfer of their files, the
//! display of a build's progress.
//! Invariants: what this crate does not serve is refused by name. A build stops when its client hangs
//! up.
//! Never: builds an image ([`ImageBuilder`] does), accepts a connection itself.
//!
//! ```text
//! calls    ─> server ─> builds ─> run ─> ImageBuilder
//!                         │        │ ▲
//!                      display   sources ─> transfer (files of the client, or for it)
//! sessions ────────────────────────┴─────> client   (its secrets and credentials)
//! ```

mod builds;
mod cache;
mod client;
mod display;
mod grpc;
mod inputs;
mod local;
mod messages;
mod options;
mod order;
mod run;
mod server;
mod sessions;
mod sources;
mod steps;
#[cfg(test)]
mod tests;
mod transfer;

pub use local::{BuildGuard, LocalBuilder, StoredImages};
pub use server::Server;

use async_trait::async_trait;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_builder::git::Repository;
use wsw_builder::{Build, BuiltImage, Client, Error, ProgressSender, Prune, Record};

/// Directory for the files of one build. It is removed with its last reference.
pub type Directory = Arc<dyn AsRef<Path> + Send + Sync>;

/// Top directory of an image's files, which are there as long as this exists.
pub type Files = Box<dyn AsFd + Send + Sync>;

/// An image in the format of `docker save`, which is an OCI layout, too.
pub type ImageArchive = std::pin::Pin<Box<dyn tokio::io::AsyncRead + Send>>;

/// Builder behind the protocol.
#[async_trait]
pub trait ImageBuilder: Send + Sync + 'static {
    /// Returns the platforms that images can be built for, the node's own first: `linux/amd64`,
    /// `wasi/wasm`.
    fn platforms(&self) -> Vec<String>;
    /// Returns the address that stands for `host-gateway` in `--add-host`.
    fn host_gateway(&self) -> Option<IpAddr>;
    /// Creates an empty directory.
    fn new_directory(&self) -> Result<Directory, Error>;
    /// Loads a git repository into a new directory. Returns the directory that its address names.
    async fn check_out(
        &self,
        repository: Repository,
        keeps_git_directory: bool,
        client: Arc<dyn Client>,
        directory: &Path,
    ) -> Result<PathBuf, Error>;
    /// Builds an image and stores it. The build is cancelled when the future is dropped.
    async fn build(
        &self,
        build: Build,
        client: Arc<dyn Client>,
        progress: ProgressSender,
    ) -> Result<BuiltImage, Error>;
    /// Builds like [`Self::build`], but returns the image's files instead of storing it.
    async fn build_files(
        &self,
        build: Build,
        client: Arc<dyn Client>,
        progress: ProgressSender,
    ) -> Result<Files, Error>;
    /// Sends a stored image to the registry in its name, with the credentials of the client.
    async fn push(&self, name: &str, client: &dyn Client) -> wsw_api::Result<()>;
    /// Packs a stored image under these names.
    async fn save(&self, image: &str, names: &[String]) -> wsw_api::Result<ImageArchive>;
    /// Returns the records of the build cache.
    async fn records(&self) -> Result<Vec<Record>, Error>;
    /// Removes records of the build cache and returns them.
    async fn prune(&self, prune: Prune) -> Result<Vec<Record>, Error>;
}
