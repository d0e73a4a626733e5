//! Check of a service's image before the service exists: a Wasm module at a registry that cannot
//! run here, for example because of its imports, is refused like a local file.
//!
//! Owns: which images are checked, and the limits on their size and on the time.
//! Invariants: an image that cannot be checked is accepted, and its tasks report the reason; what
//! was downloaded serves the tasks, too.

use super::Images;
use super::arrivals::Compilation;
use super::fetch::{FetchedImage, names_of, read, wants};
use super::pull::PullRequest;
use super::pull_counts::PullCounts;
use crate::progress::Sink;
use crate::registry::Failure;
use oci_spec::image::ImageManifest;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::timeout;
use wsw_api::reference::Reference;
use wsw_api::registry::RegistryAuth;
use wsw_api::runtime::{Error, Result};

/// Largest image that is downloaded for the check. Components that contain an interpreter have some
/// 40 MiB.
const MAX_SIZE: u64 = 64 << 20;
/// Longest wait for the image's manifest, so that an unreachable registry delays a service briefly.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest check. The client waits for it: docker's without a limit, Docker's SDKs for a minute.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

impl Images {
    /// Fails if the image of a new service is a Wasm image at a registry that cannot run here.
    /// Stores it otherwise; the client does not wait for its code.
    pub async fn check_for_service(
        &self,
        name: &str,
        auth: Option<&RegistryAuth>,
    ) -> wsw_api::Result<()> {
        // An image of this node was checked when it was loaded or pulled.
        if self.of_task(name).is_ok() {
            return Ok(());
        }
        let request = PullRequest {
            reference: name.to_owned(),
            platform: None,
            auth: auth.cloned(),
        };
        let reason = match timeout(CHECK_TIMEOUT, Box::pin(self.check(&request))).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error @ (Error::Invalid(_) | Error::Unsupported(_)))) => {
                return Err(error.into());
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("it takes longer than {} s", CHECK_TIMEOUT.as_secs()),
        };
        tracing::debug!(image = name, reason, "cannot check the image of a service");
        Ok(())
    }

    /// Fails with `Invalid` or `Unsupported` only because of the image's content.
    async fn check(&self, request: &PullRequest) -> Result<()> {
        let fetched = Box::pin(self.fetch_unchecked(request)).await;
        let Some(fetched) = fetched.map_err(|failure| Error::Temporary(failure.to_string()))?
        else {
            return Ok(());
        };
        self.add_fetched(fetched, Compilation::ForFirstTask).await?;
        PullCounts::count(&self.pull_counts.registry);
        Ok(())
    }

    /// Downloads an image that may have to be refused. Returns `None` for all others: containers,
    /// large images, and those that another node has checked.
    async fn fetch_unchecked(
        &self,
        request: &PullRequest,
    ) -> Result<Option<FetchedImage>, Failure> {
        let reference = Reference::parse(&request.reference)?;
        if let Some(digest) = &reference.digest
            && self.is_at_peers(digest).await
        {
            return Ok(None);
        }
        let lookup = Box::pin(async {
            let mut mirrors = self.trust.mirrors.of(&reference);
            let (session, top) = self
                .locate(&mut mirrors, &reference, request.auth.as_ref())
                .await?;
            let image = self.choose(&session, request, &top).await?;
            Ok::<_, Failure>((session, top, image))
        });
        let (session, top, image) = timeout(MANIFEST_TIMEOUT, lookup)
            .await
            .map_err(|_| Failure::Network("the registry does not answer in time".into()))??;
        let manifest: ImageManifest = read(&image)?;
        let size: u64 = wants(&manifest)?.iter().map(|blob| blob.size).sum();
        if size > MAX_SIZE || !self.platform(&session, &manifest).await?.is_wasm() {
            return Ok(None);
        }
        let names = names_of(&reference, &top.digest);
        let fetched = self
            .fetch(&session, &image, names, &Sink::default())
            .await?;
        Ok(Some(fetched))
    }

    /// True if another node has the image with this digest.
    async fn is_at_peers(&self, digest: &str) -> bool {
        let Some(peers) = self.peers() else {
            return false;
        };
        match peers.open(digest, 0, &BTreeSet::new()).await {
            Ok(found) => found.is_some(),
            Err(error) => error.kind() == ErrorKind::ResourceBusy,
        }
    }
}
