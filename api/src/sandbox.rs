//! Sandbox of a running container, as `docker inspect` shows it.

use crate::id::NetworkId;
use crate::network::{BridgeInterface, Ipv6Interface};
use crate::overlay::Attachment;
use std::collections::BTreeMap;

/// Network and files of a running container, as its node set them up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sandbox {
    /// None if the container cannot reach anything outside of its networks.
    pub bridge: Option<BridgeInterface>,
    /// Interfaces in overlay networks, in the order of their names in the container (`eth0`, …).
    pub networks: Vec<Attachment>,
    /// IPv6 addresses in networks of the node; the key of the default bridge is none.
    pub ipv6: BTreeMap<Option<NetworkId>, Ipv6Interface>,
    /// File of its network namespace.
    pub namespace: String,
    /// Directory of its `hosts`, `hostname` and `resolv.conf`, and of its root file system.
    pub bundle: String,
    /// Directory of the overlay's `upper` and `work` directories.
    pub writable: String,
    /// The node's AppArmor profile for containers; empty without one.
    pub apparmor: String,
}
