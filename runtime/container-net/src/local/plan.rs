//! Completes the spec of a new network with what depends on this node: its config-only network, its
//! interface and its subnets.
//!
//! Never: changes the kernel or the disk.

use super::{LocalNetworks, failed, interfaces, macvlan, refused};
use crate::etc_files;
use crate::pools;
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::network::{CONFIG_ONLY, MACVLAN, NetworkSpec};
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{LocalNetwork, Plan};
use wsw_api::subnet::Subnet;
use wsw_api::{NetworkId, Time};

impl LocalNetworks {
    /// Keeps the subnet of the default bridge from being chosen.
    pub fn avoid(&self, subnet: Option<Subnet>) {
        self.lock().reserved = subnet;
    }

    /// The caller holds the lock of changes. Blocking.
    pub(super) fn plan(
        &self,
        id: NetworkId,
        created: Time,
        mut spec: NetworkSpec,
    ) -> Result<LocalNetwork> {
        if !spec.config_from.is_empty() {
            let name = &spec.config_from;
            let config = self
                .find(name)
                .filter(|found| found.spec.driver == CONFIG_ONLY);
            let config = config.ok_or_else(|| {
                Error::NotThere(format!("configuration network {name:?} does not exist"))
            })?;
            spec.configure(&config.spec);
            spec.config_from = config.name().to_owned();
        }
        let plan = Plan::new(&id, &spec).map_err(refused)?;
        let mut network = LocalNetwork {
            id,
            created,
            spec,
            subnet: Subnet::UNSPECIFIED,
            gateway: Ipv4Addr::UNSPECIFIED,
            ipv6: None,
            gateway6: None,
            link: String::new(),
        };
        if network.spec.driver == CONFIG_ONLY {
            return Ok(network);
        }
        let mut others = self.list();
        if interfaces::exists(&plan.link).map_err(|e| failed("list interfaces", &e))? {
            return Err(Error::Conflict(format!(
                "the node has a link with the name {} already",
                plan.link
            )));
        }
        if network.spec.driver == MACVLAN {
            network.link = macvlan::own_interface(&network.spec, &plan.link, &others)?;
            // Without a parent there is no gateway.
            network.spec.internal |= network.link == plan.link;
        } else {
            network.link = plan.link;
        }
        if let Some(subnet) = plan.ipv6 {
            self.check_free(subnet, &others)?;
        }
        (network.ipv6, network.gateway6) = (plan.ipv6, plan.gateway6);
        others.retain(|other| other.has_ipv4());
        if network.spec.ipv4 {
            (network.subnet, network.gateway) = match plan.pool {
                Some(pool) => {
                    self.check_free(pool.subnet, &others)?;
                    (pool.subnet, pool.gateway)
                }
                None => self.choose_subnet(&others)?,
            };
        }
        Ok(network)
    }

    /// Refuses a subnet that another network has. Routes of the node do not matter: the user chose it.
    fn check_free(&self, subnet: Subnet, others: &[Arc<LocalNetwork>]) -> Result<()> {
        let others = others
            .iter()
            .flat_map(|other| other.ipv6.into_iter().chain([other.subnet]));
        let mut taken = others.chain(self.router.subnets());
        if taken.any(|other| other.overlaps(&subnet)) {
            return Err(Error::Forbidden(
                "invalid pool request: Pool overlaps with other one on this address space".into(),
            ));
        }
        Ok(())
    }

    /// Chooses a free subnet of the node's pools, and its gateway.
    fn choose_subnet(&self, others: &[Arc<LocalNetwork>]) -> Result<(Subnet, Ipv4Addr)> {
        let mut used = used();
        let others = others.iter().map(|other| other.subnet);
        let taken = others.chain(self.router.subnets());
        used.add(taken);
        used.add(self.lock().reserved.into_iter());
        let chosen = pools::choose(&self.pools, &used, seed(&self.id), None)?;
        Ok((chosen, pools::gateway(chosen)))
    }
}

/// Networks that the node uses now.
pub(super) fn used() -> pools::UsedNetworks {
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    pools::UsedNetworks::read(&routes, servers())
}

/// Start of the search for a free network, from the digits of the data root.
pub(super) fn seed(id: &str) -> u32 {
    let digits = id.chars().take(8).filter_map(|digit| digit.to_digit(16));
    digits.fold(0, |sum, digit| (sum << 4) | digit)
}

/// Addresses of the node's DNS servers: a network that contains them would hide them.
fn servers() -> impl Iterator<Item = Ipv4Addr> {
    let text = etc_files::node_settings();
    etc_files::servers(&text)
        .filter_map(|server| server.parse().ok())
        .collect::<Vec<_>>()
        .into_iter()
}
