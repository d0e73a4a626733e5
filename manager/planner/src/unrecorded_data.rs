//! The migration of local data from version 0.4.0, whose nodes kept no record of their services' paths and volumes.
//!
//! ```text
//!   the level rises ─> the cluster lists paths, volumes and nodes ─> the leader asks each node ─> inventories
//! ```
//! Owns: which node is asked for what, and what is stored of its answer.
//! Invariants: a listed node that has not answered may have any listed data. A node that keeps no records has data
//! wherever its tasks could write, until it denies that after its upgrade.

use crate::{Store, kept, volumes};
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::access::stack_of;
use wsw_api::feature::{Feature, announced};
use wsw_api::id::NodeId;
use wsw_api::local_data::{Content, Inventory, LocalData, NameDigest, UnrecordedData};
use wsw_api::object::{Node, Service};
use wsw_api::task::Task;
use wsw_api::volume::data::{Data, Found};

/// Slots of a service whose own paths and volumes are listed, even if it has fewer replicas now.
const SEARCHED_SLOTS: u32 = 64;
/// Nodes without a task of a service that are stored as holders of one of its paths. A path that more nodes have
/// is one that every machine has.
const STORED_HOLDERS: usize = 100;
/// Rows of the list, and of all inventories, which share one entry of the log. A node whose answer has no room
/// stays awaited.
const MAX_INVENTORY_ROWS: usize = 10_000;

/// Stands for the answer of a node that a restore does not wait for.
const GIVEN_UP: Inventory = Inventory {
    level: 0,
    rows: Vec::new(),
};

fn keeps_records(node: &Node) -> bool {
    announced(&node.description) >= Feature::UnnamedData.level()
}

/// Returns the local data that a slot writes to, each with the row of a node that has files in it.
fn written(view: &Store, service: &Service, slot: u32) -> Vec<(Data, LocalData)> {
    let spec = &service.spec;
    if !kept::has_lasting_slots(spec) {
        return Vec::new();
    }

    let stack = stack_of(&spec.annotations.labels);
    let with_row = |(name, data): (NameDigest, Data)| {
        let is_path = matches!(data, Data::Path(_));
        let row = LocalData {
            name,
            service: service.id,
            stack: stack.filter(|_| is_path).map(str::to_owned),
            content: Content::Written,
        };
        (data, row)
    };
    let all = volumes::written_locally(view, service, slot);
    all.into_iter().map(with_row).collect()
}

/// The same for all slots that a service may have had.
fn written_by_all(view: &Store, service: &Service) -> BTreeSet<(Data, LocalData)> {
    let replicas = u32::try_from(view.replicas(service)).unwrap_or(u32::MAX);
    let has_own_names = written(view, service, 1) != written(view, service, 2);
    let slots = 1..=if has_own_names {
        replicas.max(SEARCHED_SLOTS)
    } else {
        1
    };
    slots
        .flat_map(|slot| written(view, service, slot))
        .collect()
}

/// Lists the local data and the nodes of a swarm that is being upgraded; nothing if no service has local data.
pub(crate) fn list(view: &Store) -> UnrecordedData {
    // Stopped services come first, since a node records the paths of the tasks that it adopts.
    let mut services = Vec::from_iter(view.services());
    services.sort_by_key(|service| view.replicas(service));
    let written = services.iter().flat_map(|it| written_by_all(view, it));

    let mut listed = UnrecordedData::default();
    for (data, row) in written.take(MAX_INVENTORY_ROWS) {
        let rows = match data {
            Data::Path(path) => listed.paths.entry(path),
            Data::Volume(name) | Data::Storage(name) => listed.volumes.entry(name),
        };
        rows.or_default().push(row);
    }

    if !listed.paths.is_empty() || !listed.volumes.is_empty() {
        listed.nodes = view.nodes().map(|node| (node.id, None)).collect();
    }
    listed
}

