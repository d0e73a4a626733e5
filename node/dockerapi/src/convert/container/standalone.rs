//! Mounts, ports and networks of a standalone container: what its user set, with what its node
//! chose.

use super::Container;
use super::networks::hardware_text;
use crate::convert::predefined::{BRIDGE, HOST, NONE};
use crate::convert::{some_list, some_map};
use crate::resolve;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use wsw_api::NetworkId;
use wsw_api::mount::{Propagation, clean};
use wsw_api::passwords::{self, Of};
use wsw_api::sandbox::Sandbox;
use wsw_api::spec::{Mount, MountKind};
use wsw_api::standalone::{self, ContainerPort, Endpoint, MountOptions, NetworkMode, Standalone};
use wsw_engine_types::container as api;
use wsw_engine_types::create::{Config, HostConfig};

/// Number of digits of a container's id that are one of its DNS names in a network.
const SHORT_ID: usize = 12;

/// Returns the recorded `Config`: with the image's settings.
pub(in crate::convert) fn config(own: &Standalone) -> Config {
    serde_json::from_str(&own.settings.config).unwrap_or_default()
}

/// Returns the MAC address that the user chose for the network of the container's mode.
pub(in crate::convert) fn requested_mac(own: &Standalone) -> Option<String> {
    let is_main = |endpoint: &&Endpoint| match &own.settings.network {
        NetworkMode::Named(name) => endpoint.network == *name,
        _ => endpoint.is_default_bridge(),
    };
    let main = own.settings.endpoints.iter().find(is_main)?;
    main.mac.map(hardware_text)
}

/// Returns the recorded `HostConfig`, without later changes and without passwords.
pub(in crate::convert) fn host_config(own: &Standalone) -> HostConfig {
    let mut host: HostConfig = serde_json::from_str(&own.settings.host_config).unwrap_or_default();
    if let Some(options) = host.log.as_mut().and_then(|log| log.config.as_mut()) {
        *options = passwords::hide(Of::Log, options);
    }
    let mounts = host.mounts.iter_mut().flatten();
    for options in mounts.filter_map(|it| it.volume.as_mut()?.driver.as_mut()?.options.as_mut()) {
        *options = passwords::hide(Of::Volume, options);
    }
    host
}

/// Returns the options of the bind with this target, such as `ro,z`.
fn bind_options<'a>(host: &'a HostConfig, target: &str) -> Option<&'a str> {
    host.binds.iter().flatten().find_map(|bind| {
        let (paths, options) = bind.rsplit_once(':')?;
        let (_, found) = paths.rsplit_once(':')?;
        (found == target).then_some(options)
    })
}

