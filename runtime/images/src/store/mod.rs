//! The image store as the daemon uses it.
//!
//! Owns: the order of steps. Load: unpack to the staging area, classify, compile, move the blobs,
//! write the index. Remove: write the index, then delete files. After a crash at any moment, all
//! blobs of the index therefore exist; unreferenced blobs are removed at the next start. The steps of a
//! build do not wait until the index is on disk: a lost one is carried out again.
//!
//! Each operation of [`Images`] has a module:
//!
//! ```text
//! archives, builds   load  save  assemble  lists  temporary  sources
//! registries         pull  locate  fetch  push  login  admission  declared
//! other nodes        peers  peer_blobs  origins
//! Wasm               code  arrivals  offers  compilations  guest_files
//! names, removal     names  history  claims  prune
//! stacks             provenance  sharing
//! ```

mod admission;
mod arrivals;
mod assemble;
mod backup;
mod claims;
mod code;
mod compilations;
mod declared;
mod fetch;
mod guest_files;
mod history;
mod inner;
mod lists;
mod load;
mod locate;
mod login;
mod names;
mod offers;
mod origins;
mod peer_blobs;
mod peers;
mod plugins;
mod provenance;
mod prune;
mod pull;
mod pull_counts;
mod push;
mod recipes;
mod save;
mod shared;
mod sharing;
mod sources;
mod temporary;
mod variants;

pub use assemble::{NewImage, NewLayer};
pub use claims::ClaimedImage;
pub use code::CodeUse;
pub use names::NameCheck;
pub use offers::CodeAnswer;
pub use origins::{PeerName, Silent};
pub use peers::{BlobReader, PeerBlob, Peers};
pub use plugins::RemotePlugin;
pub use pull::{PullRequest, PullResult};
pub use pull_counts::PullCounts;
pub use temporary::TemporaryImage;

use crate::blobs::Blobs;
use crate::classify::{self, ClassifiedImage};
use crate::compiler::Compile;
use crate::index::{Index, IndexFiles};
use crate::layout::ArchiveImage;
use crate::registry::{BridgeCheck, Downloads, RetryPolicy, Transport, Trust};
use crate::snapshots::Snapshots;
use crate::staging::{MAX_JSON, StagingArea};
use arrivals::Compilation;
use claims::Claims;
use code::Uses;
use compilations::{Failures, Slots};
use inner::Inner;
use offers::Offers;
use parking_lot::{Mutex, RwLock};
use prune::LastUses;
use shared::Shared;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;
use temporary::TemporaryImages;
use tokio::sync::Semaphore;
use wsw_api::Time;
use wsw_api::access::Provenance;
use wsw_api::image::Image;
use wsw_api::reference::{self, Reference};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

/// Concurrent loads and imports. Each one holds a blocking thread until its client has sent everything.
const LOADS_AT_ONCE: usize = 4;

