//! Builds images from Dockerfiles: `POST /build`, BuildKit's door and `wsw build` lead here.
//!
//! ```text
//! language   text → instructions        plan    stages that the target needs
//! steps      instructions → state       files   copies, keys of copied files, contexts
//! cache      results of earlier steps   host    what a build needs of its node
//! git        addresses of repositories
//! ```
//!
//! Owns: the language of Dockerfiles, the order of steps, the cache's keys.
//! Invariants: a build ends when its client hangs up, and leaves nothing but the cache; no link of a
//! context or image leads out of it.
//! Never: runs a process or stores a blob itself: the node does ([`host::Host`]).

mod cache;
mod changes;
mod config;
pub mod files;
pub mod git;
pub mod host;
pub mod language;
pub mod plan;
pub mod platform;
mod steps;
#[cfg(test)]
mod tests;

pub use cache::{Prune, Record};
pub use changes::change_config;
pub use wsw_archive::{glob, ignore};

use async_trait::async_trait;
use bytes::Bytes;
use cache::Cache;
use git::Repository;
use host::Host;
use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use wsw_api::log::Stream;
use wsw_api::registry::RegistryAuth;
use wsw_api::spec::{Resources, Ulimit};

/// One build.
#[derive(Debug, Clone)]
pub struct Build {
    /// Folder with the files of the context, already without those of `.dockerignore`.
    pub context: PathBuf,
    pub dockerfile: Vec<u8>,
    pub options: Options,
}

/// Settings of a build, from flags of `docker build`.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Full names with tags for the result.
    pub names: Vec<String>,
    /// None for a value that the Dockerfile's default sets.
    pub arguments: BTreeMap<String, Option<String>>,
    pub labels: BTreeMap<String, String>,
    /// Stage to build; empty for the last one.
    pub target: String,
    /// `os/architecture/variant`; empty for this node's.
    pub platform: String,
    pub no_cache: bool,
    /// Stages that are built without the cache.
    pub no_cache_stages: Vec<String>,
    /// Asks registries for newer base images.
    pub pull: bool,
    /// `default`, `none`, `host`, or a network of the node.
    pub network: String,
    /// Lines of `/etc/hosts`, as in a container's spec.
    pub hosts: Vec<String>,
    pub shm_bytes: u64,
    pub ulimits: Vec<Ulimit>,
    pub limits: Resources,
    /// Further contexts, which replace the images and stages with their names.
    pub contexts: BTreeMap<String, NamedContext>,
}

/// Value of `--build-context`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NamedContext {
    Folder(PathBuf),
    /// Name or ID.
    Image(String),
}

impl Options {
    /// Value of a `--build-arg`.
    pub(crate) fn argument(&self, name: &str) -> Option<&str> {
        self.arguments.get(name)?.as_deref()
    }

    /// Returns true if a context from a git repository keeps its folder `.git`.
    pub fn keeps_git_folder(&self) -> bool {
        matches!(
            self.argument("BUILDKIT_CONTEXT_KEEP_GIT_DIR"),
            Some("1" | "true")
        )
    }
}

/// Event of a running build.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// A step begins. Numbers start with 1 and are unique within the build.
    Started {
        step: u32,
        total: u32,
        /// Name of its stage; empty for a build with one stage.
        stage: String,
        /// Instruction as written: `RUN make`.
        text: String,
    },
    /// The step runs a process in this container.
    Container {
        step: u32,
        id: String,
    },
    Output {
        step: u32,
        stream: Stream,
        bytes: Bytes,
    },
    Ended {
        step: u32,
        cached: bool,
        /// Digest that identifies the state after the step.
        state: String,
    },
    Warning(String),
}

/// Image that a build made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuiltImage {
    /// Digest of its manifest, which is its id.
    pub image: String,
    pub config: String,
    pub names: Vec<String>,
}

/// Files of a finished build that is not stored as an image. They are mounted as long as this exists.
pub struct BuiltFiles {
    /// Folder with all files.
    pub root: OwnedFd,
    /// Undoes the mount.
    _mounted: Box<dyn host::WrittenFiles>,
    /// Keeps the layers. Dropped after the mount.
    _uses: cache::Uses,
}

