//! Table of the gateways: routes, the running tasks behind them, certificates, challenges, error pages
//! and floating addresses.
//!
//! Owns: the derivation of the rows from the store, and which nodes have confirmed the challenges.
//! Invariant: routes are derived again only when a spec, a secret or a config has changed.

use super::encoded::{EncodedDifferences, Form};
use super::rows::Rows;
use crate::floating;
use crate::gateway::certificates::Stored;
use crate::gateway::{Routing, has_labels};
use crate::store::{ChangeSet, Store, has_gateway};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::gateway::route::Tls;
use wsw_api::gateway::settings::{Serving, Settings};
use wsw_api::gateway::table::{
    Changes, Key, Row, ServiceRow, ServiceState, TaskRow, before_front_door,
};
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
    /// For nodes below the level of [`Feature::FrontDoor`], and for the others.
    encoded: [EncodedDifferences; 2],
    /// Specs of all services, as they were last seen.
    specs: BTreeMap<ServiceId, Arc<ServiceSpec>>,
    /// Some service has labels for the gateway.
    is_used: bool,
    /// Services that routes lead to.
    pub(super) targets: BTreeSet<ServiceId>,
    hosts: BTreeMap<String, Tls>,
    settings: Settings,
    /// Raft index of the latest challenge, and the nodes that may lack it.
    challenged: u64,
    unconfirmed: BTreeSet<NodeId>,
}

impl GatewayTable {
    pub(super) fn fill(&mut self, view: &Store) {
        self.specs = view.services().map(|it| (it.id, it.spec.clone())).collect();
        self.derive(view);
        self.addresses(view);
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
        if touched.holders || touched.cluster || !touched.payloads.is_empty() {
            self.addresses(view);
        }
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
        for name in &touched.certificates {
            self.challenge(view, name);
            let hosts = match name.strip_prefix('.') {
                Some(domain) => self
                    .hosts
                    .keys()
                    .filter(|it| it.ends_with(domain))
                    .cloned()
                    .collect(),
                None => vec![name.clone()],
            };
            hosts.iter().for_each(|host| self.host(view, host));
        }
        retargeted
    }

    fn derive(&mut self, view: &Store) -> BTreeSet<ServiceId> {
        let routing = Routing::of(view);
        self.is_used = self.specs.values().any(|spec| has_labels(spec));
        let targets = std::mem::replace(&mut self.targets, routing.targets());
        let hosts = std::mem::replace(&mut self.hosts, routing.certificates());
        let pages = routing.routes().filter_map(|(_, route)| {
            let page = view.payload(&route.error_page?)?;
            Some((Key::Page(page.id), Row::Page(page.spec.data.clone())))
        });
        self.replace(Key::Page(Default::default()), pages.collect());
        self.settings = routing.settings;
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
        for own in view.certificates() {
            self.challenge(view, &own.host);
        }
        let serving = Row::Settings(Serving {
            webhooks: view.sources().map(|source| source.id).collect(),
            ..self.settings.serving.clone()
        });
        self.rows
            .put(Key::Settings, (!self.targets.is_empty()).then_some(serving));
        if self.targets.is_empty() {
            self.rows.put(Key::Confirm, None);
            self.unconfirmed.clear();
        }
        retargeted
    }

    /// Replaces all rows of one kind; `first` is the least key of that kind.
    fn replace(&mut self, first: Key, new: BTreeMap<Key, Row>) {
        let kind = discriminant(&first);
        let known = self
            .rows
            .keys_from(first)
            .take_while(|key| discriminant(*key) == kind);
        let gone: Vec<Key> = known
            .filter(|key| !new.contains_key(key))
            .cloned()
            .collect();
        for key in gone {
            self.rows.put(key, None);
        }
        for (key, row) in new {
            self.rows.put(key, Some(row));
        }
    }

    fn addresses(&mut self, view: &Store) {
        let all = floating::assignments(view).into_iter();
        let rows = all.map(|(address, own)| (Key::Address(address), Row::Address(own)));
        self.replace(Key::Address(Ipv4Addr::UNSPECIFIED.into()), rows.collect());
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

    /// Updates the certificate of a host.
    fn host(&mut self, view: &Store, host: &str) {
        let pem = self.hosts.get(host).and_then(|source| match source {
            Tls::Secret(name) => Some(&view.payload_by_name(PayloadKind::Secret, name)?.spec.data),
            _ => Some(
                &Stored::of(view, host, source, &self.settings.acme)
                    .issued?
                    .pem,
            ),
        });
        (self.rows).put(
            Key::Certificate(host.to_owned()),
            pem.cloned().map(Row::Certificate),
        );
    }

    /// Updates the challenge of a certificate.
    fn challenge(&mut self, view: &Store, name: &str) {
        let is_used =
            self.hosts.contains_key(name) || (name.starts_with('.') && !self.hosts.is_empty());
        let stored = view.certificate(name).filter(|_| is_used);
        let challenge = stored.and_then(|it| it.order.as_ref()?.challenge.clone());
        let has_challenge = challenge.is_some();
        let key = Key::Challenge(name.to_owned());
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
    pub(super) fn since(&mut self, seen: u64, level: u32) -> Arc<[EncodedRows]> {
        let is_current = level >= Feature::FrontDoor.level();
        let rows = || {
            frames(
                self.rows
                    .since(seen)
                    .filter_map(|(key, row)| match is_current {
                        true => Some((key, row.cloned())),
                        false => before_front_door(key, row),
                    }),
            )
        };
        let span = (seen, self.rows.last());
        let encoded = self.encoded[usize::from(is_current)].get(span, Form::Shared, rows);
        encoded.unwrap_or_default()
    }
}

fn frames(changes: impl Iterator<Item = (Key, Option<Row>)>) -> Vec<TableRows> {
    let (mut parts, mut bytes) = (Vec::<Changes>::new(), 0);
    for change in changes {
        let size = crate::encoding::size(&change);
        bytes += size;
        match parts.last_mut().filter(|_| bytes <= MAX_BYTES) {
            Some(open) => open.push(change),
            None => {
                parts.push(vec![change]);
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
