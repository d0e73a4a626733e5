//! Chooses the source of an image's manifest: the mirrors in their order, then its registry.

use super::Images;
use super::pull::tag_or_digest;
use crate::registry::mirrors::skip;
use crate::registry::session::ManifestResponse;
use crate::registry::{Failure, Session};
use reqwest::Url;
use std::slice::Iter;
use wsw_api::reference::Reference;
use wsw_api::registry::RegistryAuth;

impl Images {
    /// Returns the URLs of the mirrors.
    pub fn mirrors(&self) -> Vec<String> {
        self.trust.mirrors.urls()
    }

    /// Gets an image's manifest from the next mirror that has it, else from its registry.
    pub(super) async fn locate(
        &self,
        mirrors: &mut Iter<'_, Url>,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
    ) -> Result<(Session, ManifestResponse), Failure> {
        let (_, path) = reference.domain_and_path();
        loop {
            let mirror = mirrors.next();
            let attempt = Box::pin(async {
                let session = match mirror {
                    Some(url) => {
                        Session::at_mirror(self.transport.clone(), &self.trust, url, path).await?
                    }
                    None => self.session(reference, auth).await?,
                };
                let manifest = self
                    .downloads
                    .manifests
                    .current(&session, tag_or_digest(reference))
                    .await?;
                Ok::<_, Failure>((session, manifest))
            });
            match attempt.await {
                Err(failure) if mirror.is_some() => skip(reference, &failure),
                done => return done,
            }
        }
    }
}