/// Stops waiting for all nodes but the restored manager, and forgets their data. They are asked if they return.
pub(crate) fn give_up_others(listed: &mut UnrecordedData, manager: NodeId) {
    for (_, last) in listed.nodes.iter_mut().filter(|(id, _)| **id != manager) {
        *last = Some(GIVEN_UP);
    }
}

fn listed(view: &Store) -> Option<&UnrecordedData> {
    Some(&view.cluster()?.unrecorded_data)
}

fn inventory<'a>(view: &'a Store, node: &Node) -> Option<&'a Inventory> {
    listed(view)?.nodes.get(&node.id)?.as_ref()
}

fn stored_rows<'a>(view: &'a Store, node: &Node) -> &'a [LocalData] {
    inventory(view, node).map_or(&[], |inventory| &inventory.rows)
}

/// True if the node has yet to answer: for the first time, after its upgrade, or after a restore has given it up.
fn owes_answer(view: &Store, node: &Node) -> bool {
    match listed(view).and_then(|listed| listed.nodes.get(&node.id)) {
        None => false,
        Some(None) => true,
        Some(Some(last)) => {
            last.level < announced(&node.description).min(Feature::UnnamedData.level())
        }
    }
}

/// Returns the rows for all that the last tasks of slots could write to, on a node whose records do not cover them.
fn presumed_rows(view: &Store, node: &Node) -> BTreeSet<LocalData> {
    let is_given_up = || {
        let entry = listed(view).and_then(|listed| listed.nodes.get(&node.id));
        let is_expected = entry.is_some_and(|last| *last != Some(GIVEN_UP));
        !is_expected && !view.answers(&node.id)
    };
    let is_unrecorded = (!keeps_records(node) || owes_answer(view, node)) && !is_given_up();
    if !is_unrecorded {
        return BTreeSet::new();
    }

    let rows_of = |task: &Task| {
        let service = view.service(&task.service)?;
        let rows = Some(written(view, service, task.slot)).filter(|rows| !rows.is_empty())?;
        let slot = Vec::from_iter(view.tasks_of_slot(&task.service, task.slot));
        let last = volumes::last_user(&slot).and_then(|id| view.task(&id));
        let is_current = task.status.state.is_live() || last.is_some_and(|it| it.node == task.node);
        is_current.then_some(rows)
    };
    let tasks = view.tasks_on_node(&node.id);
    let rows = tasks
        .filter(|task| volumes::has_run(task))
        .filter_map(|task| rows_of(task));
    rows.flatten().map(|(_, row)| row).collect()
}

/// Returns the data that a node has, or is presumed to have, from the time without records.
pub(crate) fn rows(view: &Store, node: &Node) -> BTreeSet<LocalData> {
    let mut rows = presumed_rows(view, node);
    rows.extend(stored_rows(view, node).iter().cloned());
    rows
}

/// True for data that any of the [`unasked_nodes`] may have.
pub(crate) fn is_listed(view: &Store, data: &Data) -> bool {
    listed(view).is_some_and(|listed| match data {
        Data::Path(path) => listed.paths.contains_key(path),
        Data::Volume(name) | Data::Storage(name) => listed.volumes.contains_key(name),
    })
}

/// Returns the listed nodes that have never answered.
pub(crate) fn unasked_nodes(view: &Store) -> impl Iterator<Item = &Node> {
    let nodes = listed(view).into_iter().flat_map(|listed| &listed.nodes);
    let unasked = nodes.filter(|(_, inventory)| inventory.is_none());
    unasked.filter_map(|(id, _)| Some(&**view.node(id)?))
}

/// What each node that has answered has found.
pub type Answers = BTreeMap<NodeId, BTreeMap<Data, Found>>;

/// The leader's question to the nodes whose inventory is missing or outdated, and that can answer now.
#[derive(PartialEq, Eq)]
pub struct Question {
    /// Each with its feature level, and with the rows that the swarm has for it so far.
    nodes: BTreeMap<NodeId, Inventory>,
    /// For each path or volume the rows of a node that has files in it. Only listed data has any.
    data: BTreeMap<Data, Vec<LocalData>>,
}

