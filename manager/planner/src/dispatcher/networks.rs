//! Tables of overlay networks, one for each: its services, tasks and standalone containers, and the
//! addresses of the nodes that need them.
//!
//! Owns: the derivation of the rows from the store, and their changes in encoded form.
//! Invariants: a task has a row while it is placed and has not terminated, unless it is no longer wanted
//! on a node that is down. A node needs a network's rows while one of its tasks has a row in it. A
//! standalone container has the rows of a task and of a service of its own, so that several can have
//! the same alias. The cost of a change depends on the networks that it touches and on their nodes.

use super::encoded::EncodedDifferences;
use super::peers::peer_row;
use super::rows::Rows;
use super::stack_names::StackNames;
use crate::store::{ChangeSet, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::id::{NetworkId, NodeId, ServiceId, TaskId};
use wsw_api::object::{Node, Service};
use wsw_api::overlay::shim::{MAX_ALIAS_BYTES, alias_bytes};
use wsw_api::overlay::{NetworkRow, ServiceRow, TaskRow};
use wsw_api::placeholders::{Fields, check_hostname};
use wsw_api::service_labels::is_compose;
use wsw_api::session::PeerNode;
use wsw_api::standalone::service_of;
use wsw_api::task::{Task, TaskState};

/// Plugin of nodes whose containers have interfaces in overlay networks.
const PLUGIN: (&str, &str) = ("Network", "overlay");
/// Placeholder whose value only the node itself knows.
const ARCHITECTURE: &str = ".Node.Platform.Architecture";

/// Key of a row within its network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Network,
    Service(ServiceId),
    Task(TaskId),
    Node(NodeId),
}

/// Row of a network's table.
#[derive(Debug, PartialEq)]
pub(super) enum Row {
    Network(Arc<NetworkRow>),
    Service(ServiceRow),
    Task(TaskRow),
    Node(PeerNode),
}

impl Row {
    fn node(&self) -> Option<NodeId> {
        match self {
            Self::Task(row) => Some(row.node),
            Self::Network(_) | Self::Service(_) | Self::Node(_) => None,
        }
    }
}

/// Table of one network.
#[derive(Debug, Default)]
pub(super) struct NetworkTable {
    pub(super) rows: Rows<Key, Row>,
    /// Number of tasks by node. A node without any stays until it is notified.
    nodes: BTreeMap<NodeId, u32>,
    /// The network was removed; its stopping tasks keep it.
    is_removed: bool,
    /// Number of the last change of each task's row, apart from [`TaskRow::serving`].
    pub(super) described: BTreeMap<TaskId, u64>,
    pub(super) encoded: EncodedDifferences,
}

impl NetworkTable {
    fn is_needed(&self, node: &NodeId) -> bool {
        self.rows.get(&Key::Network).is_some() && self.nodes.contains_key(node)
    }
}

/// Tables of all networks.
#[derive(Debug, Default)]
pub(super) struct NetworkTables {
    tables: BTreeMap<NetworkId, NetworkTable>,
    /// Networks in which each service has a row.
    services: BTreeMap<ServiceId, BTreeSet<NetworkId>>,
    /// Services whose starting tasks serve.
    early: BTreeSet<ServiceId>,
    /// Networks with changes since the last notification.
    changed: BTreeSet<NetworkId>,
    stack_names: StackNames,
}

impl NetworkTables {
    /// Makes the rows of all networks.
    pub(super) fn fill(&mut self, view: &Store) {
        for network in view.networks().chain(view.retired_networks()) {
            self.network(view, &network.id);
        }
        self.stack_names.fill(view);
        for service in view.all_services() {
            self.service(view, &service.id);
            self.starting(view, &service.id);
        }
        for task in view.tasks() {
            self.all_of_task(view, &task.id);
        }
        for found in view.containers() {
            self.task(view, found.network, &found.container);
        }
        self.notify(|_, _| {});
    }

    /// Updates the row of a network. A removed one keeps its row until its last task has terminated.
    pub(super) fn network(&mut self, view: &Store, id: &NetworkId) {
        let current = view.network(id);
        if let Some(network) = current.or_else(|| view.retired_network(id)) {
            self.tables.entry(*id).or_default();
            let row = crate::store::network_row(network);
            self.put(*id, Key::Network, row.map(|row| Row::Network(row.into())));
        }
        // A rollback brings a network back under its id.
        if let Some(table) = self.tables.get_mut(id) {
            table.is_removed = current.is_none();
            if table.is_removed {
                self.changed.insert(*id);
            }
        }
    }

    /// Updates the rows of the stacks whose names have changed.
    pub(super) fn stacks(&mut self, view: &Store, touched: &ChangeSet) {
        let outdated = match touched.cluster {
            true => self.stack_names.fill(view),
            false => (self.stack_names).update(view, &touched.services, &touched.stacks),
        };
        for service in outdated {
            self.service(view, &service);
        }
    }

