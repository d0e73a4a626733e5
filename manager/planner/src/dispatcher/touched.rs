//! Applied changes, as far as sessions depend on them.
//!
//! Owns: the marks of what a worker is to be sent. Its cost depends on the changes only.

use super::deadlines::Reason;
use super::{REMOVED, Sessions};
use crate::anonymous;
use crate::store::{ChangeSet, Store};
use std::collections::BTreeSet;
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::NodeState;
use wsw_api::offline::Offline;
use wsw_api::time::Time;

impl Sessions {
    /// Records the changes of an applied entry.
    pub fn touched(&mut self, view: &Store, touched: &ChangeSet) {
        self.quiet_until = Time(0);
        let before = self.tables.changes();
        for (node, tasks) in &touched.tasks_by_node {
            if let Some(session) = self.live.get_mut(node) {
                session.sent.mark(tasks);
                self.unsent.insert(*node);
            }
        }
        for (node, names) in &touched.volumes_by_node {
            if let Some(session) = self.live.get_mut(node) {
                session.sent.mark_volumes(names);
                self.unsent.insert(*node);
            }
            self.tables.peers.follow(view, node);
        }
        for service in touched.services.union(&touched.endpoints) {
            self.tables.service(view, service);
            for node in self.tables.take_awaiting(service) {
                if let Some(session) = self.live.get_mut(&node) {
                    session.sent.send_tables_now();
                    self.tables_quiet_until = Time(0);
                }
            }
        }
        for service in &touched.services {
            self.follow_offline(view, service);
            self.follow_grants(view, service);
            self.follow_anonymous(view, service);
        }
        if touched.cluster {
            self.follow_exposed_paths(view);
            for node in self.tables.peers.take_confirmed(view) {
                self.tables.peers.node(view, &node);
                self.tables.networks.node(view, &node);
            }
            // A higher feature level brings the scaling rules of existing services into force.
            for service in view.services() {
                self.tables.service(view, &service.id);
                self.tables.networks.service(view, &service.id);
                self.follow_offline(view, &service.id);
                self.follow_grants(view, &service.id);
                self.follow_anonymous(view, &service.id);
            }
        }
        for node in &touched.nodes {
            self.tables.peers.node(view, node);
            self.look_at(view, node);
            // These tasks stay when their node goes down, and when it returns.
            if view.volume_claims_on(node).next().is_some() || !self.kept.is_empty() {
                let tasks = view.tasks_on_node(node);
                let services: BTreeSet<ServiceId> = tasks.map(|task| task.service).collect();
                for service in &services {
                    self.tables.service(view, service);
                }
            }
        }
        self.networks_touched(view, touched);
        self.gateway_touched(view, touched);
        self.hubs_touched(view, touched);
        if self.tables.changes() != before {
            self.tables_quiet_until = Time(0);
        }
    }

    fn hubs_touched(&mut self, view: &Store, touched: &ChangeSet) {
        let services = touched.services.union(&touched.endpoints);
        self.tables.follow_hubs(view, services.copied());
        if touched.cluster {
            let services = view.services().map(|service| service.id);
            self.tables.follow_hubs(view, services);
        }
        // They have to know the others before these dial them.
        for node in self.tables.peers.take_new_hubs() {
            if let Some(session) = self.live.get_mut(&node) {
                session.sent.send_tables_now();
            }
        }
    }

    /// Marks the tasks of a service whose setting for offline nodes has changed.
    pub(super) fn follow_offline(&mut self, view: &Store, service: &ServiceId) {
        let offline = view.offline(service);
        let known = match offline {
            Offline::Replace => self.kept.remove(service),
            _ => self.kept.insert(*service, offline),
        };
        if known.unwrap_or_default() != offline {
            self.mark_tasks(view, service);
        }
    }

    /// Marks the tasks of a service whose stack has got its first grant: their nodes follow fewer links from then on.
    fn follow_grants(&mut self, view: &Store, service: &ServiceId) {
        if view.guarded_stack(service).is_none() {
            self.guarded.remove(service);
        } else if self.guarded.insert(*service) {
            self.mark_tasks(view, service);
        }
    }