impl Question {
    /// Returns nothing if no node is to be asked.
    pub fn due(view: &Store) -> Option<Self> {
        let listed = listed(view).filter(|_| view.knows(Feature::UnnamedData))?;
        let outdated = view.nodes().filter_map(|node| {
            let rows = Vec::from_iter(rows(view, node));
            let is_outdated = owes_answer(view, node) || rows != stored_rows(view, node);
            let level = announced(&node.description);
            (is_outdated && view.answers(&node.id)).then_some((node.id, Inventory { level, rows }))
        });
        let nodes = BTreeMap::from_iter(outdated);
        if nodes.is_empty() {
            return None;
        }

        let paths = (listed.paths.clone().into_iter()).map(|(path, rows)| (Data::Path(path), rows));
        let volumes =
            (listed.volumes.clone().into_iter()).map(|(name, rows)| (Data::Volume(name), rows));
        let mut data = BTreeMap::from_iter(paths.chain(volumes));
        let rows = nodes.values().flat_map(|inventory| &inventory.rows);
        let writers = BTreeSet::from_iter(rows.map(|row| row.service));
        for service in writers.iter().filter_map(|id| view.service(id)) {
            for (written, _) in written_by_all(view, service) {
                data.entry(written).or_default();
            }
        }
        Some(Self { nodes, data })
    }

    /// Returns the data to ask for, and the nodes to ask.
    pub fn parts(&self) -> (BTreeSet<Data>, BTreeSet<NodeId>) {
        let data = self.data.keys().cloned().collect();
        (data, self.nodes.keys().copied().collect())
    }

    /// Returns the inventories of the nodes that have answered.
    pub fn inventories(&self, answers: &Answers) -> Vec<(NodeId, Inventory)> {
        let answered = (self.nodes.iter())
            .filter_map(|(node, known)| Some((*node, self.corrected(known, answers.get(node)?))));
        answered.collect()
    }

    fn corrected(&self, known: &Inventory, found: &BTreeMap<Data, Found>) -> Inventory {
        let mut rows = BTreeSet::from_iter(known.rows.iter().cloned());
        for (data, listed_rows) in &self.data {
            let ties = |found: &Found| found.has_files && !found.is_storage && !found.ties_no_task;
            if found.get(data).is_some_and(ties) {
                rows.extend(listed_rows.iter().cloned());
            } else if known.level >= Feature::UnnamedData.level() {
                // The node records by itself what its tasks write from now on.
                let name = NameDigest::of(data.name());
                rows.retain(|row| row.name != name);
            }
        }
        Inventory {
            level: known.level,
            rows: rows.into_iter().collect(),
        }
    }
}

/// Stores the inventories of nodes, and forgets the nodes that were removed.
pub(crate) fn record(view: &Store, listed: &mut UnrecordedData, answers: &[(NodeId, Inventory)]) {
    listed.nodes.retain(|id, _| view.node(id).is_some());
    let mut holders = BTreeMap::<NameDigest, BTreeSet<NodeId>>::new();
    for (node, inventory) in &listed.nodes {
        for row in inventory.iter().flat_map(|inventory| &inventory.rows) {
            holders.entry(row.name).or_default().insert(*node);
        }
    }

    let inventories = listed.nodes.values().flatten();
    let mut count: usize = inventories.map(|inventory| inventory.rows.len()).sum();
    for (id, answer) in answers {
        let Some(node) = view.node(id) else {
            continue;
        };
        let (mut inventory, presumed) = (answer.clone(), presumed_rows(view, node));
        inventory.rows.retain(|row| {
            let known = holders.entry(row.name).or_default();
            if known.len() < STORED_HOLDERS {
                known.insert(*id);
            }
            known.contains(id) || presumed.contains(row)
        });

        let next = (count + inventory.rows.len()).saturating_sub(stored_rows(view, node).len());
        if next <= MAX_INVENTORY_ROWS {
            count = next;
            listed.nodes.insert(*id, Some(inventory));
        }
    }
}
