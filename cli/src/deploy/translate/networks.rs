//! Networks, names and published ports of a project's services.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use wsw_api::{
    host_labels::SERVICE,
    labels::{NETWORK_MODE, NETWORK_PREFIX, VIP},
    network_options::INTERFACE_NAME,
    overlay::{DEFAULT_MTU, FRAME_OVERHEAD},
};
use wsw_engine_types::network::NetworkCreate;

use super::{Moved, Translation, names};
use crate::{
    args::values,
    compose::{
        convert::{self, DEFAULT_NETWORK, HOST_MODE, Namespace},
        project::{entries, items, take, texts},
    },
};

const OVERLAY: &str = "overlay";
/// Option of a bridge: the address of published ports that name none.
const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
/// Smallest MTU of an overlay network: that of IPv6.
const LEAST_MTU: u16 = 1_280;
/// Keys of a service's place in a network that are left out.
const WITHOUT_EFFECT: &[&str] = &[
    "gw_priority",
    "ipv6_address",
    "link_local_ips",
    "mac_address",
    "priority",
];
/// Addresses that the services of a network may need without a larger subnet than /24.
const FITS_DEFAULT_SUBNET: u64 = 200;

impl Translation<'_> {
    /// Translates a top-level network. A bridge becomes an overlay, so that it reaches all nodes.
    pub(super) fn network(&mut self, network: &mut Moved) -> Result<(), String> {
        network.keep(&["attachable", "enable_ipv6", "internal", "ipam/driver"]);
        if let Some(name) = network.to["name"]
            .as_str()
            .filter(|_| network.to["external"] != true)
        {
            network.to["name"] = names::of_network(name).into();
        }
        if take(&mut network.from, "enable_ipv4") == false {
            return Err(network.refused("enable_ipv4", "a network of a swarm always has IPv4"));
        }
        match network.take_text("driver").as_deref() {
            None | Some("bridge") => self.bridge_options(network)?,
            Some(OVERLAY) => {
                // It becomes the address of the services' ports.
                network.take(&format!("driver_opts/{HOST_BINDING}"));
                network.keep(&["driver_opts"]);
            }
            Some(_) => {
                return Err(network.refused(
                    "driver",
                    "use overlay, or create the network first and mark it as external",
                ));
            }
        }
        self.without_effect(network, &["ipam/options"]);
        let mut pools = Vec::new();
        for pool in items(&take(&mut network.from, "ipam/config")) {
            let mut moved = Moved::new(format!("{}.ipam.config", network.field), pool);
            moved.keep(&["subnet", "ip_range", "gateway"]);
            self.without_effect(&mut moved, &["aux_addresses"]);
            pools.push(moved.finish()?);
        }
        if !pools.is_empty() {
            *network.at("ipam/config") = pools.into();
        }
        Ok(())
    }

    fn bridge_options(&mut self, network: &mut Moved) -> Result<(), String> {
        for (name, value) in entries(&take(&mut network.from, "driver_opts")) {
            let (field, value) = (
                format!("driver_opts.{name}"),
                value.as_str().unwrap_or_default(),
            );
            let (flag, mtu) = (values::parse_bool(value).ok(), value.parse::<u16>().ok());
            match (
                name.strip_prefix("com.docker.network.").unwrap_or_default(),
                mtu,
            ) {
                // That of an overlay is the wire's.
                ("driver.mtu", Some(mtu @ LEAST_MTU..DEFAULT_MTU)) => {
                    network.to["driver_opts"][name] = (mtu + FRAME_OVERHEAD).to_string().into();
                }
                ("enable_ipv6", _) => network.default("enable_ipv6", flag),
                ("bridge.enable_icc", _) if flag != Some(true) => {
                    let why = "services of a network always reach each other; give them separate networks";
                    return Err(network.refused(&field, why));
                }
                ("bridge.enable_icc", _) => {}
                (option, _) if cuts_off(option, value) => {
                    let why = "a swarm cannot apply this option; to cut the network off, use internal: true";
                    return Err(network.refused(&field, why));
                }
                _ if name == HOST_BINDING => {}
                _ => self
                    .warnings
                    .push(network.refused(&field, "this option has no effect in a swarm")),
            }
        }
        Ok(())
    }
}

/// True for an option of a bridge that keeps its containers from reaching the node or other machines.
fn cuts_off(option: &str, value: &str) -> bool {
    let flag = values::parse_bool(value).ok();
    match option {
        "bridge.enable_ip_masquerade" => flag != Some(true),
        "bridge.inhibit_ipv4" => flag != Some(false),
        "bridge.gateway_mode_ipv4" | "bridge.gateway_mode_ipv6" => !value.starts_with("nat"),
        _ => false,
    }
}

/// Returns the networks that the stack needs, each large enough for its tasks during an update.
pub(super) fn requests(
    namespace: Namespace<'_>,
    config: &Value,
) -> Result<Vec<NetworkCreate>, String> {
    let mut needed = BTreeMap::<&str, u64>::new();
    for (_, service) in entries(&config["services"]) {
        for (key, _) in entries(&service["networks"]) {
            let name = config["networks"][key]["name"].as_str().unwrap_or_default();
            let tasks = service["deploy"]["replicas"]
                .as_u64()
                .unwrap_or(1)
                .min(u16::MAX.into());
            *needed.entry(name).or_default() += 2 + tasks;
        }
    }
    let (wanted, _) = convert::networks(namespace, config)?;
    let all = wanted.into_iter().map(|(name, mut body)| {
        let large = needed
            .get(name.as_str())
            .filter(|it| **it > FITS_DEFAULT_SUBNET && body.ipam.is_none());
        let prefix = large.map(|addresses| (30 - addresses.ilog2().min(14)).to_string());
        body.labels
            .get_or_insert_default()
            .extend(prefix.map(|it| (NETWORK_PREFIX.to_owned(), it)));
        NetworkCreate {
            name: Some(name),
            driver: Some(OVERLAY.into()),
            ..body
        }
    });
    Ok(all.collect())
}

