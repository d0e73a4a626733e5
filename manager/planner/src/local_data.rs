//! Data of which each node has its own: paths, and volumes without a home. The nodes describe it.
//!
//! Owns: the node on which such data keeps a slot. A constraint that excludes the node overrides it.

use crate::constraint::Constraint;
use crate::volumes::{self, node_name};
use crate::{Store, kept, unrecorded_data};
use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::feature::Feature;
use wsw_api::id::NodeId;
use wsw_api::local_data::{Content, LocalData, NameDigest};
use wsw_api::object::{Node, Service};
use wsw_api::spec::{Availability, UpdateOrder};
use wsw_api::task::Task;
use wsw_api::time::{Nanos, SECOND, Time};
use wsw_api::volume::data::Data;

/// The way to start a service without its data.
pub(crate) const REMEDY: &str = "to run without its files, constrain the service to other nodes, or set the label wsw.volume.scope=node";

/// Time that a node has after a task's exit to say what the task has left in its paths.
const REPORT_TIMEOUT: Nanos = 30 * SECOND;

/// The node on which the next task of a slot runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Home {
    /// The task waits for this node, which has the data.
    Required(NodeId, Data),
    /// The previous task may write its first data as it stops. The next task waits for the node's report, at most
    /// until this time, which is known once the previous task has exited.
    Undecided(NodeId, Data, Option<Time>),
    /// Any other node will do if the task does not fit there.
    Preferred(NodeId),
}

/// Returns the local data of a node: what it has on record, and what it has from the time before records.
pub(crate) fn rows<'a>(
    view: &Store,
    node: &'a Node,
) -> impl Iterator<Item = Cow<'a, LocalData>> + use<'a> {
    let recorded = &node.description.local_data;
    let mut earlier = unrecorded_data::rows(view, node);
    earlier.retain(|earlier| {
        let is_same = |row: &&LocalData| (row.service, row.name) == (earlier.service, earlier.name);
        (recorded.iter().filter(is_same)).all(|row| row.content == Content::Unwritten)
    });
    (recorded.iter().map(Cow::Borrowed)).chain(earlier.into_iter().map(Cow::Owned))
}

/// True if services have left files in a volume of this name on a node other than the given one.
pub(crate) fn has_other_holder(view: &Store, volume: &str, node: &NodeId) -> bool {
    let name = NameDigest::of(volume);
    let mut others = view.nodes().filter(|other| other.id != *node);
    others.any(|other| rows(view, other).any(|row| row.name == name))
}

/// The homes of the slots of one service.
pub(crate) struct Homes<'a> {
    view: &'a Store,
    service: &'a Service,
    constraints: Vec<Constraint>,
    /// Nodes with data that no slot has used last; none until a slot needs one.
    unused: Option<(Writer, Vec<(NodeId, Data)>)>,
    /// The allowed nodes that have a row for a name.
    by_name: OnceCell<BTreeMap<NameDigest, Vec<&'a Node>>>,
    /// The allowed nodes that have not said yet what they have from the time before records.
    unasked: OnceCell<Vec<&'a Node>>,
}

/// The service that has written some data, in the order in which their data counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Writer {
    Itself,
    Removed,
    Other,
}

impl<'a> Homes<'a> {
    /// Returns nothing for a service that no local data can tie to a node.
    pub(crate) fn of(view: &'a Store, service: &'a Service) -> Option<Self> {
        let spec = &service.spec;
        let may_be_tied = !spec.task.container.mounts.is_empty()
            && !spec.task.container.is_one_off()
            && kept::has_lasting_slots(spec)
            && view.knows(Feature::UnnamedData)
            && view.claims_volumes();
        let constraints =
            may_be_tied.then(|| Constraint::parse_all(&spec.task.placement.constraints))?;
        let constraints = constraints.unwrap_or_default();

        let homes = Self {
            view,
            service,
            constraints,
            unused: None,
            by_name: OnceCell::new(),
            unasked: OnceCell::new(),
        };
        let is_free = !homes.constraints.iter().any(Constraint::names_one_node);
        (is_free && !homes.written(1).is_empty()).then_some(homes)
    }

    fn written(&self, slot: u32) -> Vec<(NameDigest, Data)> {
        volumes::written_locally(self.view, self.service, slot)
    }

    fn allows(&self, node: &Node) -> bool {
        self.constraints.iter().all(|it| it.matches(node))
    }

