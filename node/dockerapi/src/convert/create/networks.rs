//! Networks of a container: its mode, and its endpoint in each network.
//!
//! Owns: moby's rules for modes that exclude other networks, and its errors. The networks are looked
//! up at the start, so a missing one is no error here.

use super::Context;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use wsw_api::standalone::{DEFAULT_BRIDGE, Endpoint, NetworkMode};
use wsw_api::{Error, Result};
use wsw_engine_types::create::{EndpointSettings, HostConfig, NetworkingConfig};

/// Docker's other name for the node's own bridge.
const DEFAULT: &str = "default";
/// Beginning of the mode that shares another container's network.
pub(super) const CONTAINER: &str = "container:";
/// First API version (1.44) that accepts several networks in one request.
const SEVERAL: u32 = 44;

/// Converts the mode and the endpoints in networks. `mac` is the container's MAC address in
/// requests of old clients.
pub fn read(
    host: &HostConfig,
    networking: NetworkingConfig,
    mac: Option<&str>,
    context: &Context<'_>,
) -> Result<(NetworkMode, Vec<Endpoint>)> {
    let mode = mode(host.mode.as_deref().unwrap_or_default(), context)?;
    let mut endpoints = Vec::new();
    for (network, settings) in networking.endpoints.unwrap_or_default() {
        let network = match context.network_name(&network) {
            name @ (DEFAULT_BRIDGE | "host" | "none") => name,
            _ => &network,
        };
        endpoints.push(endpoint(network, settings.unwrap_or_default())?);
    }
    check_mode(&mode, host, &endpoints)?;
    let own = match &mode {
        NetworkMode::Bridge => DEFAULT_BRIDGE,
        NetworkMode::Named(name) => name,
        NetworkMode::Host | NetworkMode::None | NetworkMode::Container(_) => {
            return Ok((mode, Vec::new()));
        }
    };
    // The mode and the list may name one network differently, one by its id.
    for attachment in &mut endpoints {
        if context.is_same_network(&attachment.network, own) {
            attachment.network = own.to_owned();
        }
    }
    if endpoints.len() > 1 && !context.version.has(SEVERAL) {
        let names: Vec<&str> = endpoints
            .iter()
            .map(|attachment| &*attachment.network)
            .collect();
        return Err(Error::invalid(format!(
            "Container cannot be created with multiple network endpoints: {}",
            names.join(", ")
        )));
    }
    let links = links(host.links.as_deref().unwrap_or_default())?;
    let mac = mac.filter(|mac| !mac.is_empty()).map(hardware_address);
    let mac = mac.transpose()?;
    if !links.is_empty() || mac.is_some() {
        let at = endpoints
            .iter()
            .position(|attachment| attachment.network == own);
        let mut attachment = match at {
            Some(at) => endpoints.remove(at),
            None => Endpoint {
                network: own.to_owned(),
                ..Endpoint::default()
            },
        };
        if attachment
            .mac
            .zip(mac)
            .is_some_and(|(one, other)| one != other)
        {
            return Err(Error::invalid(format!(
                "MacAddress differs from the MAC address for the network {own}; leave it out"
            )));
        }
        attachment.mac = attachment.mac.or(mac);
        for link in links {
            if !attachment.links.contains(&link) {
                attachment.links.push(link);
            }
        }
        endpoints.insert(0, attachment);
    }
    endpoints.iter().try_for_each(Endpoint::check)?;
    Ok((mode, endpoints))
}

fn mode(text: &str, context: &Context<'_>) -> Result<NetworkMode> {
    Ok(match context.network_name(text) {
        "" | DEFAULT_BRIDGE | DEFAULT => NetworkMode::Bridge,
        "host" => NetworkMode::Host,
        "none" => NetworkMode::None,
        _ => match text.strip_prefix(CONTAINER) {
            Some("") => {
                return Err(Error::invalid(
                    "invalid container format container:<name|id>",
                ));
            }
            Some(name) => NetworkMode::Container(context.container_id(name)),
            None => NetworkMode::Named(text.to_owned()),
        },
    })
}

/// Refuses settings that contradict the mode.
fn check_mode(mode: &NetworkMode, host: &HostConfig, endpoints: &[Endpoint]) -> Result<()> {
    let is_set = |list: &Option<Vec<String>>| list.iter().flatten().next().is_some();
    let has_ports = host.port_bindings.iter().flatten().next().is_some();
    let publishes = has_ports || host.publish_all == Some(true);
    // docker's client repeats the mode here; older ones name `default` whatever the mode is.
    let is_other = |attachment: &Endpoint| {
        let name = attachment.network.as_str();
        !["host", "none"].contains(&name)
            && !name.starts_with(CONTAINER)
            && !attachment.is_default_bridge()
    };
    let conflict = match mode {
        NetworkMode::Bridge | NetworkMode::Named(_) => None,
        _ if endpoints.iter().any(is_other) => Some(
            "container cannot be connected to network endpoints besides the network of its mode",
        ),
        NetworkMode::Container(_) if is_set(&host.links) => Some(
            "container type network can't be used with links. This would result in undefined behavior",
        ),
        NetworkMode::Container(_) if is_set(&host.dns) => Some("dns and the network mode"),
        NetworkMode::Container(_) if is_set(&host.hosts) => {
            Some("custom host-to-IP mapping and the network mode")
        }
        NetworkMode::Container(_) if publishes => {
            Some("port publishing and the container type network mode")
        }
        NetworkMode::Host if is_set(&host.links) => Some(
            "host type networking can't be used with links. This would result in undefined behavior",
        ),
        NetworkMode::Container(_) | NetworkMode::Host | NetworkMode::None => None,
    };
    match conflict {
        Some(text) => Err(Error::invalid(format!("conflicting options: {text}"))),
        None => Ok(()),
    }
}

