//! Table of the gateways: routes, the running tasks behind them, certificates, challenges, error pages
//! and floating addresses.
//!
//! Owns: the derivation of the rows from the store, and which nodes have confirmed the challenges.
//! Invariant: only the rows of the routes that the store has read again are derived again.

use super::encoded::{EncodedDifferences, Form};
use super::rows::Rows;
use crate::floating;
use crate::gateway::certificates::Stored;
use crate::gateway::{Routing, ServiceRoutes};
use crate::store::{ChangeSet, Store, has_gateway};
use imbl::ordmap::DiffItem;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::gateway::route::Tls;
use wsw_api::gateway::settings::Serving;
use wsw_api::gateway::table::{
    Changes, Key, Row, ServiceRow, ServiceState, TaskRow, before_front_door,
};
use wsw_api::id::{NodeId, ServiceId, TaskId};
use wsw_api::payload::PayloadKind;
use wsw_api::session::tables::{EncodedRows, TableRows};
use wsw_api::spec::ServiceMode;
use wsw_api::task::{Task, TaskState};

/// Size of the rows in one frame, unless a single one is larger.
const MAX_BYTES: usize = 512 * 1024;

#[derive(Debug, Default)]
pub(super) struct GatewayTable {
    pub(super) rows: Rows<Key, Row>,
    /// For nodes below the level of [`Feature::FrontDoor`], and for the others.
    encoded: [EncodedDifferences; 2],
    /// That of the rows.
    pub(super) routing: Routing,
    /// Ports to which routes lead, by their service, each with the service whose labels describe the route.
    ports: BTreeMap<ServiceId, BTreeSet<(u16, ServiceId)>>,
    /// Services whose routed ports have changed since the sessions were told.
    pub(super) rerouted: BTreeSet<ServiceId>,
    /// Raft index of the latest challenge, and the nodes that may lack it.
    challenged: u64,
    unconfirmed: BTreeSet<NodeId>,
}

impl GatewayTable {
    pub(super) fn fill(&mut self, view: &Store) {
        self.derive(view);
        self.addresses(view);
        self.rerouted.clear();
    }

    /// Returns the ports of a service to which routes lead.
    pub(super) fn routed_ports(&self, service: ServiceId) -> Vec<u16> {
        let all = self.ports.get(&service).into_iter().flatten();
        let mut ports = Vec::from_iter(all.map(|(port, _)| *port));
        ports.dedup();
        ports
    }

    /// Updates the ports to which the routes of one service lead.
    fn reroute(&mut self, owner: ServiceId, routes: [Option<&Arc<ServiceRoutes>>; 2]) {
        let [before, after] = routes.map(|own| {
            let all = own.into_iter().flat_map(|own| &own.routes);
            let targets = all.flat_map(|route| route.targets());
            BTreeSet::from_iter(targets.map(|it| (it.service, it.port)))
        });
        for &(service, port) in before.symmetric_difference(&after) {
            let ports = self.ports.entry(service).or_default();
            match after.contains(&(service, port)) {
                true => ports.insert((port, owner)),
                false => ports.remove(&(port, owner)),
            };
            if ports.is_empty() {
                self.ports.remove(&service);
            }
            self.rerouted.insert(service);
        }
    }

    /// Updates the rows. Returns the services that have become targets, or have ceased to be.
    pub(super) fn touched(&mut self, view: &Store, touched: &ChangeSet) -> BTreeSet<ServiceId> {
        let is_outdated =
            touched.cluster || !touched.payloads.is_empty() || !touched.services.is_empty();
        let retargeted = match is_outdated {
            true => self.derive(view),
            false => BTreeSet::new(),
        };
        if touched.holders || touched.cluster || !touched.payloads.is_empty() {
            self.addresses(view);
        }
        if !self.routing.has_routes() {
            return retargeted;
        }
        let mut services = &touched.services | &touched.endpoints;
        for node in &touched.nodes {
            services.extend(view.tasks_on_node(node).map(|task| task.service));
            if view.is_down(node) || !view.node(node).is_some_and(|it| has_gateway(it)) {
                self.unconfirmed.remove(node);
            }
        }
        services.retain(|id| self.routing.is_target(*id));
        for id in services {
            self.service(view, id);
        }
        for name in &touched.certificates {
            self.challenge(view, name);
            let hosts = match name.strip_prefix('.') {
                Some(domain) => (self.routing.certificates().into_keys())
                    .filter(|it| it.ends_with(domain))
                    .collect(),
                None => vec![name.clone()],
            };
            hosts.iter().for_each(|host| self.host(view, host));
        }
        retargeted
    }

