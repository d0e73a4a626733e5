//! Compression of responses with gzip.
//!
//! Invariant: what a task has sent is passed on when it pauses, so streams stay streams.

use crate::headers::tokens;
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, HeaderValue, StatusCode, header, response};
use http_body::{Body, Frame};
use hyper::body::Incoming;
use std::io::Write;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Smallest body that is worth it.
const MIN_LENGTH: u64 = 1_024;
/// Responses that are compressed at a time, with 300 kB each; further ones are sent as they are.
const MAX_ENCODERS: usize = 128;
/// Parts of the media types that get smaller.
const TYPES: [&str; 6] = ["text/", "json", "javascript", "xml", "wasm", "yaml"];

static ENCODERS: Semaphore = Semaphore::const_new(MAX_ENCODERS);

pub fn is_accepted(request: &HeaderMap) -> bool {
    tokens(request, &header::ACCEPT_ENCODING).any(|token| {
        let (name, weight) = token.split_once(';').unwrap_or((token, ""));
        let weight = weight
            .trim()
            .strip_prefix("q=")
            .and_then(|it| it.parse().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight != Some(0.0_f32)
    })
}

pub struct Gzip {
    source: Incoming,
    /// None after the end.
    encoder: Option<GzEncoder<Vec<u8>>>,
    has_unflushed: bool,
    _permit: SemaphorePermit<'static>,
}

impl Gzip {
    /// Changes the head for a compressed body; returns the body if it stays as it is.
    pub fn new(head: &mut response::Parts, source: Incoming) -> Result<Box<Self>, Incoming> {
        let headers = &mut head.headers;
        let kind = tokens(headers, &header::CONTENT_TYPE)
            .next()
            .unwrap_or_default();
        let is_suited = TYPES.iter().any(|it| kind.contains(it))
            && !kind.contains("event-stream")
            && !kind.contains("grpc")
            && head.status != StatusCode::PARTIAL_CONTENT
            && !headers.contains_key(header::CONTENT_ENCODING)
            && !headers.contains_key(header::TRAILER)
            && !tokens(headers, &header::CACHE_CONTROL).any(|it| it == "no-transform")
            && !source.is_end_stream()
            && source.size_hint().exact().is_none_or(|it| it >= MIN_LENGTH);
        let Some(_permit) = is_suited.then(|| ENCODERS.try_acquire().ok()).flatten() else {
            return Err(source);
        };
        headers.remove(header::CONTENT_LENGTH);
        headers.remove(header::ACCEPT_RANGES);
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        if let Some(tag) = headers
            .get_mut(header::ETAG)
            .filter(|it| it.as_bytes().starts_with(b"\""))
        {
            *tag = crate::headers::value([b"W/", tag.as_bytes()].concat());
        }
        Ok(Box::new(Self {
            source,
            encoder: Some(GzEncoder::new(Vec::new(), Compression::new(4))),
            has_unflushed: false,
            _permit,
        }))
    }

    /// Writes to a vector cannot fail.
    pub fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        while let Some(encoder) = &mut self.encoder {
            let mut has_ended = false;
            match Pin::new(&mut self.source).poll_frame(cx)? {
                Poll::Ready(Some(frame)) => {
                    let _ = encoder.write_all(&frame.into_data().unwrap_or_default());
                    self.has_unflushed = true;
                }
                Poll::Ready(None) => has_ended = encoder.try_finish().is_ok(),
                Poll::Pending if std::mem::take(&mut self.has_unflushed) => drop(encoder.flush()),
                Poll::Pending => return Poll::Pending,
            }
            let output = std::mem::take(encoder.get_mut());
            self.encoder.take_if(|_| has_ended);
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
        Poll::Ready(None)
    }
}