/// Returns the address that stands for all of the same family. Ports without an address listen on
/// all, also on a node whose services are published on loopback only.
fn any_address(address: &IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Network that a container's settings refer to.
struct KnownNetwork {
    id: NetworkId,
    name: String,
    /// Empty for a network of the swarm: outbound access (NAT) is through the node's own network.
    gateway: String,
}

impl Container<'_> {
    /// Returns the container's own mounts, then those of the containers whose volumes it shares.
    pub(super) fn standalone_mounts(&self, own: &Standalone) -> Vec<api::MountPoint> {
        let mut mounts = self.mounts_of(own);
        let mut targets: BTreeSet<String> = mounts
            .iter()
            .filter_map(|mount| mount.target.clone())
            .collect();
        for (other, read_only) in &own.settings.volumes_from {
            let found = standalone::container(other).and_then(|id| self.backend.task(id));
            let Some(record) = found.and_then(|task| task.standalone) else {
                continue;
            };
            // Terminates, because a container shares volumes with older ones only.
            for mount in self.standalone_mounts(&record) {
                let is_shared = mount.kind() != MountKind::Tmpfs.as_str();
                if is_shared && targets.insert(mount.target.clone().unwrap_or_default()) {
                    mounts.push(api::MountPoint {
                        writable: mount.writable.map(|writable| writable && !read_only),
                        ..mount
                    });
                }
            }
        }
        mounts
    }

    /// Returns the mounts in a container's settings, and the volumes that have no other mount in
    /// their place.
    fn mounts_of(&self, own: &Standalone) -> Vec<api::MountPoint> {
        let asked = &own.settings.spec.container.mounts;
        let host = host_config(own);
        let options = &own.settings.host.mount_options;
        let point = |mount: &Mount| {
            let shown = self.mount(own.id, mount);
            let words = bind_options(&host, &mount.target).map(str::to_owned);
            let stated = options.get(&mount.target);
            let stated = stated.and_then(MountOptions::stated_propagation);
            let follows_node = mount.follows_node(Path::new(&self.local.data_root));
            let propagation = stated.or(follows_node.then_some(Propagation::Rslave));
            api::MountPoint {
                mode: words.or(shown.mode),
                propagation: propagation
                    .map(|mode| mode.as_str().to_owned())
                    .or(shown.propagation),
                ..shown
            }
        };
        let mut mounts: Vec<api::MountPoint> = asked.iter().map(point).collect();
        let mut targets: BTreeSet<String> =
            asked.iter().map(|mount| clean(&mount.target)).collect();
        for target in config(own).volumes.unwrap_or_default().into_keys() {
            if !targets.insert(clean(&target)) {
                continue;
            }
            let volume = Mount {
                kind: MountKind::Volume,
                target,
                ..Mount::default()
            };
            mounts.push(api::MountPoint {
                mode: Some(String::new()),
                ..self.mount(own.id, &volume)
            });
        }
        let images = own.settings.host.image_mounts.iter();
        mounts.extend(images.map(|mount| api::MountPoint {
            kind: Some("image".into()),
            source: Some(mount.image.clone()),
            target: Some(clean(&mount.target)),
            mode: Some(String::new()),
            writable: Some(!mount.read_only),
            propagation: Some(String::new()),
            ..Default::default()
        }));
        mounts
    }

    /// Returns the ports of a running container: those that are published, and those that are only
    /// exposed.
    pub(super) fn standalone_ports(&self, own: &Standalone) -> Vec<api::PortSummary> {
        if !self.is_running() {
            return Vec::new();
        }
        let bound = self.backend.container_ports(self.task.id);
        let published: BTreeSet<ContainerPort> = bound.iter().map(|port| port.container).collect();
        let asked = own.settings.ports.iter().map(|port| port.container);
        let exposed: BTreeSet<ContainerPort> =
            own.settings.exposed.iter().copied().chain(asked).collect();
        let mut ports: Vec<api::PortSummary> = exposed
            .difference(&published)
            .map(|port| api::PortSummary {
                private: Some(port.port),
                kind: Some(port.protocol.as_str().into()),
                ..Default::default()
            })
            .collect();
        for port in bound {
            let addresses = match port.address {
                Some(address) => vec![address],
                None => self.local.published_on.iter().map(any_address).collect(),
            };
            ports.extend(addresses.into_iter().map(|address| api::PortSummary {
                ip: Some(address.to_string()),
                private: Some(port.container.port),
                public: Some(port.first),
                kind: Some(port.container.protocol.as_str().into()),
            }));
        }
        ports
    }

    /// Returns the networks by name, with addresses while the container runs.
    pub(super) fn standalone_networks(
        &self,
        own: &Standalone,
        sandbox: Option<&Sandbox>,
    ) -> BTreeMap<String, api::EndpointSettings> {
        match &own.settings.network {
            NetworkMode::Host => return BTreeMap::from([(HOST.to_owned(), self.on_own(HOST))]),
            NetworkMode::None => return BTreeMap::from([(NONE.to_owned(), self.on_own(NONE))]),
            NetworkMode::Container(_) => return BTreeMap::new(),
            NetworkMode::Bridge | NetworkMode::Named(_) => {}
        }
        let is_same = |one: &str, other: &str| {
            let id = |text: &str| self.network(text).map(|found| found.id);
            one == other || id(one).is_some_and(|found| id(other) == Some(found))
        };
        let endpoints = own.settings.places(&is_same);
        endpoints
            .iter()
            .map(|endpoint| {
                if endpoint.is_default_bridge() {
                    let link = sandbox.and_then(|sandbox| sandbox.bridge);
                    let found = link.map_or_else(
                        || self.on_own(BRIDGE),
                        |link| self.on_bridge(&link, sandbox),
                    );
                    // As in Docker, these links are in `HostConfig` alone.
                    let found = api::EndpointSettings {
                        links: None,
                        ..with_settings(found, endpoint)
                    };
                    return (BRIDGE.to_owned(), found);
                }
                let (name, found) = self.on_named(&endpoint.network, sandbox);
                let found = api::EndpointSettings {
                    dns_names: Some(self.names_in(endpoint)),
                    ..with_settings(found, endpoint)
                };
                (name, found)
            })
            .collect()
    }

    /// Returns the links on the default bridge with the names that the containers have now:
    /// `/target:/own/alias`.
    pub(in crate::convert) fn bridge_links(&self, own: &Standalone) -> Vec<String> {
        let shown = |(target, alias): &(String, String)| {
            let task = standalone::bound(target).and_then(|id| self.backend.task(id));
            let found = task.and_then(|task| task.standalone);
            let name = found.as_ref().map_or(target, |found| &found.name);
            format!("/{name}:/{}/{alias}", own.name)
        };
        own.settings.bridge_links().map(shown).collect()
    }

    /// Finds a network of this node or its swarm by name, id or id prefix.
    fn network(&self, text: &str) -> Option<KnownNetwork> {
        if let Some(found) = resolve::local_network(self.backend.local_networks(), text) {
            let gateway = found.has_ipv4().then(|| found.gateway.to_string());
            return Some(KnownNetwork {
                id: found.id,
                name: found.spec.annotations.name,
                gateway: gateway.unwrap_or_default(),
            });
        }
        let found = resolve::network(self.store?, text).ok()?;
        Some(KnownNetwork {
            id: found.id,
            name: found.name().to_owned(),
            gateway: String::new(),
        })
    }

    /// Returns name and addresses of the container in a network that its user named by name or id.
    fn on_named(
        &self,
        network: &str,
        sandbox: Option<&Sandbox>,
    ) -> (String, api::EndpointSettings) {
        let known = self.network(network);
        let id = known.as_ref().map(|known| known.id);
        let links = self.attachments(sandbox);
        let link = links
            .iter()
            .find(|link| link.network.name == network || Some(link.network.id) == id);
        // A worker knows the networks of its swarm only from its containers.
        let link = link.or_else(|| {
            links
                .iter()
                .find(|link| id.is_none() && link.network.is_named(network))
        });
        let network = link.map_or(network, |link| &link.network.name);
        let found = match (link, id) {
            (Some(link), _) => self.on_overlay(link, sandbox),
            (None, Some(id)) => api::EndpointSettings {
                network_id: id.to_string(),
                endpoint_id: self.endpoint_id(id),
                ..Default::default()
            },
            (None, None) => api::EndpointSettings::default(),
        };
        let gateway = known.as_ref().filter(|_| link.is_some());
        let found = api::EndpointSettings {
            gateway: gateway
                .map(|known| known.gateway.clone())
                .unwrap_or_default(),
            ..found
        };
        (
            known.map_or_else(|| network.to_owned(), |known| known.name),
            found,
        )
    }

    /// Returns the DNS names under which others reach the container in a network: its own, its aliases,
    /// the start of its id, its host name.
    fn names_in(&self, endpoint: &Endpoint) -> Vec<String> {
        let short: String = self.id().chars().take(SHORT_ID).collect();
        let hostname = self.spec().map(|spec| spec.hostname.clone());
        let hostname = hostname.filter(|name| !name.is_empty());
        let mut names = vec![self.name()];
        for name in endpoint
            .aliases
            .iter()
            .cloned()
            .chain([short])
            .chain(hostname)
        {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }
}

/// Adds what the user set for a container's endpoint in a network.
fn with_settings(found: api::EndpointSettings, endpoint: &Endpoint) -> api::EndpointSettings {
    let ipam = (endpoint.ipv4.is_some() || endpoint.ipv6.is_some()).then(|| api::EndpointIpam {
        ipv4: endpoint
            .ipv4
            .map(|address| address.to_string())
            .unwrap_or_default(),
        ipv6: endpoint
            .ipv6
            .map(|address| address.to_string())
            .unwrap_or_default(),
    });
    let links = endpoint.links.iter();
    let links: Vec<String> = links
        .map(|(container, alias)| format!("{container}:{alias}"))
        .collect();
    api::EndpointSettings {
        ipam,
        links: some_list(&links),
        aliases: some_list(&endpoint.aliases),
        mac: endpoint.mac.map_or(found.mac, hardware_text),
        options: some_map(&endpoint.options),
        // Compose replaces a container whose network was created again.
        network_id: (endpoint.network_id).map_or(found.network_id, |id| id.to_string()),
        gateway_priority: endpoint.gateway_priority,
        ..found
    }
}