/// Reason why a build failed. Users see these texts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The Dockerfile is not valid, in this line.
    #[error("dockerfile parse error on line {line}: {message}")]
    Syntax { line: u32, message: String },
    #[error("The command '{command}' returned a non-zero code: {code}")]
    Command { command: String, code: u32 },
    #[error("{0}")]
    Failed(String),
    #[error("build canceled")]
    Cancelled,
}

impl From<ignore::InvalidPatterns> for Error {
    fn from(error: ignore::InvalidPatterns) -> Self {
        Self::Failed(format!("error reading .dockerignore: {error}"))
    }
}

/// Person or program that started the build: source of secrets, credentials and SSH agents.
#[async_trait]
pub trait Client: Send + Sync {
    /// Content of a secret (`--secret id=…`); none if the client has none.
    async fn secret(&self, id: &str) -> Option<Bytes>;
    /// Credentials for a registry.
    async fn credentials(&self, registry: &str) -> Option<RegistryAuth>;
    /// Returns true if the client forwards an SSH agent with this id (`--ssh`).
    async fn has_ssh_agent(&self, _id: &str) -> bool {
        false
    }
    /// Connects a process with that agent until one of them closes the connection.
    async fn forward_ssh(&self, _id: &str, _process: UnixStream) {}
}

/// Queue for the events of a build. A full one slows the build down.
pub type ProgressSender = mpsc::Sender<Progress>;

/// Builder of a node: runs builds and keeps their cache.
pub struct Builder {
    host: Arc<dyn Host>,
    cache: Arc<Cache>,
    folder: PathBuf,
    next: AtomicU64,
}

impl Builder {
    /// Opens the folder of the builder, and removes what an interrupted build has left there.
    pub async fn open(folder: PathBuf, host: Arc<dyn Host>) -> Result<Self, Error> {
        let own = folder.clone();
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
        let cache = Cache::open(folder.join("cache"), host.clone()).await?;
        Ok(Self {
            host,
            cache,
            folder,
            next: AtomicU64::new(0),
        })
    }

    /// Returns a new folder for a build's context, which is removed with the returned value.
    pub fn new_folder(&self) -> Result<BuildFolder, Error> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let path = self.folder.join("running").join(number.to_string());
        std::fs::create_dir_all(&path)
            .map_err(|error| files::at("mkdir", "build folder", error))?;
        Ok(BuildFolder(path))
    }

    /// Loads a git repository into a new folder, as the context of a build. Returns the folder that
    /// its address names.
    pub async fn check_out(
        &self,
        repository: Repository,
        keeps_git_folder: bool,
        client: &Arc<dyn Client>,
        folder: &Path,
    ) -> Result<PathBuf, Error> {
        let repository = git::with_login(repository, &**client).await;
        let commit = self.host.commit(&repository).await?;
        let loaded = self
            .host
            .check_out(&repository, &commit, keeps_git_folder, folder);
        loaded.await?;
        git::folder_within(folder, &repository.folder)
    }

    /// Builds an image and stores it. The build ends when the future is dropped or nobody receives
    /// its progress any more.
    pub async fn build(
        &self,
        build: Build,
        client: Arc<dyn Client>,
        progress: ProgressSender,
    ) -> Result<BuiltImage, Error> {
        let work = |session: steps::Session| session.run();
        self.carry_out(build, client, progress, work).await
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
        let scratch = steps::Scratch::create(self.new_folder()?);
        let (host, cache) = (self.host.clone(), self.cache.clone());
        let gone = progress.clone();
        let session = steps::Session::new(host, cache, build, client, progress, scratch)?;
        tokio::select! {
            built = work(session) => built,
            () = gone.closed() => Err(Error::Cancelled),
        }
    }

    /// Returns the records of the build cache, the latest used first.
    pub async fn records(&self) -> Result<Vec<Record>, Error> {
        self.cache.records().await
    }

    /// Removes records of the build cache and returns them.
    pub async fn prune(&self, prune: Prune) -> Result<Vec<Record>, Error> {
        self.cache.prune(prune).await
    }
}

/// Folder of one build; removed when dropped.
#[derive(Debug)]
pub struct BuildFolder(PathBuf);

impl BuildFolder {
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for BuildFolder {
    fn drop(&mut self) {
        let folder = std::mem::take(&mut self.0);
        let remove = move || {
            if let Err(error) = wsw_archive::remove_tree(&folder) {
                tracing::warn!(%error, "cannot remove the folder of a build");
            }
        };
        // A context may have many files, so no thread of the runtime waits for it.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}
