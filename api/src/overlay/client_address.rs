//! How a connection that a process forwards to a container gets the address of its client.
//!
//! The process puts the address into an IP option, and a rule of the node translates the connection's
//! source to it. Unlike a transparent socket this needs neither a capability nor policy routing, and
//! without the rule the connection still works, from the node's address.
//!
//! The option is a router alert with a value for experiments (RFC 5350): every user may send it, and
//! Linux neither answers it nor shows it to the server. It never leaves the node.

use super::shim::Target;
use std::net::IpAddr;

/// Type, length and value of the option. The address follows.
pub const OPTION_START: [u8; 4] = [148, 8, 0xff, 0xfe];

impl Target {
    /// True if the container's answers to this address pass the node, which has to translate them.
    pub fn answers_through_node(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        let Some(subnets) = &self.subnets else {
            return false;
        };
        client.is_ipv4()
            && self.address.is_ipv4()
            && !client.is_loopback()
            && !subnets.iter().any(|subnet| subnet.contains(client))
    }

    /// Returns the IP option for a client; none if the container has to see the node's address.
    pub fn option_for(&self, client: IpAddr) -> Option<[u8; 8]> {
        match client.to_canonical() {
            IpAddr::V4(address) if self.answers_through_node(client) => {
                [OPTION_START, address.octets()].concat().try_into().ok()
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ServiceId, TaskId};

    #[test]
    fn names_only_clients_whose_answers_pass_the_node() {
        let mut target = Target {
            service: ServiceId::from_bytes([1; 16]),
            task: TaskId::from_bytes([2; 16]),
            address: [172, 17, 0, 2].into(),
            in_router: false,
            proxy_protocol: false,
            subnets: Some(vec!["10.0.1.0/24".parse().unwrap()]),
        };
        let named = Some([148, 8, 0xff, 0xfe, 192, 0, 2, 9]);
        for (client, option) in [
            ("192.0.2.9", named),
            ("::ffff:192.0.2.9", named),
            ("10.0.1.7", None),
            ("127.0.0.1", None),
            ("2001:db8::1", None),
        ] {
            let found = target.option_for(client.parse().unwrap());
            assert_eq!(found, option, "{client}");
        }
        target.subnets = None;
        assert_eq!(target.option_for([192, 0, 2, 9].into()), None);
    }
}
