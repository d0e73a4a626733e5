//! References of a standalone container to other containers and to networks.
//!
//! Owns: replacing the names that a user gave by ids, with Docker's rules. Pure.
//! Invariant: a reference that has its id never leads to another object of the same name. A link in a
//! user's network is no such reference: it is an alias for a name in that network's DNS.

use super::names::container_id;
use super::{NetworkMode, Settings, Standalone, container};
use crate::error::{Error, Result};
use crate::id::TaskId;
use crate::overlay::NetworkRow;
use std::sync::Arc;

/// Containers in a row that each share the network of the next one. Names can form a cycle.
const MAX_SHARING: usize = 64;

/// Finds a container by its id, its name or the unique beginning of its id.
pub type FindContainer<'a> = &'a dyn Fn(&str) -> Option<Arc<Standalone>>;

/// Returns the container that a reference is bound to; none for a name or the beginning of an id.
pub fn bound(reference: &str) -> Option<TaskId> {
    container(reference).filter(|id| container_id(*id) == reference)
}

/// Finds a container. An id never counts as the name of another one.
fn resolve(reference: &str, find: FindContainer<'_>) -> Option<Arc<Standalone>> {
    find(reference).filter(|found| bound(reference).is_none_or(|id| id == found.id))
}

/// Finds the container that has the interfaces of this one.
fn network_owner(reference: &str, find: FindContainer<'_>) -> Option<Arc<Standalone>> {
    let mut found = resolve(reference, find)?;
    for _ in 0..MAX_SHARING {
        let NetworkMode::Container(other) = &found.settings.network else {
            return Some(found);
        };
        found = resolve(other, find)?;
    }
    None
}

impl Settings {
    /// Returns the targets and aliases of the links on the default bridge.
    pub fn bridge_links(&self) -> impl Iterator<Item = &(String, String)> {
        let on_bridge = self.endpoints.iter().filter(|own| own.is_default_bridge());
        on_bridge.flat_map(|endpoint| &endpoint.links)
    }

    /// Returns true if the settings refer to containers at all.
    pub fn names_containers(&self) -> bool {
        matches!(self.network, NetworkMode::Container(_)) || self.bridge_links().next().is_some()
    }

    /// Binds the references to the containers that exist now. Others stay as they are.
    pub fn bind_containers(&mut self, find: FindContainer<'_>) {
        if let NetworkMode::Container(reference) = &mut self.network
            && let Some(found) = resolve(reference, find)
        {
            *reference = container_id(found.id);
        }
        let on_bridge = self
            .endpoints
            .iter_mut()
            .filter(|own| own.is_default_bridge());
        for (target, _) in on_bridge.flat_map(|endpoint| &mut endpoint.links) {
            if let Some(owner) = network_owner(target, find) {
                *target = container_id(owner.id);
            }
        }
    }

    /// Refuses a link on the default bridge that can never work.
    pub fn check_links(&self, find: FindContainer<'_>) -> Result<()> {
        let mut targets = self
            .bridge_links()
            .filter_map(|(target, _)| resolve(target, find));
        if targets.any(|target| target.settings.network == NetworkMode::Host) {
            // Error text of moby.
            return Err(Error::invalid(
                "conflicting options: host type networking can't be used with links. This would result in undefined behavior",
            ));
        }
        Ok(())
    }

    /// Binds the endpoints to the networks that the container has joined.
    pub fn bind_networks(&mut self, joined: &[Arc<NetworkRow>]) {
        let find = |text: &str| {
            let named = joined.iter().find(|network| network.name == text);
            let found = named.or_else(|| joined.iter().find(|network| network.is_named(text)));
            found.map(|network| network.id)
        };
        let mut endpoints =
            self.places(&|one, other| find(one).is_some_and(|id| find(other) == Some(id)));
        let mut has_changed = false;
        for endpoint in &mut endpoints {
            if endpoint.network_id.is_none() && !endpoint.is_default_bridge() {
                endpoint.network_id = find(&endpoint.network);
                has_changed |= endpoint.network_id.is_some();
            }
        }
        if has_changed {
            self.endpoints = endpoints;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::standalone::Endpoint;

    fn record(number: u8, name: &str, network: NetworkMode) -> Arc<Standalone> {
        Arc::new(Standalone {
            id: TaskId::from_bytes([number; 16]),
            name: name.into(),
            settings: Arc::new(Settings {
                network,
                ..Settings::default()
            }),
            ..Standalone::default()
        })
    }

    fn linked(network: &str, target: &str) -> Settings {
        let endpoint = Endpoint {
            links: vec![(target.into(), "store".into())],
            ..Endpoint::on(network)
        };
        Settings {
            endpoints: vec![endpoint],
            ..Settings::default()
        }
    }

    /// Binds the settings, and returns the target of their link.
    fn bind(settings: &mut Settings, all: &[Arc<Standalone>]) -> String {
        settings.bind_containers(&|text| {
            let is_meant = |it: &&Arc<Standalone>| it.name == text || container_id(it.id) == text;
            all.iter().find(is_meant).cloned()
        });
        settings.endpoints[0].links[0].0.clone()
    }

    #[test]
    fn a_link_stays_with_its_container() {
        let first = record(1, "db", NetworkMode::Bridge);
        let id = container_id(first.id);
        let mut settings = linked("bridge", "db");
        assert_eq!(bind(&mut settings, &[first]), id);
        let strangers = ["db", &id].map(|name| record(2, name, NetworkMode::Bridge));
        assert_eq!(bind(&mut settings, &strangers), id);
        assert_eq!(bind(&mut linked("back", "db"), &strangers), "db");
    }

    #[test]
    fn a_link_leads_to_the_owner_of_a_shared_network() {
        let sharing = |other: &str| NetworkMode::Container(other.into());
        let all = [
            record(1, "tunnel", NetworkMode::Bridge),
            record(2, "pages", sharing("tunnel")),
            record(3, "cycle", sharing("cycle")),
        ];
        assert_eq!(
            bind(&mut linked("bridge", "pages"), &all),
            container_id(all[0].id)
        );
        assert_eq!(bind(&mut linked("bridge", "cycle"), &all), "cycle");
    }
}
