//! The cluster, and the requests `swarm init` and `swarm join`.
//!
//! Owns: the supported settings of a cluster. Docker's CLI omits settings that its user did not
//! enter, so a spec is applied on top of an existing one.

use super::{go_nanos, non_negative, refuse_unsupported, unsupported};
use crate::backend::{InitRequest, JoinSwarm};
use crate::time;
use wsw_api::control::{CustomRoot, InitSpec};
use wsw_api::network::AddressPool;
use wsw_api::spec::{Annotations, Availability, ClusterSpec};
use wsw_api::subnet::Subnet;
use wsw_api::{Cluster, Error, Result};
use wsw_engine_types::{self as model, swarm as api, system::ClusterInfo};

/// The only valid name of a cluster.
const NAME: &str = "default";
/// VXLAN port in Docker's default; 0 has the same meaning.
const DATA_PATH_PORT: u32 = 4789;
/// SwarmKit's Raft ticks as printed by docker. wsw uses its own timing, so other values are
/// refused.
const TICKS: [(&str, i64); 2] = [("Raft.ElectionTick", 10), ("Raft.HeartbeatTick", 1)];
/// SwarmKit's default, returned for tools that read it. wsw limits its log by size instead.
const SLOW_FOLLOWER_ENTRIES: u64 = 500;

/// Applies a spec from the API to an existing one (`base`). `Raft.KeepOldSnapshots` is accepted
/// without effect: a manager keeps one snapshot, which contains the whole state.
pub fn read(spec: api::SwarmSpec, base: &ClusterSpec) -> Result<ClusterSpec> {
    let raft = spec.raft.unwrap_or_default();
    for ((field, fixed), given) in TICKS.iter().zip([raft.election_tick, raft.heartbeat_tick]) {
        if given.is_some_and(|ticks| ticks != 0 && ticks != *fixed) {
            return Err(unsupported(field));
        }
    }
    let ca = spec.ca.unwrap_or_default();
    refuse_unsupported("CAConfig.ExternalCAs", &ca.external_cas)?;
    refuse_unsupported(
        "TaskDefaults.LogDriver",
        &spec.task_defaults.unwrap_or_default().log_driver,
    )?;
    let name = spec
        .name
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| NAME.into());
    if name != NAME {
        return Err(Error::invalid(format!(
            "Name: swarm spec must be named {NAME:?}"
        )));
    }
    let over = |value: u64, old: u64| if value == 0 { old } else { value };
    let heartbeat = non_negative(
        "Dispatcher.HeartbeatPeriod",
        spec.dispatcher.unwrap_or_default().heartbeat_period,
    )?;
    let expiry = non_negative("CAConfig.NodeCertExpiry", ca.node_cert_expiry)?;
    Ok(ClusterSpec {
        annotations: Annotations {
            name,
            labels: spec
                .labels
                .unwrap_or_else(|| base.annotations.labels.clone()),
        },
        task_history_limit: spec
            .orchestration
            .unwrap_or_default()
            .history_limit
            .unwrap_or(base.task_history_limit),
        snapshot_interval: over(
            raft.snapshot_interval.unwrap_or_default(),
            base.snapshot_interval,
        ),
        heartbeat_period: over(heartbeat, base.heartbeat_period),
        node_cert_expiry: over(expiry, base.node_cert_expiry),
        autolock: spec
            .encryption
            .unwrap_or_default()
            .auto_lock
            .unwrap_or(base.autolock),
        force_rotate: ca.force_rotate.unwrap_or(base.force_rotate),
        address_pool: base.address_pool.clone(),
    })
}

/// Returns the root certificate provided with an update. It is not part of the spec: the
/// certificate is shown elsewhere, its key nowhere.
pub fn read_root(spec: &api::SwarmSpec) -> CustomRoot {
    let ca = spec.ca.clone().unwrap_or_default();
    CustomRoot {
        certificate: ca.signing_ca_cert.unwrap_or_default(),
        key: ca.signing_ca_key.unwrap_or_default(),
    }
}

/// Converts a `swarm init` request. Settings without a counterpart are refused, except the values
/// that docker's CLI always sends.
pub fn read_init(request: api::InitRequest) -> Result<InitRequest> {
    read_data_path(
        request.data_path_addr.as_deref(),
        request.advertise_addr.as_deref(),
    )?;
    if !matches!(request.data_path_port, None | Some(0 | DATA_PATH_PORT)) {
        return Err(unsupported("DataPathPort"));
    }
    let address_pool = read_address_pool(
        &request.addr_pool.unwrap_or_default(),
        request.subnet_size.unwrap_or_default(),
    )?;
    let spec = request.spec.unwrap_or_default();
    if read_root(&spec) != CustomRoot::default() {
        return Err(unsupported("Spec.CAConfig.SigningCACert"));
    }
    let availability = read_availability(request.availability.as_deref())?;
    let mut spec = read(spec, &ClusterSpec::default())?;
    spec.autolock |= request.auto_lock == Some(true);
    spec.address_pool = address_pool;
    Ok(InitRequest {
        listen_addr: request.listen_addr.unwrap_or_default(),
        advertise_addr: request.advertise_addr.unwrap_or_default(),
        force_new_cluster: request.force_new_cluster == Some(true),
        cluster: InitSpec { spec, availability },
    })
}

