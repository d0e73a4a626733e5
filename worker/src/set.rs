//! Assignments of this node: tasks and what they depend on, published ports and the other nodes.
//! Plain data without I/O.
//!
//! Owns: the effect of assignment frames on the set.
//! Invariants: a desired state only moves forward. A task that the leader no longer lists stays as
//! `removed` until it has exited. A template is kept as long as a task uses it, a secret or config as
//! long as a template refers to it.
//! Never: knows the current state of a task ([`crate::board`] does).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::offline::Restarts;
use wsw_api::payload::AssignedPayload;
use wsw_api::registry::RegistryAuth;
use wsw_api::session::{AssignedTask, Assignments, PeerNode, ServiceEndpoint};
use wsw_api::{DesiredState, NodeId, PayloadId, ServiceId, TaskId, Template};
use wsw_ingress::RouteChange;

/// Task as assigned by the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskEntry {
    pub task: AssignedTask,
    /// The leader no longer lists the task: stop it, then forget it.
    pub removed: bool,
    pub restarts: Restarts,
}

impl TaskEntry {
    /// Returns the effective desired state.
    pub fn desired(&self) -> DesiredState {
        if self.removed {
            DesiredState::Remove
        } else {
            self.task.desired
        }
    }
}

/// Complete assignments of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Set {
    pub tasks: BTreeMap<TaskId, TaskEntry>,
    pub templates: BTreeMap<(ServiceId, u64), Arc<Template>>,
    pub endpoints: BTreeMap<ServiceId, ServiceEndpoint>,
    /// Nodes that this one may have connections with.
    pub peers: BTreeMap<NodeId, PeerNode>,
    /// Registry credentials of the services. Like the payloads they are not in the file of
    /// assignments, so after a start both are missing until the leader sends them.
    pub auths: BTreeMap<ServiceId, RegistryAuth>,
    /// Secrets and configs.
    pub payloads: BTreeMap<PayloadId, Arc<AssignedPayload>>,
    /// Number of tasks per template.
    uses: BTreeMap<(ServiceId, u64), u32>,
}

/// Changes made by one set of frames.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Change {
    pub added: Vec<TaskId>,
    /// Tasks whose desired state moved forward, whose addresses, routed ports or offline setting changed, or that the
    /// leader no longer lists.
    pub changed: Vec<TaskId>,
    pub templates: Vec<Arc<Template>>,
    pub routes: RouteChange,
}

impl Change {
    /// Returns true when nothing changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Set {
    /// Applies a complete set (with all its frames merged) or an incremental change.
    pub fn apply(&mut self, frame: Assignments) -> Change {
        let mut change = Change::default();
        let mut gone = frame.removed;
        let mut gone_endpoints = frame.removed_endpoints;
        let mut gone_peers = frame.removed_peers;
        if frame.complete {
            let kept: BTreeSet<_> = frame.tasks.iter().map(|task| task.id).collect();
            gone.extend(self.tasks.keys().filter(|id| !kept.contains(id)));
            let kept: BTreeSet<_> = frame.endpoints.iter().map(|row| row.service).collect();
            gone_endpoints.extend(self.endpoints.keys().filter(|id| !kept.contains(id)));
            let kept: BTreeSet<_> = frame.peers.iter().map(|row| row.node).collect();
            gone_peers.extend(self.peers.keys().filter(|id| !kept.contains(id)));
        }
        let mut brought = frame.templates;
        brought.retain(|template| {
            let known = self
                .templates
                .insert((template.service, template.version), Arc::clone(template));
            known.as_ref() != Some(template)
        });
        for (service, auth) in frame.auths {
            match auth {
                Some(auth) => drop(self.auths.insert(service, auth)),
                None => drop(self.auths.remove(&service)),
            }
        }
        let payloads = frame.payloads.into_iter();
        self.payloads
            .extend(payloads.map(|payload| (payload.id, payload)));
        for task in frame.tasks {
            self.assign(task, &mut change);
        }
        for template in brought {
            let key = (template.service, template.version);
            if self.uses.contains_key(&key) {
                change.templates.push(template)
            } else {
                drop(self.templates.remove(&key))
            }
        }
        for id in gone {
            if let Some(entry) = self.tasks.get_mut(&id).filter(|entry| !entry.removed) {
                entry.removed = true;
                change.changed.push(id);
            }
        }
        for row in frame.endpoints {
            if self.endpoints.get(&row.service) != Some(&row) {
                self.endpoints.insert(row.service, row.clone());
                change.routes.endpoints.push(row);
            }
        }
        for row in frame.endpoint_changes {
            if let Some(known) = self.endpoints.get_mut(&row.service) {
                row.apply(&mut known.nodes);
                change.routes.endpoint_changes.push(row);
            }
        }
        for service in gone_endpoints {
            if self.endpoints.remove(&service).is_some() {
                change.routes.removed_endpoints.push(service);
            }
        }
        for row in frame.peers {
            if self.peers.get(&row.node) != Some(&row) {
                self.peers.insert(row.node, row.clone());
                change.routes.peers.push(row);
            }
        }
        for node in gone_peers {
            if self.peers.remove(&node).is_some() {
                change.routes.removed_peers.push(node);
            }
        }
        change
    }

