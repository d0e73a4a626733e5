//! The `wsw.*` container labels: settings that Docker's API has no field for.
//!
//! Owns: names, parsing, defaults. An unknown label with the prefix `wsw.` is refused by name.

use crate::automation;
use crate::error::{Error, Result};
use crate::mount::volume_name;
use crate::outbound::Outbound;
use crate::shim;
use std::collections::BTreeMap;

/// Prefix of the labels of volumes.
pub(crate) const VOLUME_PREFIX: &str = "wsw.volume.";
/// Label of a service or node: `off`, or the time after which its problems are alerts.
pub const ALERT: &str = "wsw.alert";
pub const ALLOW_OUTBOUND: &str = "wsw.wasm.allow-outbound";
pub const LOOPBACK: &str = "wsw.wasm.loopback";
pub const MAX_INSTANCES: &str = "wsw.wasm.max-instances";
pub const QUEUE: &str = "wsw.wasm.queue";
pub const REQUEST_TIMEOUT: &str = "wsw.wasm.request-timeout";
pub const REUSE: &str = "wsw.wasm.reuse";
pub const KEYVALUE: &str = shim::KEYVALUE;
pub const SQLITE: &str = shim::SQLITE;
pub const BLOBSTORE: &str = shim::BLOBSTORE;
pub const TRUSTED_PROXIES: &str = shim::TRUSTED_PROXIES;
pub const GROUP: &str = "wsw.wasm.group";
pub const RUNTIME: &str = "wsw.runtime";
pub const PROXY_PROTOCOL: &str = "wsw.ingress.proxy-protocol";

/// Labels that name a volume for the data of an interface. The shim's annotations have the same names.
const STORES: [&str; 3] = [KEYVALUE, SQLITE, BLOBSTORE];
/// Beginning of a value of [`KEYVALUE`] that names a store of the swarm instead.
const SWARM_PREFIX: &str = "swarm:";

/// Size limit of a runtime's name or path: it is part of error messages.
const MAX_RUNTIME: usize = 255;

/// Tasks that share a shim process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Group {
    /// Any tasks of the node.
    #[default]
    Shared,
    /// Tasks of one service.
    Service,
    /// One task.
    Own,
}

/// Settings from the labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WasmLabels {
    pub max_instances: u32,
    pub queue: u32,
    pub request_timeout_ns: u64,
    /// Requests that an instance serves before it is replaced; none for the default of its WASI
    /// version.
    pub reuse: Option<u32>,
    /// Clients whose `X-Forwarded-*` headers the guest gets.
    pub trusted_proxies: shim::Ranges,
    pub group: Group,
    /// Addresses that its tasks may reach.
    pub outbound: Outbound,
    /// Its guests may listen on any TCP port, for their own connections.
    pub loopback: bool,
    /// Shim that the user requested; none to choose one by the image.
    pub runtime: Option<String>,
    /// Each connection to a socket server begins with a PROXY header, version 2.
    pub proxy_protocol: bool,
}

impl Default for WasmLabels {
    fn default() -> Self {
        Self {
            max_instances: shim::DEFAULT_MAX_INSTANCES,
            queue: shim::DEFAULT_QUEUE,
            request_timeout_ns: shim::DEFAULT_REQUEST_TIMEOUT,
            reuse: None,
            trusted_proxies: shim::Ranges::default(),
            group: Group::Shared,
            outbound: Outbound::default(),
            loopback: false,
            runtime: None,
            proxy_protocol: false,
        }
    }
}

