//! Networks, names and published ports of a project's services.
//!
//! Invariant: a port is never published on more addresses than the project names.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde_json::{Value, json};
use wsw_api::service_labels::{NETWORK_PREFIX, PUBLISH, VIP};
use wsw_engine_types::network::NetworkCreate;

use super::{Moved, Translation};
use crate::compose::{
    convert::{self, DEFAULT_NETWORK, HOST_MODE, Namespace},
    project::{entries, items, take, texts},
};

const OVERLAY: &str = "overlay";
/// Addresses that the services of a network may need without a larger subnet than /24.
const FITS_DEFAULT_SUBNET: u64 = 200;

/// Translates a top-level network. A bridge becomes an overlay, so that it reaches all nodes.
pub(super) fn definition(network: &mut Moved) -> Result<(), String> {
    network.keep(&["attachable", "enable_ipv6", "internal", "ipam/driver"]);
    if take(&mut network.from, "enable_ipv4") == false {
        return Err(network.refused("enable_ipv4", "a network of a swarm has IPv4"));
    }
    match network.take_text("driver").as_deref() {
        None | Some("bridge") => {}
        Some(OVERLAY) => network.keep(&["driver_opts"]),
        Some(_) => {
            return Err(network.refused(
                "driver",
                "use overlay, or create the network first and mark it as external",
            ));
        }
    }
    let mut pools = Vec::new();
    for pool in items(&take(&mut network.from, "ipam/config")) {
        let mut moved = Moved::new(format!("{}.ipam.config", network.field), pool);
        moved.keep(&["subnet", "ip_range", "gateway"]);
        pools.push(moved.finish()?);
    }
    if !pools.is_empty() {
        *network.at("ipam/config") = pools.into();
    }
    Ok(())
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
            Some(_) => {
                return Err(service.refused(
                    "network_mode",
                    "a swarm has only host and bridge; connect services by a network",
                ));
            }
        }
        // All ports of a service are open to the others, and `links` have become aliases and dependencies.
        service.take("expose");
        service.take("links");
        let links = entries(&self.project.model["services"]).flat_map(|it| texts(&it.1["links"]));
        let linked = links.filter_map(|link| link.strip_prefix(key)?.strip_prefix(':'));
        let names: BTreeSet<String> = linked
            .map(str::to_owned)
            .chain(service.take_text("container_name"))
            .collect();
        let mut addresses = Vec::new();
        for (network, attachment) in entries(&given) {
            let mut moved = Moved::new(format!("{}.networks.{network}", service.field), attachment);
            moved.keep(&["driver_opts"]);
            self.without_effect(&mut moved, &["priority", "gw_priority"]);
            addresses.extend(moved.take_text("ipv4_address"));
            let own = take(&mut moved.from, "aliases");
            let aliases: BTreeSet<&str> = texts(&own)
                .chain(names.iter().map(String::as_str))
                .collect();
            moved.to["aliases"] = aliases.into_iter().filter(|it| *it != key).collect();
            service.to["networks"][network] = moved.finish()?;
        }
        if !addresses.is_empty() {
            service.default(&format!("deploy/labels/{VIP}"), addresses.join(","));
        }
        self.ports(service)
    }

    fn ports(&mut self, service: &mut Moved) -> Result<(), String> {
        let mut ports = Vec::new();
        // Addresses by the number in the label and by protocol; an empty text for all.
        let mut addresses = BTreeMap::<u64, BTreeMap<String, BTreeSet<String>>>::new();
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
            let address = match moved
                .take_text("host_ip")
                .map(|it| it.trim_matches(['[', ']']).parse::<IpAddr>())
            {
                None => String::new(),
                Some(Ok(any)) if any.is_unspecified() && port["mode"] == "host" => String::new(),
                Some(Ok(any)) if any.is_unspecified() => format!("{any}/0"),
                Some(Ok(address)) => address.to_string(),
                Some(Err(_)) => return Err(moved.refused("host_ip", "must be an IP address")),
            };
            let number = Some(first).filter(|it| *it > 0).or(port["target"].as_u64());
            let protocols = addresses.entry(number.unwrap_or(0)).or_default();
            protocols
                .entry(format!("{}{}", port["protocol"], port["target"]))
                .or_default()
                .insert(address);
            let port = moved.finish()?;
            if !ports.contains(&port) {
                ports.push(port);
            }
        }
        for (number, protocols) in addresses {
            let sets: BTreeSet<_> = protocols.into_values().collect();
            match Vec::from_iter(sets).as_slice() {
                [all] if all.contains("") => {}
                [some] => {
                    service.to["deploy"]["labels"][format!("{PUBLISH}{number}")] =
                        Vec::from_iter(some.clone()).join(",").into()
                }
                _ => {
                    return Err(service.refused(
                        "ports",
                        &format!("all uses of port {number} need the same addresses"),
                    ));
                }
            }
        }
        service.to["ports"] = ports.into();
        Ok(())
    }
}
