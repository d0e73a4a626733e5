//! `--publish` and `--expose`: ports of a container by their number and protocol.

use std::{collections::BTreeMap, net::IpAddr};

use serde_json::json;
use wsw_engine_types::create::{Binding, Keys};

use crate::{
    args::{Matches, values},
    spec::ports,
};

/// Published ports by container port (`80/tcp`), and exposed ones.
#[derive(Debug, Default)]
pub struct Ports {
    pub published: BTreeMap<String, Option<Vec<Binding>>>,
    pub exposed: Keys,
}

pub fn ports(matches: &Matches) -> Result<Ports, String> {
    let mut all = Ports::default();
    for text in matches.list("publish") {
        publish(&mut all, &short(text)?)?;
    }
    for text in matches.list("expose") {
        expose(&mut all, text)?;
    }
    Ok(all)
}

/// Converts `published=8080,target=80,protocol=tcp` to `8080:80/tcp`.
fn short(text: &str) -> Result<String, String> {
    if !ports::is_long(text) {
        return Ok(text.to_owned());
    }
    let mut fields: BTreeMap<String, String> = BTreeMap::new();
    for field in values::split_csv(text)? {
        let (key, value) = field.split_once('=').ok_or_else(|| {
            format!("invalid publish opts format (should be name=value but got '{field}')")
        })?;
        fields.insert(key.to_lowercase(), value.to_owned());
    }
    let field = |name: &str| fields.get(name).map(String::as_str).unwrap_or_default();
    let protocol = match field("protocol") {
        "" => "tcp",
        protocol => protocol,
    };
    let address = match field("host_ip") {
        "" => String::new(),
        address => format!("{address}:"),
    };
    Ok(format!(
        "{address}{}:{}/{protocol}",
        field("published"),
        field("target")
    ))
}

/// Adds the ports of `[address:][host port:]container port[/protocol]`.
fn publish(all: &mut Ports, text: &str) -> Result<(), String> {
    let (rest, container) = text.rsplit_once(':').unwrap_or(("", text));
    let (address, host) = rest.rsplit_once(':').unwrap_or(("", rest));
    let (container, protocol) = container.split_once('/').unwrap_or((container, "tcp"));
    let protocol = match protocol.to_lowercase().as_str() {
        "" => "tcp".to_owned(),
        known @ ("tcp" | "udp" | "sctp") => known.to_owned(),
        _ => return Err(format!("invalid proto: {protocol}")),
    };
    let bare = address
        .strip_prefix('[')
        .and_then(|inner| inner.strip_suffix(']'))
        .unwrap_or(address);
    if !bare.is_empty() && bare.parse::<IpAddr>().is_err() {
        return Err(format!("invalid IP address: {bare}"));
    }
    if container.is_empty() {
        return Err(format!("no port specified: {text}<empty>"));
    }
    let (first, last) =
        range(container).map_err(|_| format!("invalid containerPort: {container}"))?;
    let host_range = match host {
        "" => None,
        host => Some(range(host).map_err(|_| format!("invalid hostPort: {host}"))?),
    };
    if let Some((host_first, host_last)) = host_range
        && host_last - host_first != last - first
        && first != last
    {
        return Err(format!(
            "invalid ranges specified for container and host Ports: {container} and {host}"
        ));
    }
    for port in first..=last {
        let host_port = match host_range {
            None => String::new(),
            // Any of these ports for a single one of the container.
            Some((host_first, host_last)) if first == last && host_first != host_last => {
                format!("{host_first}-{host_last}")
            }
            Some((host_first, _)) => (host_first + (port - first)).to_string(),
        };
        let name = format!("{port}/{protocol}");
        all.exposed.insert(name.clone(), json!({}));
        let bindings = all.published.entry(name).or_default();
        bindings.get_or_insert_default().push(Binding {
            ip: Some(bare.into()),
            port: Some(host_port),
        });
    }
    Ok(())
}

fn expose(all: &mut Ports, text: &str) -> Result<(), String> {
    if text.contains(':') {
        return Err(format!("invalid port format for --expose: {text}"));
    }
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = range(ports)
        .map_err(|why| format!("invalid range format for --expose: {text}, error: {why}"))?;
    let protocol = if protocol.is_empty() { "tcp" } else { protocol };
    for port in first..=last {
        all.exposed
            .insert(format!("{port}/{}", protocol.to_lowercase()), json!({}));
    }
    Ok(())
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let port = |text: &str| values::parse_uint(text, 16);
    match text.split_once('-') {
        None if text.is_empty() => Err("empty string specified for ports.".into()),
        None => port(text).map(|port| (port, port)),
        Some((first, last)) => {
            let (first, last) = (port(first)?, port(last)?);
            if first > last {
                return Err(format!("invalid range specified for port: {text}"));
            }
            Ok((first, last))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn published(text: &str) -> Result<serde_json::Value, String> {
        let mut all = Ports::default();
        publish(&mut all, &short(text)?).map(|()| json!(all.published))
    }

    #[test]
    fn publishes_ranges_like_docker() {
        let binding = |ip: &str, port: &str| json!([{"HostIp": ip, "HostPort": port}]);
        for (text, expected) in [
            ("80", json!({"80/tcp": binding("", "")})),
            ("8000-8010:80", json!({"80/tcp": binding("", "8000-8010")})),
            ("[::1]:8:8/UDP", json!({"8/udp": binding("::1", "8")})),
            (
                "127.0.0.1:5000-5001:90-91",
                json!({"90/tcp": binding("127.0.0.1", "5000"), "91/tcp": binding("127.0.0.1", "5001")}),
            ),
            (
                "published=1,target=2,protocol=udp",
                json!({"2/udp": binding("", "1")}),
            ),
        ] {
            assert_eq!(published(text), Ok(expected), "{text}");
        }
        for (text, why) in [
            ("a", "invalid containerPort: a"),
            ("1.2.3:80:80", "invalid IP address: 1.2.3"),
            ("80/x", "invalid proto: x"),
            (
                "1-2:3-6",
                "invalid ranges specified for container and host Ports: 3-6 and 1-2",
            ),
        ] {
            assert_eq!(published(text), Err(why.to_owned()));
        }
    }
}
