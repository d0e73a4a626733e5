//! Builds images from Dockerfiles: `POST /build`, BuildKit's door and `wsw build` lead here.
//!
//! ```text
//! language   text → instructions        plan    stages that the target needs
//! steps      instructions → state       files   copies, keys of copied files, contexts
//! cache      results of earlier steps   host    what a build needs of its node
//! git        addresses of repositories  platforms  builds for several, or on another node
//! ```
//!
//! Owns: the language of Dockerfiles, the order of steps, the cache's keys.
//! Invariants: a build stops when its client hangs up, and leaves nothing but the cache; no link of a
//! context or image leads out of it.
//! Never: runs a process or stores a blob itself: the node does ([`host::Host`]).

mod build_directory;
mod cache;
mod changes;
mod client;
mod config;
mod contexts;
mod error;
pub mod files;
pub mod git;
pub mod host;
pub mod language;
mod options;
mod output;
pub mod plan;
pub mod platform;
mod platforms;
mod steps;
#[cfg(test)]
mod tests;

pub use build_directory::BuildDirectory;
pub use cache::{Prune, Record, Selection};
pub use changes::change_config;
pub use client::{Client, Progress, ProgressSender};
pub use contexts::Contexts;
pub use error::Error;
pub use host::BuiltImage;
pub use options::{Build, NamedContext, Options};
pub use output::BuiltFiles;
pub use wsw_archive::{glob, ignore};

use cache::Cache;
use git::Repository;
use host::Host;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Builder of a node: runs builds and keeps their cache.
pub struct Builder {
    host: Arc<dyn Host>,
    cache: Arc<Cache>,
    directory: PathBuf,
    next: AtomicU64,
}

impl Builder {
    /// Opens the directory of the builder, and removes what an interrupted build has left there.
    pub async fn open(directory: PathBuf, host: Arc<dyn Host>) -> Result<Self, Error> {
        let own = directory.clone();
        let clean = tokio::task::spawn_blocking(move || {
            // Contexts and caches may have files that no other user of the node may read, and
            // programs with the set-user-id bit, which belong to root here.
            std::fs::create_dir_all(&own)?;
            let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
            std::fs::set_permissions(&own, private)?;
            wsw_archive::remove_tree(&own.join("running"))
        });
        let cleaned = clean
            .await
            .unwrap_or_else(|error| Err(std::io::Error::other(error)));
        cleaned.map_err(|error| files::at("remove", "interrupted builds", error))?;
        let cache = Cache::open(directory.join("cache"), host.clone()).await?;
        Ok(Self {
            host,
            cache,
            directory,
            next: AtomicU64::new(0),
        })
    }

    /// Returns a new directory for a build's context, which is removed with the returned value.
    pub fn new_directory(&self) -> Result<BuildDirectory, Error> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let path = self.directory.join("running").join(number.to_string());
        std::fs::create_dir_all(&path)
            .map_err(|error| files::at("mkdir", "build directory", error))?;
        Ok(BuildDirectory(path))
    }

    /// Loads a git repository into a new directory, as the context of a build. Returns the directory that
    /// its address names.
    pub async fn check_out(
        &self,
        repository: Repository,
        keeps_git_directory: bool,
        client: &Arc<dyn Client>,
        directory: &Path,
    ) -> Result<PathBuf, Error> {
        let repository = git::with_login(repository, &**client).await;
        let commit = self.host.commit(&repository).await?;
        let loaded = self
            .host
            .check_out(&repository, &commit, keeps_git_directory, directory);
        loaded.await?;
        git::directory_within(directory, &repository.directory)
    }

    /// Returns the contexts that are kept for the next builds of their clients.
    pub fn contexts(&self) -> Contexts {
        Contexts(self.directory.join("contexts"))
    }

    /// Builds like [`Self::build`], but returns the files instead of storing an image.
    pub async fn build_files(
        &self,
        build: Build,
        client: Arc<dyn Client>,
        progress: ProgressSender,
    ) -> Result<BuiltFiles, Error> {
        let work = |session: steps::Session| session.run_for_files();
        self.carry_out(build, client, progress, work).await
    }

    async fn carry_out<T, F: Future<Output = Result<T, Error>>>(
        &self,
        build: Build,
        client: Arc<dyn Client>,
        progress: ProgressSender,
        work: impl FnOnce(steps::Session) -> F,
    ) -> Result<T, Error> {
        let scratch = steps::Scratch::create(self.new_directory()?);
        let (host, cache) = (self.host.clone(), self.cache.clone());
        let gone = progress.clone();
        let session = steps::Session::new(host, cache, build, client, progress, scratch)?;
        tokio::select! {
            built = work(session) => built,
            () = gone.closed() => Err(Error::Cancelled),
            full = self.cache.out_of_room() => Err(full),
        }
    }

    /// Returns the records of the build cache, the latest used first.
    pub async fn records(&self) -> Result<Vec<Record>, Error> {
        self.cache.records().await
    }

    /// Removes the longest unused records until the disk has so many bytes free, and then the kept contexts.
    pub async fn give_way(&self, min_free: u64) -> Result<(), Error> {
        if !self.cache.give_way(min_free).await? {
            let contexts = self.contexts();
            // An error means that the daemon is shutting down.
            let _ = tokio::task::spawn_blocking(move || contexts.trim(0)).await;
        }
        Ok(())
    }

    /// Removes records of the build cache and returns them.
    pub async fn prune(&self, prune: Prune) -> Result<Vec<Record>, Error> {
        if prune.before.is_none() && prune.selection.is_all() && prune.min_free == 0 {
            let (contexts, bytes) = (self.contexts(), prune.reserved.max(prune.max_used));
            // An error means that the daemon is shutting down.
            let _ = tokio::task::spawn_blocking(move || contexts.trim(bytes)).await;
        }
        self.cache.prune(&prune).await
    }
}