/// Parses all `wsw.*` labels; other labels belong to the user.
pub fn parse(labels: &BTreeMap<String, String>) -> Result<WasmLabels> {
    let mut out = WasmLabels::default();
    for (name, value) in labels.iter().filter(|(name, _)| name.starts_with("wsw.")) {
        match name.as_str() {
            MAX_INSTANCES => out.max_instances = number(name, value, 1, 10_000)?,
            QUEUE => out.queue = number(name, value, 0, 100_000)?,
            REQUEST_TIMEOUT => out.request_timeout_ns = duration(name, value)?,
            REUSE => out.reuse = Some(number(name, value, 1, 100_000)?),
            KEYVALUE | SQLITE | BLOBSTORE => {
                let store = swarm_store(labels).filter(|_| name == KEYVALUE);
                volume_name(store.unwrap_or(value))
                    .map_err(|why| Error::invalid(format!("label {name}: {why}")))?;
            }
            TRUSTED_PROXIES => {
                let ranges = shim::Ranges::parse(value).filter(|ranges| !ranges.is_empty());
                let want = "addresses or networks, such as 10.0.0.0/8,192.0.2.7";
                out.trusted_proxies = ranges.ok_or_else(|| bad(name, value, want))?;
            }
            GROUP => {
                out.group = match value.as_str() {
                    "shared" => Group::Shared,
                    "service" => Group::Service,
                    "own" => Group::Own,
                    _ => return Err(bad(name, value, "shared, service or own")),
                }
            }
            ALLOW_OUTBOUND => {
                out.outbound = Outbound::parse(value)
                    .map_err(|why| Error::invalid(format!("label {name}: {why}")))?
            }
            LOOPBACK => {
                out.loopback = value
                    .parse()
                    .map_err(|_| bad(name, value, "true or false"))?
            }
            RUNTIME => out.runtime = Some(runtime(name, value)?),
            PROXY_PROTOCOL => {
                out.proxy_protocol = match value.as_str() {
                    "v2" => true,
                    _ => return Err(bad(name, value, "v2, or remove the label")),
                }
            }
            _ if crate::host_labels::is_known(name) => {}
            _ if is_of_service(name) => {
                return Err(Error::invalid(format!(
                    "label {name}: set it on the service (--label, deploy.labels), not on its containers"
                )));
            }
            _ => {
                return Err(Error::invalid(format!(
                    "label {name}: unknown label of the reserved prefix \"wsw.\"; remove it or correct its name"
                )));
            }
        }
    }
    Ok(out)
}

/// True for the labels that wsw reads from a service, and not from its containers.
pub fn is_of_service(name: &str) -> bool {
    automation::LABELS.contains(&name)
        || [crate::offline::OFFLINE, crate::offline::OFFLINE_SECRETS].contains(&name)
        || name == ALERT
        || name.starts_with(VOLUME_PREFIX)
        || name.starts_with(crate::gateway::labels::PREFIX)
        || crate::service_labels::is_known(name)
}

/// Name of the swarm's key-value store that a task uses.
pub fn swarm_store(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.get(KEYVALUE)?.strip_prefix(SWARM_PREFIX)
}

/// Labels that name a volume for the data of an interface, each with its volume.
pub fn volumes(labels: &BTreeMap<String, String>) -> impl Iterator<Item = (&'static str, &str)> {
    let named = STORES.into_iter();
    let named = named.filter_map(|label| Some((label, labels.get(label)?.as_str())));
    named.filter(|(_, volume)| !volume.starts_with(SWARM_PREFIX))
}

fn bad(name: &str, value: &str, want: &str) -> Error {
    Error::invalid(format!("label {name}: {value:?} is not valid; use {want}"))
}

/// Checks a shim's name, such as `io.containerd.runc.v2`, or the absolute path of its binary. The
/// node checks later if it has it.
fn runtime(name: &str, value: &str) -> Result<String> {
    let plain = |text: &str| {
        text.bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'))
    };
    let is_name = plain(value)
        && value
            .bytes()
            .next()
            .is_some_and(|b| b.is_ascii_alphanumeric());
    let is_path = value.len() > 1
        && value.starts_with('/')
        && !value.ends_with('/')
        && !value.chars().any(char::is_control);
    if value.len() > MAX_RUNTIME || !(is_name || is_path) {
        return Err(bad(
            name,
            value,
            "a shim's name such as io.wsw.wasm.v1, or the absolute path of its program",
        ));
    }
    Ok(value.to_owned())
}

fn number(name: &str, value: &str, low: u32, high: u32) -> Result<u32> {
    let parsed = value
        .parse::<u32>()
        .ok()
        .filter(|n| (low..=high).contains(n));
    parsed.ok_or_else(|| bad(name, value, &format!("a number from {low} to {high}")))
}

