//! Compiled code that this node gives to others.
//!
//! Owns: the answers to requests for the code of a module, the digests by which nodes request its
//! content, and the limits on compilations for other nodes (`compilations`). A digest is computed
//! when it is first needed and kept in memory.
//! Invariants: a module is compiled once for an engine, however many nodes request it at the same
//! time; a module from another node is verified before it is compiled.
//! Never: decides who may ask, or whether this node compiles for others (the daemon does).

use super::Images;
use crate::blobs::copy_hashed;
use crate::classify::MAX_MODULE;
use crate::compiler::Compile;
use crate::staging::StagingArea;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Instant;
use wsw_api::NodeId;
use wsw_api::code::{CodeOffer, CodeRequest};
use wsw_api::reference;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::Kind;
use wsw_archive::files;

/// Answer to a request for the code of a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CodeAnswer {
    /// Code whose content any node may send.
    Offer(CodeOffer),
    /// The module does not compile, for this reason.
    Refused(String),
    /// This module or others are being compiled: the request can be repeated.
    Busy,
    /// No code, and no compiler for that engine.
    Missing,
}

/// Code with a known digest.
#[derive(Debug)]
struct KnownCode {
    /// Number of the file, which changes when it is replaced.
    inode: u64,
    offer: CodeOffer,
}

/// Known digests, by the code's file.
#[derive(Debug, Default)]
pub(super) struct Offers(Mutex<BTreeMap<PathBuf, KnownCode>>);

impl Offers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PathBuf, KnownCode>> {
        self.0.lock()
    }

    fn add(&self, path: PathBuf, code: KnownCode) {
        let mut known = self.lock();
        known.retain(|path, _| path.exists());
        known.insert(path, code);
    }

    /// Moves a verified file to its path in the cache, and registers its digest. Blocking.
    pub(super) fn publish(
        &self,
        cache: &dyn Compile,
        file: &Path,
        path: PathBuf,
        offer: CodeOffer,
    ) -> io::Result<()> {
        let inode = std::fs::metadata(file)?.ino();
        cache.publish(file, &path)?;
        self.add(path, KnownCode { inode, offer });
        Ok(())
    }

    /// Describes a file, if it exists. Its digest is computed unless it is known. Blocking.
    fn describe(&self, path: &Path, kind: Option<Kind>) -> io::Result<Option<CodeOffer>> {
        let mut file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let inode = file.metadata()?.ino();
        let known = self
            .lock()
            .get(path)
            .filter(|known| known.inode == inode)
            .map(|known| known.offer.clone());
        let Some(kind) = kind.filter(|_| known.is_none()) else {
            return Ok(known);
        };
        let (digest, size) = copy_hashed(&mut file, &mut io::sink())?;
        let offer = CodeOffer { kind, digest, size };
        let code = KnownCode {
            inode,
            offer: offer.clone(),
        };
        self.add(path.to_owned(), code);
        Ok(Some(offer))
    }

    /// Returns path, inode and size of the file whose content has this digest.
    fn find(&self, digest: &str) -> Option<(PathBuf, u64, u64)> {
        let known = self.lock();
        let (path, code) = known.iter().find(|(_, code)| code.offer.digest == digest)?;
        Some((path.clone(), code.inode, code.offer.size))
    }
}

impl Images {
    /// Returns the code of a module for another node, compiling it if this node can. With `look`
    /// only existing code is returned. `from` is the node that asks, which may be the only one that
    /// has the module.
    pub async fn code_for(
        &self,
        request: &CodeRequest,
        look: bool,
        from: Option<NodeId>,
    ) -> CodeAnswer {
        if !reference::is_digest(&request.module) {
            return CodeAnswer::Missing;
        }
        let path = self.compiler.artifact_for(request);
        let key = format!("{} {look}", path.display());
        let work = Box::pin(async {
            let found = match self.describe_code(request, None).await {
                Ok(None) if !look => self.compile_for(request, from).await,
                found => found,
            };
            match found {
                Ok(Some(offer)) => CodeAnswer::Offer(offer),
                Ok(None) | Err(Error::Unsupported(_)) => CodeAnswer::Missing,
                Err(Error::Invalid(why)) => CodeAnswer::Refused(why),
                Err(Error::Waiting(_)) => CodeAnswer::Busy,
                Err(error) => {
                    tracing::warn!(module = request.module, %error, "cannot give code to another node");
                    CodeAnswer::Missing
                }
            }
        });
        self.compilations.run(&key, work).await
    }

