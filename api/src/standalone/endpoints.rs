//! Networks of a standalone container: those that its settings ask for, and their changes.
//!
//! Owns: the networks that a container joins at its start and their order; the refusals of
//! `network connect` and `network disconnect`, with Docker's texts. Pure.

use super::{Endpoint, NetworkMode, PortBinding, Settings};
use crate::error::{Error, Result};
use crate::overlay::shim::{MAX_ALIAS_BYTES, alias_bytes};

/// The node's own bridge.
pub const DEFAULT_BRIDGE: &str = "bridge";
/// Docker's other name for [`DEFAULT_BRIDGE`].
const DEFAULT: &str = "default";

/// Size of a container's aliases in one network, with 2 bytes for each. The DNS server has them in
/// one row with the container's name, host name and id, which has to fit into a message.
pub const MAX_NAME_BYTES: usize = 640;
const _: () = assert!(MAX_NAME_BYTES + 384 <= MAX_ALIAS_BYTES);

impl Endpoint {
    /// Returns the endpoint without any settings.
    pub fn on(network: &str) -> Self {
        Self {
            network: network.to_owned(),
            ..Self::default()
        }
    }

    /// Returns the text by which the network is found, and no later one of its name.
    pub fn reference(&self) -> String {
        let id = self.network_id.map(|id| id.to_string());
        id.unwrap_or_else(|| self.network.clone())
    }

    /// Returns the text of the error for a network that does not exist.
    pub fn missing(&self) -> String {
        let network = &self.network;
        match self.network_id {
            None => format!("network {network} not found"),
            Some(id) => format!(
                "network {id} not found: the container's network {network} was removed; connect it to a new one with docker network connect"
            ),
        }
    }

    /// Returns true for the node's own bridge, which has no DNS server.
    pub fn is_default_bridge(&self) -> bool {
        [DEFAULT_BRIDGE, DEFAULT].contains(&self.network.as_str())
    }

    /// Refuses settings that the node's own bridge does not have, and aliases without room in a row
    /// of the DNS server.
    pub fn check(&self) -> Result<()> {
        if self.is_default_bridge() {
            if self.ipv4.is_some() || self.ipv6.is_some() {
                return Err(Error::invalid(
                    "user specified IP address is supported on user defined networks only",
                ));
            }
            if !self.aliases.is_empty() {
                return Err(Error::invalid(
                    "network-scoped alias is supported only for containers in user defined networks",
                ));
            }
        }
        let bytes: usize = self.aliases.iter().map(|alias| alias_bytes(alias)).sum();
        if bytes > MAX_NAME_BYTES {
            return Err(Error::invalid(format!(
                "Aliases: {bytes} bytes in network {}; at most {MAX_NAME_BYTES} are possible",
                self.network
            )));
        }
        Ok(())
    }
}

/// Comparison of two networks, each given by name or id.
pub type IsSameNetwork<'a> = &'a dyn Fn(&str, &str) -> bool;

impl Settings {
    /// Returns the networks that the container joins at its start; none for a container that has no
    /// network or shares one. The network of its mode comes first unless `endpoints` has it.
    pub fn places(&self, is_same: IsSameNetwork<'_>) -> Vec<Endpoint> {
        let of_mode = match &self.network {
            NetworkMode::Bridge => DEFAULT_BRIDGE,
            NetworkMode::Named(name) => name,
            NetworkMode::Host | NetworkMode::None | NetworkMode::Container(_) => return Vec::new(),
        };
        let of_mode = Endpoint::on(of_mode);
        let mut endpoints = self.endpoints.clone();
        let is_known = |endpoint: &Endpoint| refers_to(endpoint, &of_mode.network, is_same);
        if !self.has_own_endpoints && !endpoints.iter().any(is_known) {
            endpoints.insert(0, of_mode);
        }
        endpoints
    }

    /// Returns the port bindings of the user, and with `publish_all` a free port for each other
    /// exposed one.
    pub fn bindings(&self) -> Vec<PortBinding> {
        let others = self.exposed.iter().filter(|port| {
            self.publish_all && self.ports.iter().all(|binding| binding.container != **port)
        });
        let free = others.map(|port| PortBinding {
            container: *port,
            ..PortBinding::default()
        });
        self.ports.iter().cloned().chain(free).collect()
    }

    /// Adds a network for the next start. `container` is its name, for the error.
    pub fn connect(
        &mut self,
        container: &str,
        endpoint: Endpoint,
        is_running: bool,
        is_same: IsSameNetwork<'_>,
    ) -> Result<()> {
        match self.network {
            NetworkMode::Bridge | NetworkMode::Named(_) => {}
            NetworkMode::None => {
                return Err(Error::invalid(
                    "container cannot be connected to multiple networks with one of the networks in private (none) mode",
                ));
            }
            NetworkMode::Host | NetworkMode::Container(_) => {
                return Err(Error::invalid(
                    "container sharing network namespace with another container or host cannot be connected to any other network",
                ));
            }
        }
        endpoint.check()?;
        let mut endpoints = self.places(is_same);
        let network = &endpoint.network;
        match endpoints
            .iter_mut()
            .find(|known| refers_to(known, network, is_same))
        {
            Some(_) if is_running => {
                return Err(Error::forbidden(format!(
                    "endpoint with name {container} already exists in network {network}"
                )));
            }
            Some(known) => *known = endpoint,
            None => endpoints.push(endpoint),
        }
        self.endpoints = endpoints;
        self.has_own_endpoints = true;
        Ok(())
    }

