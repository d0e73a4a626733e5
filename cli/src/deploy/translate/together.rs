//! Services that belong together: those that join the namespaces of another, or mount its volumes.

use std::collections::BTreeSet;

use serde_json::Value;
use wsw_api::labels::Labels;

use super::{
    Moved, Translation,
    routes::{self, Member},
};
use crate::compose::{
    convert::DEFAULT_NETWORK,
    project::{entries, items, take, texts},
};

/// Keys that can name a service to join.
pub(super) const JOINS: [&str; 4] = ["network_mode", "pid", "ipc", "uts"];

/// Returns the key of the service that `service:KEY` or `container:NAME` means.
fn meant<'a>(services: &'a Value, text: &str) -> Option<&'a str> {
    let is_meant = |(key, service): &(&String, &Value)| match text.split_once(':') {
        Some(("service", name)) => name == *key,
        Some(("container", name)) => service["container_name"] == name,
        _ => false,
    };
    entries(services).find(is_meant).map(|it| it.0.as_str())
}

/// Returns the service whose namespace of one kind a service joins.
fn partner<'a>(services: &'a Value, key: &str, kind: &str) -> Option<&'a str> {
    meant(services, services[key][kind].as_str()?)
}

/// Returns the last one in a chain of such partners. The daemon refuses a cycle.
fn owner<'a>(services: &'a Value, key: &'a str, kind: &str) -> &'a str {
    let chain = std::iter::successors(Some(key), |it| partner(services, it, kind));
    let most = entries(services).count();
    chain.take(most).last().unwrap_or(key)
}

impl Translation<'_> {
    /// True if a service joins another one, or is joined.
    pub(super) fn is_joined(&self, key: &str) -> bool {
        let services = &self.project.model["services"];
        let pairs = entries(services).flat_map(|(own, _)| {
            JOINS.map(|kind| partner(services, own, kind).map(|other| [own.as_str(), other]))
        });
        pairs.flatten().any(|pair| pair.contains(&key))
    }

    /// Names the joined services as the swarm does, and gives a service what those that join it need.
    pub(super) fn joins(&self, key: &str, service: &mut Moved) -> Result<(), String> {
        let services = &self.project.model["services"];
        for kind in JOINS {
            let given = service.from[kind].as_str().unwrap_or_default();
            if let Some(other) = partner(services, key, kind) {
                service.from[kind] = format!("service:{}", self.full_name(other)).into();
            } else if given.starts_with("container:") {
                return Err(service.refused(
                    kind,
                    "a task can join only a service of its project; use service:NAME",
                ));
            }
        }
        let others = || entries(services).filter(|it| it.0 != key);
        if service.from["ipc"]
            .as_str()
            .is_none_or(|it| ["", "private"].contains(&it))
            && others().any(|(other, _)| partner(services, other, "ipc") == Some(key))
        {
            service.from["ipc"] = "shareable".into();
        }
        self.move_routes(key, service)
    }

    /// Requests for a service without a network of its own go to the one whose network it uses.
    fn move_routes(&self, key: &str, service: &mut Moved) -> Result<(), String> {
        let services = &self.project.model["services"];
        let partner = owner(services, key, "network_mode");
        let mode = services[partner]["network_mode"].as_str();
        if mode.is_some_and(|it| !["bridge", DEFAULT_NETWORK].contains(&it)) {
            return Ok(());
        }

        let labels = if partner == key {
            let member = |key| Member::new(key, self.full_name(key), &services[key]);
            let others = entries(services)
                .map(|it| it.0.as_str())
                .filter(|it| *it != key);
            let sidecars = others.filter(|it| owner(services, it, "network_mode") == key);
            let sidecars: Vec<_> = sidecars.map(member).collect::<Result<_, _>>()?;
            routes::combine(&member(key)?, &sidecars)?
        } else {
            Some(Labels::new())
        };
        let Some(labels) = labels else {
            return Ok(());
        };

        for path in ["/labels", "/deploy/labels"] {
            if let Some(own) = service
                .from
                .pointer_mut(path)
                .and_then(Value::as_object_mut)
            {
                own.retain(|name, _| !routes::is_routing(name));
            }
        }
        for (name, value) in labels {
            service.from["labels"][name] = value.into();
        }
        Ok(())
    }

    /// Adds the mounts of `volumes_from`. Returns the services whose anonymous volumes the daemon adds.
    pub(super) fn volumes_from(
        &self,
        key: &str,
        service: &mut Moved,
    ) -> Result<Vec<String>, String> {
        let services = &self.project.model["services"];
        let mut mounts: Vec<Value> = items(&service.from["volumes"]).cloned().collect();
        let given = take(&mut service.from, "volumes_from");
        let mut next: Vec<(&str, bool)> = texts(&given).map(|it| (it, false)).collect();
        let (mut seen, mut donors) = (BTreeSet::from([key]), Vec::new());
        // Of two mounts with one target, the service's own counts, and then the last.
        while let Some((text, is_inside_read_only)) = next.pop() {
            let name = text.trim_end_matches(":ro").trim_end_matches(":rw");
            let read_only = is_inside_read_only || text.ends_with(":ro");
            let donor = meant(services, name).or(meant(services, &format!("service:{name}")));
            let why = || {
                format!("{name} is no service of this project; name its volumes as external ones")
            };
            let donor = donor.ok_or_else(|| service.refused("volumes_from", &why()))?;
            if !seen.insert(donor) {
                continue;
            }
            donors.push(self.full_name(donor) + if read_only { ":ro" } else { "" });
            next.extend(texts(&services[donor]["volumes_from"]).map(|it| (it, read_only)));
            for mount in items(&services[donor]["volumes"]).filter(|it| it["source"].is_string()) {
                if !mounts.iter().any(|own| own["target"] == mount["target"]) {
                    let mut mount = mount.clone();
                    mount["read_only"] = (read_only || mount["read_only"] == true).into();
                    mounts.push(mount);
                }
            }
        }
        service.from["volumes"] = mounts.into();
        Ok(donors)
    }
}