/// Reads the source of the networks' subnets; none for the default. Docker's CLI always sends the
/// size. The planner checks how ranges and size go together.
fn read_address_pool(ranges: &[String], size: u32) -> Result<Option<Box<AddressPool>>> {
    let mut pool = AddressPool::default();
    if !ranges.is_empty() {
        let read = |text: &String| {
            text.parse::<Subnet>().map_err(|_| {
                Error::invalid(format!(
                    "DefaultAddrPool: invalid base pool {text}: invalid CIDR address: {text}"
                ))
            })
        };
        pool.ranges = ranges.iter().map(read).collect::<Result<_>>()?;
    }
    if size != 0 {
        pool.prefix = u8::try_from(size).map_err(|_| {
            Error::invalid(format!("SubnetSize: subnet size is out of range: {size}"))
        })?;
    }
    Ok((pool != AddressPool::default()).then(|| Box::new(pool)))
}

/// Checks the data path address. Tasks' traffic has no address of its own, so only the advertised
/// address is accepted.
fn read_data_path(asked: Option<&str>, advertised: Option<&str>) -> Result<()> {
    let (asked, advertised) = (asked.unwrap_or_default(), advertised.unwrap_or_default());
    let host = advertised
        .rsplit_once(':')
        .filter(|(host, _)| !host.contains(':') || host.ends_with(']'))
        .map_or(advertised, |(host, _)| host);
    if asked.is_empty() || asked == host {
        Ok(())
    } else {
        Err(unsupported("DataPathAddr"))
    }
}

fn read_availability(text: Option<&str>) -> Result<Availability> {
    match text {
        None | Some("") => Ok(Availability::Active),
        Some(text) => super::node::read_availability(text),
    }
}

/// Converts a `swarm join` request.
pub fn read_join(request: api::JoinRequest) -> Result<JoinSwarm> {
    read_data_path(
        request.data_path_addr.as_deref(),
        request.advertise_addr.as_deref(),
    )?;
    Ok(JoinSwarm {
        listen_addr: request.listen_addr.unwrap_or_default(),
        advertise_addr: request.advertise_addr.unwrap_or_default(),
        remote_addrs: request.remote_addrs.unwrap_or_default(),
        join_token: request.join_token.unwrap_or_default(),
        availability: read_availability(request.availability.as_deref())?,
    })
}

/// Converts a spec to the API.
pub fn write(spec: &ClusterSpec) -> api::SwarmSpec {
    api::SwarmSpec {
        name: Some(spec.annotations.name.clone()),
        labels: Some(spec.annotations.labels.clone()),
        orchestration: Some(api::Orchestration {
            history_limit: Some(spec.task_history_limit),
        }),
        raft: Some(api::RaftConfig {
            snapshot_interval: Some(spec.snapshot_interval),
            keep_old_snapshots: Some(0),
            entries_for_slow_followers: Some(SLOW_FOLLOWER_ENTRIES),
            election_tick: Some(TICKS[0].1),
            heartbeat_tick: Some(TICKS[1].1),
        }),
        dispatcher: Some(api::Dispatcher {
            heartbeat_period: go_nanos(spec.heartbeat_period),
        }),
        ca: Some(api::CaConfig {
            node_cert_expiry: go_nanos(spec.node_cert_expiry),
            force_rotate: (spec.force_rotate != 0).then_some(spec.force_rotate),
            ..Default::default()
        }),
        task_defaults: Some(api::TaskDefaults::default()),
        encryption: Some(api::Encryption {
            auto_lock: Some(spec.autolock),
        }),
    }
}

/// Converts the cluster with its join tokens, which only clients of managers may see.
pub fn object(cluster: &Cluster) -> api::Swarm {
    let info = info(cluster);
    api::Swarm {
        id: info.id,
        version: info.version,
        created_at: info.created_at,
        updated_at: info.updated_at,
        spec: info.spec,
        tls: info.tls,
        root_rotation: info.root_rotation,
        addr_pool: info.addr_pool,
        subnet_size: info.subnet_size,
        data_path_port: info.data_path_port,
        join_tokens: Some(api::JoinTokens {
            worker: Some(cluster.join_tokens.worker.clone()),
            manager: Some(cluster.join_tokens.manager.clone()),
        }),
    }
}

/// Converts the cluster for `/info`, without the root's key.
pub fn info(cluster: &Cluster) -> ClusterInfo {
    let pool = cluster.spec.address_pool.as_deref().cloned();
    let pool = pool.unwrap_or_default();
    ClusterInfo {
        id: Some(cluster.id.to_string()),
        version: model::Version::of(cluster.meta.version),
        created_at: Some(time::rfc3339(cluster.meta.created_at)),
        updated_at: Some(time::rfc3339(cluster.meta.updated_at)),
        spec: Some(write(&cluster.spec)),
        tls: Some(super::tls::cluster(cluster)),
        root_rotation: Some(cluster.rotation.is_some()),
        addr_pool: Some(pool.ranges.iter().map(ToString::to_string).collect()),
        subnet_size: Some(pool.prefix.into()),
        data_path_port: Some(DATA_PATH_PORT),
    }
}