    /// Removes a network for the next start. `container` is its id, for the error.
    pub fn disconnect(
        &mut self,
        container: &str,
        network: &str,
        is_same: IsSameNetwork<'_>,
    ) -> Result<()> {
        if self.network == NetworkMode::Host {
            return Err(Error::invalid(
                "container cannot be disconnected from host network or connected to host network",
            ));
        }
        let mut endpoints = self.places(is_same);
        let count = endpoints.len();
        endpoints.retain(|endpoint| !refers_to(endpoint, network, is_same));
        if endpoints.len() == count {
            return Err(Error::not_found(format!(
                "container {container} is not connected to the network {network}"
            )));
        }
        self.endpoints = endpoints;
        self.has_own_endpoints = true;
        Ok(())
    }

    /// Removes the links with an alias. `container` is the container's name, for the error.
    pub fn unlink(&mut self, container: &str, alias: &str) -> Result<()> {
        let mut is_known = false;
        for endpoint in &mut self.endpoints {
            let count = endpoint.links.len();
            endpoint.links.retain(|(_, own)| own != alias);
            is_known |= endpoint.links.len() < count;
        }
        if is_known {
            Ok(())
        } else {
            // Error text of moby, for which a link is a name of its target.
            Err(Error::not_found(format!(
                "No such container: {container}/{alias}"
            )))
        }
    }
}

fn refers_to(endpoint: &Endpoint, network: &str, is_same: IsSameNetwork<'_>) -> bool {
    let both_default = endpoint.is_default_bridge() && Endpoint::on(network).is_default_bridge();
    both_default || endpoint.network == network || is_same(&endpoint.network, network)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The network `back` has the id `b1`.
    fn is_same(one: &str, other: &str) -> bool {
        let id = |text: &str| {
            if text == "back" {
                "b1".to_owned()
            } else {
                text.to_owned()
            }
        };
        id(one) == id(other)
    }

    fn names(settings: &Settings) -> Vec<String> {
        let endpoints = settings.places(&is_same).into_iter();
        endpoints.map(|endpoint| endpoint.network).collect()
    }

    fn in_network(name: &str, endpoints: &[&str]) -> Settings {
        Settings {
            network: NetworkMode::Named(name.into()),
            endpoints: endpoints.iter().map(|name| Endpoint::on(name)).collect(),
            ..Settings::default()
        }
    }

    #[test]
    fn the_network_of_the_mode_is_joined() {
        assert_eq!(names(&Settings::default()), ["bridge"]);
        assert_eq!(names(&in_network("back", &[])), ["back"]);
        assert_eq!(
            names(&in_network("back", &["front", "b1"])),
            ["front", "b1"]
        );
        assert_eq!(names(&in_network("back", &["front"])), ["back", "front"]);
        let mut default = Settings {
            endpoints: vec![Endpoint::on("default")],
            ..Settings::default()
        };
        assert_eq!(names(&default), ["default"]);
        default.network = NetworkMode::Host;
        assert!(names(&default).is_empty());
    }

    #[test]
    fn changes_apply_to_the_next_start() {
        let mut settings = in_network("back", &[]);
        settings
            .connect("web", Endpoint::on("front"), true, &is_same)
            .unwrap();
        let twice = settings.connect("web", Endpoint::on("b1"), true, &is_same);
        assert_eq!(
            twice.unwrap_err().message,
            "endpoint with name web already exists in network b1"
        );
        let again = Endpoint::on("front");
        settings.connect("web", again, false, &is_same).unwrap();
        settings.disconnect("c1", "b1", &is_same).unwrap();
        assert_eq!(names(&settings), ["front"]);
        settings.disconnect("c1", "front", &is_same).unwrap();
        assert!(
            names(&settings).is_empty(),
            "the mode does not bring it back"
        );
        let gone = settings.disconnect("c1", "front", &is_same).unwrap_err();
        assert!(
            gone.message
                .contains("is not connected to the network front")
        );
    }

    #[test]
    fn links_are_removed_by_their_alias() {
        let mut settings = in_network("back", &[]);
        settings.endpoints = vec![Endpoint {
            links: vec![("db".into(), "sql".into()), ("cache".into(), "db".into())],
            ..Endpoint::on("back")
        }];
        settings.unlink("web", "db").unwrap();
        assert_eq!(settings.endpoints[0].links, [("db".into(), "sql".into())]);
        let gone = settings.unlink("web", "db").unwrap_err();
        assert_eq!(gone.message, "No such container: web/db");
    }

    #[test]
    fn shared_networks_cannot_be_changed() {
        for network in [
            NetworkMode::Host,
            NetworkMode::None,
            NetworkMode::Container("x".into()),
        ] {
            let mut settings = Settings {
                network,
                ..Settings::default()
            };
            let refused = settings.connect("web", Endpoint::on("front"), true, &is_same);
            assert!(refused.unwrap_err().message.starts_with("container "));
        }
    }

    #[test]
    fn the_default_bridge_has_no_names() {
        let alias = Endpoint {
            aliases: vec!["db".into()],
            ..Endpoint::on("default")
        };
        assert!(alias.check().unwrap_err().message.contains("user defined"));
        let many = Endpoint {
            aliases: vec!["x".repeat(63); 10],
            ..Endpoint::on("back")
        };
        let refused = many.check().unwrap_err().message;
        assert!(refused.starts_with("Aliases: 650 bytes"), "{refused}");
    }
}
