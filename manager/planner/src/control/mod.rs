//! API writes: turns a request into guards and changes, or refuses it with Swarm's message.
//!
//! Owns: the validation of user requests, one file per object. Reads the store that it is given,
//! writes nothing.
//! Invariant: a refusal names the field, and a refused request changes nothing.

mod access;
mod alerts;
mod automation;
mod backup_keys;
mod cluster;
mod container;
mod delivery;
mod gateway;
mod keyvalue;
mod mounts;
mod network;
mod node;
mod options;
mod payload;
mod references;
mod registry;
pub(crate) mod release;
mod scale;
mod service;
pub(crate) mod service_volumes;
mod sources;
pub mod suspensions;
mod swarm_backups;
mod validate;
mod volume;

#[cfg(test)]
mod tests;

use crate::{Mint, Store, unrecorded_data};
use wsw_api::control::Write;
use wsw_api::entry::{Change, Guard, Outcome};
use wsw_api::error::Result;
use wsw_api::id::NodeId;
use wsw_api::local_data::Inventory;
use wsw_api::object::Cluster;
use wsw_api::time::Time;

pub use cluster::check as check_cluster;
pub(crate) use delivery::check_tag;
pub use node::check_demotion;
pub use sources::secret_of_source;
pub use volume::{check_promotion, find as find_claim};

/// Guards and changes for the log, and the answer for the caller once they are applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    pub guards: Vec<Guard>,
    pub changes: Vec<Change>,
    pub outcome: Outcome,
}

/// Decides on a change that the leader makes to its own records in the cluster's object.
fn change_cluster(view: &Store, change: impl FnOnce(&mut Cluster)) -> Decision {
    let mut decision = Decision {
        guards: Vec::new(),
        changes: Vec::new(),
        outcome: Outcome::Done,
    };
    if let Some(old) = view.cluster() {
        let mut cluster = Box::new(Cluster::clone(old));
        change(&mut cluster);
        if *cluster != **old {
            decision.guards = vec![Guard::ClusterVersion(old.meta.version)];
            decision.changes = vec![Change::PutCluster(cluster)];
        }
    }
    decision
}

fn set_inventories(view: &Store, answers: &[(NodeId, Inventory)]) -> Decision {
    change_cluster(view, |cluster| {
        unrecorded_data::record(view, &mut cluster.unrecorded_data, answers);
    })
}

