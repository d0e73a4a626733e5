//! Containers in the node's own networks: connecting, disconnecting and renaming.
//!
//! Owns: the container's addresses, the targets of its `--link` options, and the
//! order of the steps that follow from a change.
//! Invariant: a container's record is written after its interfaces are made, and a later daemon process
//! finds all of them in it.

use super::container::{self, BridgeMember, ContainerRecord, Member};
use super::{ContainerEntry, LocalNetworks, failed, interfaces, refused, variables};
use crate::container_end;
use crate::kernel::namespace;
use crate::kernel::netlink::Socket;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::sync::Arc;
use wsw_api::network::{CONFIG_ONLY, Ipv6Interface, ipv6_of, mac_of};
use wsw_api::network_options::InterfaceOptions;
use wsw_api::overlay::Attachment;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{Endpoint, LocalNetwork};
use wsw_api::{NetworkId, TaskId};

impl LocalNetworks {
    /// Registers a container before its first endpoint. `bundle` is the directory of its files, `namespace`
    /// that of its network.
    pub fn begin(
        &self,
        task: TaskId,
        joined: ContainerRecord,
        bundle: PathBuf,
        namespace: PathBuf,
    ) {
        let entry = ContainerEntry {
            joined,
            bundle,
            namespace,
        };
        self.lock().containers.insert(task, entry);
    }

    /// Returns true for a registered container.
    pub fn knows(&self, task: TaskId) -> bool {
        self.lock().containers.contains_key(&task)
    }

    /// Returns true for a container that asks the DNS server because of these networks.
    pub fn has_names(&self, task: TaskId) -> bool {
        let state = self.lock();
        let entry = state.containers.get(&task);
        entry.is_some_and(|entry| !entry.joined.members.is_empty())
    }

    /// Returns true for a standalone container that has endpoints of its own.
    pub fn is_standalone(&self, task: TaskId) -> bool {
        let state = self.lock();
        let entry = state.containers.get(&task);
        entry.is_some_and(|entry| entry.joined.is_standalone)
    }

    /// Registers a container of an earlier daemon process; none if it has no endpoint here.
    pub fn adopt(
        &self,
        task: TaskId,
        bundle: PathBuf,
        namespace: PathBuf,
    ) -> Option<ContainerRecord> {
        let mut joined = ContainerRecord::read(&bundle)?;
        {
            let networks = &mut self.lock().networks;
            networks.extend(
                joined
                    .of_swarm
                    .iter()
                    .map(|own| (own.id, Arc::new(own.clone()))),
            );
            for member in &mut joined.members {
                let derived = || ipv6_of(&networks.get(&member.network)?.ipv6?, member.address);
                member.ipv6 = member.ipv6.or_else(derived);
            }
        }
        joined.observe_ipv6(&namespace);
        self.begin(task, joined.clone(), bundle, namespace);
        if let Some(container) = self.resolver(task) {
            self.router.adopt_local(task, container);
        }
        self.publish(joined.members.iter().map(|member| member.network));
        let _changing = self.change();
        self.follow_ports();
        Some(joined)
    }

    /// Connects a registered container to a network. Its files follow with [`Self::refresh`].
    /// Blocking.
    pub fn connect(&self, task: TaskId, endpoint: &Endpoint) -> Result<()> {
        endpoint.check().map_err(refused)?;
        let _changing = self.change();
        let network = self.find(&endpoint.reference());
        let network = network.ok_or_else(|| Error::NotThere(endpoint.missing()))?;
        self.connect_to(task, &network, endpoint)
    }

    /// The caller holds the lock of changes.
    pub(super) fn connect_to(
        &self,
        task: TaskId,
        network: &LocalNetwork,
        endpoint: &Endpoint,
    ) -> Result<()> {
        if network.spec.driver == CONFIG_ONLY {
            // Docker's text.
            return Err(Error::Forbidden(
                "cannot create endpoint on configuration-only network".into(),
            ));
        }
        if network.is_bridge() {
            self.check_isolation(network)?;
        }
        let namespace = self.container_entry(task)?.namespace;
        let position = self.free_position(task)?;
        let options = InterfaceOptions::of(&endpoint.options);
        let connecting = |error| failed("connect a container", &error);
        let inside = namespace::enter(&namespace, Socket::open).map_err(connecting)?;
        let interface = container_end::choose_name(&inside, &options).map_err(connecting)?;
        let member = self.add(task, network, endpoint, position, interface)?;
        if let Err(error) =
            interfaces::connect(network, task, &member, &options, &inside, &namespace)
        {
            let _ = interfaces::disconnect(task, &member, &namespace);
            self.take_member(task, network.id);
            return Err(connecting(error));
        }
        self.report(task, Some(network.id), true);
        self.joined(task, [network.id])
    }