    fn assign(&mut self, task: AssignedTask, change: &mut Change) {
        let id = task.id;
        match self.tasks.get_mut(&id) {
            None => {
                self.insert(task, false);
                change.added.push(id);
            }
            Some(entry) => {
                let known = &mut entry.task;
                // An empty list is no change: a task never leaves all of its networks.
                let is_moved = !task.addresses.is_empty() && task.addresses != known.addresses;
                if is_moved {
                    known.addresses = task.addresses;
                }
                let is_guarded = task.has_grants && !known.has_grants;
                // It may be prepared already, with volumes of its own.
                let is_first_of_slot = known.origin.is_none() && task.origin.is_some();
                if is_first_of_slot {
                    known.origin = Some(id);
                }
                if is_moved
                    || is_guarded
                    || is_first_of_slot
                    || task.desired > known.desired
                    || task.offline != known.offline
                    || task.routed_ports != known.routed_ports
                {
                    known.routed_ports = task.routed_ports;
                    known.has_grants |= task.has_grants;
                    known.offline = task.offline;
                    known.desired = known.desired.max(task.desired);
                    change.changed.push(id);
                }
            }
        }
    }

    /// Inserts a task without checks.
    pub fn insert(&mut self, task: AssignedTask, removed: bool) {
        let key = (task.service, task.template);
        if self
            .tasks
            .insert(
                task.id,
                TaskEntry {
                    task,
                    removed,
                    restarts: Restarts::default(),
                },
            )
            .is_none()
        {
            *self.uses.entry(key).or_default() += 1;
        }
    }

    /// Removes an exited task, and what no other task needs.
    pub fn forget(&mut self, id: TaskId) {
        let Some(entry) = self.tasks.remove(&id) else {
            return;
        };
        let key = (entry.task.service, entry.task.template);
        let left = self.uses.get_mut(&key).map_or(0, |uses| {
            *uses = uses.saturating_sub(1);
            *uses
        });
        if left == 0 {
            self.uses.remove(&key);
            let template = self.templates.remove(&key);
            if template.is_some_and(|template| !template.spec.container.payloads.is_empty()) {
                self.drop_unused_payloads();
            }
            if self
                .uses
                .range((key.0, 0)..=(key.0, u64::MAX))
                .next()
                .is_none()
            {
                self.auths.remove(&key.0);
            }
        }
    }

    /// Removes templates that no task uses; the file on disk may contain some.
    pub fn drop_unused_templates(&mut self) {
        let Self {
            templates, uses, ..
        } = self;
        templates.retain(|key, _| uses.contains_key(key));
    }

    fn drop_unused_payloads(&mut self) {
        let Self {
            payloads,
            templates,
            ..
        } = self;
        let references = templates
            .values()
            .flat_map(|template| &template.spec.container.payloads);
        let used: BTreeSet<PayloadId> = references.map(|reference| reference.id).collect();
        payloads.retain(|id, _| used.contains(id));
    }

