//! Errors of the API: the HTTP status of each error class, and docker's only error format,
//! `{"message": …}`.
//!
//! Owns: this mapping; no other file chooses the status of an error. `docker` prints every response
//! that is not exactly `application/json` verbatim, so all errors are created here, including those
//! for unknown paths and panics.

use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use wsw_api::{Class, Error};

/// Error response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
}

/// Result of a handler.
pub type Answer = Result<Response, ApiError>;

/// Returns the HTTP status of an error class (moby's `httpstatus`).
pub const fn status(class: Class) -> StatusCode {
    match class {
        Class::InvalidArgument => StatusCode::BAD_REQUEST,
        Class::NotFound => StatusCode::NOT_FOUND,
        Class::Conflict => StatusCode::CONFLICT,
        Class::Unauthenticated => StatusCode::UNAUTHORIZED,
        Class::Forbidden => StatusCode::FORBIDDEN,
        Class::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Class::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Class::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl ApiError {
    /// Creates the error for an invalid request.
    pub fn invalid(message: impl Into<String>) -> Self {
        Error::invalid(message).into()
    }
    /// Creates the error for a missing object.
    pub fn not_found(message: impl Into<String>) -> Self {
        Error::not_found(message).into()
    }
    /// Creates the error for a known route or feature that wsw does not implement: `what` names it,
    /// `why` explains it.
    pub fn missing(what: &str, why: &str) -> Self {
        Error::unimplemented(format!("{what} is not implemented by wsw: {why}")).into()
    }
    /// Creates the error for a body above the limit, the only one without an error class.
    pub fn too_large(limit: usize) -> Self {
        Self {
            status: StatusCode::PAYLOAD_TOO_LARGE,
            message: format!("request body is larger than the limit of {limit} bytes"),
        }
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        Self {
            status: status(error.class),
            message: error.message,
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = format!("{}\n", serde_json::json!({ "message": self.message }));
        (
            self.status,
            [(header::CONTENT_TYPE, "application/json")],
            body,
        )
            .into_response()
    }
}
