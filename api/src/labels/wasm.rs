//! The labels that any task or standalone container can have. Most are for WebAssembly.
//!
//! Owns: the refusal of unknown `wsw.*` labels of containers.

use super::{
    ALLOW_OUTBOUND, BLOBSTORE, GROUP, Group, KEYVALUE, LOOPBACK, Labels, MAX_INSTANCES, PREFIX,
    PROXY_PROTOCOL, QUEUE, REQUEST_TIMEOUT, REUSE, RUNTIME, SQLITE, TRUSTED_PROXIES,
};
use super::{check_value, group, is_of_service, is_on, number, read, refused};
use crate::error::Result;
use crate::mount::volume_name;
use crate::outbound::Outbound;
use crate::{shim, values};

/// Labels that name a volume for the data of an interface. The shim's annotations have the same names.
const STORES: [&str; 3] = [KEYVALUE, SQLITE, BLOBSTORE];
/// Beginning of a value of [`KEYVALUE`] that names a store of the swarm instead.
const SWARM_PREFIX: &str = "swarm:";

/// Size limit of a runtime's name or path: it is part of error messages.
const MAX_RUNTIME: usize = 255;

/// Tasks that share a shim process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ShimGroup {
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
    pub group: ShimGroup,
    /// Addresses that its tasks may reach.
    pub outbound: Outbound,
    /// Its guests may listen on any TCP port, for their own connections.
    pub loopback: bool,
    /// Shim that the user requested; none to choose one by the image.
    pub runtime: Option<String>,
    /// Each connection to a socket server begins with a PROXY header, version 2.
    pub proxy_protocol: bool,
}

/// Checks the names of a container's `wsw.*` labels, and parses those of [`Group::Wasm`].
pub fn parse(labels: &Labels) -> Result<WasmLabels> {
    for (name, value) in labels.iter().filter(|(name, _)| name.starts_with(PREFIX)) {
        match group(name) {
            Some(Group::Wasm) => check_value(name, value)?,
            Some(Group::Host | Group::Task) => {}
            _ if is_of_service(name) => {
                let why = "set it on the service (--label, deploy.labels), not on its containers";
                return Err(refused(name, why));
            }
            _ => {
                let why =
                    "unknown label of the reserved prefix \"wsw.\"; remove it or correct its name";
                return Err(refused(name, why));
            }
        }
    }
    let get = |name: &str| labels.get(name).map(String::as_str);
    for name in STORES {
        let store = swarm_store(labels).filter(|_| name == KEYVALUE);
        let checked = store.or(get(name)).map(volume_name).transpose();
        checked.map_err(|why| refused(name, why))?;
    }
    let outbound = get(ALLOW_OUTBOUND).map(Outbound::parse).transpose();
    let timeout = read(labels, REQUEST_TIMEOUT, values::duration)?;
    Ok(WasmLabels {
        max_instances: number(labels, MAX_INSTANCES).unwrap_or(shim::DEFAULT_MAX_INSTANCES),
        queue: number(labels, QUEUE).unwrap_or(shim::DEFAULT_QUEUE),
        request_timeout_ns: timeout.unwrap_or(shim::DEFAULT_REQUEST_TIMEOUT),
        reuse: number(labels, REUSE),
        trusted_proxies: read(labels, TRUSTED_PROXIES, shim::Ranges::parse)?.unwrap_or_default(),
        group: match get(GROUP) {
            Some("service") => ShimGroup::Service,
            Some("own") => ShimGroup::Own,
            _ => ShimGroup::Shared,
        },
        outbound: outbound
            .map_err(|why| refused(ALLOW_OUTBOUND, why))?
            .unwrap_or_default(),
        loopback: is_on(labels, LOOPBACK),
        runtime: read(labels, RUNTIME, runtime)?,
        proxy_protocol: labels.contains_key(PROXY_PROTOCOL),
    })
}

/// Name of the swarm's key-value store that a task uses.
pub fn swarm_store(labels: &Labels) -> Option<&str> {
    labels.get(KEYVALUE)?.strip_prefix(SWARM_PREFIX)
}

/// Labels that name a volume for the data of an interface, each with its volume.
pub fn volumes(labels: &Labels) -> impl Iterator<Item = (&'static str, &str)> {
    let named = STORES.into_iter();
    let named = named.filter_map(|label| Some((label, labels.get(label)?.as_str())));
    named.filter(|(_, volume)| !volume.starts_with(SWARM_PREFIX))
}

/// Checks a shim's name, such as `io.containerd.runc.v2`, or the absolute path of its binary. The
/// node checks later if it has it.
fn runtime(value: &str) -> Option<String> {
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
    (value.len() <= MAX_RUNTIME && (is_name || is_path)).then(|| value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: &str, value: &str) -> Result<WasmLabels> {
        parse(&Labels::from([(name.to_owned(), value.to_owned())]))
    }

    #[test]
    fn parses_own_labels_and_ignores_others() {
        let plain = one("com.example", "x").unwrap();
        for name in [MAX_INSTANCES, QUEUE, REQUEST_TIMEOUT, GROUP] {
            let documented = crate::labels::find(name).unwrap().default;
            assert_eq!(one(name, documented).unwrap(), plain, "{name}");
        }
        assert_eq!(
            one(REQUEST_TIMEOUT, "500ms").unwrap().request_timeout_ns,
            500_000_000
        );
        assert_eq!(one(GROUP, "own").unwrap().group, ShimGroup::Own);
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
                && !one("com.example", "x").unwrap().proxy_protocol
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
