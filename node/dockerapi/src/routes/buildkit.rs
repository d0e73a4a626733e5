//! BuildKit's protocol: calls of gRPC on the API's own connections, and the connections of
//! `POST /grpc` and `POST /session`, which Docker has deprecated.
//!
//! Owns: the requests and the limit on connections. Never: reads or writes on a connection.

use super::hijack;
use crate::backend::Buildkit;
use crate::call::Call;
use crate::error::Answer;
use axum::extract::Request;
use http::{Version, header};
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};
use wsw_api::Error;

/// Connections of build clients at a time. A build has a few, each takes about 100 KiB.
const MAX_BUILD_CONNECTIONS: usize = 1_024;
static PERMITS: Semaphore = Semaphore::const_new(MAX_BUILD_CONNECTIONS);

const SESSION_ID: &str = "x-docker-expose-session-uuid";

/// Returns true for a call of gRPC.
pub fn is_call(request: &Request) -> bool {
    let kind = request.headers().get(header::CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Answers a call of gRPC.
pub async fn call(call: &Call, request: Request) -> Answer {
    Ok(server(call).await?.call(request).await)
}

/// Returns the name of a call of gRPC in the audit log, if it changes anything.
pub fn action(path: &str) -> Option<&'static str> {
    match path.strip_prefix("/moby.buildkit.v1.Control/")? {
        "Solve" => Some("build"),
        "Prune" => Some("builder prune"),
        _ => None,
    }
}

async fn server(call: &Call) -> Result<Arc<dyn Buildkit>, Error> {
    call.backend
        .buildkit(call.restricted().map(|user| user.id))
        .await
}

/// `POST /grpc`.
pub async fn grpc(mut call: Call) -> Answer {
    let server = server(&call).await?;
    let permit = permit()?;
    hijack::take_http2(&mut call, move |connection| async move {
        let _permit = permit;
        server.serve(connection).await;
    })
}

/// `POST /session`.
pub async fn session(mut call: Call) -> Answer {
    let server = server(&call).await?;
    let id = call.headers.get(SESSION_ID).and_then(|id| id.to_str().ok());
    let id = id.unwrap_or_default().to_owned();
    server.check_session(&id)?;
    let permit = permit()?;
    hijack::take_http2(&mut call, move |connection| async move {
        let _permit = permit;
        server.open_session(id, connection).await;
    })
}

fn permit() -> Result<SemaphorePermit<'static>, Error> {
    PERMITS.try_acquire().map_err(|_| {
        Error::unavailable(format!(
            "{MAX_BUILD_CONNECTIONS} connections of build clients are open; end a build and try again"
        ))
    })
}