/// Converts a container's endpoint in a network.
pub fn endpoint(network: &str, settings: EndpointSettings) -> Result<Endpoint> {
    let ipam = settings.ipam.unwrap_or_default();
    if ipam.link_local.is_some_and(|list| !list.is_empty()) {
        return Err(crate::convert::unsupported(
            "EndpointsConfig.IPAMConfig.LinkLocalIPs",
        ));
    }
    let network = if network == DEFAULT {
        DEFAULT_BRIDGE
    } else {
        network
    };
    let mac = settings.mac.filter(|mac| !mac.is_empty());
    Ok(Endpoint {
        network: network.to_owned(),
        aliases: settings.aliases.unwrap_or_default(),
        ipv4: address::<Ipv4Addr>("IPv4", ipam.ipv4)?,
        ipv6: address::<Ipv6Addr>("IPv6", ipam.ipv6)?,
        mac: mac.as_deref().map(hardware_address).transpose()?,
        links: links(settings.links.as_deref().unwrap_or_default())?,
        options: wsw_api::network_options::endpoint(settings.options)?,
        gateway_priority: settings.gateway_priority.unwrap_or_default(),
        network_id: None,
    })
}

fn address<T: std::str::FromStr + Into<IpAddr>>(
    family: &str,
    text: Option<String>,
) -> Result<Option<T>> {
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    text.parse().map(Some).map_err(|_| {
        Error::invalid(format!(
            "invalid endpoint settings:\ninvalid {family} address: {text}"
        ))
    })
}

/// Parses six hexadecimal bytes with colons or hyphens between them.
fn hardware_address(text: &str) -> Result<[u8; 6]> {
    let byte = |part: &str| {
        let byte = u8::from_str_radix(part, 16).ok();
        byte.filter(|_| part.len() == 2)
    };
    let bytes: Option<Vec<u8>> = text.split([':', '-']).map(byte).collect();
    bytes
        .and_then(|bytes| bytes.try_into().ok())
        .ok_or_else(|| Error::invalid(format!("invalid MAC address: {text}")))
}

/// Parses `container:alias` and `container`, and the form in which `inspect` returns a link:
/// `/container:/own-name/alias`.
fn links(list: &[String]) -> Result<Vec<(String, String)>> {
    let one = |text: &String| {
        wsw_api::confine::check_name("Links", text)?;
        let (container, alias) = text.split_once(':').unwrap_or((text, text));
        let container = container.trim_start_matches('/');
        let alias = alias.rsplit('/').next().unwrap_or_default();
        if container.is_empty() || alias.is_empty() || alias.contains(':') {
            return Err(Error::invalid(format!("bad format for links: {text}")));
        }
        Ok((container.to_owned(), alias.to_owned()))
    };
    list.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::create::tests::context;

    fn read_json(host: &str, endpoints: &str) -> Result<(NetworkMode, Vec<Endpoint>)> {
        let networking = format!("{{\"EndpointsConfig\":{endpoints}}}");
        read(
            &serde_json::from_str(host).unwrap(),
            serde_json::from_str(&networking).unwrap(),
            None,
            &context(),
        )
    }

    #[test]
    fn default_is_the_bridge_of_the_node() {
        for host in ["{}", r#"{"NetworkMode":"default"}"#] {
            let (mode, endpoints) = read_json(host, r#"{"default":{}}"#).unwrap();
            assert_eq!(mode, NetworkMode::Bridge);
            assert!(endpoints.iter().all(Endpoint::is_default_bridge));
        }
    }

    #[test]
    fn links_belong_to_the_network_of_the_mode() {
        let host = r#"{"NetworkMode":"app","Links":["db:sql","/db:/web/sql","cache"]}"#;
        let (_, endpoints) = read_json(host, r#"{"app":{"Aliases":["web"]}}"#).unwrap();
        let pair = |container: &str, alias: &str| (container.to_owned(), alias.to_owned());
        assert_eq!(endpoints.len(), 1);
        assert_eq!(endpoints[0].aliases, ["web"]);
        assert!(endpoints[0].links.contains(&pair("db", "sql")));
        assert!(endpoints[0].links.contains(&pair("cache", "cache")));
    }

    #[test]
    fn accepts_endpoints_as_inspect_returns_them() {
        let endpoint = r#"{"app":{"IPAMConfig":null,"Links":null,"Aliases":null,
            "MacAddress":"02:42:0a:00:00:02","DriverOpts":null,"GwPriority":0,"NetworkID":"x",
            "EndpointID":"y","Gateway":"10.0.0.1","IPAddress":"10.0.0.2","IPPrefixLen":24,
            "IPv6Gateway":"","GlobalIPv6Address":"","GlobalIPv6PrefixLen":0,"DNSNames":["web"]}}"#;
        let (_, endpoints) = read_json(r#"{"NetworkMode":"app"}"#, endpoint).unwrap();
        assert_eq!(endpoints[0].mac, Some([2, 0x42, 10, 0, 0, 2]));
    }

    #[test]
    fn refuses_networks_besides_that_of_the_node() {
        let error = read_json(r#"{"NetworkMode":"host"}"#, r#"{"app":{}}"#).unwrap_err();
        assert!(error.message.starts_with("conflicting options: "));
        assert!(read_json(r#"{"NetworkMode":"host"}"#, r#"{"host":{}}"#).is_ok());
        let shared = r#"{"NetworkMode":"container:db"}"#;
        assert!(read_json(shared, r#"{"container:db":{}}"#).is_ok());
        let address = r#"{"app":{"IPAMConfig":{"IPv4Address":"here"}}}"#;
        let error = read_json("{}", address).unwrap_err();
        assert!(error.message.ends_with("invalid IPv4 address: here"));
    }
}
