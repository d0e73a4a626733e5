//! Responses of the dashboard: bodies, errors, and what it takes over from the Engine API.
//!
//! Owns: the error format, `{"message": …}` like that of the Engine API.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use serde_json::{Value, json};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Response body: complete, or a stream of the Engine API.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// Size of a response that is read as a whole: one service or one error.
const MAX_ANSWER: usize = 4 << 20;

/// Error response.
#[derive(Debug)]
pub struct Failure {
    pub status: StatusCode,
    pub message: String,
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self {
            status: StatusCode::BAD_GATEWAY,
            message: format!("The daemon does not answer: {error}"),
        }
    }
}

impl From<(StatusCode, &'static str)> for Failure {
    fn from((status, message): (StatusCode, &'static str)) -> Self {
        Self {
            status,
            message: message.into(),
        }
    }
}

impl From<Failure> for Response<Body> {
    fn from(failure: Failure) -> Self {
        let text = json!({ "message": failure.message }).to_string();
        let mut response = Response::new(full(Bytes::from(text)));
        *response.status_mut() = failure.status;
        let kind = HeaderValue::from_static("application/json");
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        response
    }
}

/// Returns a complete body.
pub fn full(content: Bytes) -> Body {
    Full::new(content)
        .map_err(|never| match never {})
        .boxed_unsync()
}

/// Passes a successful response on while it arrives. Of its headers only the content type is for
/// browsers.
pub fn forward(answer: Response<Incoming>) -> Response<Body> {
    let (parts, body) = answer.into_parts();
    let mut response = Response::new(body.map_err(BoxError::from).boxed_unsync());
    if let Some(kind) = parts.headers.get(header::CONTENT_TYPE) {
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, kind.clone());
    }
    response
}

/// Reads a response of the Engine API, or its error.
pub async fn read(answer: Response<Incoming>) -> Result<Bytes, Failure> {
    let status = answer.status();
    let body = Limited::new(answer.into_body(), MAX_ANSWER)
        .collect()
        .await
        .map_err(std::io::Error::other)?
        .to_bytes();
    if status.is_success() {
        return Ok(body);
    }
    let error: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = error.get("message").and_then(Value::as_str);
    Err(Failure {
        status,
        message: message.unwrap_or("The daemon refused the request.").into(),
    })
}