pub(crate) fn duration(name: &str, value: &str) -> Result<u64> {
    let nanos = crate::values::duration(value).filter(|nanos| *nanos > 0);
    nanos.ok_or_else(|| bad(name, value, "a duration such as 500ms, 30s, 2m"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: &str, value: &str) -> Result<WasmLabels> {
        parse(&BTreeMap::from([(name.to_owned(), value.to_owned())]))
    }

    #[test]
    fn parses_own_labels_and_ignores_others() {
        assert_eq!(one("com.example", "x").unwrap(), WasmLabels::default());
        assert_eq!(
            one(REQUEST_TIMEOUT, "500ms").unwrap().request_timeout_ns,
            500_000_000
        );
        assert_eq!(one(GROUP, "own").unwrap().group, Group::Own);
        assert_eq!(one(MAX_INSTANCES, "7").unwrap().max_instances, 7);
        assert_eq!(one(REUSE, "7").unwrap().reuse, Some(7));
    }

    #[test]
    fn tells_volumes_from_stores_of_the_swarm() {
        let labels = [(KEYVALUE, "swarm:shop"), (SQLITE, "orders")];
        let labels = labels
            .map(|(name, value)| (name.into(), value.into()))
            .into();
        assert_eq!(swarm_store(&labels), Some("shop"));
        assert_eq!(volumes(&labels).collect::<Vec<_>>(), [(SQLITE, "orders")]);
        assert!(parse(&labels).is_ok());
        for (name, value) in [
            (KEYVALUE, "swarm:"),
            (SQLITE, "swarm:shop"),
            (BLOBSTORE, "../x"),
            (TRUSTED_PROXIES, "proxy"),
        ] {
            assert!(one(name, value).unwrap_err().to_string().contains(name));
        }
    }

    #[test]
    fn parses_network_and_runtime_labels() {
        assert_eq!(
            one(ALLOW_OUTBOUND, "a.example:443")
                .unwrap()
                .outbound
                .to_string(),
            "a.example:443"
        );
        assert!(one(ALLOW_OUTBOUND, "").unwrap().outbound.is_empty());
        assert_eq!(
            one(RUNTIME, "io.containerd.runc.v2")
                .unwrap()
                .runtime
                .as_deref(),
            Some("io.containerd.runc.v2")
        );
        assert_eq!(
            one(RUNTIME, "/opt/shim/my shim")
                .unwrap()
                .runtime
                .as_deref(),
            Some("/opt/shim/my shim")
        );
        assert!(
            one(PROXY_PROTOCOL, "v2").unwrap().proxy_protocol
                && !WasmLabels::default().proxy_protocol
        );
    }

    #[test]
    fn errors_name_the_label_and_valid_values() {
        let long = "x".repeat(MAX_RUNTIME + 1);
        for (name, value, wanted) in [
            (MAX_INSTANCES, "0", "1 to 10000"),
            (MAX_INSTANCES, "10001", "1 to 10000"),
            (MAX_INSTANCES, "", "1 to 10000"),
            (QUEUE, "-1", "0 to 100000"),
            (QUEUE, "many", "0 to 100000"),
            (REQUEST_TIMEOUT, "5", "duration"),
            (REQUEST_TIMEOUT, "0s", "duration"),
            (REQUEST_TIMEOUT, "-1s", "duration"),
            (REQUEST_TIMEOUT, "99999999999999h", "duration"),
            (REUSE, "0", "1 to 100000"),
            (REUSE, "100001", "1 to 100000"),
            (KEYVALUE, "", "invalid characters"),
            (KEYVALUE, "../data", "invalid characters"),
            (GROUP, "all", "shared, service or own"),
            (GROUP, "", "shared, service or own"),
            (ALLOW_OUTBOUND, "http://a.example", "*.domain"),
            (ALLOW_OUTBOUND, "a.example:99999", "1 to 65535"),
            (ALLOW_OUTBOUND, "10.0.0.1/8", "10.0.0.0/8"),
            (RUNTIME, "", "a shim's name"),
            (RUNTIME, "../shim", "a shim's name"),
            (RUNTIME, "/", "a shim's name"),
            (RUNTIME, &long, "a shim's name"),
            (PROXY_PROTOCOL, "v1", "v2"),
            (PROXY_PROTOCOL, "", "v2"),
            ("wsw.cron", "@daily", "set it on the service"),
            ("wsw.nope", "1", "remove it"),
            ("wsw.wasm.", "1", "remove it"),
        ] {
            let error = one(name, value).unwrap_err();
            assert!(
                error.message.contains(name) && error.message.contains(wanted),
                "{name}={value}: {error}"
            );
            assert_eq!(error.class, crate::Class::InvalidArgument, "{name}={value}");
        }
    }
}