    /// Returns the data of a row, if that is one of the `written` and this kind of writer has left files in it.
    fn data_of(&self, row: &LocalData, written: &[(NameDigest, Data)], by: Writer) -> Option<Data> {
        let (_, data) = written.iter().find(|(name, _)| *name == row.name)?;
        let writer = match self.view.service(&row.service) {
            Some(it) if it.id == self.service.id => Writer::Itself,
            Some(_) => Writer::Other,
            None => Writer::Removed,
        };
        let has_files = match row.content {
            Content::Unwritten => false,
            Content::Written => true,
            Content::Missing => by == Writer::Itself,
        };
        (writer == by && has_files).then(|| data.clone())
    }

    /// Returns the first such data of a node.
    fn found_on(&self, node: &Node, written: &[(NameDigest, Data)], by: Writer) -> Option<Data> {
        rows(self.view, node).find_map(|row| self.data_of(&row, written, by))
    }

    /// Returns the allowed nodes that have a row for any of this data.
    fn candidates(&self, written: &[(NameDigest, Data)]) -> BTreeMap<NodeId, &'a Node> {
        let by_name = self.by_name.get_or_init(|| {
            let mut by_name = BTreeMap::<NameDigest, Vec<&Node>>::new();
            for node in self.view.nodes().filter(|node| self.allows(node)) {
                for row in rows(self.view, node) {
                    by_name.entry(row.name).or_default().push(node);
                }
            }
            by_name
        });
        let nodes = written.iter().filter_map(|(name, _)| by_name.get(name));
        nodes.flatten().map(|node| (node.id, *node)).collect()
    }

    /// Returns the data that only this slot names, such as `/srv/db{{.Task.Slot}}`.
    fn own_names(&self, slot: u32) -> Vec<(NameDigest, Data)> {
        let (mut own, of_next) = (self.written(slot), self.written(slot.wrapping_add(1)));
        own.retain(|data| !of_next.contains(data));
        own
    }

    /// Returns the data that keeps a slot on a node where it has run.
    pub(crate) fn tying(&self, slot: u32, node: &NodeId) -> Option<Data> {
        let node = self.view.node(node).filter(|it| self.allows(it))?;
        self.found_on(node, &self.written(slot), Writer::Itself)
    }

    /// Returns a path without data that a task of a drained node still has open. The node reports its content at the exit.
    fn undecided(&self, slot: u32, node: &NodeId) -> Option<Data> {
        let order = (self.service.spec.update.as_ref()).map(|it| it.order);
        let stops_now = order != Some(UpdateOrder::StartFirst) && self.view.answers(node);
        let node = self.view.node(node)?;
        let is_open = |name: &NameDigest| {
            let mut all = node.description.local_data.iter();
            all.any(|it| it.service == self.service.id && it.name == *name)
        };

        let is_drained = stops_now && node.spec.availability == Availability::Drain;
        let open = (self.written(slot).into_iter()).find(|(name, _)| is_drained && is_open(name));
        open.map(|(_, data)| data)
    }

    /// Returns the task that has the newest data of a slot, with its node.
    fn last_task(&self, slot: u32) -> Option<(&'a Task, NodeId)> {
        let tasks = Vec::from_iter(self.view.tasks_of_slot(&self.service.id, slot));
        let task = self.view.task(&volumes::last_user(&tasks)?)?;
        let node = self.view.node(&task.node?)?;
        self.allows(node).then_some((task, node.id))
    }

    /// Returns the reason why a restored swarm cannot tell yet where the data of a slot is.
    fn awaited(&self, slot: u32) -> Option<String> {
        let mut nodes = (self.view.awaited_nodes().iter()).filter_map(|id| self.view.node(id));
        let node = node_name(self.view, &nodes.find(|it| self.allows(it))?.id);
        let (_, data) = self.written(slot).pop()?;
        Some(format!(
            "the swarm was restored, and {node} has not said yet whether it has files in {data}; start and confirm that node or remove it, or choose a node with a constraint"
        ))
    }

    /// Returns the reason why an upgraded swarm cannot tell yet where the data of a slot without a task is.
    fn unrecorded(&self, slot: u32) -> Option<String> {
        let unasked = self.unasked.get_or_init(|| {
            let all = unrecorded_data::unasked_nodes(self.view);
            all.filter(|node| self.allows(node)).collect()
        });
        let node = node_name(self.view, &unasked.first()?.id);
        let mut written = self.written(slot).into_iter();
        let (_, data) = written.find(|(_, data)| unrecorded_data::is_listed(self.view, data))?;
        Some(format!(
            "the swarm was upgraded, and {node} has not said yet whether it has files in {data}; start that node or remove it, or choose a node with a constraint"
        ))
    }

    fn takes_tasks(&self, node: &NodeId) -> bool {
        let availability = self.view.node(node).map(|it| it.spec.availability);
        self.view.answers(node) && availability == Some(Availability::Active)
    }

    /// True if the service never has a second replica.
    fn is_alone(&self) -> bool {
        let rule = self.view.scale_rule(self.service);
        self.view.replicas(self.service) <= 1 && rule.is_none_or(|it| it.max <= 1)
    }

    /// Returns the nodes on which the first kind of writer has left some of this data. The best come last.
    fn holders(
        &self,
        written: &[(NameDigest, Data)],
        is_for_one: bool,
    ) -> (Writer, Vec<(NodeId, Data)>) {
        self.holders_among(&self.candidates(written), written, is_for_one)
    }

    fn holders_among(
        &self,
        candidates: &BTreeMap<NodeId, &Node>,
        written: &[(NameDigest, Data)],
        is_for_one: bool,
    ) -> (Writer, Vec<(NodeId, Data)>) {
        let find = |by| {
            let nodes = candidates.values();
            let found = nodes.filter_map(|node| Some((node.id, self.found_on(node, written, by)?)));
            Some((by, Vec::from_iter(found))).filter(|(_, all)| !all.is_empty())
        };
        let writers = [Writer::Itself, Writer::Removed, Writer::Other];
        let (writer, mut found) =
            (writers.into_iter().find_map(find)).unwrap_or((Writer::Other, Vec::new()));

        // Files that a task has written under a record are newer than those from the time before records.
        let is_on_record = |(node, _): &(NodeId, Data)| {
            let node = candidates.get(node).into_iter();
            let mut recorded = node.flat_map(|node| &node.description.local_data);
            recorded.any(|row| self.data_of(row, written, writer).is_some())
        };
        found.sort_by_cached_key(|holder| (is_on_record(holder), self.takes_tasks(&holder.0)));
        if is_for_one && found.last().is_some_and(is_on_record) {
            found.retain(is_on_record);
        }
        (writer, found)
    }

    /// Returns the holders of a slot's data on which no other slot has run last.
    fn find_unused(&self, slot: u32) -> (Writer, Vec<(NodeId, Data)>) {
        let written = self.written(slot);
        let mut candidates = self.candidates(&written);
        if candidates.is_empty() || self.is_alone() {
            return self.holders_among(&candidates, &written, true);
        }
        let users = volumes::last_users(self.view, self.service);
        for node in users.iter().filter_map(|task| task.node) {
            candidates.remove(&node);
        }

        // A service that was created again has taken over only some nodes of its predecessor so far.
        let (writer, mut found) = self.holders_among(&candidates, &written, false);
        if writer == Writer::Itself {
            for (node, _) in &found {
                candidates.remove(node);
            }
            if let (Writer::Removed, inherited) = self.holders_among(&candidates, &written, false) {
                found.splice(..0, inherited);
            }
        }
        (writer, found)
    }

    /// Returns the node with the data that only this slot names.
    fn of_own_names(&self, slot: u32) -> Result<Option<Home>, String> {
        let own = self.own_names(slot);
        match (!own.is_empty()).then(|| self.holders(&own, true)) {
            Some((Writer::Itself | Writer::Removed, holders)) => self.only(holders),
            Some((Writer::Other, _)) | None => Ok(None),
        }
    }

    /// Returns the only holder of some data. An error asks for a choice between several.
    fn only(&self, mut holders: Vec<(NodeId, Data)>) -> Result<Option<Home>, String> {
        // A constraint applies to all replicas.
        let choice = match self.is_alone() {
            true => "choose one",
            false => "copy the current files of all replicas to one node, and choose that",
        };
        match (holders.pop(), holders.last()) {
            (None, _) => Ok(None),
            (Some((node, data)), None) => Ok(Some(Home::Required(node, data))),
            (Some((one, data)), Some((other, _))) => Err(format!(
                "{data} has files on {} and on {}; {choice} with the constraint node.hostname==NODE",
                node_name(self.view, other),
                node_name(self.view, &one)
            )),
        }
    }

    /// Returns the home of a slot; none if any node will do. An error is the reason why its task waits.
    pub(crate) fn of_slot(&mut self, slot: u32) -> Result<Option<Home>, String> {
        if let Some(why) = self.awaited(slot) {
            return Err(why);
        }
        let last = self.last_task(slot);
        if let Some((task, node)) = last {
            if let Some(data) = self.tying(slot, &node) {
                return Ok(Some(Home::Required(node, data)));
            }
            if let Some(data) = self.undecided(slot, &node) {
                let ended_at = task.ended_at.unwrap_or(task.meta.updated_at);
                let until = (!task.status.state.is_live()).then(|| ended_at.after(REPORT_TIMEOUT));
                return Ok(Some(Home::Undecided(node, data, until)));
            }
            // It may have written its first data just now.
            if self.view.answers(&node) {
                return Ok(Some(Home::Preferred(node)));
            }
        }

        if last.is_none()
            && let Some(why) = self.unrecorded(slot)
        {
            return Err(why);
        }
        let is_alone = self.is_alone();
        if !is_alone && let Some(home) = self.of_own_names(slot)? {
            return Ok(Some(home));
        }

        let (writer, mut unused) = self.unused.take().unwrap_or_else(|| self.find_unused(slot));
        // Copies of a service are removed after each run, and the next one may do without their files.
        let is_heir = writer == Writer::Removed && !self.service.spec.mode.is_job();
        let is_own = writer == Writer::Itself || is_heir;
        if is_own && is_alone {
            return self.only(unused);
        }
        let home = unused.pop().map(|(node, data)| match is_own {
            true => Home::Required(node, data),
            false => Home::Preferred(node),
        });
        self.unused = (!is_alone).then_some((writer, unused));
        Ok(home)
    }

    /// Returns the node on which a command of `service run` finds the files of a replica, and these files.
    pub(crate) fn of_command(&mut self) -> Result<Option<(NodeId, Data)>, String> {
        let has_own_data = self.is_alone() || !self.own_names(1).is_empty();
        match self.of_slot(1)?.filter(|_| has_own_data) {
            Some(Home::Required(node, data) | Home::Undecided(node, data, _)) => {
                return Ok(Some((node, data)));
            }
            // The next task finds what the command writes first.
            Some(Home::Preferred(node)) if self.takes_tasks(&node) => {
                return Ok(self.written(1).pop().map(|(_, data)| (node, data)));
            }
            _ => {}
        }

        // The files of any replica will do.
        Ok(self.holders(&self.written(1), true).1.pop())
    }
}

