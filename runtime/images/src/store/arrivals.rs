//! Compiled code for this node: copied from the cluster, or compiled here.
//!
//! ```text
//! compiler and enough memory   compile at import, unless a manager has the code and sends it sooner
//! otherwise                    describe at import; for the first task: a manager's code, else the own
//!                              compiler, else wait until a manager can compile
//! ```
//! Invariants: only code whose digest a manager named is used, and only after its content was
//! verified; the content itself may come from any node.

use super::Images;
use super::offers::CodeAnswer;
use super::peers::Peers;
use crate::compiler::MAX_ARTIFACT;
use crate::registry::{BlobSpec, Downloads};
use crate::staging::StagingArea;
use std::path::Path;
use wsw_api::code::{CodeOffer, CodeRequest, Tier};
use wsw_api::reference;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::Description;
use wsw_archive::files;

/// Moment at which a node that compiles for itself gets the code of a new module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Compilation {
    /// Before its image is in the store.
    AtOnce,
    /// When a task needs it.
    ForFirstTask,
}

/// Copy of code while the compiler runs. Its partial download is deleted with it, because nothing
/// would resume it.
struct CopyAttempt<'a> {
    downloads: &'a Downloads,
    code: String,
}

impl Drop for CopyAttempt<'_> {
    fn drop(&mut self) {
        self.downloads.discard(&self.code);
    }
}

impl Images {
    /// Determines the kind of a new module. Nodes that compile for themselves also get its code, if
    /// it is to be compiled at once.
    pub(super) async fn admit(
        &self,
        digest: &str,
        module: &Path,
        compilation: Compilation,
    ) -> Result<Description> {
        let is_alone = self.compiler.engine().compiles && self.peers().is_none();
        if compilation == Compilation::AtOnce && (self.compiler.is_eager() || is_alone) {
            self.compile_or_copy(digest, module, Tier::Baseline).await
        } else {
            self.compiler.describe(module).await
        }
    }

    /// Gets the missing code of a module that is on this node.
    pub(super) async fn obtain(&self, digest: &str, lowest: Tier) -> Result<()> {
        let module = self.verified_module(digest).await?;
        let engine = self.compiler.engine();
        if self.compiler.is_eager() {
            return self
                .compile_or_copy(digest, &module, lowest)
                .await
                .map(drop);
        }
        let mut waiting = format!("waiting for code for {}", engine.target.name());
        if let Some(peers) = self.peers() {
            let copied = match peers.code(&self.own_request(digest), false).await {
                Ok(CodeAnswer::Offer(offer)) => self.copy_code(&*peers, digest, offer).await,
                Ok(CodeAnswer::Refused(why)) => return Err(Error::Invalid(why)),
                Ok(CodeAnswer::Busy) => return Err(Error::Waiting(waiting)),
                Ok(CodeAnswer::Missing) => Ok(false),
                Err(error) => Err(Error::Temporary(error.to_string())),
            };
            match copied {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(module = digest, %error, "no code from other nodes");
                    waiting = format!("{waiting}: {error}");
                }
            }
        }
        if engine.compiles {
            self.compiler
                .compile(digest, &module, lowest)
                .await
                .map(drop)
        } else {
            Err(Error::Waiting(waiting))
        }
    }

    fn own_request(&self, digest: &str) -> CodeRequest {
        let engine = self.compiler.engine();
        CodeRequest {
            module: digest.to_owned(),
            target: engine.target.clone(),
            engine: engine.key.clone(),
        }
    }

    /// Compiles a module, and looks for its code on the managers meanwhile. The first result cancels
    /// the other attempt, so unreachable managers delay nothing.
    async fn compile_or_copy(
        &self,
        digest: &str,
        module: &Path,
        lowest: Tier,
    ) -> Result<Description> {
        // A manager compiles at once: it is the one that others ask.
        let Some(peers) = self.peers().filter(|peers| !peers.is_manager()) else {
            return self.compiler.compile(digest, module, lowest).await;
        };
        let copied = Box::pin(async {
            let answer = peers.code(&self.own_request(digest), true).await;
            let Ok(CodeAnswer::Offer(offer)) = answer else {
                return None;
            };
            let kind = offer.kind;
            let _attempt = reference::is_digest(&offer.digest).then(|| CopyAttempt {
                downloads: &self.downloads,
                code: offer.digest.clone(),
            });
            let copied = self.copy_code(&*peers, digest, offer).await;
            copied.is_ok_and(|copied| copied).then_some(kind)
        });
        tokio::select! {
            biased;
            Some(kind) = copied => Ok(kind.into()),
            compiled = self.compiler.compile(digest, module, lowest) => compiled,
        }
    }

    /// Copies code that a manager offered into the cache. Returns false if no node sends it.
    async fn copy_code(&self, peers: &dyn Peers, digest: &str, offer: CodeOffer) -> Result<bool> {
        if !reference::is_digest(&offer.digest) || offer.size > MAX_ARTIFACT {
            tracing::warn!(module = digest, code = ?offer, "a manager offered invalid code");
            return Ok(false);
        }
        let area = StagingArea::empty(&self.staging())?;
        let path = area.next_path();
        let want = BlobSpec {
            digest: offer.digest.clone(),
            size: offer.size,
        };
        let copied = self
            .downloads
            .fetch_from(peers, self.blobs(), &want, &path)
            .await?;
        if !copied {
            return Ok(false);
        }
        let (target, offers) = (self.compiler.artifact(digest), self.offers.clone());
        let compiler = self.compiler.clone();
        files::blocking(move || offers.publish(&*compiler, &path, target, offer))
            .await?
            .map_err(|e| Error::io("keep compiled code", &e))?;
        self.downloads.forget([&want.digest]);
        tracing::info!(module = digest, "copied compiled code from other nodes");
        Ok(true)
    }
}