    /// Marks the tasks of a service that begins or ceases to keep its anonymous volumes, which their nodes report.
    pub(super) fn follow_anonymous(&mut self, view: &Store, service: &ServiceId) {
        let keeps = (view.service(service)).is_some_and(|it| anonymous::are_kept(view, &it.spec));
        let is_news = match keeps {
            true => self.keeping_volumes.insert(*service),
            false => self.keeping_volumes.remove(service),
        };
        if is_news {
            self.mark_tasks(view, service);
        }
    }

    /// Marks newly granted paths in all sessions. A withdrawal is not sent, because links outlast a grant.
    fn follow_exposed_paths(&mut self, view: &Store) {
        let known = std::mem::replace(&mut self.exposed_paths, view.exposed_paths());
        let added = &self.exposed_paths - &known;
        if added.is_empty() {
            return;
        }
        for (node, session) in &mut self.live {
            session.sent.mark_exposed_paths(&added);
            self.unsent.insert(*node);
        }
    }

    fn mark_tasks(&mut self, view: &Store, service: &ServiceId) {
        for task in view.tasks_of_service(service) {
            if let Some(node) = task.node
                && let Some(session) = self.live.get_mut(&node)
            {
                session.sent.mark(&[task.id]);
                self.unsent.insert(node);
            }
        }
    }

    fn gateway_touched(&mut self, view: &Store, touched: &ChangeSet) {
        let before = self.tables.gateway.rows.last();
        let retargeted = self.tables.gateway.touched(view, touched);
        self.tables.follow_hubs(view, retargeted);
        for service in std::mem::take(&mut self.tables.gateway.rerouted) {
            self.mark_tasks(view, &service);
        }
        if self.tables.gateway.rows.last() != before {
            self.tables_quiet_until = Time(0);
        }
        for node in &touched.nodes {
            if let Some(session) = self.live.get_mut(node)
                && session.sent.follow_gateway(view, node)
            {
                self.unsent.insert(*node);
            }
        }
    }

    fn networks_touched(&mut self, view: &Store, touched: &ChangeSet) {
        let (networks, live) = (&mut self.tables.networks, &mut self.live);
        for network in &touched.networks {
            networks.network(view, network);
        }
        networks.stacks(view, touched);
        for service in &touched.services {
            networks.service(view, service);
        }
        for service in (touched.services.iter())
            .chain(&touched.starts)
            .chain(&touched.endpoints)
        {
            networks.starting(view, service);
        }
        for node in &touched.nodes {
            networks.node(view, node);
        }
        for (network, id) in &touched.attachments {
            networks.task(view, *network, id);
            let Some(node) = view.task(id).and_then(|task| task.node) else {
                continue;
            };
            if let Some(session) = live.get_mut(&node)
                && session.sent.mark_addresses(view, *id)
            {
                self.unsent.insert(node);
            }
        }
        networks.notify(|node, network| {
            if let Some(session) = live.get_mut(node) {
                session.sent.mark_network(network);
                self.tables_quiet_until = Time(0);
            }
        });
    }

    /// Closes the session of a removed node. A node that joined and never begins a session goes down
    /// like one that does not return to a new leader.
    fn look_at(&mut self, view: &Store, node: &NodeId) {
        match view.node(node) {
            None => {
                self.deadlines.clear(node);
                self.described.remove(node);
                self.away.remove(node);
                if let Some(session) = self.end(node) {
                    self.closed.push((*node, session.id, REMOVED.to_owned()));
                }
            }
            Some(known) => {
                if known.status.state == NodeState::Unknown
                    && !self.live.contains_key(node)
                    && self.deadlines.reason(node).is_none()
                {
                    let until = self.now.after(self.patience(view));
                    self.deadlines.set(*node, until, Reason::NewLeader);
                }
            }
        }
    }
}