impl Translation<'_> {
    pub(super) fn networks(&mut self, key: &str, service: &mut Moved) -> Result<(), String> {
        let mut given = take(&mut service.from, "networks");
        match service.take_text("network_mode").as_deref() {
            None => {}
            Some(_) if !given.is_null() => {
                return Err(service.refused("network_mode", "it excludes the key networks"));
            }
            Some(HOST_MODE) => {
                service.to["network_mode"] = HOST_MODE.into();
                self.without_effect(service, &["ports", "container_name"]);
            }
            Some("bridge" | DEFAULT_NETWORK) => given = json!({DEFAULT_NETWORK: null}),
            Some(mode) if mode == "none" || mode.starts_with(SERVICE) => {
                service.to["labels"][NETWORK_MODE] = mode.into();
                if service.take("ports").is_some() {
                    let why =
                        "it has no network of its own; publish them on the service that it joins";
                    self.warnings.push(service.refused("ports", why));
                }
            }
            Some(_) => {
                let why = "use host, bridge, none or service:NAME, or the key networks";
                return Err(service.refused("network_mode", why));
            }
        }
        // All ports of a service are open to the others, and `links` have become aliases and dependencies.
        let exposed = take(&mut service.from, "expose");
        if service.from["ports"].is_null() {
            traefik_port(&self.full_name(key), service, &exposed);
        }
        service.take("links");
        let links = entries(&self.project.model["services"]).flat_map(|it| texts(&it.1["links"]));
        let linked = links.filter_map(|link| link.strip_prefix(key)?.strip_prefix(':'));
        let names: BTreeSet<String> = linked
            .map(str::to_owned)
            .chain(service.take_text("container_name"))
            .chain([key.to_owned()])
            .collect();
        let (mut addresses, own_name) = (Vec::new(), self.short_name(key));
        for (network, attachment) in entries(&given) {
            let mut moved = Moved::new(format!("{}.networks.{network}", service.field), attachment);
            self.without_effect(&mut moved, WITHOUT_EFFECT);
            moved.keep(&["driver_opts"]);
            if let Some(name) = moved.take_text("interface_name") {
                let mut options = moved.to["driver_opts"]
                    .as_object()
                    .cloned()
                    .unwrap_or_default();
                options.insert(INTERFACE_NAME.into(), name.into());
                moved.to["driver_opts"] = options.into();
            }
            addresses.extend(moved.take_text("ipv4_address"));
            let own = take(&mut moved.from, "aliases");
            let aliases: BTreeSet<&str> = texts(&own)
                .chain(names.iter().map(String::as_str))
                .collect();
            moved.to["aliases"] = aliases.into_iter().filter(|it| *it != own_name).collect();
            service.to["networks"][network] = moved.finish()?;
        }
        if !addresses.is_empty() {
            service.default(&format!("deploy/labels/{VIP}"), addresses.join(","));
        }
        let networks = &self.project.model["networks"];
        let binding =
            entries(&given).find_map(|it| networks[it.0]["driver_opts"][HOST_BINDING].as_str());
        self.ports(service, binding.filter(|it| *it != "0.0.0.0"))
    }

    fn ports(&mut self, service: &mut Moved, binding: Option<&str>) -> Result<(), String> {
        let mut ports = Vec::new();
        for port in items(&take(&mut service.from, "ports")) {
            let mut moved = Moved::new(format!("{}.ports", service.field), port);
            moved.keep(&["mode", "name", "protocol", "target"]);
            self.without_effect(&mut moved, &["app_protocol"]);
            let published = moved.take_text("published").unwrap_or_else(|| "0".into());
            // Any port of a range will do, and all nodes use the same.
            let first = published
                .split('-')
                .next()
                .and_then(|it| it.parse::<u16>().ok());
            let first =
                u64::from(first.ok_or_else(|| moved.refused("published", "must be a port"))?);
            moved.to["published"] = first.into();
            let address = moved.take_text("host_ip").or(binding.map(str::to_owned));
            moved.to["host_ip"] = address.into();
            let port = moved.finish()?;
            if !ports.contains(&port) {
                ports.push(port);
            }
        }
        service.to["ports"] = ports.into();
        Ok(())
    }
}

/// Names the only exposed port for Traefik's routers, as its provider for Docker would find it.
fn traefik_port(name: &str, service: &mut Moved, exposed: &Value) {
    let has =
        |start: &str| entries(&service.to["deploy"]["labels"]).any(|it| it.0.starts_with(start));
    let ports: Vec<&str> = texts(exposed)
        .map(|it| it.trim_end_matches("/tcp"))
        .collect();
    if let [port] = ports[..]
        && port.parse::<u16>().is_ok()
        && has("traefik.http.routers.")
        && !has("traefik.http.services.")
    {
        let label = format!("traefik.http.services.{name}.loadbalancer.server.port");
        service.to["deploy"]["labels"][label] = port.into();
    }
}
