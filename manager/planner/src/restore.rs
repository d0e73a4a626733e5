//! The first changes of a swarm that is restored from a backup.
//!
//! Invariant: its claims may be older than the disks, so no task starts on a claimed volume before each
//! node has reported its copies or is removed, unless a person chooses the volume's home.

use crate::store::places::FOUND_PATHS;
use crate::{Store, backup_keys, backups, feature_level, unrecorded_data, volumes};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::entry::{Change, MAX_ROWS};
use wsw_api::feature::Feature;
use wsw_api::id::{NodeId, TaskId};
use wsw_api::labels::{BACKUP, BACKUP_TO, COPY_ALLOW};
use wsw_api::object::{Cluster, Node, NodeState, NodeStatus};
use wsw_api::outside;
use wsw_api::payload::{Payload, PayloadData, PayloadKind};
use wsw_api::spec::Availability;
use wsw_api::task::{DesiredState, Task, TaskState, TaskStatus};
use wsw_api::time::Time;
use wsw_api::volume::settings::OFF;
use wsw_api::volume::{
    Backups, ClaimState, Repository, STATE_REPOSITORY, Snapshot, SwarmBackups, VolumeClaim,
};

/// Returns the changes that follow the state of a backup. `manager` is the node that has made it.
pub fn first_changes(store: &Store, manager: NodeId) -> Vec<Change> {
    let has_reports = store.knows(Feature::StrayCopies) && store.claims_volumes();
    let awaited = store.nodes().filter(|_| has_reports);
    let mut changes: Vec<Change> = awaited
        .map(|node| Change::NodeStatus {
            id: node.id,
            status: NodeStatus {
                state: NodeState::Unknown,
                message: Store::RESTORED.into(),
                addr: node.status.addr.clone(),
                goodbye: None,
            },
        })
        .collect();
    // A worker would start these as soon as it has a session.
    let is_about_to_write = |task: &Task| {
        task.node.is_some()
            && task.status.state < TaskState::Running
            && volumes::has_claims(store, task)
    };
    let live = store.tasks().filter(|task| task.status.state.is_live());
    // The exits of those that were stopping have been reported to the earlier swarm.
    let ended = live.filter(|task| {
        task.node == Some(manager) || !task.desired.wants_run() || is_about_to_write(task)
    });
    let ended: Vec<TaskId> = ended.map(|task| task.id).collect();
    let message = "the swarm was restored from a backup";
    for tasks in ended.chunks(MAX_ROWS) {
        changes.push(Change::Judge {
            status: TaskStatus::new(TaskState::Orphaned, store.time(), message),
            tasks: tasks.to_vec(),
        });
        changes.push(Change::SetDesired {
            desired: DesiredState::Shutdown,
            tasks: tasks.to_vec(),
        });
    }
    // Those whose problems are still there open again. The others are not worth a message.
    let alerts: Vec<_> = store.alerts().keys().map(|it| (it.clone(), None)).collect();
    changes.extend((!alerts.is_empty()).then_some(Change::SetAlerts(alerts)));
    // A home may have given up its protection since the backup. In round 0 it has to ask the leader again.
    let chosen = store.volume_claims().filter(|claim| claim.is_chosen);
    for claim in store.replicated_volumes().chain(chosen) {
        let mut claim = VolumeClaim::clone(claim);
        claim.is_chosen = false;
        claim.replication.protection = Default::default();
        changes.push(Change::PutVolumeClaim(Arc::new(claim)));
    }
    // A job may have moved an address elsewhere since the backup.
    let holders = Vec::from_iter(store.holders().keys().map(|address| (*address, None)));
    changes.extend((!holders.is_empty()).then_some(Change::SetHolders(holders)));
    changes
}

/// Circumstances of a restore from the swarm's repository.
#[derive(Debug, Clone)]
pub struct Recovery {
    /// Place of the repositories, as this node reaches it.
    pub from: String,
    /// They have just opened it.
    pub credentials: PayloadData,
    pub snapshot: Snapshot,
    /// Other nodes that answer. They keep their volumes.
    pub survivors: BTreeSet<NodeId>,
    /// Names of the volumes on this node's disk.
    pub volumes: BTreeSet<String>,
    /// Paths of services that this node had before the restore.
    pub found_paths: BTreeSet<String>,
    /// The result runs beside the real swarm: it has no other node, and does nothing to the [`outside`].
    pub is_copy: bool,
    /// By the wall clock.
    pub now: Time,
}