    fn derive(&mut self, view: &Store) -> BTreeSet<ServiceId> {
        let old = std::mem::replace(&mut self.routing, Routing::of(view));
        let new = self.routing.clone();
        let (mut targets, mut hosts) = (BTreeSet::new(), BTreeSet::new());
        for item in old.services().diff(new.services()) {
            let (id, before, after) = match item {
                DiffItem::Add(id, own) => (*id, None, Some(own)),
                DiffItem::Update { old, new } => (*old.0, Some(old.1), Some(new.1)),
                DiffItem::Remove(id, own) => (*id, Some(own), None),
            };
            let routes = after.map(|own| &own.routes).filter(|it| !it.is_empty());
            let row = routes.map(|all| Row::Routes(all.iter().cloned().map(Arc::new).collect()));
            self.rows.put(Key::Routes(id), row);
            self.reroute(id, [before, after]);
            for own in before.into_iter().chain(after) {
                targets.extend(own.targets(id));
                hosts.extend(own.hosts().map(|(host, _)| host));
                for id in own.pages() {
                    let page = view.payload(&id).filter(|_| new.is_page(id));
                    (self.rows).put(
                        Key::Page(id),
                        page.map(|it| Row::Page(it.spec.data.clone())),
                    );
                }
            }
        }
        targets.retain(|id| old.is_target(*id) != new.is_target(*id));
        for id in &targets {
            self.service(view, *id);
        }
        for host in &hosts {
            self.host(view, host);
            self.challenge(view, host);
        }
        if old.has_certificates() != new.has_certificates() {
            for own in view.certificates() {
                self.challenge(view, &own.host);
            }
        }
        let serving = new.has_routes().then(|| {
            Row::Settings(Serving {
                webhooks: view.sources().map(|source| source.id).collect(),
                ..new.settings.serving.clone()
            })
        });
        self.rows.put(Key::Settings, serving);
        if !new.has_routes() {
            self.rows.put(Key::Confirm, None);
            self.unconfirmed.clear();
        }
        targets
    }

    fn addresses(&mut self, view: &Store) {
        let all = floating::assignments(view).into_iter();
        let new = BTreeMap::from_iter(all.map(|(at, own)| (Key::Address(at), Row::Address(own))));
        let known = (self.rows).keys_from(Key::Address(Ipv4Addr::UNSPECIFIED.into()));
        let known = known.take_while(|key| matches!(key, Key::Address(_)));
        for key in Vec::from_iter(known.filter(|key| !new.contains_key(key)).cloned()) {
            self.rows.put(key, None);
        }
        for (key, row) in new {
            self.rows.put(key, Some(row));
        }
    }

    /// Updates the rows of a service and its tasks.
    fn service(&mut self, view: &Store, id: ServiceId) {
        let service = view.service(&id).filter(|_| self.routing.is_target(id));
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
        let pem = self
            .routing
            .certificate(host)
            .and_then(|source| match &source {
                Tls::Secret(name) => {
                    Some(&view.payload_by_name(PayloadKind::Secret, name)?.spec.data)
                }
                _ => Some(
                    &Stored::of(view, host, &source, &self.routing.settings.acme)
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
        let is_used = self.routing.certificate(name).is_some()
            || (name.starts_with('.') && self.routing.has_certificates());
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
    pub(super) fn since(&mut self, seen: u64, level: u32, form: Form) -> Arc<[EncodedRows]> {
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
        let encoded = self.encoded[usize::from(is_current)].get(span, form, rows);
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
        node: task
            .node
            .filter(|node| is_serving && view.is_reachable(&task.service, node))?,
        slot: task.slot,
        shim: None,
        template: Some(task.template),
    };
    Some((Key::Task(task.service, task.id), row))
}