    /// Updates the rows of a service in its current and former networks.
    pub(super) fn service(&mut self, view: &Store, id: &ServiceId) {
        let mut networks = self.services.remove(id).unwrap_or_default();
        if let Some(service) = view.service(id) {
            let attached = service.spec.task.networks.iter();
            networks.extend(attached.map(|attachment| attachment.network));
            networks.extend(service.vips.iter().map(|vip| vip.network));
        }
        networks.retain(|network| {
            let row = service_row(view, &self.stack_names, *network, id);
            let exists = row.is_some();
            self.put(*network, Key::Service(*id), row.map(Row::Service));
            if !exists && view.guarded_stack(id).is_some() {
                // Its tasks there lose their host names.
                for task in view.tasks_of_service(id) {
                    self.task(view, *network, &task.id);
                }
            }
            exists
        });
        if !networks.is_empty() {
            self.services.insert(*id, networks);
        }
    }

    /// Updates the rows of a service's starting tasks, which depend on its other tasks.
    pub(super) fn starting(&mut self, view: &Store, id: &ServiceId) {
        let is_early = serves_early(view, id);
        if self.early.remove(id) || is_early {
            let tasks = view.tasks_of_service(id);
            for task in tasks.filter(|task| task.status.state == TaskState::Starting) {
                self.all_of_task(view, &task.id);
            }
        }
        self.early.extend(is_early.then_some(*id));
    }

    /// Updates the row of a task in one network, or the rows of a standalone container.
    pub(super) fn task(&mut self, view: &Store, network: NetworkId, id: &TaskId) {
        // Version 0.4.0 has attached containers with any id.
        let may_be_container = !view.is_swarm_id(id);
        if may_be_container {
            let names = container_names(view, network, id);
            let key = Key::Service(service_of(*id));
            self.put(network, key, names.map(Row::Service));
        }
        let row = match may_be_container {
            true => container_row(view, network, id),
            false => task_row(view, network, id),
        };
        let node = row.as_ref().and_then(|row| view.node(&row.node));
        self.put(network, Key::Task(*id), row.map(Row::Task));
        if let Some(node) = node {
            self.put(
                network,
                Key::Node(node.id),
                peer_row(view, node).map(Row::Node),
            );
        }
    }

    /// Updates the rows of a node's tasks, which depend on its description.
    pub(super) fn node(&mut self, view: &Store, id: &NodeId) {
        for task in view.tasks_on_node(id) {
            self.all_of_task(view, &task.id);
        }
        for found in view.containers_on(id) {
            self.task(view, found.network, &found.container);
        }
    }

    fn all_of_task(&mut self, view: &Store, id: &TaskId) {
        for own in view.addresses(id) {
            self.task(view, own.network, id);
        }
    }

    fn put(&mut self, network: NetworkId, key: Key, row: Option<Row>) {
        let Some(table) = self.tables.get_mut(&network) else {
            return;
        };
        let before = table.rows.get(&key).and_then(Row::node);
        let after = row.as_ref().and_then(Row::node);
        let is_described = match (table.rows.get(&key), &row) {
            (Some(Row::Task(old)), Some(Row::Task(new))) => {
                let serving = new.serving;
                TaskRow {
                    serving,
                    ..old.clone()
                } == *new
            }
            _ => false,
        };
        if !table.rows.put(key, row) {
            return;
        }
        self.changed.insert(network);
        if let Key::Task(task) = key
            && !is_described
        {
            match after {
                Some(_) => table.described.insert(task, table.rows.last()),
                None => table.described.remove(&task),
            };
        }
        if let Some(node) = after {
            *table.nodes.entry(node).or_default() += 1;
        }
        if let Some(tasks) = before.and_then(|node| table.nodes.get_mut(&node)) {
            *tasks = tasks.saturating_sub(1);
        }
    }

    /// Calls `notify` for each changed network and each of its nodes, including those whose last
    /// task has left it.
    pub(super) fn notify(&mut self, mut notify: impl FnMut(&NodeId, NetworkId)) {
        for id in std::mem::take(&mut self.changed) {
            let Some(table) = self.tables.get_mut(&id) else {
                continue;
            };
            table.nodes.retain(|node, tasks| {
                notify(node, id);
                if *tasks == 0 {
                    table.rows.withdraw(&Key::Node(*node));
                }
                *tasks > 0
            });
            if table.is_removed && table.nodes.is_empty() {
                self.tables.remove(&id);
            }
        }
    }

    /// Table of a network if the node needs it.
    pub(super) fn needed(&self, network: &NetworkId, node: &NodeId) -> Option<&NetworkTable> {
        let table = self.tables.get(network)?;
        table.is_needed(node).then_some(table)
    }

    /// The same table, for sending its changes.
    pub(super) fn needed_mut(
        &mut self,
        network: &NetworkId,
        node: &NodeId,
    ) -> Option<&mut NetworkTable> {
        let table = self.tables.get_mut(network)?;
        table.is_needed(node).then_some(table)
    }
}

