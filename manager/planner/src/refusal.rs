//! Refusals of writes, in the form that clients of Swarm expect.

use std::fmt;
use wsw_api::error::Error;

/// gRPC codes that clients of Swarm see in front of every refusal.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Code {
    InvalidArgument,
    FailedPrecondition,
    AlreadyExists,
    PermissionDenied,
    ResourceExhausted,
    Unimplemented,
    Unknown,
}

/// Formats a refusal as moby does: `rpc error: code = … desc = …`.
pub(crate) fn refuse(code: Code, text: impl fmt::Display) -> Error {
    let message = format!("rpc error: code = {code:?} desc = {text}");
    match code {
        Code::InvalidArgument | Code::FailedPrecondition => Error::invalid(message),
        Code::AlreadyExists | Code::Unknown => Error::conflict(message),
        Code::PermissionDenied | Code::ResourceExhausted => Error::forbidden(message),
        Code::Unimplemented => Error::unimplemented(message),
    }
}

pub(crate) fn invalid(text: impl fmt::Display) -> Error {
    refuse(Code::InvalidArgument, text)
}

/// Refuses a write because the object changed since its caller read it. Clients look for this
/// message and retry.
pub(crate) fn out_of_sequence() -> Error {
    refuse(Code::Unknown, "update out of sequence")
}

/// Returns the text of an error without the code in front of it.
pub(crate) fn description(message: &str) -> &str {
    let coded = message.strip_prefix("rpc error: code = ");
    let text = coded.and_then(|rest| rest.split_once(" desc = "));
    text.map_or(message, |(_, text)| text)
}