    /// Returns the template of a task.
    pub fn template(&self, task: &AssignedTask) -> Option<&Arc<Template>> {
        self.templates.get(&(task.service, task.template))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake::{
        assigned, connected, endpoint, secret, service_id, task_id, template, template_with_secret,
    };
    use DesiredState as D;
    use wsw_api::session::tables::EndpointChange;

    #[test]
    fn incremental_changes_only_move_forward() {
        let mut set = Set::default();
        let first = Assignments {
            tasks: vec![assigned(1, D::Running)],
            templates: vec![template(1)],
            ..Assignments::default()
        };
        assert_eq!(set.apply(first.clone()).added, [task_id(1)]);
        assert!(set.apply(first.clone()).is_empty());
        assert_eq!(
            set.apply(Assignments {
                tasks: vec![assigned(1, D::Shutdown)],
                ..Assignments::default()
            })
            .changed,
            [task_id(1)]
        );
        assert!(set.apply(first).is_empty(), "desired state moved back");
        assert_eq!(set.tasks[&task_id(1)].desired(), D::Shutdown);
    }

    #[test]
    fn changes_of_nodes_keep_the_published_ports() {
        let mut set = Set::default();
        let nodes = |number: u8| vec![(NodeId::from_bytes([number; 16]), Some(1))];
        let changed = |service| EndpointChange {
            service: service_id(service),
            nodes: nodes(service),
        };
        set.apply(Assignments {
            endpoints: vec![endpoint(1, 80)],
            ..Assignments::default()
        });
        let change = set.apply(Assignments {
            endpoint_changes: vec![changed(1), changed(2)],
            ..Assignments::default()
        });
        assert!(!change.routes.touches_endpoints() && change.routes.endpoints.is_empty());
        assert_eq!(
            change.routes.endpoint_changes,
            [changed(1)],
            "2 is not known"
        );
        let row = &set.endpoints[&service_id(1)];
        assert!(row.nodes.contains(&(NodeId::from_bytes([1; 16]), 1)));
        assert_eq!(row.ports, endpoint(1, 80).ports);
    }

    #[test]
    fn keeps_addresses_until_others_arrive() {
        let mut set = Set::default();
        let mut apply = |hosts: &[u8]| {
            let frame = Assignments {
                tasks: vec![connected(1, hosts)],
                ..Assignments::default()
            };
            let change = set.apply(frame);
            (change.changed, set.tasks[&task_id(1)].task.clone())
        };
        apply(&[2]);
        assert_eq!(apply(&[]), (vec![], connected(1, &[2])));
        assert_eq!(apply(&[2, 3]), (vec![task_id(1)], connected(1, &[2, 3])));
    }

    #[test]
    fn keeps_removed_tasks_until_they_have_ended() {
        let mut set = Set::default();
        set.apply(Assignments {
            tasks: vec![assigned(1, D::Running), assigned(2, D::Running)],
            endpoints: vec![endpoint(1, 80)],
            ..Assignments::default()
        });
        let change = set.apply(Assignments {
            complete: true,
            tasks: vec![assigned(2, D::Running)],
            ..Assignments::default()
        });
        assert_eq!(
            (change.changed, change.routes.removed_endpoints),
            (vec![task_id(1)], vec![service_id(1)])
        );
        assert_eq!(set.tasks[&task_id(1)].desired(), D::Remove);
        set.forget(task_id(1));
        assert_eq!(set.tasks.len(), 1);
    }

    #[test]
    fn drops_templates_with_their_last_task() {
        let mut set = Set::default();
        set.apply(Assignments {
            tasks: vec![assigned(1, D::Running)],
            templates: vec![template(1)],
            ..Assignments::default()
        });
        set.apply(Assignments {
            tasks: vec![assigned(2, D::Running)],
            templates: vec![template(2)],
            ..Assignments::default()
        });
        assert_eq!(
            set.templates.len(),
            1,
            "a template that nothing names is not kept"
        );
        set.forget(task_id(1));
        assert_eq!(set.templates.len(), 1);
        set.forget(task_id(2));
        assert!(set.templates.is_empty());
    }

    #[test]
    fn drops_payloads_with_their_last_template() {
        let mut set = Set::default();
        let other = AssignedTask {
            service: service_id(2),
            ..assigned(2, D::Running)
        };
        let change = set.apply(Assignments {
            tasks: vec![assigned(1, D::Running), other],
            templates: vec![template_with_secret(1), template_with_secret(2)],
            payloads: vec![secret()],
            ..Assignments::default()
        });
        assert_eq!((change.added.len(), change.templates.len()), (2, 2));
        set.forget(task_id(1));
        assert_eq!(set.payloads.len(), 1);
        set.forget(task_id(2));
        assert!(set.payloads.is_empty());
    }
}
