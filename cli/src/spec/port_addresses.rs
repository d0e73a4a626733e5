//! Addresses of a service's published ports. Docker's API has no field for them, so they become the labels
//! `wsw.publish.PORT`, in the same way for flags, stack files and projects.
//!
//! Invariant: a port is never published on more addresses than were named for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use wsw_api::{labels::PUBLISH, shim::Ranges, subnet::Subnet};
use wsw_engine_types::{Map, network::Port, service::ServiceSpec};

/// A published port, and the address that was named for it.
#[derive(Debug, Clone, PartialEq)]
pub struct AddressedPort {
    pub port: Port,
    pub address: Option<IpAddr>,
}

/// Parses an address, which may be in brackets; none for an empty text.
pub fn parse(text: &str) -> Result<Option<IpAddr>, String> {
    let bare = text.trim_matches(['[', ']']);
    let address = (!text.is_empty()).then(|| bare.parse());
    (address.transpose()).map_err(|_| format!("invalid IP address: {bare}"))
}

/// Returns the name of a port's label. A port whose number the swarm chooses has that of its target.
pub fn label(port: &Port) -> String {
    match port.published() {
        0 => format!("{PUBLISH}{}", port.target()),
        published => format!("{PUBLISH}{published}"),
    }
}

/// Returns the hosts on which a port of the service's endpoint is published; none for all addresses.
pub fn hosts(spec: &ServiceSpec, port: &Port) -> Option<Vec<String>> {
    let number = |it: &Port| (it.published(), it.protocol() == "udp");
    let mut given = spec.endpoint().ports().iter();
    let name = match given.any(|it| number(it) == number(port)) {
        true => label(port),
        false => format!("{PUBLISH}{}", port.target()),
    };
    let ranges = Ranges::parse(spec.labels().get(&name)?).unwrap_or_default();
    let subnets = ranges.into_subnets().into_iter();
    Some(subnets.map(Subnet::as_host).collect())
}

/// Returns the ports. One that was named with several addresses is there once.
pub fn ports(given: &[AddressedPort]) -> Vec<Port> {
    let mut all: Vec<Port> = Vec::new();
    for AddressedPort { port, address } in given {
        if address.is_none() || !all.contains(port) {
            all.push(port.clone());
        }
    }
    all
}

/// Adds the labels of these ports to those that the user has given to their service.
pub fn add_labels(given: &[AddressedPort], labels: &mut Map) -> Result<(), String> {
    // By label, and then by protocol and target. None stands for all addresses.
    let mut uses = BTreeMap::<String, BTreeMap<_, BTreeSet<Option<IpAddr>>>>::new();
    for AddressedPort { port, address } in given {
        let address = match address {
            Some(address) if port.mode() == "host" && !address.is_unspecified() => {
                return Err(format!(
                    "a port in host mode cannot have the address {address}; use the mode ingress"
                ));
            }
            address => address.filter(|_| port.mode() != "host"),
        };
        let of_label = uses.entry(label(port)).or_default();
        let own = of_label
            .entry((port.protocol(), port.target()))
            .or_default();
        own.insert(address);
    }

    for (name, of_label) in uses {
        let number = name.trim_start_matches(PUBLISH);
        let mut sets = BTreeSet::from_iter(of_label.into_values());
        let addresses = sets.pop_first().filter(|_| sets.is_empty());
        let addresses = addresses
            .ok_or_else(|| format!("all uses of port {number} need the same addresses"))?;
        let Some(addresses) = addresses.into_iter().collect::<Option<Vec<IpAddr>>>() else {
            continue;
        };
        let value = Vec::from_iter(addresses.iter().map(|it| range(*it))).join(",");
        let own = labels.entry(name.clone()).or_insert_with(|| value.clone());
        // A label may narrow down `0.0.0.0`.
        if *own != value && !addresses.iter().all(IpAddr::is_unspecified) {
            return Err(format!(
                "port {number} has the addresses {value}, and others in the label {name}; remove one of them"
            ));
        }
    }
    Ok(())
}

fn range(address: IpAddr) -> String {
    match address.is_unspecified() {
        true => format!("{address}/0"),
        false => address.to_string(),
    }
}

#[cfg(test)]
mod unit {
    use super::*;

    fn labels(flags: &str, own: &[(&str, &str)]) -> Result<String, String> {
        let given = flags
            .split(' ')
            .flat_map(|it| super::super::ports::parse(it).unwrap());
        let mut labels: Map = own
            .iter()
            .map(|(name, value)| (format!("{PUBLISH}{name}"), (*value).to_owned()))
            .collect();
        add_labels(&Vec::from_iter(given), &mut labels)?;
        let shown = labels.iter().map(|(name, value)| format!("{name}={value}"));
        Ok(Vec::from_iter(shown).join(" ").replace(PUBLISH, ""))
    }

    #[test]
    fn addresses_become_labels() {
        for (flags, expected) in [
            ("8080:80", ""),
            ("127.0.0.1:81:80 [::1]:81:80", "81=127.0.0.1,::1"),
            ("127.0.0.1::80", "80=127.0.0.1"),
            ("10.0.0.1:81-82:91-92", "81=10.0.0.1 82=10.0.0.1"),
            ("target=80,published=81,host_ip=::1", "81=::1"),
            ("0.0.0.0:81:80", "81=0.0.0.0/0"),
        ] {
            assert_eq!(labels(flags, &[]).unwrap(), expected, "{flags}");
        }
        assert_eq!(
            labels("0.0.0.0:81:80", &[("81", "10.0.0.0/8")]).unwrap(),
            "81=10.0.0.0/8"
        );
    }

    #[test]
    fn an_address_that_cannot_be_obeyed_is_refused() {
        for (flags, why) in [
            ("127.0.0.1:53:53/udp 53:53", "the same addresses"),
            ("127.0.0.1::80 80:90", "the same addresses"),
            ("target=80,mode=host,host_ip=127.0.0.1", "host mode"),
            ("127.0.0.1:81:80", "label wsw.publish.81"),
        ] {
            let error = labels(flags, &[("81", "0.0.0.0/0")]).unwrap_err();
            assert!(error.contains(why), "{flags}: {error}");
        }
    }
}
