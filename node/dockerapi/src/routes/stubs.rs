//! Plugins, which wsw does not have: the list is empty, and lookups return "not found".
//!
//! `docker inspect X` looks for every kind of object in turn and only continues after a 404, and
//! dashboards list all kinds. Therefore reading works and only creating is refused.

use crate::call::{self, Call};
use crate::error::{Answer, ApiError};

/// Returns an empty list. Filters are not checked because nothing can match.
pub async fn none(_: Call) -> Answer {
    call::ok(&[(); 0])
}

/// `GET /plugins/{name}/json`.
pub async fn plugin(call: Call) -> Answer {
    Err(ApiError::not_found(format!(
        "plugin {:?} not found",
        call.name
    )))
}
