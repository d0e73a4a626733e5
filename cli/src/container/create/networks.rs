//! `--network` and the flags for the first network (`--ip`, `--network-alias`, `--link`…): a
//! container's endpoints in its networks.

use std::collections::BTreeMap;

use wsw_engine_types::create::{EndpointIpam, EndpointSettings, NetworkingConfig};

use crate::{
    args::{Matches, values},
    request::set,
    spec::ports::is_long,
};

/// Network of a container without `--network`.
const DEFAULT: &str = "default";
/// Bytes of a hardware address: Ethernet, EUI-64, IP over InfiniBand.
const MAC_LENGTHS: [usize; 3] = [6, 8, 20];

/// One `--network`, or the settings of `network connect`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    pub name: String,
    pub aliases: Vec<String>,
    pub links: Vec<String>,
    pub options: BTreeMap<String, String>,
    pub ipv4: String,
    pub ipv6: String,
    pub link_local: Vec<String>,
    pub mac: String,
    pub gateway_priority: i64,
}

/// Parses `web` or `name=web,alias=a,ip=10.0.0.9`.
pub fn parse(text: &str) -> Result<Network, String> {
    if !is_long(text) {
        return Ok(Network {
            name: text.to_owned(),
            ..Network::default()
        });
    }
    let mut network = Network::default();
    for field in values::split_csv(text)? {
        let lower = field.to_lowercase();
        let Some((key, value)) = lower.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            return Err(format!("invalid field {field}"));
        };
        let value = value.trim();
        match key.trim() {
            "name" => network.name = value.to_owned(),
            "alias" => network.aliases.push(value.to_owned()),
            "driver-opt" => {
                let (key, value) =
                    option(value).ok_or("invalid key value pair format in driver options")?;
                network.options.insert(key, value);
            }
            "ip" => network.ipv4 = value.to_owned(),
            "ip6" => network.ipv6 = value.to_owned(),
            "mac-address" => network.mac = mac(value)?,
            "link-local-ip" => network.link_local.push(value.to_owned()),
            "gw-priority" => {
                network.gateway_priority = value
                    .parse()
                    .map_err(|_| format!("invalid gw-priority ({value}): invalid syntax"))?;
            }
            key => return Err(format!("invalid field key {key}")),
        }
    }
    if network.name.is_empty() {
        return Err("network name/id is not specified".into());
    }
    Ok(network)
}

/// Splits `key=value` of a driver's option.
pub fn option(text: &str) -> Option<(String, String)> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty())?;
    Some((key.trim().to_owned(), value.trim().to_owned()))
}

fn mac(text: &str) -> Result<String, String> {
    let bytes: Vec<&str> = text.trim().split([':', '-']).collect();
    let is_byte = |byte: &&str| byte.len() == 2 && byte.chars().all(|c| c.is_ascii_hexdigit());
    if MAC_LENGTHS.contains(&bytes.len()) && bytes.iter().all(is_byte) {
        Ok(text.trim().to_owned())
    } else {
        Err(format!("{text} is not a valid mac address"))
    }
}

impl Network {
    /// Reports whether the network has DNS: any but those that every node has.
    fn is_user_defined(&self) -> bool {
        let builtin = [DEFAULT, "bridge", "host", "none"];
        !builtin.contains(&self.name.as_str()) && !self.name.starts_with("container:")
    }

