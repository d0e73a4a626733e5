//! `GET /wsw/picture`: the cluster in a compact form for live views ([`crate::picture`]).

use crate::call::Call;
use crate::error::Answer;
use crate::picture::feed::Feed;
use axum::body::Body;
use axum::response::IntoResponse;
use futures_util::StreamExt;
use http::header;
use std::convert::Infallible;

/// `GET /wsw/picture`.
pub async fn stream(call: Call) -> Answer {
    let frames = match call.user.clone().filter(|user| !user.is_admin()) {
        Some(user) => Feed::of(user).watch(&call.backend).await?,
        None => call.picture.watch(&call.backend).await?,
    };
    let body = Body::from_stream(frames.map(Ok::<_, Infallible>));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}
