//! Push: uploads the blobs that the registry does not have, then the manifest.
//!
//! Owns: that order and docker's progress lines. After an interrupted push, the registry itself
//! deletes the uploaded blobs.

use super::Images;
use super::pull::{shown, tag_or_digest};
use crate::progress::{Sink, short};
use crate::registry::request::Body;
use crate::registry::upload::Upload;
use crate::registry::{Failure, Rights, Session};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt};
use oci_spec::image::ImageManifest;
use reqwest::Method;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use wsw_api::reference::{DEFAULT_TAG, Reference, familiar};
use wsw_api::registry::RegistryAuth;
use wsw_api::runtime::{Error, Result};

/// docker's default for `max-concurrent-uploads`.
const BLOBS_AT_ONCE: usize = 5;

impl Images {
    /// Pushes the image with this name to the registry in it. A name without a tag selects all its
    /// tags.
    pub async fn push(
        &self,
        text: &str,
        auth: Option<&RegistryAuth>,
        sink: &Sink,
    ) -> wsw_api::Result<()> {
        let reference = Reference::parse(text)?;
        if reference.digest.is_some() {
            return Err(wsw_api::Error::invalid("cannot push a digest reference"));
        }
        let named = self.snapshot().names_of(&reference);
        if named.is_empty() {
            return Err(Error::NotThere(format!(
                "An image does not exist locally with the tag: {}",
                familiar(&reference.name)
            ))
            .into());
        }
        sink.message(
            "",
            format!("The push refers to repository [{}]", reference.name),
        )
        .await;
        for (name, digest) in named {
            let reference = Reference::parse(&name)?;
            let list = self.snapshot().list_of(&name);
            let images = list
                .iter()
                .flat_map(|it| self.snapshot().images_of_list(it).to_vec());
            for image in images.collect::<Vec<_>>() {
                let by_digest = Reference::parse(&format!("{}@{image}", reference.name))?;
                self.send(&by_digest, auth, &self.blob(&image).await?, sink)
                    .await?;
            }
            let (image, digest) = (digest.clone(), list.unwrap_or(digest));
            let bytes = self.blob(&digest).await?;
            self.send(&reference, auth, &bytes, sink).await?;
            let recorded = self.keep(move |index| {
                index.set_pushed(&image, name);
                Ok(())
            });
            recorded.await?;
            let tag = reference.tag.as_deref().unwrap_or(DEFAULT_TAG);
            sink.message("", format!("{tag}: digest: {digest} size: {}", bytes.len()))
                .await;
        }
        Ok(())
    }

    async fn send(
        &self,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
        bytes: &[u8],
        sink: &Sink,
    ) -> Result<()> {
        let named = |failure: Failure| match failure
            .of_pull(familiar(&reference.name), &shown(reference))
        {
            // docker's error text for a push differs only in this case.
            Error::NotThere(text) if text.starts_with("pull access denied") => Error::NotThere(
                "push access denied, ".to_owned()
                    + text.trim_start_matches("pull access denied for "),
            ),
            other => other,
        };
        let session = Session::open(
            self.transport.clone(),
            &self.trust,
            reference,
            Rights::Push,
            auth,
        )
        .await
        .map_err(named)?;
        // A platform index has no blobs: its images were sent before.
        let list = super::lists::describe(String::new(), bytes);
        let (media, mut wanted) = match list {
            Some(list) => (list.media_type, Vec::new()),
            None => blobs(&crate::layout::parse(bytes, "manifest")?),
        };
        wanted.sort();
        wanted.dedup();
        for (digest, _) in &wanted {
            sink.layer(&short(digest), "Preparing").await;
        }
        // Boxed, because the compiler cannot infer the lifetimes of a stream of these futures
        // otherwise.
        let uploads = wanted.iter().map(|(digest, size)| {
            let upload: BoxFuture<'_, _> = Box::pin(self.send_blob(&session, digest, *size, sink));
            upload
        });
        // Buffered in order, so that the progress lines are always the same.
        let mut done = futures_util::stream::iter(uploads.collect::<Vec<_>>())
            .buffered(self.trust.transfers.uploads_or(BLOBS_AT_ONCE));
        while let Some((digest, word)) = done.try_next().await.map_err(named)? {
            sink.layer(&short(digest), word).await;
        }
        let media = HeaderValue::from_str(&media)
            .map_err(|_| Error::Invalid(format!("manifest type {media:?} is no media type")))?;
        let url = session
            .url(&format!("manifests/{}", tag_or_digest(reference)))
            .map_err(named)?;
        let sent = session
            .send_body(
                Method::PUT,
                url,
                HeaderMap::from_iter([(CONTENT_TYPE, media)]),
                Body::Bytes(bytes.to_vec()),
            )
            .await;
        sent.map(drop).map_err(named)
    }

    /// Uploads one blob. Returns docker's status text for the result.
    async fn send_blob<'a>(
        &self,
        session: &Session,
        digest: &'a str,
        size: u64,
        sink: &Sink,
    ) -> Result<(&'a str, &'static str), Failure> {
        let file = self.blobs().path(digest);
        let word = Upload {
            session,
            digest,
            size,
            file: &file,
            sink,
        }
        .run()
        .await?;
        Ok((digest, word))
    }
}

/// Returns the media type of a manifest, and the digests and sizes of its blobs.
fn blobs(manifest: &ImageManifest) -> (String, Vec<(String, u64)>) {
    let media = manifest.media_type().as_ref();
    let media = media.map_or(crate::layout::OCI_MANIFEST, |media| media.as_ref());
    let blobs = manifest.layers().iter().chain([manifest.config()]);
    let blobs = blobs.map(|blob| (blob.digest().to_string(), blob.size()));
    (media.to_owned(), blobs.collect())
}
