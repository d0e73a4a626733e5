//! Cache of manifests and indexes by their URL. Docker Hub counts each GET of one against a limit,
//! but not a HEAD.
//!
//! Invariant: a cached file is used only if the registry has just named its digest to this session.
//! So access is always checked, and a lost or damaged file only costs a GET.

use super::session::{MANIFESTS, ManifestResponse};
use super::{Failure, Session};
use crate::blobs::digest_of;
use crate::digest::same_kind;
use reqwest::Method;
use reqwest::header::{ACCEPT, HeaderMap, HeaderValue};
use std::fs;
use std::path::{Path, PathBuf};
use wsw_api::reference::is_digest;
use wsw_api::runtime::Result;
use wsw_archive::files;

/// Cached manifests; the oldest are removed. An image has one, and one for its index.
const MAX_CACHED: usize = 1_024;
/// Largest cached manifest. The index of an official image has about 10 KiB.
const MAX_CACHED_BYTES: u64 = 64 << 10;

/// Directory of the cache.
#[derive(Debug)]
pub(crate) struct ManifestCache(PathBuf);

impl ManifestCache {
    pub(super) fn open(images: &Path) -> Result<Self> {
        let directory = images.join("manifests");
        files::directory(&directory, 0o700)?;
        Ok(Self(directory))
    }

    /// Gets a manifest by tag or digest, without a download if it is unchanged.
    pub(crate) async fn current(
        &self,
        session: &Session,
        reference: &str,
    ) -> Result<ManifestResponse, Failure> {
        let url = session.url(&format!("manifests/{reference}"))?;
        let directory = self.0.clone();
        let file = directory.join(digest_of(url.as_str().as_bytes()).replace(':', "-"));
        if let Ok(bytes) = files::read_bounded(&file, MAX_CACHED_BYTES) {
            let accept = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(MANIFESTS))]);
            match session.send(Method::HEAD, url, accept).await {
                Ok(answer) => {
                    if let Some(manifest) = confirmed(bytes, reference, answer.headers()) {
                        return Ok(manifest);
                    }
                }
                // Only the response to a GET has the reason, and some registries lack HEAD.
                Err(Failure::Status { .. }) => {}
                Err(failure) => return Err(failure),
            }
        }
        let manifest = session.manifest(reference).await?;
        if manifest.bytes.len() as u64 <= MAX_CACHED_BYTES {
            let bytes = manifest.bytes.clone();
            let store = move || make_room(&directory).and_then(|()| fs::write(file, bytes));
            if let Err(error) = files::blocking(store).await? {
                tracing::debug!(%error, "cannot cache a manifest");
            }
        }
        Ok(manifest)
    }
}

/// Returns the cached manifest if it is the one that a response describes.
fn confirmed(bytes: Vec<u8>, reference: &str, headers: &HeaderMap) -> Option<ManifestResponse> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let digests = [Some(reference), header("docker-content-digest")];
    let wanted = digests.into_iter().flatten().find(|text| is_digest(text))?;
    let media_type = header("content-type")
        .unwrap_or_default()
        .split(';')
        .next()?;
    (same_kind(wanted, &bytes) == wanted).then(|| ManifestResponse {
        digest: digest_of(&bytes),
        media_type: media_type.trim().to_owned(),
        bytes,
    })
}

fn make_room(directory: &Path) -> std::io::Result<()> {
    let mut entries: Vec<_> = fs::read_dir(directory)?.flatten().collect();
    if let Some(excess) = entries.len().checked_sub(MAX_CACHED) {
        entries.sort_by_cached_key(|entry| entry.metadata().and_then(|file| file.modified()).ok());
        for entry in entries.iter().take(excess + 1) {
            files::remove(&entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_loses_its_oldest_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = |number: usize| directory.path().join(number.to_string());
        for number in 0..MAX_CACHED {
            fs::write(path(number), "").unwrap();
        }
        let oldest = fs::File::create(path(7)).unwrap();
        oldest.set_modified(std::time::UNIX_EPOCH).unwrap();
        make_room(directory.path()).unwrap();
        let gone = (0..MAX_CACHED).filter(|number| !path(*number).exists());
        assert_eq!(gone.collect::<Vec<_>>(), [7]);
    }
}
