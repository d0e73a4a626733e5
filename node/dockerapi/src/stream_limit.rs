//! Limit on responses that last as long as their client listens.
//!
//! Owns: the list of these requests, and their maximum number.
//! Invariant: they never use all connections of the server ([`crate::server`]), so short requests
//! are always answered. `exec` and `attach` have limits of their own.

use crate::call::Query;
use crate::error::ApiError;
use crate::routes::stats;
use axum::body::Body;
use axum::response::Response;
use http_body_util::BodyExt;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wsw_api::Error;

/// Maximum number of open streams: `docker stats` opens one per container, and a large node has
/// 2,000. Each takes about 20 KiB.
pub const MAX_STREAMS: usize = 4_096;

/// Permits for streams of one server.
#[derive(Clone)]
pub struct StreamLimit(Arc<Semaphore>);

impl Default for StreamLimit {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_STREAMS)))
    }
}

/// Permit of one request; a short request needs none.
pub struct StreamPermit(Option<OwnedSemaphorePermit>);

impl StreamLimit {
    /// Acquires a permit if the response to the request is a stream.
    pub fn acquire(&self, pattern: &str, query: &Query) -> Result<StreamPermit, ApiError> {
        if !is_stream(pattern, query) {
            return Ok(StreamPermit(None));
        }
        let permit = self.0.clone().try_acquire_owned().map_err(|_| {
            let kinds = "events, logs --follow, stats, wait";
            Error::unavailable(format!("{MAX_STREAMS} streams ({kinds}) are open on this daemon, which is its limit; end one and try again"))
        })?;
        Ok(StreamPermit(Some(permit)))
    }
}

impl StreamPermit {
    /// Holds the permit until the response's body ends.
    pub fn hold(self, response: Response) -> Response {
        let Some(permit) = self.0 else {
            return response;
        };
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _permit = &permit;
                frame
            }))
        })
    }
}

/// Returns true when the response ends only with its client.
fn is_stream(pattern: &str, query: &Query) -> bool {
    match pattern {
        "/events" | "/containers/{}/wait" | "/wsw/picture" => true,
        "/containers/{}/logs" | "/services/{}/logs" | "/tasks/{}/logs" => query.flag("follow"),
        "/containers/{}/stats" => stats::is_stream(query),
        _ => false,
    }
}