fn service_row(
    view: &Store,
    stacks: &StackNames,
    network: NetworkId,
    id: &ServiceId,
) -> Option<ServiceRow> {
    let service = view.service(id).filter(|it| is_in(it, network))?;
    let mut attachments = service.spec.task.networks.iter();
    let attachment = attachments.find(|attachment| attachment.network == network);
    let vip = service.vips.iter().find(|vip| vip.network == network);
    let mut names = Vec::new();
    // The name of a service that is being removed may already belong to another one.
    if !service.pending_delete {
        names.push(service.name().to_owned());
        // An earlier version accepted any number of aliases.
        let mut bytes = 0;
        let fits = |alias: &&String| {
            bytes += alias_bytes(alias);
            bytes <= MAX_ALIAS_BYTES
        };
        let aliases = attachment.into_iter().flat_map(|own| &own.aliases);
        let aliases = aliases.take_while(fits);
        names.extend(aliases.filter(|alias| *alias != service.name()).cloned());
    }
    let stack = stacks.row(view, &service.spec, names.get(1..).unwrap_or_default());
    Some(ServiceRow {
        network,
        service: *id,
        names,
        vip: vip.map(|vip| vip.address),
        can_sleep: can_sleep(view, service),
        stack: stack.map(Box::new),
    })
}

/// True if a service has a row in the network.
fn is_in(service: &Service, network: NetworkId) -> bool {
    (service.spec.task.networks.iter()).any(|it| it.network == network)
        || service.vips.iter().any(|it| it.network == network)
}

/// True for a service without replicas while nobody uses it.
fn can_sleep(view: &Store, service: &Service) -> bool {
    let rule = view.scale_rule(service);
    rule.is_some_and(|rule| rule.min == 0)
}

/// True while the tasks of a service are reached before they are healthy, as under Compose: none is healthy,
/// and two services may check each other.
fn serves_early(view: &Store, id: &ServiceId) -> bool {
    view.service(id).is_some_and(|service| {
        is_compose(&service.spec.annotations.labels)
            && view.running_tasks(id) == 0
            && !can_sleep(view, service)
    })
}

fn task_row(view: &Store, network: NetworkId, id: &TaskId) -> Option<TaskRow> {
    let task = view.task(id)?;
    if !task.is_placed() || !task.status.state.is_live() {
        return None;
    }
    let mut addresses = view.addresses(id).iter();
    let own = addresses.find(|own| own.network == network)?;
    let node = view.node(&task.node?)?;
    let is_down = !view.is_reachable(&task.service, &node.id);
    // Without the row, open connections are reset. Their clients would otherwise retransmit for a quarter
    // of an hour before they reach the successor.
    if is_down && !task.desired.wants_run() {
        return None;
    }
    // Without the row of its service, nodes would take the host name for one that an administrator has chosen.
    let service = view.service(&task.service)?;
    let has_hostname = view.guarded_stack(&service.id).is_none() || is_in(service, network);
    let hostname = hostname(view, task, node).filter(|_| has_hostname);
    Some(TaskRow {
        network,
        task: *id,
        service: task.service,
        node: node.id,
        address: own.address,
        name: task.name(service.name()),
        hostname: hostname.unwrap_or_default(),
        serving: (task.status.state == TaskState::Running
 || (task.status.state == TaskState::Starting && serves_early(view, &task.service)))
            && task.desired.wants_run()
            // It may stay wanted there: offline, or with its volume.
            && !is_down,
        relayed: !has_interfaces(node),
        ipv6: None,
    })
}

fn has_interfaces(node: &Node) -> bool {
    let mut plugins = node.description.plugins.iter();
    plugins.any(|(kind, name)| (kind.as_str(), name.as_str()) == PLUGIN)
}

/// Row of a standalone container. Its node reports no state of it, so it serves while the node does.
fn container_row(view: &Store, network: NetworkId, id: &TaskId) -> Option<TaskRow> {
    let found = view.container(&network, id)?;
    let node = view.node(&found.node)?;
    Some(TaskRow {
        network,
        task: *id,
        service: service_of(*id),
        node: node.id,
        address: found.address,
        name: found.names.first().cloned().unwrap_or_default(),
        hostname: String::new(),
        serving: view.carries_packets(&node.id),
        relayed: !has_interfaces(node),
        ipv6: None,
    })
}

fn container_names(view: &Store, network: NetworkId, id: &TaskId) -> Option<ServiceRow> {
    let found = view.container(&network, id)?;
    Some(ServiceRow {
        network,
        service: service_of(*id),
        names: found.names.clone(),
        vip: None,
        can_sleep: false,
        stack: None,
    })
}

/// Host name that the service sets, with its placeholders replaced. None if it is not valid: the
/// node then refuses the task.
fn hostname(view: &Store, task: &Task, node: &Node) -> Option<String> {
    let template = view.template(&task.service, task.template)?;
    let text = &template.spec.container.hostname;
    if text.is_empty() || text.contains(ARCHITECTURE) {
        return None;
    }
    let fields = Fields {
        service: task.service,
        service_name: &template.annotations.name,
        service_labels: &template.annotations.labels,
        node: node.id,
        hostname: &node.description.hostname,
        architecture: "",
        task: task.id,
        slot: task.slot,
    };
    let name = fields.expand(text).ok()?;
    check_hostname(&name).ok()?;
    Some(name)
}
