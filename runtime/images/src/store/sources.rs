//! Sources of a build: base images, and files of any URL.
//!
//! Owns: the limit of a download. Never: unpacks or interprets what it has downloaded.

use super::Images;
use super::origins::Fallback;
use super::pull::PullRequest;
use crate::limits::{MAX_LAYER, check_room};
use crate::registry::http::within;
use crate::registry::request::{HttpRequest, shown};
use crate::registry::retries::HTTP_DATE;
use futures_util::StreamExt;
use reqwest::Url;
use reqwest::header::LAST_MODIFIED;
use std::path::Path;
use tokio::io::AsyncWriteExt;
use wsw_api::Time;
use wsw_api::image::Image;
use wsw_api::runtime::{Error, Result};
use wsw_api::time::SECOND;

impl Images {
    /// Gets the base image of a build. With `registry_only` no manager decides what the name means.
    pub async fn pull_base(
        &self,
        request: PullRequest,
        registry_only: bool,
    ) -> wsw_api::Result<Image> {
        let fallback = if registry_only {
            Fallback::None
        } else {
            Fallback::Managers
        };
        let pulled = self.ensure_with(request, fallback).await?;
        Ok(self.find(&pulled.image)?)
    }

    /// Stores the content of a URL in a new file. Returns the time of its last change, if the server
    /// says it.
    pub async fn download(&self, url: &str, path: &Path) -> wsw_api::Result<Option<Time>> {
        Ok(self.download_file(url, path).await?)
    }

    async fn download_file(&self, url: &str, path: &Path) -> Result<Option<Time>> {
        let url: Url = url
            .parse()
            .map_err(|error| Error::Invalid(format!("invalid URL {url:?}: {error}")))?;
        let name = shown(&url);
        let answer = self.transport.send(&HttpRequest::get(url, false)).await?;
        let modified = answer
            .headers()
            .get(LAST_MODIFIED)
            .and_then(|value| value.to_str().ok())
            .and_then(|text| time::PrimitiveDateTime::parse(text.trim(), HTTP_DATE).ok())
            .and_then(|date| u64::try_from(date.assume_utc().unix_timestamp()).ok())
            .map(|seconds| Time(seconds.saturating_mul(SECOND)));
        let directory = path.parent().unwrap_or(path);
        check_room(directory, answer.content_length().unwrap_or_default())?;
        let failed = |error: std::io::Error| Error::io("store a download", &error);
        let mut file = tokio::fs::File::create_new(path).await.map_err(failed)?;
        let (mut stream, mut size) = (answer.bytes_stream(), 0_u64);
        let broken = |why: &str| Error::Temporary(format!("Get {name:?}: {why}"));
        while let Some(piece) = within(self.transport.policy.stall, stream.next())
            .await
            .map_err(broken)?
        {
            let piece = piece.map_err(|error| broken(&error.to_string()))?;
            size += piece.len() as u64;
            if size > MAX_LAYER {
                let limit = MAX_LAYER >> 30;
                return Err(Error::Invalid(format!(
                    "{name:?} is larger than {limit} GiB"
                )));
            }
            file.write_all(&piece).await.map_err(failed)?;
        }
        file.flush().await.map_err(failed)?;
        Ok(modified)
    }
}
