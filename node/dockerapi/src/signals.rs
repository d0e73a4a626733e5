//! Parser for signals in requests: [`wsw_api::signal`] with an API error.

use crate::error::ApiError;

pub const SIGTERM: u32 = 15;
pub const SIGKILL: u32 = 9;

/// Parses `SIGTERM`, `term`, `15` or `SIGRTMIN+3`.
pub fn parse(text: &str) -> Result<u32, ApiError> {
    wsw_api::signal::parse(text).map_err(ApiError::invalid)
}
