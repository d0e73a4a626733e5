//! Converts a stack's configuration to requests of the Engine API: service specs, networks, secrets
//! and configs, with the fields that docker sends.

mod mounts;
mod payloads;
mod service;

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde_json::Value;
use wsw_api::labels::NETWORK_MODE;
use wsw_engine_types::{
    Map,
    network::{Ipam, NetworkCreate, Pool},
};

pub use payloads::payloads;
pub use service::{References, spec};

use crate::request::{read, set};

/// Label of every object that belongs to a stack: the stack's name.
pub const NAMESPACE: &str = "com.docker.stack.namespace";
/// Label of a service: its image as the stack file names it, without a digest.
pub const IMAGE: &str = "com.docker.stack.image";
pub const DEFAULT_NETWORK: &str = "default";
/// Value of `network_mode` that a stack supports, and the name of the network that it means.
pub const HOST_MODE: &str = "host";
/// Key of the canonical form that no file has: the security option of this name.
pub const NO_NEW_PRIVILEGES: &str = "no-new-privileges";

/// Name of a stack, the prefix of its objects' names.
#[derive(Clone, Copy)]
pub struct Namespace<'a>(pub &'a str);

impl Namespace<'_> {
    pub fn scope(self, name: &str) -> String {
        format!("{}_{name}", self.0)
    }

    /// Removes the stack's prefix from a name.
    pub fn descope(self, name: &str) -> &str {
        name.strip_prefix(self.0)
            .and_then(|rest| rest.strip_prefix('_'))
            .unwrap_or(name)
    }

    /// Adds the stack's label to labels in canonical form, whose values are texts.
    fn labels(self, labels: &Value) -> Map {
        let labels = labels.as_object().into_iter().flatten();
        let mut map: Map = labels
            .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
            .collect();
        map.insert(NAMESPACE.into(), self.0.into());
        map
    }

    /// Returns the name of an object: its own, else its key with the stack's prefix.
    pub fn object(self, key: &str, object: &Value) -> String {
        object["name"]
            .as_str()
            .map_or_else(|| self.scope(key), str::to_owned)
    }
}

/// Reads a field of the canonical form; `None` when it is absent or has the zero value.
fn field<T>(value: &Value) -> Result<Option<T>, String>
where
    T: DeserializeOwned + Default + PartialEq,
{
    let value: Option<T> = read(value).map_err(|error| error.to_string())?;
    Ok(value.and_then(set))
}

/// Collects the networks that the services use: those to create, by name, and the names of external
/// ones.
pub fn networks(
    namespace: Namespace<'_>,
    config: &Value,
) -> Result<(BTreeMap<String, NetworkCreate>, Vec<String>), String> {
    let used: BTreeSet<&str> = config["services"]
        .as_object()
        .into_iter()
        .flatten()
        .flat_map(|(_, service)| attached(service))
        .collect();
    let (mut made, mut external) = (BTreeMap::new(), Vec::new());
    for key in used {
        let network = &config["networks"][key];
        if network["external"] == Value::Bool(true) {
            external.push(network["name"].as_str().unwrap_or(key).to_owned());
            continue;
        }
        let body = NetworkCreate {
            labels: Some(namespace.labels(&network["labels"])),
            driver: field(&network["driver"])?,
            options: field(&network["driver_opts"])?,
            internal: field(&network["internal"])?,
            attachable: field(&network["attachable"])?,
            ipv6: field(&network["enable_ipv6"])?,
            ipam: ipam(&network["ipam"]),
            ..Default::default()
        };
        made.insert(namespace.object(key, network), body);
    }
    Ok((made, external))
}

fn ipam(ipam: &Value) -> Option<Ipam> {
    if !ipam.is_object() {
        return None;
    }
    let pools = ipam["config"].as_array().into_iter().flatten();
    let pools = pools.map(|pool| Pool {
        subnet: pool["subnet"].as_str().map(str::to_owned),
        range: pool["ip_range"].as_str().map(str::to_owned),
        gateway: pool["gateway"].as_str().map(str::to_owned),
        ..Default::default()
    });
    Some(Ipam {
        driver: Some(ipam["driver"].as_str().unwrap_or_default().to_owned()),
        config: Some(pools.collect()),
        options: None,
    })
}

/// Returns the keys of a service's networks; none if it shares the network of its nodes or of another
/// service, or has none.
fn attached(service: &Value) -> Vec<&str> {
    if service["network_mode"] == HOST_MODE || service["labels"][NETWORK_MODE].is_string() {
        return Vec::new();
    }
    match service["networks"].as_object() {
        Some(networks) if !networks.is_empty() => networks.keys().map(String::as_str).collect(),
        _ => vec![DEFAULT_NETWORK],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn attachments(service: &Value, config: &Value) -> Result<Value, String> {
        let (spec, _) = spec(Namespace("s"), "web", service, config)?;
        let spec = crate::request::body(&spec);
        Ok(spec["TaskTemplate"]["Networks"].clone())
    }

    #[test]
    fn host_mode_attaches_to_the_nodes_network() {
        let service = json!({"image": "app", "network_mode": "host"});
        let config = json!({"services": {"web": service}});
        assert_eq!(
            attachments(&service, &config),
            Ok(json!([{"Target": "host"}]))
        );
        assert_eq!(
            networks(Namespace("s"), &config),
            Ok((BTreeMap::new(), Vec::new()))
        );
        let both = json!({"image": "app", "network_mode": "host", "networks": {"a": null}});
        let error = attachments(&both, &config).unwrap_err();
        assert!(error.contains("mutually exclusive"), "{error}");
    }

    #[test]
    fn external_host_network_has_no_aliases() {
        let service = json!({"image": "app", "networks": {"outside": null}});
        let config = json!({
            "services": {"web": service},
            "networks": {"outside": {"external": true, "name": "host"}}
        });
        assert_eq!(
            attachments(&service, &config),
            Ok(json!([{"Target": "host"}]))
        );
        assert_eq!(
            networks(Namespace("s"), &config),
            Ok((BTreeMap::new(), vec!["host".to_owned()]))
        );
    }
}
