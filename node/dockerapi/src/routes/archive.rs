//! `/containers/{id}/archive`: copies files from and to containers of this node (`docker cp`).
//!
//! Owns: the requests, moby's errors, and the header with a path's metadata.
//! Invariant: an interrupted archive closes the connection, so that the client does not take it for
//! complete.

use super::containers::find;
use crate::call::{self, Call};
use crate::convert::files;
use crate::error::{Answer, ApiError};
use axum::body::Body;
use futures_util::{StreamExt, TryStreamExt};
use http::{HeaderName, Response, StatusCode, header};
use std::io;
use wsw_api::files::{Extract, PathStat};
use wsw_api::{Class, Error};

const PATH_STAT: HeaderName = HeaderName::from_static("x-docker-container-path-stat");

/// Returns the requested path.
fn path(call: &Call) -> Result<String, ApiError> {
    match call.query.get("path").unwrap_or_default() {
        "" => Err(ApiError::invalid("bad parameter: path cannot be empty")),
        path if path.contains('\0') => {
            Err(ApiError::invalid("bad parameter: path holds a NUL byte"))
        }
        path => Ok(path.to_owned()),
    }
}

fn refusal(call: &Call, path: &str) -> impl Fn(Error) -> ApiError {
    let missing = format!("Could not find the file {path} in container {}", call.name);
    move |error| {
        if error.class == Class::NotFound {
            ApiError::not_found(missing.clone())
        } else {
            error.into()
        }
    }
}

fn answer(stat: &PathStat, body: Option<Body>) -> Answer {
    let kind = if body.is_some() {
        "application/x-tar"
    } else {
        "application/json"
    };
    let built = Response::builder()
        .status(StatusCode::OK)
        .header(header::CONTENT_TYPE, kind)
        .header(PATH_STAT, files::header(stat));
    built
        .body(body.unwrap_or_default())
        .map_err(|error| Error::internal(format!("answer could not be made: {error}")).into())
}

/// `HEAD /containers/{id}/archive`.
pub async fn stat(call: Call) -> Answer {
    let path = path(&call)?;
    let id = find(&call).await?;
    answer(
        &call
            .backend
            .path_stat(id, &path)
            .await
            .map_err(refusal(&call, &path))?,
        None,
    )
}

/// `GET /containers/{id}/archive`.
pub async fn archive(call: Call) -> Answer {
    let path = path(&call)?;
    let id = find(&call).await?;
    let (stat, bytes) = call
        .backend
        .path_archive(id, &path)
        .await
        .map_err(refusal(&call, &path))?;
    answer(&stat, Some(Body::from_stream(bytes)))
}

/// Answers that request with the response of the task's node, which must contain only the requested path.
pub fn forwarded(call: &Call, response: Response<Body>) -> Answer {
    let (mut head, body) = response.into_parts();
    if head.status.is_client_error() || head.status.is_server_error() {
        return Ok(Response::from_parts(head, body));
    }
    let chunks = body.into_data_stream().map_err(io::Error::other).boxed();
    let client = call.headers.get(header::USER_AGENT);
    let client = client.and_then(|it| it.to_str().ok()).unwrap_or_default();
    let chunks = call.backend.forward_archive(&path(call)?, client, chunks)?;

    let mut answer = Response::new(Body::from_stream(chunks));
    for name in [header::CONTENT_TYPE, PATH_STAT] {
        let value = head.headers.remove(&name);
        answer.headers_mut().extend(value.map(|it| (name, it)));
    }
    Ok(answer)
}

/// `PUT /containers/{id}/archive`.
pub async fn extract(mut call: Call) -> Answer {
    let path = path(&call)?;
    let how = Extract {
        keeps_kinds: call.query.flag("noOverwriteDirNonDir"),
        for_user: call.query.flag("copyUIDGID"),
    };
    let id = find(&call).await?;
    let body = call
        .stream()
        .map(|piece| piece.map_err(io::Error::other))
        .boxed();
    call.backend
        .path_extract(id, &path, how, body)
        .await
        .map_err(refusal(&call, &path))?;
    call::empty()
}
