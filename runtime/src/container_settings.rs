//! Settings of containers from the daemon's flags.
//!
//! Owns: their defaults, and `--add-runtime`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use wsw_api::confine::Ulimit;
use wsw_api::shim::{CONTAINER_RUNTIME, RUNTIME_NAME};
use wsw_api::{Error, Result, labels};
use wsw_container_net::Pool;

/// Short name of [`CONTAINER_RUNTIME`].
pub(crate) const RUNC: &str = "runc";

/// Settings of containers whose service does not specify them.
#[derive(Debug, Clone, Default)]
pub struct ContainerDefaults {
    /// Resource limits of processes (`ulimit`).
    pub ulimits: Vec<Ulimit>,
    /// Address ranges for the containers' network; empty for the usual private ranges.
    pub pools: Vec<Pool>,
    pub network: wsw_api::network::NetworkDefaults,
    /// Address that `host-gateway` stands for; none for the node's address in the containers'
    /// network.
    pub host_gateway: Option<IpAddr>,
    /// The kernel forwards published ports; none if no flag says so, and it does.
    pub dnat: Option<bool>,
    /// Log driver, namespaces and devices.
    pub node: wsw_api::defaults::NodeDefaults,
}

/// Parses `NAME=PATH` of `--add-runtime`, with dockerd's error texts.
pub fn added_runtimes(given: &[String]) -> Result<BTreeMap<String, PathBuf>> {
    let mut added = BTreeMap::new();
    for text in given {
        let wrong = |why: String| Error::invalid(format!("--add-runtime: {why}"));
        let (name, path) = text
            .split_once('=')
            .map(|(name, path)| (name.trim(), path.trim()))
            .unwrap_or_default();
        if name.is_empty() || !path.starts_with('/') {
            return Err(wrong(format!(
                "invalid runtime argument: {text}; use NAME=PATH, the path of a containerd shim"
            )));
        }
        if [RUNC, CONTAINER_RUNTIME, RUNTIME_NAME].contains(&name) {
            return Err(wrong(format!("runtime name '{name}' is reserved")));
        }
        labels::parse(&BTreeMap::from([(
            labels::RUNTIME.to_owned(),
            name.to_owned(),
        )]))
        .map_err(|error| wrong(error.message))?;
        if added.insert(name.to_owned(), PathBuf::from(path)).is_some() {
            return Err(wrong(format!("runtime '{name}' was already defined")));
        }
    }
    Ok(added)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn additional_runtimes_need_unique_names() {
        let added = |given: &[&str]| {
            added_runtimes(
                &given
                    .iter()
                    .map(|text| (*text).to_owned())
                    .collect::<Vec<_>>(),
            )
            .map_err(|error| error.message)
        };
        assert_eq!(
            added(&["kata=/opt/kata"]).unwrap(),
            BTreeMap::from([("kata".into(), "/opt/kata".into())])
        );
        for (given, expected) in [
            (
                &["kata"][..],
                "invalid runtime argument: kata; use NAME=PATH",
            ),
            (&["=/x"], "invalid runtime argument"),
            (&["a=x"], "invalid runtime argument"),
            (&["runc=/x"], "runtime name 'runc' is reserved"),
            (&["a=/x", "a=/y"], "runtime 'a' was already defined"),
            (&["a b=/x"], "a shim's name"),
        ] {
            let message = added(given).unwrap_err();
            assert!(message.contains(expected), "{given:?}: {message}");
        }
    }
}
