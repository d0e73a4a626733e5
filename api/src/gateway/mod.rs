//! Vocabulary of the gateway, which routes HTTP and HTTPS requests to services.
//!
//! ```text
//! labels, traefik ──► route ──┐
//! settings ───────────────────┼──► table ──► nodes ──► shim (the gateway's process)
//! certificate ────────────────┘
//! ```

pub mod certificate;
mod header;
pub mod host;
pub mod htpasswd;
pub mod kept;
pub mod labels;
pub mod path;
mod pattern;
pub mod requests;
pub mod route;
pub mod settings;
pub mod shim;
pub mod table;
pub mod traefik;

pub use pattern::Pattern;

use crate::id::TaskId;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// Client address of the gateway's connections to tasks; no real client has it. Their requests name
/// their clients in headers, and the gateway counts them as load.
pub const CLIENT: SocketAddr = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0);
/// Port of a route without that label, unless its service publishes exactly one.
pub const DEFAULT_PORT: u16 = 80;

/// Reads the label of a node; none for a value that is neither true nor false.
pub fn is_wanted(labels: &BTreeMap<String, String>) -> Option<bool> {
    let value = labels
        .get(crate::labels::GATEWAY)
        .map(|it| it.to_ascii_lowercase());
    match value.as_deref() {
        None | Some("true" | "yes" | "on" | "1") => Some(true),
        Some("false" | "no" | "off" | "0") => Some(false),
        Some(_) => None,
    }
}
/// Beginning of a node's problems that concern its gateway.
pub const PROBLEM: &str = "gateway: ";

/// Ports that a service's labels name for its routes.
pub fn ports(labels: &BTreeMap<String, String>) -> impl Iterator<Item = u16> {
    let default = labels::has_routes(labels).then_some(DEFAULT_PORT);
    (labels::ports(labels).chain(traefik::ports(labels)))
        .chain(default)
        .filter(|port| *port > 0)
}

/// Id under which nodes store the access log of a route's host: its FNV-1a hash.
pub fn log_id(host: &str) -> TaskId {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;
    let step = |hash: u128, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME);
    TaskId::from_bytes(host.bytes().fold(BASIS, step).to_be_bytes())
}

/// Id of the log with the requests that one stack has got for a host. `stack` is its
/// [identity](crate::access::identity). Users choose hosts, so the hash is one whose collisions nobody can find.
pub fn stack_log_id(stack: &str, host: &str) -> TaskId {
    let hash = Sha256::new().chain_update(host).chain_update(" ");
    let digest: [u8; 32] = hash.chain_update(stack).finalize().into();
    TaskId::from_bytes(digest.first_chunk().copied().unwrap_or_default())
}
