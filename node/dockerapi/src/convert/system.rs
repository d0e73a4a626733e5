//! Properties of this node for `/info` and `/version`.
//!
//! Owns: the host properties that wsw reports. Clients before 1.42 print a warning for every
//! missing kernel feature, so a node without containers reports all limits as present.

use super::{image::STORE, node::role, some_list, swarm};
use crate::backend::{Counts, LOCKED, LocalNode, SwarmState};
use crate::negotiate::{ENGINE, NEWEST, OLDEST};
use crate::time;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::object::NodeDescription;
use wsw_api::spec::NodeRole;
use wsw_api::{Node, shim};
use wsw_engine_types::{Map, system as api};
use wsw_planner::Store;

/// Docker Hub's address for accounts.
const INDEX_SERVER: &str = "https://index.docker.io/v1/";

/// Returns the value of the `Swarm` header of `/_ping`.
pub const fn ping_header(state: &SwarmState) -> &'static str {
    match state {
        SwarmState::Inactive => "inactive",
        SwarmState::Manager { .. } => "active/manager",
        SwarmState::Worker { .. } => "active/worker",
        SwarmState::Locked => "locked",
        SwarmState::Error { .. } => "error",
    }
}

/// Returns the content of `/info`. `store` is the cluster's state on a manager, and `trouble` the
/// reason why the current state could not be read.
pub fn info(
    local: &LocalNode,
    counts: Counts,
    store: Option<&Store>,
    trouble: Option<&str>,
) -> api::Info {
    let described = &local.description;
    let runtimes = runtimes(described);
    let has_containers = runtimes.contains_key(shim::CONTAINER_RUNTIME);
    let (default_runtime, cgroup_driver) = if has_containers {
        (shim::CONTAINER_RUNTIME, "cgroupfs")
    } else {
        (shim::RUNTIME_NAME, "none")
    };
    let [http_proxy, https_proxy, no_proxy] = local.proxies.clone();
    api::Info {
        http_proxy,
        https_proxy,
        no_proxy,
        id: local.installation_id.clone(),
        containers: counts.running + counts.stopped,
        running: counts.running,
        paused: counts.paused,
        stopped: counts.stopped,
        images: counts.images,
        driver: STORE.into(),
        plugins: plugins(described),
        memory_limit: !local.missing_limits.memory,
        swap_limit: !local.missing_limits.swap,
        kernel_memory_tcp: true,
        cpu_period: !local.missing_limits.cpu_quota,
        cpu_quota: !local.missing_limits.cpu_quota,
        cpu_shares: !local.missing_limits.cpu_shares,
        cpu_set: !local.missing_limits.cpuset,
        pids_limit: !local.missing_limits.pids,
        ipv4_forwarding: true,
        oom_kill_disable: !local.missing_limits.memory_tuning,
        system_time: time::rfc3339(local.now),
        logging_driver: local.defaults.log_name().to_owned(),
        cdi_directories: local.defaults.cdi_directories.clone(),
        cgroup_driver: cgroup_driver.into(),
        cgroup_version: if local.cgroup_version == Some(1) {
            "1".into()
        } else {
            "2".into()
        },
        kernel: local.kernel_version.clone(),
        operating_system: local.operating_system.clone(),
        os_version: local.os_version.clone(),
        os_type: local.platform.os.clone(),
        architecture: machine(local).into(),
        index_server: INDEX_SERVER.into(),
        registries: registries(&local.insecure_registries, &local.registry_mirrors),
        debug: local.debug,
        cpus: local.cpus,
        memory: local.memory_bytes,
        generic: super::generic::write_all(&described.generic),
        root_dir: local.data_root.clone(),
        name: local.hostname.clone(),
        labels: labels(described),
        server_version: ENGINE.into(),
        runtimes,
        default_runtime: default_runtime.into(),
        swarm: swarm_info(local, store, trouble),
        live_restore: true,
        security: security(local, has_containers),
        warnings: some_list(&described.problems),
        ..Default::default()
    }
}

/// Returns Docker Hub, and the registries and address ranges that need no valid certificate;
/// loopback addresses never do.
fn registries(insecure: &[String], mirrors: &[String]) -> api::Registries {
    let (networks, hosts): (Vec<&String>, Vec<&String>) =
        insecure.iter().partition(|name| name.contains('/'));
    let index = |name: &str, official| {
        (
            name.to_owned(),
            api::Index {
                name: name.to_owned(),
                official,
                secure: official,
                mirrors: if official {
                    mirrors.to_vec()
                } else {
                    Vec::new()
                },
            },
        )
    };
    api::Registries {
        indexes: hosts
            .into_iter()
            .map(|name| index(name, false))
            .chain([index("docker.io", true)])
            .collect(),
        insecure: ["::1/128", "127.0.0.0/8"]
            .into_iter()
            .chain(networks.into_iter().map(String::as_str))
            .map(str::to_owned)
            .collect(),
        mirrors: some_list(mirrors),
    }
}

/// Returns the drivers that services can use. A node without the requirements for overlay networks
/// does not report their driver.
fn plugins(node: &NodeDescription) -> api::Plugins {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let reported = node.plugins.iter().filter(|(kind, _)| kind == "Network");
    let reported: BTreeSet<String> = reported
        .map(|(_, name)| name.clone())
        .chain(["bridge", "host", "macvlan", "null"].map(str::to_owned))
        .collect();
    let volume = node.plugins.iter().filter(|(kind, _)| kind == "Volume");
    api::Plugins {
        volume: ["local".to_owned()]
            .into_iter()
            .chain(volume.map(|(_, name)| name.clone()))
            .collect(),
        network: reported.into_iter().collect(),
        authorization: None,
        log: names(&[
            "fluentd",
            "gelf",
            "journald",
            "json-file",
            "local",
            "loki",
            "none",
            "syslog",
        ]),
    }
}

