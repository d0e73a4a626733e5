//! BuildKit's protobuf messages, as far as this crate reads or writes them.
//!
//! Owns: numbers and types of the fields; the files follow BuildKit's services.
//! Invariants: a field that is missing here is skipped when a message is read. Messages with secrets
//! have no debug output.

pub mod control;
pub mod gateway;
pub mod session;

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};
use wsw_api::Time;

/// Message without fields that matter: only its presence does.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Empty {}

/// `google.protobuf.Timestamp`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RpcStatus {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
}

/// Graph of build steps in BuildKit's low-level language (LLB).
#[derive(Clone, PartialEq, prost::Message)]
pub struct Definition {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub steps: Vec<bytes::Bytes>,
    /// Clients need an entry for the digest of each step.
    #[prost(btree_map = "string, message", tag = "2")]
    pub metadata: BTreeMap<String, Empty>,
}

/// One step of a [`Definition`]. The last one only names the result as its input.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Operation {
    #[prost(message, repeated, tag = "1")]
    pub inputs: Vec<Identifier>,
    #[prost(message, optional, tag = "3")]
    pub source: Option<Identifier>,
}

/// Digest of an input, or address of a source.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Identifier {
    #[prost(string, tag = "1")]
    pub text: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Platform {
    #[prost(string, tag = "1")]
    pub architecture: String,
    #[prost(string, tag = "2")]
    pub os: String,
    #[prost(string, tag = "3")]
    pub variant: String,
}

/// Returns the wall time.
pub fn now() -> Time {
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Time(u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX))
}

impl Timestamp {
    pub fn now() -> Self {
        Self::of(now()).unwrap_or_default()
    }

    /// Converts a time; none for the epoch, which stands for "unknown".
    pub fn of(time: Time) -> Option<Self> {
        let seconds = time.0 / wsw_api::time::SECOND;
        let nanos = time.0 % wsw_api::time::SECOND;
        (time.0 > 0).then(|| Self {
            seconds: i64::try_from(seconds).unwrap_or(i64::MAX),
            nanos: i32::try_from(nanos).unwrap_or_default(),
        })
    }
}

impl Platform {
    /// Parses `os/architecture[/variant]`.
    pub fn parse(text: &str) -> Self {
        let mut parts = text.splitn(3, '/').map(str::to_owned);
        let os = parts.next().unwrap_or_default();
        let architecture = parts.next().unwrap_or_default();
        let variant = parts.next().unwrap_or_default();
        Self {
            architecture,
            os,
            variant,
        }
    }
}
