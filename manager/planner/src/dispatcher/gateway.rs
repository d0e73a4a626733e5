//! Table of the gateways: routes, the running tasks behind them, certificates and challenges.
//!
//! Owns: the derivation of the rows from the store, and which nodes have confirmed the challenges.
//! Invariant: routes are derived again only when a spec, a secret or a config has changed.

use super::encoded::{EncodedDifferences, Form};
use super::rows::Rows;
use crate::gateway::{Routing, has_labels};
use crate::store::{ChangeSet, Store, has_gateway};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::gateway::route::Tls;
use wsw_api::gateway::settings::Serving;
use wsw_api::gateway::table::{Changes, Key, Row, ServiceRow, ServiceState, TaskRow};
use wsw_api::id::{NodeId, ServiceId, TaskId};
use wsw_api::payload::PayloadKind;
use wsw_api::session::tables::{EncodedRows, TableRows};
use wsw_api::spec::{ServiceMode, ServiceSpec};
use wsw_api::task::{Task, TaskState};

/// Size of the rows in one frame, unless a single one is larger.
const MAX_BYTES: usize = 512 * 1024;

#[derive(Debug, Default)]
pub(super) struct GatewayTable {
    pub(super) rows: Rows<Key, Row>,
    encoded: EncodedDifferences,
    /// Specs of all services, as they were last seen.
    specs: BTreeMap<ServiceId, Arc<ServiceSpec>>,
    /// Some service has labels for the gateway.
    is_used: bool,
    /// Services that routes lead to.
    pub(super) targets: BTreeSet<ServiceId>,
    hosts: BTreeMap<String, Tls>,
    /// Raft index of the latest challenge, and the nodes that may lack it.
    challenged: u64,
    unconfirmed: BTreeSet<NodeId>,
}

impl GatewayTable {
    pub(super) fn fill(&mut self, view: &Store) {
        self.specs = view.services().map(|it| (it.id, it.spec.clone())).collect();
        self.derive(view);
    }

    /// Updates the rows. Returns the services that have become targets, or have ceased to be.
    pub(super) fn touched(&mut self, view: &Store, touched: &ChangeSet) -> BTreeSet<ServiceId> {
        let mut is_outdated = self.is_used && (touched.cluster || !touched.payloads.is_empty());
        for id in &touched.services {
            let new = view.service(id).filter(|it| !it.pending_delete);
            let old = match new {
                Some(new) => self.specs.insert(*id, new.spec.clone()),
                None => self.specs.remove(id),
            };
            let is_same = old.as_ref().map(Arc::as_ptr) == new.map(|it| Arc::as_ptr(&it.spec));
            is_outdated |= !is_same && (self.is_used || new.is_some_and(|it| has_labels(&it.spec)));
        }
        let retargeted = match is_outdated {
            true => self.derive(view),
            false => BTreeSet::new(),
        };
        if self.targets.is_empty() {
            return retargeted;
        }
        let mut services = &touched.services | &touched.endpoints;
        for node in &touched.nodes {
            services.extend(view.tasks_on_node(node).map(|task| task.service));
            if view.is_down(node) || !view.node(node).is_some_and(|it| has_gateway(it)) {
                self.unconfirmed.remove(node);
            }
        }
        for id in &services & &self.targets {
            self.service(view, id);
        }
        for host in &touched.certificates {
            self.host(view, host);
        }
        retargeted
    }

    fn derive(&mut self, view: &Store) -> BTreeSet<ServiceId> {
        let routing = Routing::of(view);
        self.is_used = self.specs.values().any(|spec| has_labels(spec));
        let targets = std::mem::replace(&mut self.targets, routing.targets());
        let hosts = std::mem::replace(&mut self.hosts, routing.certificates());
        let mut services = routing.services;
        for id in &targets | &self.targets {
            let routes = services.remove(&id).map(|own| own.routes);
            let routes = routes.filter(|routes| !routes.is_empty());
            let row = routes.map(|routes| Row::Routes(routes.into_iter().map(Arc::new).collect()));
            self.rows.put(Key::Routes(id), row);
        }
        let retargeted = &targets ^ &self.targets;
        for id in &retargeted {
            self.service(view, *id);
        }
        for host in hosts.into_keys().chain(self.hosts.clone().into_keys()) {
            self.host(view, &host);
        }
        let serving = Row::Settings(Serving {
            webhooks: view.sources().map(|source| source.id).collect(),
            ..routing.settings.serving
        });
        self.rows
            .put(Key::Settings, (!self.targets.is_empty()).then_some(serving));
        if self.targets.is_empty() {
            self.rows.put(Key::Confirm, None);
            self.unconfirmed.clear();
        }
        retargeted
    }

