//! Upload of one blob to a registry.
//!
//! Owns: the upload protocol: start, send the bytes, commit. An interrupted upload is resumed at
//! the position that the registry reports, in smaller parts from then on: proxies that limit or
//! buffer bodies accept them, and a token only has to be valid for one part.
//! Invariant: each part is read from the file while it is sent, never held in memory.

use super::failure::Failure;
use super::request::{Body, FilePart};
use super::session::Session;
use crate::progress::{Sink, short};
use reqwest::header::{CONTENT_RANGE, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION, RANGE};
use reqwest::{Method, Response, StatusCode, Url};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use wsw_api::runtime::Error;

/// Interrupted requests of one upload, with or without progress.
const MAX_TRIES: u32 = 200;
/// Interval between progress messages of one blob.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
const OCTETS: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// A blob that the registry may not have.
pub(crate) struct Upload<'a> {
    pub session: &'a Session,
    pub digest: &'a str,
    pub size: u64,
    pub file: &'a Path,
    pub sink: &'a Sink,
}

/// Progress of an upload.
#[derive(Clone)]
struct Position {
    url: Url,
    /// Bytes that the registry has received.
    at: u64,
}

impl Upload<'_> {
    /// Uploads the blob. Returns docker's status text for the result.
    pub(crate) async fn run(&self) -> Result<&'static str, Failure> {
        let policy = self.session.transport().policy;
        let (mut position, mut piece, mut fruitless) = (None, u64::MAX, 0);
        for _ in 0..MAX_TRIES {
            // Check again after a failure: the blob may be complete and only the response lost.
            if self.exists().await? {
                return Ok(if fruitless == 0 && position.is_none() {
                    "Layer already exists"
                } else {
                    "Pushed"
                });
            }
            let before = position
                .as_ref()
                .map_or(0, |position: &Position| position.at);
            let failure = match self.go_on(&mut position, piece).await {
                Ok(()) => return Ok("Pushed"),
                Err(failure) => failure,
            };
            let came_on = position
                .as_ref()
                .is_some_and(|position| position.at > before);
            fruitless = if came_on { 1 } else { fruitless + 1 };
            // A whole blob may take longer than the token is valid, or exceed a proxy's limit. A
            // part does neither.
            let too_much = matches!(
                failure.status(),
                Some(StatusCode::UNAUTHORIZED | StatusCode::PAYLOAD_TOO_LARGE)
            ) && self.size.min(piece) > policy.piece;
            let stale = matches!(
                failure.status(),
                Some(StatusCode::NOT_FOUND | StatusCode::RANGE_NOT_SATISFIABLE)
            );
            if !failure.may_pass() && !too_much && !stale {
                return Err(failure);
            }
            if stale {
                position = None;
            }
            let Some(pause) = policy.next_pause(fruitless, failure.retry_after()) else {
                return Err(failure);
            };
            tracing::debug!(blob = self.digest, %failure, "resuming an interrupted upload");
            self.sink.layer(&short(self.digest), "Retrying").await;
            tokio::time::sleep(pause).await;
            piece = policy.piece;
        }
        Err(Failure::Network(format!(
            "blob {}: the registry broke off {MAX_TRIES} times",
            self.digest
        )))
    }

    async fn exists(&self) -> Result<bool, Failure> {
        let url = self.session.url(&format!("blobs/{}", self.digest))?;
        match self.session.send(Method::HEAD, url, HeaderMap::new()).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.status() == Some(StatusCode::NOT_FOUND) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Sends the missing bytes, at most `most` in one request, and commits.
    async fn go_on(&self, known: &mut Option<Position>, most: u64) -> Result<(), Failure> {
        let mut position = match known.take() {
            Some(position) => self.look(position).await?,
            None => self.begin().await?,
        };
        *known = Some(position.clone());
        while position.at < self.size {
            let length = most.min(self.size - position.at);
            position = self.send(&position, length).await?;
            *known = Some(position.clone());
        }
        let mut url = position.url;
        url.query_pairs_mut().append_pair("digest", self.digest);
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, OCTETS)]);
        self.session
            .send_body(Method::PUT, url, headers, Body::Bytes(Vec::new()))
            .await
            .map(drop)
    }

    async fn begin(&self) -> Result<Position, Failure> {
        let answer = self
            .session
            .send_body(
                Method::POST,
                self.session.url("blobs/uploads/")?,
                HeaderMap::new(),
                Body::Bytes(Vec::new()),
            )
            .await?;
        let url = self.location_of(&answer)?.ok_or_else(|| {
            Error::Invalid("the registry began an upload without saying where".into())
        })?;
        Ok(Position { url, at: 0 })
    }

    /// Queries how much of an interrupted upload has arrived.
    async fn look(&self, position: Position) -> Result<Position, Failure> {
        let answer = self
            .session
            .send(Method::GET, position.url.clone(), HeaderMap::new())
            .await?;
        let at = received(answer.headers()).filter(|at| *at <= self.size);
        match at {
            Some(at) => Ok(Position {
                url: self.location_of(&answer)?.unwrap_or(position.url),
                at,
            }),
            None => self.begin().await,
        }
    }

    async fn send(&self, position: &Position, length: u64) -> Result<Position, Failure> {
        let (from, end) = (position.at, position.at + length);
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, OCTETS)]);
        if length < self.size {
            let range = HeaderValue::from_str(&format!("{from}-{}", end - 1))
                .map_err(|error| Failure::Network(error.to_string()))?;
            headers.insert(CONTENT_RANGE, range);
        }
        let sent = Arc::<AtomicU64>::default();
        let piece = FilePart {
            path: self.file.to_owned(),
            offset: from,
            length,
            sent: sent.clone(),
        };
        let sending = self.session.send_body(
            Method::PATCH,
            position.url.clone(),
            headers,
            Body::File(piece),
        );
        tokio::pin!(sending);
        let answer = loop {
            tokio::select! {
                answer = &mut sending => break answer?,
                () = tokio::time::sleep(PROGRESS_INTERVAL) => {
                    self.sink.figures(&short(self.digest), "Pushing", from + sent.load(Ordering::Relaxed), self.size);
                }
            }
        };
        Ok(Position {
            url: self
                .location_of(&answer)?
                .unwrap_or_else(|| position.url.clone()),
            at: end,
        })
    }

    /// Address for the next request of the upload.
    fn location_of(&self, answer: &Response) -> Result<Option<Url>, Failure> {
        let text = answer
            .headers()
            .get(LOCATION)
            .and_then(|value| value.to_str().ok());
        text.map(|text| self.session.named(answer, text))
            .transpose()
    }
}

/// Reads the number of received bytes from a range `0-N`, where N is the last byte. `0-0` also
/// means an empty upload.
fn received(headers: &HeaderMap) -> Option<u64> {
    let text = headers.get(RANGE)?.to_str().ok()?;
    let last = text
        .trim_start_matches("bytes=")
        .strip_prefix("0-")?
        .parse::<u64>()
        .ok()?;
    Some(if last == 0 { 0 } else { last + 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_received_range() {
        let range = |text: &'static str| {
            received(&HeaderMap::from_iter([(
                RANGE,
                HeaderValue::from_static(text),
            )]))
        };
        assert_eq!(
            [
                range("0-0"),
                range("0-9"),
                range("bytes=0-9"),
                range("5-9"),
                range("x")
            ],
            [Some(0), Some(10), Some(10), None, None]
        );
    }
}
