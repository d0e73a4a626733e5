//! gRPC on HTTP/2, in both roles.
//!
//! Owns: messages in frames, statuses in headers and trailers. Never: knows a service of BuildKit.

mod client;
mod frame;
pub mod server;
mod status;

pub use client::Channel;
pub use frame::{Messages, Received, encode};
pub use status::{Code, Status};

use bytes::Bytes;
use http::HeaderValue;
use http_body_util::combinators::UnsyncBoxBody;
use std::convert::Infallible;

/// Body of a request or response that this crate sends.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
