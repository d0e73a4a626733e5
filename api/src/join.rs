//! Messages between nodes outside of sessions: joining, and parts of images.
//!
//! Owns: the shapes and their size limits (MessagePack, named fields). `manager` answers joins; any
//! node with a blob answers requests for it.

use crate::code::{CodeOffer, CodeRequest};
use crate::error::Error;
use crate::id::{ClusterId, NodeId, ServiceId};
use crate::spec::{Availability, NodeRole};
use crate::time::Time;
use serde::{Deserialize, Serialize};

/// Size limit of a request to join, and of its answer: certificates are about 1 KiB each.
pub const MAX_JOIN_FRAME: usize = 16 << 10;
/// Size limit of a request for a blob, and of the answer before its bytes.
pub const MAX_BLOB_FRAME: usize = 4 << 10;

/// Request of a node without a certificate, or of a member for a new one (then the connection shows
/// the old one, and the token is empty).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub token: String,
    /// PEM of a certificate signing request; only its public key is used.
    pub csr: String,
    pub hostname: String,
    /// `IP:PORT` where other nodes reach it.
    pub addr: String,
    pub availability: Availability,
    /// Highest feature level that the node knows; checked for managers.
    #[serde(default = "crate::feature::first_level")]
    pub feature_level: u32,
    /// Wall clock of a node that joins. Earlier versions send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<Time>,
    /// The node cannot be a manager.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub worker_only: bool,
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The token is a secret.
        f.debug_struct("JoinRequest")
            .field("hostname", &self.hostname)
            .field("addr", &self.addr)
            .finish_non_exhaustive()
    }
}

/// Certificate of a member, with the addresses of the managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCertificate {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub role: NodeRole,
    /// PEM.
    pub certificate: String,
    /// `IP:PORT` of the managers.
    pub managers: Vec<String>,
    /// Ids of the managers: until a new manager has the state, it trusts these only.
    #[serde(default)]
    pub manager_nodes: Vec<NodeId>,
}

/// Answer of a manager.
pub type JoinAnswer = Result<MemberCertificate, Error>;

/// Request for a part of a blob, or for the image that a node has under a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobRequest {
    /// Empty if `name` is set: a node of an earlier version then reports the blob as missing.
    pub digest: String,
    /// Number of bytes that the requester has.
    pub offset: u64,
    /// Checks availability only: no bytes follow.
    #[serde(default)]
    pub look: bool,
    /// Full name with tag: `docker.io/library/app:latest`. With a digest instead, it asks whether that repository
    /// may have the image.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Compiled code of a module, which only managers make. `digest` and `name` are empty then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<CodeRequest>,
    /// Asks a manager whether a service is gone, for which the requester keeps an image. The others are empty then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceId>,
}

/// Answer before the bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobAnswer {
    /// Size of the whole blob; the bytes from the offset on follow.
    Found {
        size: u64,
    },
    Missing,
    /// Available, but the node's limit of transfers is reached: retry later or elsewhere.
    Busy,
    /// Digest of a named image; only in answer to a request by name.
    Named {
        digest: String,
        /// Time when the node last tagged it.
        tagged_at: Time,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        provenance: Option<crate::access::Provenance>,
        /// The image is private, and has come from another repository than that of the name.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_renamed: bool,
        /// See [`Image::is_own`](crate::image::Image::is_own).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_own: bool,
    },
    /// Code of a module; only in answer to a request for code.
    Code(CodeOffer),
    /// The module does not compile for the requesting node, for this reason; only in answer to a
    /// request for code.
    Refused(String),
    /// The swarm has no such service; only in answer to a request with one.
    Removed,
}