impl Recovery {
    /// Returns the changes that follow [`first_changes`]. No volume starts empty: each is lost until it is
    /// restored, or its node returns with it.
    pub fn changes(&self, store: &Store, manager: NodeId) -> Vec<Change> {
        let mut changes = self.settings(store, manager);
        for node in store.nodes().filter(|it| !self.survivors.contains(&it.id)) {
            if node.id == manager {
                let mut own = Node::clone(node);
                own.spec.availability = Availability::Active;
                changes.extend(
                    self.survivors
                        .is_empty()
                        .then(|| Change::PutNode(Box::new(own))),
                );
                continue;
            }
            let status = NodeStatus {
                state: NodeState::Down,
                message: "it did not answer when the swarm was restored".into(),
                addr: node.status.addr.clone(),
                goodbye: None,
            };
            changes.push(Change::NodeStatus {
                id: node.id,
                status,
            });
            // Its services start on this node, which waits for the files of their paths.
            if self.survivors.is_empty() && !node.description.local_data.is_empty() {
                let mut description = node.description.clone();
                Arc::make_mut(&mut description).local_data.clear();
                let id = node.id;
                changes.push(Change::NodeDescription { id, description });
            }
            changes.extend(self.is_copy.then_some(Change::RemoveNode(node.id)));
        }
        for claim in store.volume_claims() {
            let is_there = self.survivors.contains(&claim.node)
                || (claim.node == manager && self.volumes.contains(&claim.name));
            let mut new = VolumeClaim::clone(claim);
            new.is_chosen = false;
            new.backups.running = None;
            new.replication.protection = Default::default();
            // The time without a swarm has missed no backup.
            new.backups.since = new.backups.since.and(Some(self.now));
            if claim.has_data() && !is_there {
                (new.state, new.moving) = (ClaimState::Lost, None);
            }
            changes.push(Change::PutVolumeClaim(Arc::new(new)));
        }
        changes
    }

    /// Makes the repository that was read the swarm's own.
    fn settings(&self, store: &Store, manager: NodeId) -> Vec<Change> {
        let (Some(cluster), Some(old)) = (store.cluster(), store.swarm_backups()) else {
            return Vec::new();
        };
        let mut cluster = Cluster::clone(cluster);
        cluster.backup_keys.postponed = backup_keys::postponed_at(store, Some(&self.from));
        if self.survivors.is_empty() {
            // The backup may be one of version 0.4.0, whose list of data begins with the next level.
            feature_level::raise_to(store, &mut cluster, Feature::UnnamedData.level());
            unrecorded_data::give_up_others(&mut cluster.unrecorded_data, manager);
        }
        let labels = &mut cluster.spec.annotations.labels;
        labels.insert(BACKUP_TO.into(), self.from.clone());
        if self.is_copy {
            labels.insert(BACKUP.into(), OFF.into());
            labels.insert(backups::COPY_OF.into(), self.from.clone());
            labels.insert(COPY_ALLOW.into(), outside::NONE.into());
            let found = Vec::from_iter(self.found_paths.iter().map(String::as_str));
            labels.extend((!found.is_empty()).then(|| (FOUND_PATHS.into(), found.join("\n"))));
        }
        let repository = Repository {
            url: backups::url(&self.from, STATE_REPOSITORY),
            secret: old.repository.secret.clone(),
        };
        let secret = store.payload_by_name(PayloadKind::Secret, &repository.secret);
        let secret = secret.map(|old| {
            let mut new = Payload::clone(old);
            new.spec.data = self.credentials.clone();
            Change::PutPayload(Arc::new(new))
        });
        let record = SwarmBackups {
            saves: Backups {
                since: Some(self.now),
                last: Some((repository.clone(), self.snapshot.clone())),
                ..Backups::default()
            },
            checks: Backups::default(),
            is_requested: false,
            homes: 0,
            repository,
        };
        let own = [
            Change::PutCluster(Box::new(cluster)),
            Change::SetSwarmBackups(Some(Arc::new(record))),
        ];
        own.into_iter().chain(secret).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{World, node_id, spec};

    #[test]
    fn no_successor_waits_for_a_task_that_was_stopping() {
        let mut world = World::latest(2);
        let id = world.create(spec("web", 1));
        world.settle();
        let tasks = world.store.tasks().map(|task| task.id).collect();
        let desired = DesiredState::Shutdown;
        world.apply(vec![Change::SetDesired { desired, tasks }]);
        world.apply(first_changes(&world.store, node_id(9)));
        let states: Vec<_> = (world.store.tasks_of_service(&id))
            .map(|task| task.status.state)
            .collect();
        assert!(states.contains(&TaskState::Orphaned) && !states.contains(&TaskState::Running));
        assert_eq!(world.store.awaited_nodes().len(), 2);
    }
}