    /// Updates the rows of a service and its tasks.
    fn service(&mut self, view: &Store, id: ServiceId) {
        let service = view.service(&id).filter(|_| self.targets.contains(&id));
        let tasks = service.into_iter().flat_map(|_| view.tasks_of_service(&id));
        let serving: BTreeMap<_, _> = tasks.filter_map(|task| task_row(view, task)).collect();
        let row = service.map(|service| {
            let is_replicated = matches!(service.spec.mode, ServiceMode::Replicated { .. });
            let is_wanted = !is_replicated || view.replicas(service) > 0;
            let is_woken = || is_wanted && view.scale_rule(service).is_some();
            let state = if view.is_asleep(service) || (serving.is_empty() && is_woken()) {
                ServiceState::Asleep
            } else if is_wanted {
                ServiceState::Started
            } else {
                ServiceState::Stopped
            };
            let name = service.name().to_owned();
            let judged = crate::plan::judged(view, service);
            Row::Service(ServiceRow {
                name,
                state,
                judged,
            })
        });
        self.rows.put(Key::Service(id), row);
        let known = self.rows.keys_from(Key::Task(id, TaskId::default()));
        let known = known.take_while(|key| matches!(key, Key::Task(own, _) if *own == id));
        let gone: Vec<Key> = known
            .filter(|key| !serving.contains_key(key))
            .cloned()
            .collect();
        for key in gone {
            self.rows.put(key, None);
        }
        for (key, row) in serving {
            self.rows.put(key, Some(Row::Task(row)));
        }
    }

    /// Updates the certificate and the challenge of a host.
    fn host(&mut self, view: &Store, host: &str) {
        let source = self.hosts.get(host);
        let stored = source.and(view.certificate(host));
        let pem = match source {
            Some(Tls::Secret(name)) => {
                (view.payload_by_name(PayloadKind::Secret, name)).map(|it| it.spec.data.clone())
            }
            _ => stored.and_then(|it| Some(it.issued.as_ref()?.pem.clone())),
        };
        (self.rows).put(Key::Certificate(host.to_owned()), pem.map(Row::Certificate));
        let challenge = stored.and_then(|it| it.order.as_ref()?.challenge.clone());
        let has_challenge = challenge.is_some();
        let key = Key::Challenge(host.to_owned());
        if self.rows.put(key, challenge.map(Row::Challenge)) && has_challenge {
            self.challenged = view.index();
            self.rows
                .put(Key::Confirm, Some(Row::Confirm(self.challenged)));
            let nodes = view
                .nodes()
                .filter(|it| has_gateway(it) && !view.is_down(&it.id));
            self.unconfirmed = nodes.map(|node| node.id).collect();
        }
    }

    pub(super) fn confirm(&mut self, node: &NodeId, index: u64) {
        if index >= self.challenged {
            self.unconfirmed.remove(node);
        }
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.unconfirmed.is_empty()
    }

    /// Changes after `seen`, one value for each frame. They are encoded once for all sessions.
    pub(super) fn since(&mut self, seen: u64) -> Arc<[EncodedRows]> {
        let (span, rows) = ((seen, self.rows.last()), || frames(&self.rows, seen));
        let encoded = self.encoded.get(span, Form::Shared, rows);
        encoded.unwrap_or_default()
    }
}

fn frames(rows: &Rows<Key, Row>, seen: u64) -> Vec<TableRows> {
    let (mut parts, mut bytes) = (Vec::<Changes>::new(), 0);
    for (key, row) in rows.since(seen) {
        let size = crate::encoding::size(&(&key, row));
        bytes += size;
        match parts.last_mut().filter(|_| bytes <= MAX_BYTES) {
            Some(open) => open.push((key, row.cloned())),
            None => {
                parts.push(vec![(key, row.cloned())]);
                bytes = size;
            }
        }
    }
    let frame = |gateway| TableRows {
        gateway,
        ..TableRows::default()
    };
    parts.into_iter().map(frame).collect()
}

fn task_row(view: &Store, task: &Task) -> Option<(Key, TaskRow)> {
    let is_serving = task.status.state == TaskState::Running && task.desired.wants_run();
    let row = TaskRow {
        node: task.node.filter(|node| is_serving && !view.is_down(node))?,
        slot: task.slot,
        shim: None,
        template: Some(task.template),
    };
    Some((Key::Task(task.service, task.id), row))
}
