//! Interface of a build to its node: base images, layers, mounted files, processes.
//!
//! Owns: the trait [`Host`]. `node/src/build.rs` implements it with the image store and the runtime.
//! Invariant: whatever a build has written and not kept disappears with its last reference.

use crate::git::Repository;
use crate::platform::Platform;
use crate::{Build, Client, Error, Options, ProgressSender};
use async_trait::async_trait;
use bytes::Bytes;
use serde_json::Value;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc;
use wsw_api::Time;
use wsw_api::log::Stream;
use wsw_api::payload::PayloadData;
use wsw_api::spec::{Resources, Ulimit};

/// Image that a build made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuiltImage {
    /// Digest of its manifest, which is its id.
    pub image: String,
    pub config: String,
    pub names: Vec<String>,
}

/// Layer in the store of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layer {
    /// Digest and size as it is stored and sent.
    pub digest: String,
    pub size: u64,
    /// Digest of the uncompressed archive.
    pub diff_id: String,
}

/// Image that a stage is based on.
#[derive(Debug, Clone)]
pub struct BaseImage {
    /// Digest of its manifest.
    pub digest: String,
    /// Configuration in the OCI's format.
    pub config: Value,
    /// The lowest first.
    pub layers: Vec<Layer>,
}

/// Process of a `RUN`.
#[derive(Debug, Clone, Default)]
pub struct Process {
    pub arguments: Vec<String>,
    pub env: Vec<String>,
    /// Further variables (`NAME=value`), with secrets. They are never written to a disk.
    pub secrets: Vec<PayloadData>,
    pub directory: String,
    /// User and group by name or number; empty for root.
    pub user: String,
    pub hostname: String,
    /// `default`, `none`, `host`, or a network of the node.
    pub network: String,
    pub mounts: Vec<HostMount>,
    /// Lines of `/etc/hosts`.
    pub hosts: Vec<String>,
    pub shm_bytes: u64,
    pub ulimits: Vec<Ulimit>,
    pub limits: Resources,
    /// Tasks get the CPUs first.
    pub has_low_priority: bool,
    /// It is kept from the metadata service of a cloud.
    pub blocks_metadata: bool,
    /// The grants of a stack limit its build, so it reaches no other container.
    pub is_of_stack: bool,
}

/// Mount of a process, with its absolute target.
#[derive(Clone)]
pub enum HostMount {
    /// File or directory of the node.
    Path {
        source: PathBuf,
        target: String,
        read_only: bool,
    },
    Tmpfs {
        target: String,
        /// Zero for no limit.
        bytes: u64,
    },
    /// File with a secret. Its content is never written to a disk.
    Secret {
        target: String,
        content: Bytes,
        uid: u32,
        gid: u32,
        mode: u32,
    },
}

impl std::fmt::Debug for HostMount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Path { source, target, .. } => write!(f, "{} at {target}", source.display()),
            Self::Tmpfs { target, .. } => write!(f, "tmpfs at {target}"),
            Self::Secret { target, .. } => write!(f, "secret at {target}"),
        }
    }
}

/// Output of a process.
pub type OutputSender = mpsc::Sender<(Stream, Bytes)>;

/// Files that a step has written. Dropping them deletes them.
#[async_trait]
pub trait WrittenFiles: Send + Sync {
    /// Makes them a layer, if they change anything. Returns all layers, which are kept under the key
    /// until [`Host::release`].
    async fn keep(self: Box<Self>, key: &str) -> Result<Vec<Layer>, Error>;
}

/// Image to be added to the node's store.
#[derive(Debug, Clone)]
pub struct FinishedImage {
    /// Configuration without `rootfs`, which follows from the layers.
    pub config: Value,
    pub layers: Vec<Layer>,
    pub names: Vec<String>,
    /// See [`Options::stack`].
    pub stack: Option<String>,
    /// Identity of the stack whose user has built it.
    pub builder: Option<String>,
}

/// File of a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DownloadedFile {
    /// Time of its last change, if the server says it.
    pub modified: Option<Time>,
}

#[async_trait]
pub trait Host: Send + Sync + 'static {
    /// Platform of the node.
    fn platform(&self) -> Platform;
    /// Current wall time.
    fn now(&self) -> Time;
    /// Returns `NAME@DIGEST` of an image that this node lacks, if a manager has built or loaded it for the platform.
    async fn exact_name(&self, _name: &str, _platform: &Platform) -> Option<String> {
        None
    }
    /// Finds an image on this node, at its registry or on a manager. With `pull` only the registry
    /// decides what a name means.
    async fn base(
        &self,
        name: &str,
        platform: &Platform,
        pull: bool,
        client: &Arc<dyn Client>,
    ) -> Result<BaseImage, Error>;
    /// Refuses a base image that a stack may not use, although it may name it. A build without rules is an
    /// administrator's, whose base must not have a name that a user has taken first.
    async fn check_base(
        &self,
        name: &str,
        options: &Options,
        client: &Arc<dyn Client>,
    ) -> Result<(), Error>;
    /// Opens the files of these layers for reading and writing. Returns the top directory with what is
    /// written to it.
    async fn open(&self, layers: &[Layer]) -> Result<(OwnedFd, Box<dyn WrittenFiles>), Error>;
    /// Returns the id of a new container, for [`Self::run`].
    fn new_container(&self) -> String;
    /// Runs a process in the files of these layers. Returns its exit code with what it has written.
    /// Dropping the future kills it.
    async fn run(
        &self,
        layers: &[Layer],
        process: Process,
        container: &str,
        output: OutputSender,
    ) -> Result<(u32, Box<dyn WrittenFiles>), Error>;
    /// Keeps layers of this node under a key, like [`WrittenFiles::keep`].
    async fn keep(&self, key: &str, layers: &[Layer]) -> Result<(), Error>;
    /// Returns the layers that are kept under a key.
    fn kept(&self, key: &str) -> Option<Vec<Layer>>;
    /// Returns the keys of all layers that builds keep.
    fn kept_keys(&self) -> Vec<String>;
    /// Returns true if an image begins with these layers.
    fn is_in_image(&self, layers: &[Layer]) -> bool;
    /// Releases kept layers. Those that no image has are deleted.
    async fn release(&self, keys: Vec<String>) -> Result<(), Error>;
    /// Adds an image. Returns the digests of its manifest and its configuration.
    async fn assemble(&self, image: FinishedImage) -> Result<(String, String), Error>;
    /// Joins images for several platforms under the names of a build. Returns the digest of their index.
    async fn join(&self, images: &[String], options: &Options) -> Result<String, Error>;
    /// Builds on a node of the platform and copies the image to this one. None if there is no such
    /// node.
    async fn build_elsewhere(
        &self,
        _platform: &Platform,
        _build: &Build,
        _client: &Arc<dyn Client>,
        _progress: &ProgressSender,
    ) -> Option<Result<BuiltImage, Error>> {
        None
    }
    /// Stores the content of a URL in a new file.
    async fn download(&self, url: &str, file: &Path) -> Result<DownloadedFile, Error>;
    /// Returns the id of the commit that the reference of a repository names.
    async fn commit(&self, repository: &Repository) -> Result<String, Error>;
    /// Writes all files of a commit to a new directory, with those of its submodules.
    async fn check_out(
        &self,
        repository: &Repository,
        commit: &str,
        keeps_git_directory: bool,
        directory: &Path,
    ) -> Result<(), Error>;
}