    /// Disconnects a running container from a network. Blocking.
    pub fn disconnect(&self, task: TaskId, network: NetworkId) -> Result<()> {
        let _changing = self.change();
        let member = self.take_member(task, network).ok_or_else(|| {
            let container = container::short_id(task);
            Error::NotThere(format!(
                "container {container} is not connected to the network {network}"
            ))
        })?;
        interfaces::disconnect(task, &member, &self.container_entry(task)?.namespace)
            .map_err(|e| failed("disconnect a container", &e))?;
        self.report(task, Some(network), false);
        self.joined(task, [network])
    }

    /// Notes the container's interface to the default bridge, or its removal, and its links to other
    /// containers there.
    pub fn set_bridge(
        &self,
        task: TaskId,
        bridge: Option<BridgeMember>,
        links: &[(String, String)],
    ) -> Result<()> {
        let _changing = self.change();
        let is_member = bridge.is_some();
        if let Some(entry) = self.lock().containers.get_mut(&task) {
            entry.joined.bridge = bridge;
            entry.joined.links.extend_from_slice(links);
        }
        self.report(task, None, is_member);
        self.joined(task, [])
    }

    /// Withdraws the IPv6 addresses that a container has lost. Blocking.
    pub fn follow_ipv6(&self, task: TaskId) -> Result<()> {
        let Ok(entry) = self.container_entry(task) else {
            return Ok(());
        };
        let _changing = self.change();
        self.joined(
            task,
            entry.joined.members.iter().map(|member| member.network),
        )
    }

    /// Frees the endpoints of a container that has exited. Returns the names of its interfaces, which
    /// the caller removes: that takes long. Blocking.
    pub fn leave(&self, task: TaskId) -> Vec<String> {
        if !self.knows(task) {
            return Vec::new();
        }
        let _changing = self.change();
        let Some(entry) = self.lock().containers.remove(&task) else {
            return Vec::new();
        };
        for member in &entry.joined.members {
            if member.is_macvlan {
                // After a failure it goes with the namespace, a little later.
                let _ = interfaces::disconnect(task, member, &entry.namespace);
            }
            self.report(task, Some(member.network), false);
        }
        if entry.joined.bridge.is_some() {
            self.report(task, None, false);
        }
        self.follow_ports();
        self.router.serve_local(task, None);
        let members = entry.joined.members.iter();
        self.publish(members.map(|member| member.network));
        self.release(&entry.joined.of_swarm);
        self.relink();
        let members = entry.joined.members.iter();
        let names = members.flat_map(|member| interfaces::interface_names(task, member.position));
        names.collect()
    }

    /// Changes a container's name in its networks.
    pub fn rename(&self, task: TaskId, name: &str) -> Result<()> {
        let _changing = self.change();
        let networks: Vec<NetworkId> = {
            let mut state = self.lock();
            let Some(entry) = state.containers.get_mut(&task) else {
                return Ok(());
            };
            name.clone_into(&mut entry.joined.name);
            let members = entry.joined.members.iter();
            members.map(|member| member.network).collect()
        };
        self.joined(task, networks)
    }

    /// Removes a container's links with this alias.
    pub fn unlink(&self, task: TaskId, alias: &str) -> Result<()> {
        let _changing = self.change();
        if let Some(entry) = self.lock().containers.get_mut(&task) {
            entry.joined.links.retain(|(_, own)| own != alias);
        }
        self.router.serve_local(task, self.resolver(task));
        self.write_hosts(task)
    }

    /// Networks of a container with its addresses, in the order of its interfaces.
    pub fn attachments(&self, task: TaskId) -> Vec<Attachment> {
        let state = self.lock();
        let Some(entry) = state.containers.get(&task) else {
            return Vec::new();
        };
        let mut members: Vec<&Member> = entry.joined.members.iter().collect();
        members.sort_by_key(|member| member.position);
        let found = members.into_iter().filter_map(|member| {
            Some(Attachment {
                network: Arc::new(state.networks.get(&member.network)?.row()),
                address: member.address,
            })
        });
        found.collect()
    }

    /// IPv6 addresses of a container, by network.
    pub fn ipv6_interfaces(&self, task: TaskId) -> BTreeMap<Option<NetworkId>, Ipv6Interface> {
        let state = self.lock();
        let entry = state.containers.get(&task).into_iter();
        let all = entry
            .flat_map(|entry| &entry.joined.members)
            .filter_map(|member| {
                let interface = state
                    .networks
                    .get(&member.network)?
                    .ipv6_interface(member.ipv6)?;
                Some((Some(member.network), interface))
            });
        all.collect()
    }

    /// Address at which the node reaches the published ports of a standalone container; none if it
    /// is in internal networks only.
    pub fn published_address(&self, task: TaskId) -> Option<Ipv4Addr> {
        Some(self.outbound_route(task)?.address)
    }

