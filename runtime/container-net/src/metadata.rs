//! Keeps a container from the metadata service of a cloud, which hands out the credentials of its node.
//!
//! One rule stands in two places. In the container's own namespace it refuses a connection at once, and no reload
//! of the node's firewall removes it. But a packet socket sends past it, so the node also drops such packets
//! where they enter the bridge. It knows the container by the group of its veth, which the container cannot change.
//! No other container can forward for it, because a blocked container is [isolated](crate::DefaultBridge::isolate), too.
//! Invariant: name servers stay open, since several clouds have theirs at the same addresses.

use crate::Network;
use crate::kernel::netlink::Socket;
use crate::kernel::{namespace, program};
use crate::local::{default_veth, failed};
use std::io;
use wsw_api::TaskId;
use wsw_api::outbound::METADATA;
use wsw_api::runtime::Result;

const NAME: &str = "metadata";
/// Group of the veths of blocked containers: "wswm".
const GROUP: u32 = 0x7773_776d;

impl Network {
    /// Takes over the rule for the blocked containers of an earlier daemon process. Blocking.
    pub(crate) fn adopt_metadata_block(&self) {
        let links = Socket::open().and_then(|host| host.links());
        let has_any = links.is_ok_and(|all| all.iter().any(|link| link.group == GROUP));
        if has_any && let Err(error) = self.keep_bridge_rule() {
            tracing::warn!(%error, "cannot block the metadata service on the bridge");
        }
    }

    fn keep_bridge_rule(&self) -> io::Result<()> {
        let script = on_bridge(&self.firewall().table(NAME));
        self.firewall().keep(NAME, script).map_err(io::Error::other)
    }

    /// Blocks a container on the default bridge, before it starts. Blocking.
    pub fn block_metadata(&self, task: TaskId) -> Result<()> {
        let block = || {
            let write = || program::nft(&inside()).map_err(io::Error::other);
            namespace::enter(&self.namespace(task), write)?;
            Socket::open()?.set_group(&default_veth(task), GROUP)?;
            self.keep_bridge_rule()
        };
        block().map_err(|e| {
            failed(
                "block the metadata service for a stack without --metadata",
                &e,
            )
        })
    }
}

/// Both scripts, for a [proof](crate::proof) that the kernel accepts them.
pub(crate) fn sample() -> String {
    inside() + &on_bridge(NAME)
}

/// Returns the rules that give packets for the metadata services this verdict.
fn rules(verdict: &str) -> String {
    let list = |is_v4: bool| {
        let own = METADATA.iter().filter(|it| it.base().is_ipv4() == is_v4);
        Vec::from_iter(own.map(ToString::to_string)).join(", ")
    };
    let (v4, v6) = (list(true), list(false));
    // The second IPv6 rule is for the IPv4 range behind a NAT64 translator.
    format!(
        "udp dport 53 accept
        tcp dport 53 accept
        ip daddr {{ {v4} }} {verdict}
        ip6 daddr {{ {v6} }} {verdict}
        ip6 daddr 64:ff9b::a9fe:0/112 {verdict}"
    )
}

fn inside() -> String {
    format!(
        "table inet wsw_{NAME} {{
            chain output {{
                type filter hook output priority filter; policy accept;
                {}
            }}
        }}\n",
        rules("reject")
    )
}

/// Frames of other protocols are dropped: the node would unwrap a packet from the tags of a VLAN.
fn on_bridge(table: &str) -> String {
    format!(
        "add table bridge {table}
        delete table bridge {table}
        table bridge {table} {{
            chain input {{
                type filter hook input priority filter; policy accept;
                iifgroup != {GROUP} accept
                meta protocol != {{ ip, ip6, arp }} drop
                {}
            }}
        }}\n",
        rules("drop")
    )
}
