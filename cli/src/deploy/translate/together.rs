//! Services that belong together: those that join the namespaces of another, or mount its volumes.

use std::collections::{BTreeMap, BTreeSet};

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

/// How the services of a project refer to each other. It is worked out once, so that no service is compared with
/// all others.
pub(super) struct Relations<'a> {
    services: &'a Value,
    /// Keys of services by their `container_name`.
    containers: BTreeMap<&'a str, &'a str>,
    /// The kinds of namespaces of each service that others join.
    joined: BTreeMap<&'a str, BTreeSet<&'static str>>,
    /// The services that use the network of each one, also through others.
    sidecars: BTreeMap<&'a str, Vec<&'a str>>,
    /// Services whose completion others wait for.
    pub(super) awaited: BTreeSet<&'a str>,
}

impl<'a> Relations<'a> {
    pub(super) fn of(services: &'a Value) -> Self {
        let all = || entries(services).map(|(key, service)| (key.as_str(), service));
        let named = all().filter_map(|(key, it)| Some((it["container_name"].as_str()?, key)));
        let awaited = all()
            .flat_map(|(_, service)| entries(&service["depends_on"]))
            .filter(|(_, it)| it["condition"] == "service_completed_successfully");
        let mut own = Self {
            services,
            containers: named.collect(),
            joined: BTreeMap::new(),
            sidecars: BTreeMap::new(),
            awaited: awaited.map(|(key, _)| key.as_str()).collect(),
        };

        for (key, _) in all() {
            for kind in JOINS {
                if let Some(partner) = own.partner(key, kind) {
                    own.joined.entry(partner).or_default().insert(kind);
                }
            }
            let owner = own.owner_of_network(key);
            if owner != key {
                own.sidecars.entry(owner).or_default().push(key);
            }
        }
        own
    }

    /// Returns the key of the service that `service:KEY` or `container:NAME` means.
    fn meant(&self, text: &str) -> Option<&'a str> {
        match text.split_once(':')? {
            ("service", key) => Some(self.services.as_object()?.get_key_value(key)?.0.as_str()),
            ("container", name) => self.containers.get(name).copied(),
            _ => None,
        }
    }

    /// Returns the service whose namespace of one kind a service joins.
    fn partner(&self, key: &str, kind: &str) -> Option<&'a str> {
        self.meant(self.services[key][kind].as_str()?)
    }

    /// Returns the last one in a chain of partners for the network. The daemon refuses a cycle.
    fn owner_of_network<'k>(&self, key: &'k str) -> &'k str
    where
        'a: 'k,
    {
        let (mut owner, mut seen) = (key, BTreeSet::from([key]));
        while let Some(next) = self.partner(owner, "network_mode") {
            if !seen.insert(next) {
                break;
            }
            owner = next;
        }
        owner
    }

    /// True if a service joins another one, or is joined.
    pub(super) fn is_joined(&self, key: &str) -> bool {
        self.joined.contains_key(key) || JOINS.iter().any(|it| self.partner(key, it).is_some())
    }
}

impl Translation<'_> {
    /// Names the joined services as the swarm does, and gives a service what those that join it need.
    pub(super) fn joins(&self, key: &str, service: &mut Moved) -> Result<(), String> {
        for kind in JOINS {
            let given = service.from[kind].as_str().unwrap_or_default();
            if let Some(other) = self.relations.partner(key, kind) {
                service.from[kind] = format!("service:{}", self.full_name(other)).into();
            } else if given.starts_with("container:") {
                return Err(service.refused(
                    kind,
                    "a task can join only a service of its project; use service:NAME",
                ));
            }
        }
        if service.from["ipc"]
            .as_str()
            .is_none_or(|it| ["", "private"].contains(&it))
            && (self.relations.joined.get(key)).is_some_and(|kinds| kinds.contains("ipc"))
        {
            service.from["ipc"] = "shareable".into();
        }
        self.move_routes(key, service)
    }

    /// Requests for a service without a network of its own go to the one whose network it uses.
    fn move_routes(&self, key: &str, service: &mut Moved) -> Result<(), String> {
        let services = &self.project.model["services"];
        let partner = self.relations.owner_of_network(key);
        let mode = services[partner]["network_mode"].as_str();
        if mode.is_some_and(|it| !["bridge", DEFAULT_NETWORK].contains(&it)) {
            return Ok(());
        }

        let labels = if partner == key {
            let member = |key| Member::new(key, self.full_name(key), &services[key]);
            let sidecars = self.relations.sidecars.get(key).into_iter().flatten();
            let sidecars: Vec<_> = sidecars.copied().map(member).collect::<Result<_, _>>()?;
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
            let donor =
                (self.relations.meant(name)).or(self.relations.meant(&format!("service:{name}")));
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
