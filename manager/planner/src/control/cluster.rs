//! Writes to the cluster object: its settings, join tokens and root.
//!
//! Owns: the changes that `swarm update` may make. The manager that received the request generates
//! new tokens and roots.

use super::Decision;
use crate::Store;
use crate::refusal::{invalid, out_of_sequence};
use wsw_api::entry::{Change, Guard, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::network::AddressPool;
use wsw_api::spec::ClusterSpec;
use wsw_api::time::{MILLISECOND, Nanos, SECOND};
use wsw_api::trust::RootChange;
use wsw_api::unlock::UnlockKey;

/// Name of the only cluster object, as in SwarmKit.
const NAME: &str = "default";
/// Minimum lifetime of a node certificate, as in SwarmKit.
const MIN_CERT_EXPIRY: Nanos = 3_600 * SECOND;
/// Minimum interval of heartbeats: more frequent ones are a flood, and a busy machine would count
/// as dead.
const MIN_HEARTBEAT_PERIOD: Nanos = 100 * MILLISECOND;
/// Longest prefix of a network's subnet, as in moby: eight addresses.
const MAX_SUBNET_SIZE: u8 = 29;
/// Maximum ranges of the default address pool: limits what `swarm init` can add to the state.
const MAX_RANGES: usize = 16;

pub(super) fn update(
    view: &Store,
    version: u64,
    spec: &ClusterSpec,
    (worker, manager): (Option<&str>, Option<&str>),
    (unlock_key, rotate_unlock_key): (Option<&UnlockKey>, bool),
    root: &RootChange,
) -> Result<Decision> {
    if spec.annotations.name != NAME {
        return Err(invalid("modification of cluster name is not allowed"));
    }
    let Some(old) = view.cluster() else {
        return Err(Error::unavailable("this node is not part of a swarm"));
    };
    if old.meta.version != version {
        return Err(out_of_sequence());
    }
    check(spec)?;
    super::service_volumes::check_cluster(view, spec)?;
    super::swarm_backups::check_labels(
        view,
        &old.spec.annotations.labels,
        &spec.annotations.labels,
    )?;
    let mut cluster = (**old).clone();
    cluster.spec = spec.clone();
    cluster.backup_keys.former_secrets = crate::backup_keys::former_secrets(view, spec);
    let place = spec.annotations.labels.get(wsw_api::labels::BACKUP_TO);
    cluster.backup_keys.postponed =
        crate::backup_keys::postponed_at(view, place.map(String::as_str));
    // Networks already have their subnets from it.
    if spec.address_pool.is_some() && spec.address_pool != old.spec.address_pool {
        return Err(invalid(
            "DefaultAddrPool: the address pool cannot be changed after swarm init",
        ));
    }
    cluster.spec.address_pool.clone_from(&old.spec.address_pool);
    if let Some(token) = worker {
        cluster.join_tokens.worker = token.to_owned();
    }
    if let Some(token) = manager {
        cluster.join_tokens.manager = token.to_owned();
    }
    // As in SwarmKit, there is a key while autolock is on, and it stays until a rotation is
    // requested.
    cluster.unlock_key = match old.unlock_key.as_ref().filter(|_| !rotate_unlock_key) {
        _ if !spec.autolock => None,
        Some(kept) => Some(kept.clone()),
        None => unlock_key.cloned(),
    };
    if spec.autolock && cluster.unlock_key.is_none() {
        return Err(Error::internal("autolock was asked for without a key"));
    }
    cluster.suspended.has_old_unlock_key &= cluster.unlock_key == old.unlock_key;
    match root {
        RootChange::Keep => {}
        RootChange::Begin(rotation) => cluster.rotation = Some(rotation.clone()),
        RootChange::Abort => cluster.rotation = None,
    }
    Ok(Decision {
        guards: vec![Guard::ClusterVersion(version)],
        changes: vec![Change::PutCluster(Box::new(cluster))],
        outcome: Outcome::Done,
    })
}

/// Validates the settings; `swarm init` calls it before there is a cluster.
pub fn check(spec: &ClusterSpec) -> Result<()> {
    if spec.node_cert_expiry < MIN_CERT_EXPIRY {
        return Err(invalid("minimum certificate expiry time is: 1h0m0s"));
    }
    if spec.heartbeat_period < MIN_HEARTBEAT_PERIOD {
        return Err(invalid(
            "Dispatcher.HeartbeatPeriod: use a heartbeat period of at least 100ms",
        ));
    }
    wsw_api::volume::settings::check(&spec.annotations.labels)?;
    wsw_api::offline::check(&spec.annotations.labels)?;
    wsw_api::outside::check(&spec.annotations.labels)?;
    spec.address_pool.as_deref().map_or(Ok(()), check_pool)
}

/// Validates the source of networks' subnets, with moby's messages.
fn check_pool(pool: &AddressPool) -> Result<()> {
    if !(1..=MAX_SUBNET_SIZE).contains(&pool.prefix) {
        return Err(invalid(format!(
            "SubnetSize: subnet size is out of range: {}; use 1 to {MAX_SUBNET_SIZE}",
            pool.prefix
        )));
    }
    if pool.ranges.is_empty() || pool.ranges.len() > MAX_RANGES {
        return Err(invalid(format!(
            "DefaultAddrPool: use 1 to {MAX_RANGES} address ranges"
        )));
    }
    for (at, range) in pool.ranges.iter().enumerate() {
        if range.base().is_ipv6() {
            return Err(invalid(format!(
                "DefaultAddrPool: {range} is not a range of IPv4 addresses"
            )));
        }
        if range.prefix() > pool.prefix {
            return Err(invalid(format!(
                "DefaultAddrPool: invalid CIDR: \"{range}\". Subnet size is too small for pool: {}",
                pool.prefix
            )));
        }
        let mut earlier = pool.ranges.iter().take(at);
        if let Some(other) = earlier.find(|other| other.overlaps(range)) {
            return Err(invalid(format!(
                "DefaultAddrPool: {range} overlaps {other}"
            )));
        }
    }
    Ok(())
}
