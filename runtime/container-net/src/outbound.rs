//! Keeps the container of a swarm's copy from opening connections through its node.
//!
//! The rule is in the container's own namespace. It guards against what a program does in earnest, such as sending
//! mail to real customers, and not against one that wants to get out.
//! Invariant: clients, name servers and overlay networks stay open.

use crate::Network;
use crate::kernel::{namespace, program};
use crate::local::failed;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use std::io;
use std::net::Ipv4Addr;
use wsw_api::TaskId;
use wsw_api::runtime::Result;

impl Network {
    /// Blocks a container before it starts, if it is on the default bridge. Blocking.
    pub fn block_outbound(&self, task: TaskId) -> Result<()> {
        let Some(address) = self.bridge.address_of(task) else {
            return Ok(());
        };
        let write =
            move || program::nft(&script(&interface_with(address)?)).map_err(io::Error::other);
        namespace::enter(&self.namespace(task), write).map_err(|e| {
            failed(
                "use nft to block the connections of a copy without --copy-allow outbound",
                &e,
            )
        })
    }
}

fn interface_with(address: Ipv4Addr) -> io::Result<String> {
    let own = |it: &InterfaceAddress| Some(it.address?.as_sockaddr_in()?.ip());
    let found = getifaddrs()?.find(|it| own(it) == Some(address));
    Ok(found.ok_or(io::ErrorKind::NotFound)?.interface_name)
}

fn script(interface: &str) -> String {
    format!(
        "table inet wsw_outbound {{
            chain output {{
                type filter hook output priority filter; policy accept;
                udp dport 53 accept
                tcp dport 53 accept
                oifname \"{interface}\" ct state new reject
            }}
        }}\n"
    )
}