/// Returns the node that a slot cannot do without, and its data. An error is the reason why the task waits.
pub(crate) fn required(
    view: &Store,
    service: &Service,
    slot: u32,
) -> Result<Option<(NodeId, Data)>, String> {
    let home = Homes::of(view, service).map_or(Ok(None), |mut homes| homes.of_slot(slot))?;
    Ok(match home {
        Some(Home::Required(node, data)) => Some((node, data)),
        _ => None,
    })
}

/// The same for the first service that joins this one and has such data.
pub(crate) fn of_followers(
    view: &Store,
    service: &Service,
    slot: u32,
) -> Result<Option<(NodeId, Data)>, String> {
    let home = |follower: &Service| match required(view, follower, slot) {
        // A follower without tasks does not hold its partner back.
        Err(_) if view.replicas(follower) == 0 => None,
        Err(why) => Some(Err(format!(
            "service {} joins it, and {why}",
            follower.name()
        ))),
        Ok(home) => home.map(Ok),
    };
    let mut followers = view.followers(service.name());
    followers.find_map(home).transpose()
}

/// Returns the data that keeps any slot of a service on this node.
pub(crate) fn tying(view: &Store, service: &Service, node: &NodeId) -> Option<Data> {
    rows(view, view.node(node)?).find(|it| it.content != Content::Unwritten)?;
    let mut homes = Homes::of(view, service)?;

    let on_node = view
        .tasks_on_node(node)
        .filter(|it| it.service == service.id);
    let slots = BTreeSet::from_iter(on_node.map(|task| task.slot).chain([1]));
    slots
        .into_iter()
        .find_map(|slot| match homes.of_slot(slot) {
            Ok(Some(Home::Required(home, data))) if home == *node => Some(data),
            _ => None,
        })
}

/// Returns a service that needs the local data of a node, and that data.
pub(crate) fn user_on<'a>(view: &'a Store, node: &NodeId) -> Option<(&'a Service, Data)> {
    let ids = BTreeSet::from_iter(rows(view, view.node(node)?).map(|it| it.service));
    let mut services = ids.iter().filter_map(|id| view.service(id));
    services.find_map(|service| {
        let is_pinned = kept::pinned(&service.spec) == Some(*node);
        let pinning = || kept::pinning_path(&service.spec).filter(|_| is_pinned);
        Some((&**service, tying(view, service, node).or_else(pinning)?))
    })
}
