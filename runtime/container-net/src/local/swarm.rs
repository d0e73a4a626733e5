//! Macvlan networks of the swarm on this node.
//!
//! Invariant: such a network exists here from its first task to its last one, in the records of their
//! containers. So the config-only network can be replaced in between, and nothing is left when the
//! swarm removes the network.

use super::LocalNetworks;
use std::sync::Arc;
use wsw_api::network::NetworkSpec;
use wsw_api::runtime::Result;
use wsw_api::standalone::{Endpoint, LocalNetwork};
use wsw_api::{NetworkId, TaskId, Time};

impl LocalNetworks {
    /// Connects the registered container of a task. Blocking.
    pub fn connect_task(
        &self,
        task: TaskId,
        id: NetworkId,
        spec: &NetworkSpec,
        endpoint: &Endpoint,
    ) -> Result<()> {
        let _changing = self.change();
        let known = self.lock().networks.get(&id).cloned();
        let network = match known {
            Some(network) => network,
            None => Arc::new(self.plan(id, Time::default(), spec.clone())?),
        };
        {
            let mut state = self.lock();
            if let Some(entry) = state.containers.get_mut(&task) {
                entry.joined.of_swarm.push(LocalNetwork::clone(&network));
                state.networks.insert(id, network.clone());
            }
        }
        self.connect_to(task, &network, endpoint)
    }

    /// Removes those of the networks that have no container. The caller holds the lock of changes.
    pub(super) fn release(&self, networks: &[LocalNetwork]) {
        for network in networks {
            {
                let mut state = self.lock();
                if state.members(network.id).next().is_some() {
                    continue;
                }
                state.networks.remove(&network.id);
                state.last.remove(&network.id);
            }
            if let Err(error) = self.remove_interface(network) {
                tracing::warn!(interface = network.link, %error, "cannot remove an interface");
            }
        }
    }
}
