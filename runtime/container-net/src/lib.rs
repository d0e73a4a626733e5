//! Networks of a node's containers: bridges, overlay networks, the firewall and published ports.
//!
//! ```text
//! services, ports   published connections: through the net shim, or by DNAT
//! network           the network namespace of each container
//! container_end     the name and kernel parameters of an interface in it
//! local             networks of this node: the default bridge, other bridges, macvlan
//! overlay           networks of the swarm, and DNS for all networks
//! net_shim          the process that carries packets and connections
//! floating          addresses of the swarm that this node has for a while
//! fence             silences a container whose volume has failed over
//! proof             tries all of that with packets, in namespaces of its own
//! firewall          the rules of the host's namespace
//! kernel            namespaces, netlink, conntrack
//! ```
//! Invariant: interfaces, rules and the net shim outlive the daemon, and the next one adopts them.
//! Never: starts or stops a container.

mod container_end;
pub mod etc_files;
pub mod fence;
mod firewall;
pub mod floating;
mod interface;
mod kernel;
mod knocks;
mod local;
mod metadata;
mod net_shim;
mod network;
mod outbound;
pub mod overlay;
mod pools;
mod ports;
mod proof;
mod services;

pub use interface::{
    AdoptedTunnels, ConnectedContainer, JoinWatch, NetworkChange, OpenPort, Overlay, PortOwner,
    ServiceDialer,
};
pub use kernel::namespace::{enter as in_namespace, exists as is_namespace};
pub use kernel::traffic::traffic_of;
pub use knocks::Responder;
pub use local::{BridgeMember, ContainerRecord, DefaultBridge, LocalNetworks};
pub use net_shim::NetShim;
pub use network::{ExitedInterfaces, Network};
pub use pools::{Pool, parse as address_pools};
pub use ports::Ports;
pub use proof::Proof;
pub use services::Services;
