//! Registries: pull, push, manifest queries and login (the OCI distribution protocol).
//!
//! ```text
//! session    one repository: plain HTTP or TLS, login, manifests     token       bearer tokens for a 401
//! downloads  blobs: resumed, verified, each downloaded once          http        the client with its limits and retries
//! insecure   registries without certificate verification             certs       certificates of single registries
//! error_text docker's texts for failed connections                   push        manifests to a registry, upload: their blobs
//! tags       the list of a repository's tags                         peers       images from other nodes of the swarm
//! sources    base images and files for builds                        redirects   redirects of a request
//! request    one request and its body                                retries     timeouts, retries and pauses
//! fetch      the blobs of one image                                  admission   the check before a service exists
//! mirrors    mirrors of Docker Hub                                   manifests   cached manifests, revalidated by HEAD
//! ```
//! Invariants: no data from a registry is used before its digest or size limit is checked;
//! credentials are sent only to the registry they are for, and never appear in logs, errors or
//! redirected requests.
//! Never: changes the store's index.

mod admission;
mod certs;
mod credentials;
mod downloads;
mod error_text;
mod failure;
mod fetch;
mod http;
mod insecure;
mod login;
mod manifests;
mod mirrors;
mod origins;
mod peers;
mod pull;
mod push;
mod redirects;
mod request;
mod retries;
mod session;
mod sources;
mod tags;
mod token;
mod upload;

pub use certs::Trust;
pub use credentials::Credentials;
pub use insecure::Insecure;
pub use mirrors::Mirrors;
pub use origins::PeerName;
pub use peers::{BlobReader, PeerBlob, Peers};
pub use pull::{PullRequest, PullResult};
pub use retries::RetryPolicy;

pub(crate) use downloads::{BlobSpec, Downloads};
pub(crate) use failure::Failure;
pub(crate) use http::Transport;
pub(crate) use session::{Rights, Session};
