//! Comparison of what an application asks for with what its service provides.

use super::{Application, variables};
use crate::labels::{ALLOW_OUTBOUND, KEYVALUE, SQLITE};
use crate::spec::ContainerSpec;
use std::collections::BTreeSet;

impl Application {
    /// Refuses a task that lacks a required variable.
    pub fn check_variables(&self, container: &ContainerSpec) -> Result<(), String> {
        let is_set = |name: &str| {
            let setting = format!("{}=", variables::environment_name(name));
            let mut targets = container.payloads.iter().map(|own| &own.file.target);
            container.env.iter().any(|own| own.starts_with(&setting))
                || targets.any(|target| variables::is_set_by(name, target))
        };
        let mut all = self.variables.iter();
        match all.find(|(name, default)| default.is_none() && !is_set(name)) {
            Some((name, _)) => Err(format!(
                "the application requires the variable {name}: set {}, or add a secret or config whose file has that name",
                variables::environment_name(name)
            )),
            None => Ok(()),
        }
    }

    /// Names the labels that would allow what the manifest asks for.
    pub fn missing_labels(&self, container: &ContainerSpec) -> Vec<String> {
        let components = || self.components.iter();
        let hosts = components().flat_map(|own| &own.hosts);
        let hosts: BTreeSet<String> = hosts.filter_map(|url| outbound_rule(url)).collect();
        let has_store = components().any(|own| !own.stores.is_empty());
        let has_database = components().any(|own| !own.databases.is_empty());
        let wishes = [
            (
                has_store,
                "a key-value store",
                KEYVALUE,
                "swarm:NAME".into(),
            ),
            (has_database, "a SQLite database", SQLITE, "VOLUME".into()),
            (
                !hosts.is_empty(),
                "outbound connections",
                ALLOW_OUTBOUND,
                Vec::from_iter(hosts).join(","),
            ),
        ];
        let missing = (wishes.into_iter()).filter(|(is_wanted, _, label, _)| {
            *is_wanted && !container.labels.contains_key(*label)
        });
        let warn = |(_, what, label, value)| {
            format!(
                "the application asks for {what}; to allow that, set the container label {label}={value}"
            )
        };
        missing.map(warn).collect()
    }
}

/// Translates `SCHEME://HOST[:PORT]` to an entry of the allow list; none for the application itself.
fn outbound_rule(url: &str) -> Option<String> {
    let Some((scheme, authority)) = url.split_once("://").filter(|_| !url.contains("{{")) else {
        return Some("HOST:PORT".to_owned());
    };
    let authority = authority.trim_end_matches('/');
    let (host, port) = authority.rsplit_once(':').unwrap_or(match scheme {
        "http" => (authority, "80"),
        "https" => (authority, "443"),
        "postgres" => (authority, "5432"),
        "redis" => (authority, "6379"),
        _ => (authority, "*"),
    });
    if ["self", "self.alt"].contains(&host) || host.ends_with(".spin.internal") {
        return None;
    }
    Some(match port.parse::<u16>() {
        Ok(port) if host != "*" => format!("{host}:{port}"),
        _ => host.to_owned(),
    })
}
