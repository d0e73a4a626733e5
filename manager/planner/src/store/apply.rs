//! `apply`: the only function that changes the store.
//!
//! Owns: the effect of each change. Deterministic; checks the guards first, then makes the changes
//! in order. Changes cannot fail: one that names an unknown object, or would move a state back, has
//! no effect.
//! Never: panics, whatever the entry contains.

use super::alerts::set_rows;
use super::template::templates_of;
use super::{ChangeSet, Store};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::access::stack_of;
use wsw_api::automation::Automation;
use wsw_api::entry::{ApplyResult, Change, Entry, Outcome, REMEMBERED_REQUESTS};
use wsw_api::id::{NetworkId, NodeId, RequestId, ServiceId, SessionId};
use wsw_api::labels::REBALANCE;
use wsw_api::object::{Cluster, Meta, Node, Service, UpdateStatus};
use wsw_api::registry::ServiceAuth;
use wsw_api::spec::{PortConfig, PublishMode, ServiceMode, UpdateOrder};

/// Templates that may have lost their last reference in this entry.
type Loose = BTreeSet<(ServiceId, u64)>;

impl Store {
    /// Applies the entry at this index of the log.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> ApplyResult {
        self.apply_touching(index, entry, &mut ChangeSet::default())
    }

    /// Applies the entry, and records in `touched` what changed.
    pub fn apply_touching(
        &mut self,
        index: u64,
        entry: &Entry,
        touched: &mut ChangeSet,
    ) -> ApplyResult {
        self.index = self.index.max(index);
        if let Some(refused) = entry
            .guards
            .iter()
            .find_map(|guard| self.check(guard).err())
        {
            return ApplyResult::Refused(refused);
        }
        self.time = self.time.max(entry.time);
        for (id, outcome) in &entry.requests {
            self.remember(*id, outcome);
        }
        let mut loose = Loose::new();
        for change in &entry.changes {
            self.change(change, touched, &mut loose);
        }
        for key in loose {
            self.drop_template(key, touched);
        }
        self.refresh_routes();
        ApplyResult::Done
    }

    fn change(&mut self, change: &Change, touched: &mut ChangeSet, loose: &mut Loose) {
        match change {
            Change::PutCluster(cluster) => self.put_cluster((**cluster).clone(), touched),
            Change::FinishRotation { root_ca } => self.finish_rotation(root_ca, touched),
            Change::PutNode(node) => {
                let mut node = (**node).clone();
                node.meta = self.stamp(self.nodes.get(&node.id).map(|old| old.meta));
                touched.nodes.insert(node.id);
                self.insert_node(Arc::new(node), touched);
            }
            Change::NodeStatus { id, status } => {
                self.change_node(id, touched, |node| node.status = status.clone())
            }
            Change::NodeDescription { id, description } => {
                self.change_node(id, touched, |node| node.description = description.clone())
            }
            Change::RemoveNode(id) => self.forget_node(id, touched),
            Change::NodeSession { id, session } => self.set_session(*id, *session),
            Change::PutTemplate(template) => {
                loose.insert((template.service, template.version));
                self.put_template(template);
            }
            Change::PutService(service) => self.put_service(service, touched, loose),
            Change::ServiceUpdateStatus { id, status } => {
                self.set_update_status(id, status.clone(), touched)
            }
            Change::RemoveService(id) => self.remove_service(id, touched, loose),
            Change::CreateTasks(new) => self.create_tasks(new, false, touched),
            Change::CreateWaiting(new) => self.create_tasks(new, true, touched),
            Change::Claim { resources, tasks } => tasks
                .iter()
                .for_each(|id| self.claim(id, resources, touched)),
            Change::RegistryAuth { service, auth } => self.put_auth(*service, auth),
            Change::AssignTasks { nodes, rows } => {
                let placed = rows
                    .iter()
                    .filter_map(|(id, node)| Some((id, *nodes.get(*node as usize)?)));
                placed.for_each(|(id, node)| self.assign(id, node, touched));
            }
            Change::SetDesired { desired, tasks } => tasks
                .iter()
                .for_each(|id| self.set_desired(id, *desired, touched)),
            Change::Explain { reason, tasks } => tasks
                .iter()
                .for_each(|id| self.explain(id, reason, touched)),
            Change::RemoveTasks(tasks) => {
                for id in tasks {
                    if let Some(task) = self.remove_task(id, touched) {
                        loose.insert((task.service, task.template));
                        if let Some(node) = task.node {
                            touched.tasks_by_node.entry(node).or_default().push(*id);
                        }
                    }
                }
            }
            Change::Statuses {
                node,
                session,
                rows,
            } => self.statuses(node, session, rows, touched),
            Change::Judge { status, tasks } => {
                let status = self.texts.share_status(status);
                tasks
                    .iter()
                    .for_each(|id| self.merge_status(id, status.clone(), touched));
            }
            Change::PutNetwork(network) => self.put_network(network, touched),
            Change::RemoveNetwork(id) => self.remove_network(id, touched),
            Change::PutPayload(payload) => self.put_payload(payload, touched),
            Change::DescribePayload {
                id,
                annotations,
                rollover,
            } => self.describe_payload(id, annotations, *rollover, touched),
            Change::RemovePayload(id) => self.remove_payload(id, touched),
            Change::AllocateNetwork { id, allocation } => {
                self.allocate_network(id, allocation, touched)
            }
            Change::SetVips { service, vips } => self.set_vips(service, vips, touched),
            Change::Attach { network, rows } => self.attach(network, rows, touched),
            Change::AttachContainer(new) => self.attach_container(new, touched),
            Change::DetachContainers(rows) => rows
                .iter()
                .for_each(|key| self.detach_container(key, touched)),
            Change::SetScale { service, scale } => self.set_scale(service, scale.as_ref(), touched),
            Change::PutVolumeClaim(claim) => {
                self.set_volume_claim(&claim.name, Some(claim.clone()), touched)
            }
            Change::RemoveVolumeClaim(name) => self.set_volume_claim(name, None, touched),
            Change::VolumeReports { node, rows } => rows
                .iter()
                .for_each(|row| self.report_volume(*node, row, touched)),
            Change::SetStrays { node, rows } => self.set_strays(*node, rows, touched),
            Change::SetValues(rows) => rows
                .iter()
                .for_each(|(key, value)| self.values.set(key, value.as_ref())),
            Change::RemoveKeyValueStore(name) => self.values.remove_store(name),
            Change::SetCertificate(host, new) => {
                self.set_certificate(host, new.as_deref(), touched)
            }
            Change::SetIssuer(name, credentials) => self.set_issuer(name, credentials.as_ref()),
            Change::PutRelease(head, parts) => self.put_release(head, parts, touched),
            Change::ReleaseStep {
                stack,
                number,
                service,
                step,
            } => self.set_release_step((stack.clone(), *number), service, *step, touched),
            Change::RemoveRelease { stack, number } => self.remove_release(stack, *number, touched),
            Change::SetAlerts(rows) => set_rows(&mut self.alerts, rows),
            Change::SetMutes(rows) => set_rows(&mut self.mutes, rows),
            Change::SetSwarmBackups(new) => self.swarm_backups.clone_from(new),
            Change::SetUsers(rows) => set_rows(&mut self.users, rows),
            Change::SetGrants(stack, grants) => self.set_grants(stack, grants.as_ref(), touched),
            Change::SetOwners(rows) => self.set_owners(rows, touched),
            Change::SetAccess(new) => self.access = Some(new.clone()),
            Change::SetSource(stack, new) => self.set_source(stack, new.as_ref(), touched),
            Change::SetFollowed(rows) => self.set_followed(rows),
            Change::SetHolders(rows) => self.set_holders(rows, touched),
        }
    }

    fn put_cluster(&mut self, mut cluster: Cluster, touched: &mut ChangeSet) {
        cluster.meta = self.stamp(self.cluster.as_ref().map(|old| old.meta));
        self.cluster = Some(Arc::new(cluster));
        touched.cluster = true;
        self.routes.outdate_all();
        self.apply_volume_scope(touched);
    }

    /// Removes a node and everything that it has reported.
    fn forget_node(&mut self, id: &NodeId, touched: &mut ChangeSet) {
        touched.nodes.insert(*id);
        self.detach_containers_on(id, touched);
        self.set_strays(*id, &[], touched);
        self.remove_node(id, touched);
        self.sessions.remove(id);
        self.receipts.remove(id);
        self.forget_failures_on(id);
    }

    fn set_update_status(
        &mut self,
        id: &ServiceId,
        status: Option<UpdateStatus>,
        touched: &mut ChangeSet,
    ) {
        let Some(old) = self.services.get(id) else {
            return;
        };
        let mut service = (**old).clone();
        service.update_status = status;
        // The version stays: otherwise the progress of a rollout would make its user's next write "out
        // of sequence".
        service.meta.updated_at = self.time;
        self.index_seeker(&service);
        touched.services.insert(*id);
        self.services.insert(*id, Arc::new(service));
    }

    /// Makes the new root the trusted one, unless another rotation has replaced it.
    fn finish_rotation(&mut self, root_ca: &str, touched: &mut ChangeSet) {
        let Some(old) = self.cluster.as_ref() else {
            return;
        };
        let Some(rotation) = old
            .rotation
            .as_ref()
            .filter(|rotation| rotation.root_ca == root_ca)
        else {
            return;
        };
        let rotation = (**rotation).clone();
        let finished = Cluster {
            meta: self.stamp(Some(old.meta)),
            root_ca: rotation.root_ca,
            root_key: rotation.root_key,
            issuer: rotation.issuer,
            cross_signed: Some(rotation.cross_signed),
            join_tokens: rotation.join_tokens,
            rotation: None,
            ..(**old).clone()
        };
        self.cluster = Some(Arc::new(finished));
        touched.cluster = true;
    }

    fn set_session(&mut self, node: NodeId, session: SessionId) {
        if self.nodes.contains_key(&node) {
            self.sessions.insert(node, session);
        }
    }

    fn put_auth(&mut self, service: ServiceId, auth: &Arc<ServiceAuth>) {
        if self.services.contains_key(&service) {
            self.auths.insert(service, auth.clone());
        }
    }

    /// Version and times of an object that this entry changes.
    pub(super) fn stamp(&self, old: Option<Meta>) -> Meta {
        Meta {
            version: self.index,
            created_at: old.map_or(self.time, |meta| meta.created_at),
            updated_at: self.time,
        }
    }

    fn remember(&mut self, id: RequestId, outcome: &Outcome) {
        if let Outcome::ValuesWritten(receipt) = outcome {
            self.receipts.insert(receipt.node, receipt.clone());
            return;
        }
        if self
            .outcomes
            .insert(id, Arc::new(outcome.clone()))
            .is_some()
        {
            return;
        }
        self.request_order.push_back(id);
        while self.request_order.len() > REMEMBERED_REQUESTS {
            if let Some(oldest) = self.request_order.pop_front() {
                self.outcomes.remove(&oldest);
            }
        }
    }

    fn change_node(
        &mut self,
        id: &NodeId,
        touched: &mut ChangeSet,
        change: impl FnOnce(&mut Node),
    ) {
        let Some(old) = self.nodes.get(id).cloned() else {
            return;
        };
        let mut node = (*old).clone();
        change(&mut node);
        if node == *old {
            return;
        }
        node.meta = self.stamp(Some(old.meta));
        touched.nodes.insert(*id);
        self.insert_node(Arc::new(node), touched);
    }

    fn put_service(&mut self, service: &Service, touched: &mut ChangeSet, loose: &mut Loose) {
        if self.is_taken(service) {
            return;
        }
        let mut service = service.clone();
        if let Some(old) = self.services.get(&service.id).cloned() {
            self.unindex_service(&old);
            loose.extend(templates_of(&old));
            service.meta = self.stamp(Some(old.meta));
            // A removal is final: a later write does not restore the service.
            service.pending_delete |= old.pending_delete;
            // Only `SetVips` changes them.
            service.vips.clone_from(&old.vips);
            service.images_since = self.next_images_since(Some(&old), &service);
        } else {
            service.meta = self.stamp(None);
            service.vips = Vec::new();
            service.images_since = self.next_images_since(None, &service);
        }
        if service.pending_delete {
            self.leave_names(&service);
        }
        self.index_service(&service);
        touched.services.insert(service.id);
        self.services.insert(service.id, Arc::new(service));
    }

    /// True when another service has the name or a port. Guards check this first; here it keeps
    /// names and ports unique for any entry.
    fn is_taken(&self, service: &Service) -> bool {
        let other = |owner: Option<&ServiceId>| owner.is_some_and(|owner| *owner != service.id);
        let ports = || {
            service
                .ports
                .iter()
                .filter(|port| is_ingress(port))
                .any(|port| other(self.ports.get(&(port.protocol, port.published))))
        };
        !service.pending_delete && (other(self.names.get(service.name())) || ports())
    }

    /// Removes a service that has no tasks left; otherwise does nothing.
    fn remove_service(&mut self, id: &ServiceId, touched: &mut ChangeSet, loose: &mut Loose) {
        if self.by_service.contains_key(id) {
            return;
        }
        self.auths.remove(id);
        self.scales.remove(id);
        self.followed.remove(id);
        self.forget_failures(id);
        if let Some(old) = self.services.remove(id) {
            self.unindex_service(&old);
            self.leave_names(&old);
            self.release_vips(&old.vips, touched);
            loose.extend(templates_of(&old));
            touched.services.insert(*id);
        }
    }

    pub(super) fn index_service(&mut self, service: &Service) {
        self.index_seeker(service);
        let automation = Automation::of_stored(&service.spec.annotations.labels);
        if automation != Automation::NONE {
            self.automations.insert(service.id, Arc::new(automation));
        }
        if service.pending_delete {
            return;
        }
        self.routes.outdate(service.name());
        let spec = (service.meta.created_at, service.spec.clone());
        self.routes.set(service.id, Some(spec));
        let stack = stack_of(&service.spec.annotations.labels);
        self.stacks.replace(service.id, [], stack.map(Into::into));
        self.network_users
            .extend(networks_of(service).map(|network| (network, service.id)));
        self.names
            .entry(service.name().into())
            .or_insert(service.id);
        for port in service.ports.iter().filter(|port| is_ingress(port)) {
            self.ports
                .entry((port.protocol, port.published))
                .or_insert(service.id);
        }
        if matches!(
            service.spec.mode,
            ServiceMode::Global | ServiceMode::GlobalJob
        ) {
            self.globals.insert(service.id);
        }
        let partners = service.spec.task.container.joins();
        (self.followers).extend(partners.map(|name| (name.to_owned(), service.id)));
    }

    fn unindex_service(&mut self, service: &Service) {
        self.routes.outdate(service.name());
        self.routes.set(service.id, None);
        let stack = stack_of(&service.spec.annotations.labels);
        self.stacks.replace(service.id, stack.map(Into::into), []);
        for network in networks_of(service) {
            self.network_users.remove(&(network, service.id));
        }
        if self.names.get(service.name()) == Some(&service.id) {
            self.names.remove(service.name());
        }
        for port in &service.ports {
            let key = (port.protocol, port.published);
            if self.ports.get(&key) == Some(&service.id) {
                self.ports.remove(&key);
            }
        }
        self.globals.remove(&service.id);
        self.automations.remove(&service.id);
        for name in service.spec.task.container.joins() {
            self.followers.remove(&(name.to_owned(), service.id));
        }
        self.address_seekers.remove(&service.id);
    }

    /// True if the start of a task needs a decision: an update monitors it, or with `start-first` the
    /// old task of its slot runs until then, even if the update has completed or a write ended it. The
    /// same holds for a task that moves to another node, and for one whose paths get a claim.
    pub(super) fn awaits_start(&self, id: &ServiceId) -> bool {
        let Some(service) = self.services.get(id) else {
            return false;
        };
        let status = service.update_status.as_ref();
        let mut configs = service.spec.update.iter().chain(&service.spec.rollback);
        status.is_some_and(|status| status.completed_at.is_none())
            || configs.any(|config| config.order == UpdateOrder::StartFirst)
            || service.spec.annotations.labels.contains_key(REBALANCE)
            || (service.spec.annotations.labels).contains_key(wsw_api::labels::BACKUP_PATHS)
    }
}

fn is_ingress(port: &PortConfig) -> bool {
    port.mode == PublishMode::Ingress && port.published != 0
}

/// Networks of a service's current spec, and of the spec for a rollback.
fn networks_of(service: &Service) -> impl Iterator<Item = NetworkId> + '_ {
    let specs = std::iter::once(&*service.spec).chain(service.previous_spec.as_deref());
    specs
        .flat_map(|spec| &spec.task.networks)
        .map(|attachment| attachment.network)
}