    /// Applies the flags that stand beside `--network`.
    fn complete(&mut self, matches: &Matches) -> Result<(), String> {
        let texts = |names: &[&str]| -> Vec<String> {
            let given = names.iter().flat_map(|name| matches.list(name));
            given.cloned().collect()
        };
        let one = |name: &str| {
            let given = matches.text(name).filter(|text| !text.is_empty());
            given.map(str::to_owned)
        };
        let conflict = |flag: &str, own: &str| {
            Err(format!(
                "conflicting options: cannot specify both --{flag} and per-network {own}"
            ))
        };
        let aliases = texts(&["network-alias", "net-alias"]);
        if !aliases.is_empty() {
            if !self.aliases.is_empty() {
                return conflict("network-alias", "alias");
            }
            self.aliases = aliases;
        }
        // On the default bridge, links are a setting of the container.
        if self.is_user_defined() {
            self.links = texts(&["link"]);
        }
        let local = texts(&["link-local-ip"]);
        if !local.is_empty() {
            if !self.link_local.is_empty() {
                return conflict("link-local-ip", "link-local IP addresses");
            }
            self.link_local = local;
        }
        for (flag, own, field) in [
            ("ip", "IPv4 address", &mut self.ipv4),
            ("ip6", "IPv6 address", &mut self.ipv6),
            ("mac-address", "MAC address", &mut self.mac),
        ] {
            if let Some(text) = one(flag) {
                if !field.is_empty() {
                    return conflict(flag, own);
                }
                *field = if flag == "mac-address" {
                    mac(&text)?
                } else {
                    text
                };
            }
        }
        Ok(())
    }

    /// `EndpointSettings` of the API.
    pub fn endpoint(&self) -> EndpointSettings {
        EndpointSettings {
            ipam: set(EndpointIpam {
                ipv4: set(self.ipv4.clone()),
                ipv6: set(self.ipv6.clone()),
                link_local: set(self.link_local.clone()),
            }),
            links: set(self.links.clone()),
            aliases: set(self.aliases.clone()),
            mac: set(self.mac.clone()),
            options: set(self.options.clone()),
            gateway_priority: set(self.gateway_priority),
        }
    }
}

/// Returns the network mode and the endpoints by their networks.
pub fn endpoints(matches: &Matches) -> Result<(String, NetworkingConfig), String> {
    let mut networks = Vec::new();
    for text in matches.list("network").iter().chain(matches.list("net")) {
        networks.push(parse(text)?);
    }
    if networks.is_empty() {
        networks.push(Network {
            name: DEFAULT.to_owned(),
            ..Network::default()
        });
    }
    if let Some(first) = networks.first_mut() {
        first.complete(matches)?;
    }
    let (named, builtin): (Vec<_>, Vec<_>) = networks.iter().partition(|one| one.is_user_defined());
    let is_single = networks.len() == 1;
    let mut all = BTreeMap::new();
    for network in &networks {
        if network.name.trim().is_empty() {
            return Err("no name set for network".into());
        }
        if !network.is_user_defined() && !network.aliases.is_empty() {
            return Err(
                "network-scoped aliases are only supported for user-defined networks".into(),
            );
        }
        if all.contains_key(&network.name) {
            return Err(format!(
                "network {:?} is specified multiple times",
                network.name
            ));
        }
        if !named.is_empty() && !builtin.is_empty() {
            return Err("conflicting options: cannot attach both user-defined and non-user-defined network-modes".into());
        }
        let endpoint = network.endpoint();
        // The network mode says it all.
        if is_single && endpoint == EndpointSettings::default() {
            continue;
        }
        all.insert(network.name.clone(), Some(endpoint));
    }
    let mode = networks.first().map(|first| first.name.clone());
    let endpoints = Some(all);
    Ok((mode.unwrap_or_default(), NetworkingConfig { endpoints }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_the_long_form() {
        let network = parse("name=n,alias=a,ip=10.0.0.9,driver-opt=k=v,gw-priority=3").unwrap();
        assert_eq!(
            json!(network.endpoint()),
            json!({"Aliases": ["a"], "IPAMConfig": {"IPv4Address": "10.0.0.9"}, "DriverOpts": {"k": "v"}, "GwPriority": 3})
        );
        assert_eq!(parse("a,b=c").unwrap_err(), "invalid field a");
        assert_eq!(parse("name=a,x=y").unwrap_err(), "invalid field key x");
        assert_eq!(
            parse("name=a,mac-address=x").unwrap_err(),
            "x is not a valid mac address"
        );
    }
}
