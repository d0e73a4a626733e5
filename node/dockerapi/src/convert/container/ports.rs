//! Ports of a container: those that its image exposes, and those that its service publishes.

use super::Container;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use wsw_api::spec::PublishMode;
use wsw_engine_types::container as api;

/// Parses a port exposed by an image, such as `80/tcp`; TCP is the default.
fn exposed(port: &str) -> Option<(u16, &'static str)> {
    let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
    let protocol = ["tcp", "udp", "sctp"]
        .into_iter()
        .find(|known| protocol.eq_ignore_ascii_case(known))?;
    Some((number.parse().ok()?, protocol))
}

impl Container<'_> {
    pub(in crate::convert) fn ports(&self) -> Vec<api::PortSummary> {
        if let Some(own) = self.standalone() {
            return self.standalone_ports(own);
        }
        let ports: Vec<_> = self
            .template()
            .into_iter()
            .flat_map(|template| &template.endpoint.ports)
            .collect();
        let write = |port: &wsw_api::spec::PortConfig, ip: Option<&IpAddr>| api::PortSummary {
            ip: ip.map(ToString::to_string),
            private: Some(port.target),
            public: ip.map(|_| port.published),
            kind: Some(port.protocol.as_str().into()),
        };
        let named: BTreeSet<(u16, &str)> = ports
            .iter()
            .map(|port| (port.target, port.protocol.as_str()))
            .collect();
        let exposed = self
            .image
            .into_iter()
            .flat_map(|image| &image.exposed_ports)
            .filter_map(|port| exposed(port))
            .filter(|port| !named.contains(port));
        let mut shown: Vec<_> = exposed
            .map(|(private, kind)| api::PortSummary {
                private: Some(private),
                kind: Some(kind.into()),
                ..Default::default()
            })
            .collect();
        for port in ports {
            // Other ports are published by the ingress, not by the container.
            if port.mode == PublishMode::Host && port.published != 0 {
                shown.extend(
                    self.local
                        .published_on
                        .iter()
                        .map(|ip| write(port, Some(ip))),
                );
            } else {
                shown.push(write(port, None));
            }
        }
        shown
    }

    /// Returns the published ports by container port; none for ports that are only exposed.
    pub(in crate::convert) fn bindings(&self) -> BTreeMap<String, Option<Vec<api::Binding>>> {
        let mut out: BTreeMap<String, Option<Vec<api::Binding>>> = BTreeMap::new();
        for port in self.ports() {
            let key = format!(
                "{}/{}",
                port.private.unwrap_or_default(),
                port.kind.unwrap_or_default()
            );
            let bound = out.entry(key).or_default();
            if let Some(public) = port.public {
                bound.get_or_insert_default().push(api::Binding {
                    ip: port.ip.unwrap_or_default(),
                    port: public.to_string(),
                });
            }
        }
        out
    }

    /// Returns the requested port bindings, without an address, of ports published on this node.
    pub(in crate::convert) fn asked_bindings(&self) -> BTreeMap<String, Vec<api::Binding>> {
        let asked = |bound: Vec<api::Binding>| {
            bound.into_iter().next().map(|first| {
                vec![api::Binding {
                    ip: String::new(),
                    ..first
                }]
            })
        };
        self.bindings()
            .into_iter()
            .filter_map(|(port, bound)| Some((port, asked(bound?)?)))
            .collect()
    }

    /// Matches `80`, `80/tcp` or `8000-8010/udp` with the container's ports or, with `published`,
    /// with ports published on this node.
    pub(super) fn has_port(&self, wanted: &str, published: bool) -> bool {
        let (range, protocol) = wanted.split_once('/').unwrap_or((wanted, "tcp"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse::<u16>()) else {
            return false;
        };
        let number = |port: &api::PortSummary| if published { port.public } else { port.private };
        self.ports().iter().any(|port| {
            port.kind() == protocol
                && number(port).is_some_and(|number| (first..=last).contains(&number))
        })
    }
}