    /// Describes existing code.
    async fn describe_code(
        &self,
        request: &CodeRequest,
        kind: Option<Kind>,
    ) -> Result<Option<CodeOffer>> {
        let path = self.compiler.artifact_for(request);
        if !self.has_code(&path).await? {
            return Ok(None);
        }
        let kind = kind.or_else(|| Some(self.snapshot().description_of(&request.module)?.kind));
        let (offers, file) = (self.offers.clone(), path.clone());
        let offer = files::blocking(move || offers.describe(&file, kind))
            .await?
            .map_err(|e| Error::io("read compiled code", &e))?;
        if offer.is_some() {
            self.compiler.used(&path);
        }
        Ok(offer)
    }

    async fn compile_for(
        &self,
        request: &CodeRequest,
        from: Option<NodeId>,
    ) -> Result<Option<CodeOffer>> {
        if !self.compiler.engine().compiles {
            return Ok(None);
        }
        let path = self.compiler.artifact_for(request);
        if let Some(failure) = self.failures.get(&path, Instant::now()) {
            return Err(failure);
        }
        let _slot = self
            .slots
            .take(from)
            .ok_or_else(|| Error::Waiting("waiting for other compilations".into()))?;
        // Keeps the new code until it is described.
        let _held = self.hold_code(&request.module);
        let Some((module, copied)) = self.module(&request.module, from).await? else {
            return Ok(None);
        };
        let compiled = self.compiler.compile_for(request, &module).await;
        if copied.is_some() && !matches!(compiled, Err(Error::Waiting(_))) {
            self.downloads.forget([&request.module]);
        }
        if let Err(error @ (Error::Invalid(_) | Error::Unsupported(_))) = &compiled {
            tracing::info!(module = request.module, engine = request.engine, %error, "cannot compile a module for other nodes");
            self.failures.add(path, error.clone(), Instant::now());
        }
        let kind = compiled?;
        tracing::info!(
            module = request.module,
            processor = request.target.name(),
            "compiled a module for other nodes"
        );
        self.trim_code();
        self.describe_code(request, Some(kind)).await
    }

    /// Returns the file of a module: that of an image on this node, or a verified copy in a
    /// temporary directory.
    async fn module(
        &self,
        digest: &str,
        from: Option<NodeId>,
    ) -> Result<Option<(PathBuf, Option<StagingArea>)>> {
        if self.snapshot().has_blob(digest) {
            return Ok(Some((self.verified_module(digest).await?, None)));
        }
        let Some(peers) = self.peers() else {
            return Ok(None);
        };
        let peers = from
            .and_then(|node| peers.preferring(node))
            .unwrap_or(peers);
        let area = StagingArea::empty(&self.staging())?;
        let path = area.next_path();
        let copied = self
            .copy_from_peers(&*peers, digest, MAX_MODULE, &path)
            .await?;
        Ok(copied.then_some((path, Some(area))))
    }

    /// Opens compiled code by the digest of its content.
    pub(super) async fn open_code(&self, digest: &str) -> Result<Option<(File, u64)>> {
        let Some((path, inode, size)) = self.offers.find(digest) else {
            return Ok(None);
        };
        let opened = files::blocking(move || {
            let file = File::open(path)?;
            let is_same = file.metadata()?.ino() == inode;
            Ok::<_, io::Error>(is_same.then_some((file, size)))
        });
        match opened.await? {
            Ok(found) => Ok(found),
            // Removed for space.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io(format_args!("read code {digest}"), &error)),
        }
    }
}
