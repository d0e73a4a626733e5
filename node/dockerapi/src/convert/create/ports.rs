//! Published and exposed ports of a container.
//!
//! Owns: the text forms (`80/tcp`, `8000-8010`) and moby's errors for them.

use std::net::IpAddr;
use wsw_api::spec::Protocol;
use wsw_api::standalone::{ContainerPort, PortBinding};
use wsw_api::{Error, Result};
use wsw_engine_types::create::{Binding, HostConfig};

const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
/// Maximum number of published ports of one container: each has a listener of its own per address.
const MAX_PORTS: usize = 4_096;

/// Parses a port of a container; TCP is the default.
fn container_port(text: &str) -> Option<ContainerPort> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let known = |known: &&Protocol| protocol.eq_ignore_ascii_case(known.as_str());
    Some(ContainerPort {
        port: number.parse().ok().filter(|port| *port > 0)?,
        protocol: *PROTOCOLS.iter().find(known)?,
    })
}

fn invalid(text: &str) -> Error {
    Error::invalid(format!("invalid port specification: \"{text}\""))
}

/// Converts the exposed ports.
pub fn exposed<'a>(ports: impl Iterator<Item = &'a String>) -> Result<Vec<ContainerPort>> {
    ports
        .map(|port| container_port(port).ok_or_else(|| invalid(port)))
        .collect()
}

/// Converts `HostConfig.PortBindings`.
pub fn published(host: &HostConfig) -> Result<Vec<PortBinding>> {
    let mut out = Vec::new();
    for (port, bindings) in host.port_bindings.iter().flatten() {
        let container = container_port(port).ok_or_else(|| invalid(port))?;
        for asked in bindings.iter().flatten() {
            out.push(binding(container, asked)?);
        }
    }
    if out.len() > MAX_PORTS {
        return Err(Error::invalid(format!(
            "HostConfig.PortBindings: {} ports; at most {MAX_PORTS} are taken",
            out.len()
        )));
    }
    Ok(out)
}

fn binding(container: ContainerPort, asked: &Binding) -> Result<PortBinding> {
    let address = match asked.ip.as_deref() {
        None | Some("") => None,
        Some(text) => {
            let parsed = text.parse::<IpAddr>();
            let wrong = |_| Error::invalid(format!("invalid IP address in port mapping: {text}"));
            Some(parsed.map_err(wrong)?)
        }
    };
    let text = asked.port.as_deref().unwrap_or_default();
    let (first, last) = match text {
        // Any free port.
        "" => (0, 0),
        _ => range(text).ok_or_else(|| invalid(text))?,
    };
    Ok(PortBinding {
        container,
        address,
        first,
        last,
    })
}

/// Parses `8000` or `8000-8010`.
fn range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (first <= last && (first > 0 || last == 0)).then_some((first, last))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<Vec<PortBinding>> {
        published(&serde_json::from_str(&format!("{{\"PortBindings\":{json}}}")).unwrap())
    }

    #[test]
    fn reads_addresses_and_ranges() {
        let ports = read(
            r#"{"80/tcp":[{"HostIp":"127.0.0.1","HostPort":"8000-8010"},{"HostPort":""}],"53/udp":null}"#,
        )
        .unwrap();
        let container = container_port("80").unwrap();
        let expected = PortBinding {
            container,
            address: Some([127, 0, 0, 1].into()),
            first: 8_000,
            last: 8_010,
        };
        let free = PortBinding {
            container,
            ..PortBinding::default()
        };
        assert_eq!(ports, [expected, free]);
    }

    #[test]
    fn refuses_invalid_ports() {
        for (json, message) in [
            (r#"{"web":[{}]}"#, "invalid port specification: \"web\""),
            (
                r#"{"80":[{"HostPort":"90-80"}]}"#,
                "invalid port specification: \"90-80\"",
            ),
            (
                r#"{"80":[{"HostIp":"here"}]}"#,
                "invalid IP address in port mapping: here",
            ),
        ] {
            assert_eq!(read(json).unwrap_err().message, message, "{json}");
        }
    }
}