/// Checks one write against the state and turns it into guards and changes.
pub fn handle(view: &Store, write: &Write, now: Time, mint: &mut Mint<'_>) -> Result<Decision> {
    match write {
        Write::CreateService { spec } => service::create(view, spec, now, mint),
        Write::UpdateService {
            id,
            version,
            spec,
            rollback,
            is_scaling,
        } => {
            let intent = service::Intent {
                rollback: *rollback,
                is_scaling: *is_scaling,
            };
            service::update(view, id, *version, spec, intent, now)
        }
        Write::RemoveService { id } => service::remove(view, id),
        Write::WithRegistryAuth { write, auth, from } => {
            registry::write_with_auth(view, write, auth.as_ref(), *from, now, mint)
        }
        Write::UpdateNode { id, version, spec } => node::update(view, id, *version, spec),
        Write::RemoveNode { id, force } => node::remove(view, id, *force, now),
        Write::AddNode {
            id,
            role,
            availability,
            hostname,
            addr,
            feature_level,
        } => {
            let announced = (hostname.as_str(), addr.as_str(), *feature_level);
            node::add(view, id, *role, *availability, announced)
        }
        Write::EnrollManager { id, raft_id, addr } => node::enroll(view, id, *raft_id, addr),
        Write::UpdateCluster {
            version,
            spec,
            worker_token,
            manager_token,
            unlock_key,
            rotate_unlock_key,
            root,
        } => {
            let tokens = (worker_token.as_deref(), manager_token.as_deref());
            let unlock = (unlock_key.as_ref(), *rotate_unlock_key);
            cluster::update(view, *version, spec, tokens, unlock, root)
        }
        Write::CreateNetwork { spec } => network::create(view, spec, mint),
        Write::RemoveNetwork { id } => network::remove(view, id),
        Write::CreatePayload { kind, spec } => payload::create(view, *kind, spec, mint),
        Write::UpdatePayload { id, version, spec } => {
            payload::update(view, id, *version, spec, mint)
        }
        Write::RemovePayload { id } => payload::remove(view, id),
        Write::AttachContainer { node, wanted } => container::attach(view, node, wanted),
        Write::DetachContainers { node, rows } => container::detach(view, node, rows),
        Write::ClaimVolume { name, node } => volume::claim(view, name, *node, mint),
        Write::MoveVolume { name, node, force } => {
            volume::move_to(view, name, (*node, *force), mint)
        }
        Write::ReleaseVolume { name } => volume::release(view, name),
        Write::BackUpVolume { name, repository } => {
            volume::back_up(view, name, repository, now, mint)
        }
        Write::RestoreVolume {
            name,
            node,
            repository,
            snapshot,
        } => volume::restore(view, name, *node, (repository, snapshot), mint),
        Write::PromoteVolume { name } => volume::promote(view, name),
        Write::CancelVolume { name } => volume::cancel(view, name, now),
        Write::WriteValues { node, batch } => keyvalue::write(view, *node, batch),
        Write::SetValue { key, value } => keyvalue::set(view, key, value.as_ref()),
        Write::RemoveKeyValueStore { name } => keyvalue::remove_store(view, name),
        Write::PutCertificate(_)
        | Write::RemoveCertificate { .. }
        | Write::RenewCertificate { .. }
        | Write::SetIssuer { .. }
        | Write::EndAddressMove { .. } => gateway::handle(view, write),
        Write::StageRelease {
            release,
            parts,
            is_first,
        } => release::stage(view, release, parts, *is_first, now),
        Write::BeginRelease {
            stack,
            id,
            versions,
        } => release::begin(view, stack, *id, versions, now),
        Write::CancelRelease { stack } => release::cancel(view, stack, now),
        Write::PruneReleases { stack } => release::prune(view, stack),
        Write::SetAlerts(rows) => alerts::set(view, rows),
        Write::MuteAlerts { name, period } => alerts::mute(view, name, *period, now),
        Write::BackUpSwarm { is_check } => swarm_backups::begin(view, *is_check, now, mint),
        Write::EndSwarmBackup { id, result } => Ok(swarm_backups::end(view, *id, result)),
        Write::HandOverVolumeJob { id, failures } => {
            Ok(backup_keys::hand_over(view, *id, failures))
        }
        Write::SetBindingSeed { seed, postponed } => {
            Ok(backup_keys::set_seed(view, seed, postponed))
        }
        Write::ConfirmBinding { url } => Ok(backup_keys::confirm_binding(view, url)),
        Write::SetInventories(answers) => Ok(set_inventories(view, answers)),
        Write::AsUser { user, write } => {
            access::check_write(view, user, write).and_then(|()| handle(view, write, now, mint))
        }
        Write::PutUser { user, old } => access::put_user(view, user, *old),
        Write::RemoveUser { id } => access::remove_user(view, *id),
        Write::ChangeGrants { stack, add, remove } => {
            access::change_grants(view, stack, add, remove)
        }
        Write::RemoveGrants { stack } => access::remove_grants(view, stack),
        Write::TakeNames { stack, names } => access::take_names(view, stack, names),
        Write::Confirm { names } => suspensions::confirm(view, names),
        Write::SetAccess(new) => access::set_access(view, new),
        Write::PromoteService { id } => delivery::promote(view, id, now),
        Write::Source { stack, write } => sources::handle(view, stack, write, now, mint),
        Write::RefreshImage { id } => delivery::refresh(view, id),
        Write::SetFollowed { rows, write } => {
            delivery::set_followed(view, rows, write.as_deref(), now, mint)
        }
    }
}