/// Returns the time of the wall clock.
pub(crate) fn now() -> Time {
    let elapsed = UNIX_EPOCH.elapsed().unwrap_or_default();
    Time(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
}

/// The images of this node.
pub struct Images {
    inner: Arc<Inner>,
    compiler: Arc<dyn Compile>,
    loads: Semaphore,
    uses: Uses,
    last_uses: LastUses,
    claims: Claims,
    temporary: TemporaryImages,
    transport: Arc<Transport>,
    trust: Trust,
    downloads: Downloads,
    /// Asked before a registry; `None` if this node is not in a swarm.
    peers: RwLock<Option<Arc<dyn Peers>>>,
    /// The node's swarm guards its images, and `peers` is not set yet.
    guards_early: AtomicBool,
    name_check: OnceLock<NameCheck>,
    /// Pulls that tasks wait for, by image and credentials.
    pulls: Shared<Result<PullResult>>,
    pull_counts: PullCounts,
    /// Compilations that other nodes wait for, by file.
    compilations: Shared<CodeAnswer>,
    /// Code that this node's tasks wait for, by module.
    arrivals: Shared<Result<()>>,
    /// Held while baseline code is replaced, which leaves the other compiler to tasks that wait.
    optimizing: tokio::sync::Mutex<()>,
    offers: Arc<Offers>,
    slots: Slots,
    failures: Failures,
}

impl Images {
    /// Opens the store in `root` and removes what interrupted changes have left.
    pub fn open(
        root: &Path,
        compiler: Arc<dyn Compile>,
        trust: Trust,
        policy: RetryPolicy,
    ) -> Result<Self> {
        let staging = root.join("tmp");
        let _ = std::fs::remove_dir_all(&staging);
        files::directory(&staging, 0o700)?;
        let (blobs, (disk, mut index)) = (Blobs::open(root)?, IndexFiles::open(root)?);
        index.forget_names_of_workers();
        index.remember_repositories();
        let swept = blobs.sweep(&index.blobs());
        if swept > 0 {
            tracing::info!(swept, "removed unreferenced blobs");
        }
        files::sweep_temporary(root);
        // Compiled for an interrupted load.
        compiler
            .kept()
            .iter()
            .filter(|code| !code.is_stencil && index.description_of(&code.module).is_none())
            .for_each(|code| compiler.forget(&code.module));
        let snapshots = Snapshots::open(root)?;
        snapshots.sweep(&index);
        let inner = Inner {
            root: root.to_owned(),
            blobs,
            snapshots,
            index: RwLock::new(Arc::new(index)),
            writing: Mutex::new(disk),
            is_ahead: AtomicBool::new(false),
        };
        Ok(Self {
            inner: Arc::new(inner),
            compiler,
            loads: Semaphore::new(LOADS_AT_ONCE),
            uses: Uses::default(),
            last_uses: LastUses::default(),
            claims: Claims::default(),
            temporary: TemporaryImages::default(),
            transport: Arc::new(Transport::new(policy)),
            downloads: Downloads::open(root, trust.transfers)?,
            trust,
            peers: RwLock::default(),
            guards_early: AtomicBool::new(false),
            name_check: OnceLock::new(),
            pulls: Shared::default(),
            pull_counts: PullCounts::default(),
            compilations: Shared::default(),
            arrivals: Shared::default(),
            offers: Arc::default(),
            slots: Slots::default(),
            optimizing: tokio::sync::Mutex::default(),
            failures: Failures::default(),
        })
    }

    /// Keeps registries from redirecting requests to this node's containers. Only the first call counts.
    pub fn set_bridge_check(&self, check: BridgeCheck) {
        self.transport.bridges.set(check);
    }

    /// Sets the nodes that are asked for parts of images from now on.
    pub fn set_peers(&self, peers: Option<Arc<dyn Peers>>) {
        *self.peers.write() = peers;
        self.guards_early.store(false, Ordering::SeqCst);
    }

    fn peers(&self) -> Option<Arc<dyn Peers>> {
        self.peers.read().clone()
    }

    /// Opens a blob of an image on this node (or a manifest), or compiled code. Returns it with its
    /// size, or `None` if this node does not have it.
    pub async fn open_blob(&self, digest: &str) -> wsw_api::Result<Option<(std::fs::File, u64)>> {
        let index = self.inner.index();
        if !reference::is_digest(digest) {
            return Ok(None);
        }
        // A verified download serves other nodes before its image is complete.
        let path = match index.has_blob(digest) {
            true => self.inner.blobs.path(digest),
            false => self.downloads.path(digest),
        };
        let opened = files::blocking(move || {
            let file = std::fs::File::open(path)?;
            let size = file.metadata()?.len();
            Ok::<_, std::io::Error>((file, size))
        });
        match opened.await? {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Ok(self.open_code(digest).await?)
            }
            Err(error) => Err(Error::io(format_args!("read blob {digest}"), &error).into()),
        }
    }

    /// Returns the digest of the image with this full name, and when it got the name. For a name with a
    /// digest, the answer says that the image is public or has been in that repository.
    pub fn named(&self, name: &str) -> Option<(String, Time)> {
        let (index, parsed) = (self.inner.index(), Reference::parse(name).ok()?);
        let Some(digest) = parsed.digest.clone() else {
            return index.named(&parsed);
        };
        let is_open = index.was_named(&parsed)
            || (index.content(name)).is_ok_and(|image| index.is_in(&image, &parsed.name));
        // The latest answer wins, and a node of version 0.4.0 may answer for another image with that tag.
        is_open.then_some((digest, Time(u64::MAX)))
    }

    /// Lists all images in the order of their digests.
    pub fn list(&self) -> Vec<Image> {
        self.inner.index().list()
    }

    /// Number of images.
    pub fn count(&self) -> u64 {
        self.inner.index().count()
    }

    /// Returns the numbers of pulls.
    pub fn pull_counts(&self) -> &PullCounts {
        &self.pull_counts
    }

    /// Resolves a tag, digest, id or unique id prefix.
    pub fn resolve(&self, reference: &str) -> wsw_api::Result<Image> {
        Ok(self.find(reference)?)
    }

    /// Like [`Self::resolve`], with the error type of the runtime.
    pub fn find(&self, reference: &str) -> Result<Image> {
        let index = self.inner.index();
        let digest = index.resolve(reference)?;
        index
            .image(&digest)
            .ok_or_else(|| Error::NoSuchImage(reference.to_owned()))
    }

    /// Returns the image of a task's spec. Its digest is sufficient, whatever repository it is in
    /// now.
    pub fn of_task(&self, reference: &str) -> Result<Image> {
        let index = self.inner.index();
        let digest = index.content(reference)?;
        index
            .image(&digest)
            .ok_or_else(|| Error::NoSuchImage(reference.to_owned()))
    }

    /// Reads the manifest and verifies it.
    pub async fn manifest(&self, reference: &str) -> wsw_api::Result<Vec<u8>> {
        Ok(self.blob(&self.find(reference)?.digest).await?)
    }

    /// Reads a small blob and verifies it.
    pub(crate) async fn blob(&self, digest: &str) -> Result<Vec<u8>> {
        let (inner, digest) = (self.inner.clone(), digest.to_owned());
        files::blocking(move || inner.blobs.read(&digest, MAX_JSON)).await?
    }

    /// Returns the unpacked layers of a Linux image, the lowest first. Missing ones are unpacked.
    pub async fn layers(&self, image: &Image) -> Result<Vec<PathBuf>> {
        let (inner, image) = (self.inner.clone(), image.clone());
        files::blocking(move || inner.snapshots.ensure(&inner.blobs, &image)).await?
    }

    /// Works with the unpacked layers outside the async threads.
    async fn with_snapshots<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Snapshots, &Blobs) -> T + Send + 'static,
    ) -> Result<T> {
        let inner = self.inner.clone();
        files::blocking(move || work(&inner.snapshots, &inner.blobs)).await
    }

    pub(crate) fn blobs(&self) -> &Blobs {
        &self.inner.blobs
    }

    fn staging(&self) -> PathBuf {
        self.inner.root.join("tmp")
    }

    pub(crate) fn snapshot(&self) -> Arc<Index> {
        self.inner.index()
    }

    fn knows(&self, digest: &str, names: &[Reference], aliases: &[String]) -> bool {
        self.inner.index().knows(digest, names, aliases)
    }

    /// Changes names or images, then deletes files that no image needs.
    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Index) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (inner, compiler) = (self.inner.clone(), self.compiler.clone());
        files::blocking(move || inner.change(compiler.as_ref(), change)).await?
    }

    /// Keeps layers of a build's step. They are on disk soon afterwards.
    async fn keep(
        &self,
        change: impl FnOnce(&mut Index) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let inner = self.inner.clone();
        files::blocking(move || inner.keep(change)).await??;
        let inner = self.inner.clone();
        tokio::task::spawn_blocking(move || inner.catch_up());
        Ok(())
    }

    /// Writes what is not on disk yet, before the daemon exits. Blocking.
    pub fn flush(&self) {
        // Earlier versions do not read the journal.
        if self.inner.writing.lock().has_journal {
            self.inner.is_ahead.store(true, Ordering::Relaxed);
        }
        self.inner.catch_up();
    }

    /// Adds staged images to the store: classifies, compiles and stores them. `stack` is the one that their names
    /// are for.
    async fn publish(
        &self,
        area: StagingArea,
        found: Vec<ArchiveImage>,
        provenance: Provenance,
        stack: Option<&str>,
    ) -> Result<Vec<String>> {
        for name in found.iter().flat_map(|image| &image.names) {
            self.check_name(stack, &name.name)?;
        }
        (self.publish_with(area, found, provenance, Compilation::AtOnce)).await
    }

    /// Adds staged images whose names need no check. Their modules may be compiled later.
    async fn publish_with(
        &self,
        area: StagingArea,
        found: Vec<ArchiveImage>,
        provenance: Provenance,
        compilation: Compilation,
    ) -> Result<Vec<String>> {
        let (area, mut images) =
            files::blocking(move || classify::classify_all(area, found)).await??;
        let modules = images
            .iter()
            .flat_map(|(_, classified)| &classified.modules)
            .map(|module| module.digest.clone())
            .collect::<BTreeSet<_>>();
        let loaded = match self.compile(&mut images, compilation).await {
            Ok(()) => {
                let inner = self.inner.clone();
                files::blocking(move || inner.publish(area, images, provenance)).await?
            }
            Err(error) => Err(error),
        };
        let inner = self.inner.clone();
        tokio::task::spawn_blocking(move || inner.catch_up());
        if loaded.is_err() {
            let index = self.inner.index();
            modules
                .iter()
                .filter(|module| index.description_of(module).is_none())
                .for_each(|module| self.compiler.forget(module));
        }
        loaded
    }

    /// Determines the kind of each module, and gets its code. A module that is already compiled is
    /// not compiled again.
    async fn compile(
        &self,
        images: &mut [(ArchiveImage, ClassifiedImage)],
        compilation: Compilation,
    ) -> Result<()> {
        for (found, classified) in images {
            for (position, module) in classified.modules.iter().enumerate() {
                let known = self.inner.index().description_of(&module.digest);
                let known = known.filter(|_| self.compiler.artifact(&module.digest).exists());
                let described = match known {
                    Some(known) => Ok(known),
                    None => self.admit(&module.digest, &module.path, compilation).await,
                };
                self.compiler.used(&self.compiler.artifact(&module.digest));
                self.trim_code();
                classify::add_description(&mut classified.image, position, described)
                    .map_err(|error| classify::named(&found.title(), error))?;
            }
        }
        Ok(())
    }
}
