//! Networks of a node's containers: bridges, overlay networks, the firewall and published ports.

mod bridge;
pub mod etc_files;
mod firewall;
mod interface;
mod kernel;
mod local;
mod net_shim;
pub mod overlay;
mod pools;
mod ports;
mod services;

pub use bridge::{EndedLinks, Network};
pub use interface::{
    AdoptedTunnels, ConnectedContainer, JoinWatch, NetworkChange, OpenPort, Overlay, PortOwner,
    ServiceDialer,
};
pub use kernel::link_inside;
pub use kernel::namespace::exists as is_namespace;
pub use kernel::traffic::of as traffic_of;
pub use local::{BridgeMember, ContainerRecord, LocalNetworks};
pub use net_shim::NetShim;
pub use pools::{Pool, parse as address_pools};
pub use ports::Ports;
pub use services::Services;