fn labels(node: &NodeDescription) -> Vec<String> {
    node.engine_labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}

/// Returns the isolation of tasks in the format of Docker's security options (`name=…,key=value`),
/// which the CLI splits at commas.
fn security(local: &LocalNode, has_containers: bool) -> Vec<String> {
    let restricted =
        (local.defaults.no_new_privileges).then(|| "name=no-new-privileges".to_owned());
    let isolation = local.description.wasm_isolation.replace(',', ";");
    let containers = has_containers.then(|| "name=seccomp,profile=builtin".to_owned());
    containers
        .into_iter()
        .chain(restricted)
        .chain((!isolation.is_empty()).then(|| format!("name=wasm,isolation={isolation}")))
        .collect()
}

fn runtimes(node: &NodeDescription) -> BTreeMap<String, api::Runtime> {
    let shims = node.plugins.iter().filter(|(kind, _)| kind == "Runtime");
    shims
        .map(|(_, name)| (name.clone(), api::Runtime { path: name.clone() }))
        .collect()
}

/// Returns the machine's architecture as the kernel names it. `/version` has the binary's instead:
/// they differ for a 32-bit binary on a 64-bit kernel.
fn machine(local: &LocalNode) -> &str {
    match &*local.description.platform.architecture {
        "" => &local.platform.architecture,
        reported => reported,
    }
}

fn swarm_info(local: &LocalNode, store: Option<&Store>, trouble: Option<&str>) -> api::SwarmInfo {
    let mut out = api::SwarmInfo {
        node_id: Some(
            local
                .swarm
                .node_id()
                .map(|id| id.to_string())
                .unwrap_or_default(),
        ),
        node_addr: Some(String::new()),
        state: Some("active".into()),
        control: Some(false),
        error: Some(String::new()),
        managers_known: Some(None),
        ..Default::default()
    };
    match &local.swarm {
        SwarmState::Inactive => out.state = Some("inactive".into()),
        SwarmState::Locked => {
            out.state = Some("locked".into());
            out.error = Some(LOCKED.to_owned());
        }
        SwarmState::Error { message } => {
            out.state = Some("error".into());
            out.error = Some(message.clone());
        }
        SwarmState::Worker { addr, .. } => out.node_addr = Some(addr.ip().to_string()),
        SwarmState::Manager { node, addr, .. } => {
            out.node_addr = Some(addr.ip().to_string());
            out.control = Some(true);
            out.error = Some(trouble.unwrap_or_default().to_owned());
            out.managers_known = Some(Some(vec![api::Peer {
                node_id: Some(node.to_string()),
                addr: Some(addr.to_string()),
            }]));
        }
    }
    if let Some(store) = store.filter(|_| matches!(local.swarm, SwarmState::Manager { .. })) {
        let is_manager =
            |node: &&std::sync::Arc<Node>| role(node.role()) == role(NodeRole::Manager);
        let peer = |node: &Node| {
            Some(api::Peer {
                node_id: Some(node.id.to_string()),
                addr: Some(node.manager.as_ref()?.addr.clone()),
            })
        };
        out.managers_known = Some(Some(store.nodes().filter_map(|node| peer(node)).collect()));
        // Only the leader knows the current values of the other fields.
        if trouble.is_none() {
            out.nodes = Some(store.node_count() as u64);
            out.managers = Some(store.nodes().filter(is_manager).count() as u64);
            out.cluster = store.cluster().map(|cluster| swarm::info(cluster));
        }
    }
    out
}

/// Returns the content of `/version`.
pub fn version(local: &LocalNode) -> api::VersionInfo {
    let details = Map::from([
        ("ApiVersion".into(), NEWEST.to_string()),
        ("MinAPIVersion".into(), OLDEST.to_string()),
        ("Os".into(), local.platform.os.clone()),
        ("Arch".into(), local.platform.architecture.clone()),
        ("KernelVersion".into(), local.kernel_version.clone()),
        ("Experimental".into(), "false".into()),
        ("BuildTime".into(), String::new()),
        ("GitCommit".into(), String::new()),
        ("GoVersion".into(), String::new()),
    ]);
    let mut own_details = Map::new();
    if !local.missing_features.is_empty() {
        own_details.insert("BuiltWithout".into(), local.missing_features.join(", "));
    }
    let own = api::Component {
        name: Some("wsw".into()),
        version: Some(local.version.clone()),
        details: Some(own_details),
    };
    api::VersionInfo {
        platform: Some(api::PlatformName {
            name: Some("wsw".into()),
        }),
        components: Some(vec![
            api::Component {
                name: Some("Engine".into()),
                version: Some(ENGINE.into()),
                details: Some(details),
            },
            own,
        ]),
        version: Some(ENGINE.into()),
        api_version: Some(NEWEST.to_string()),
        min_api_version: Some(OLDEST.to_string()),
        git_commit: Some("".into()),
        go_version: Some("".into()),
        os: Some(local.platform.os.clone()),
        arch: Some(local.platform.architecture.clone()),
        kernel: Some(local.kernel_version.clone()),
        build_time: Some("".into()),
        ..Default::default()
    }
}