    /// The same address for a container that the node reaches over IPv6 alone.
    pub fn published_ipv6(&self, task: TaskId) -> Option<Ipv6Addr> {
        let ways = self.outbound_routes(task);
        let address = ways
            .iter()
            .find_map(|way| way.address6.filter(|_| way.is_bridge));
        address.filter(|_| self.outbound_route(task).is_none())
    }

    /// Address of the node for a standalone container; none without a way to other machines.
    pub fn gateway(&self, task: TaskId) -> Option<Ipv4Addr> {
        Some(self.outbound_route(task)?.gateway)
    }

    /// Position for the next endpoint of a container.
    pub fn free_position(&self, task: TaskId) -> Result<u32> {
        let free = self.container_entry(task)?.joined.free_position();
        free.ok_or_else(|| Error::Forbidden("the container is in too many networks".into()))
    }

    /// Returns the environment that the container's links on the default bridge imply.
    pub fn link_variables(&self, task: TaskId, links: &[(String, String)]) -> Result<Vec<String>> {
        let state = self.lock();
        let entry = state.containers.get(&task);
        let Some(ContainerEntry { joined, .. }) =
            entry.filter(|entry| entry.joined.bridge.is_some())
        else {
            return Ok(Vec::new());
        };
        let mut all = Vec::new();
        for (target, alias) in links {
            let mut others = state.containers.iter();
            let found = others.find(|(task, other)| other.joined.is(**task, target));
            let linked =
                found.and_then(|(_, other)| Some((other, other.joined.bridge.as_ref()?.address)));
            let Some((other, address)) = linked else {
                let name = found.map_or(target, |(_, other)| &other.joined.name);
                // Error text of moby.
                return Err(Error::Invalid(format!(
                    "Cannot link to /{name}, as it does not belong to the default network"
                )));
            };
            let ContainerRecord { exposed, env, .. } = &other.joined;
            all.extend(variables::of_link(
                &joined.name,
                alias,
                address,
                exposed,
                env,
            ));
        }
        Ok(all)
    }

    pub(super) fn container_entry(&self, task: TaskId) -> Result<ContainerEntry> {
        let entry = self.lock().containers.get(&task).cloned();
        entry.ok_or_else(|| Error::Conflict("the container is not running".into()))
    }

    /// Assigns an address and notes the endpoint.
    fn add(
        &self,
        task: TaskId,
        network: &LocalNetwork,
        endpoint: &Endpoint,
        position: u32,
        interface: String,
    ) -> Result<Member> {
        let mut state = self.lock();
        let taken = state.members(network.id).map(|own| own.address).collect();
        let taken6 = state
            .members(network.id)
            .filter_map(|own| own.ipv6)
            .collect();
        let last = state.last.get(&network.id).copied();
        let entry = state.containers.get_mut(&task);
        let entry = entry.ok_or_else(|| Error::Conflict("the container is not running".into()))?;
        let mut members = entry.joined.members.iter();
        if members.any(|member| member.network == network.id) {
            return Err(Error::Forbidden(format!(
                "endpoint with name {} already exists in network {}",
                entry.joined.name,
                network.name()
            )));
        }
        let address = network
            .choose(endpoint.ipv4, &taken, last)
            .map_err(refused)?;
        let ipv6 = network
            .choose_ipv6(endpoint.ipv6, address, &taken6)
            .map_err(refused)?;
        let member = Member {
            network: network.id,
            position,
            interface,
            address,
            ipv6,
            is_macvlan: !network.is_bridge(),
            mac: endpoint.mac.unwrap_or_else(|| mac_of(address, ipv6)),
            aliases: endpoint.aliases.clone(),
            gateway_priority: endpoint.gateway_priority,
        };
        entry.joined.members.push(member.clone());
        entry.joined.links.extend_from_slice(&endpoint.links);
        if endpoint.ipv4.is_none() {
            state.last.insert(network.id, address);
        }
        Ok(member)
    }

    fn take_member(&self, task: TaskId, network: NetworkId) -> Option<Member> {
        let mut state = self.lock();
        let members = &mut state.containers.get_mut(&task)?.joined.members;
        let at = members
            .iter()
            .position(|member| member.network == network)?;
        Some(members.remove(at))
    }

    /// Completes a change of a container's endpoints.
    fn joined(&self, task: TaskId, networks: impl IntoIterator<Item = NetworkId>) -> Result<()> {
        let mut entry = self.container_entry(task)?;
        entry.joined.observe_ipv6(&entry.namespace);
        if let Some(known) = self.lock().containers.get_mut(&task) {
            known.joined.members.clone_from(&entry.joined.members);
            known.joined.bridge.clone_from(&entry.joined.bridge);
        }
        entry.joined.write(&entry.bundle)?;
        self.set_routes(task, &entry.namespace, entry.joined.is_standalone)?;
        self.follow_ports();
        self.publish(networks);
        self.router.serve_local(task, self.resolver(task));
        self.relink();
        Ok(())
    }
}
