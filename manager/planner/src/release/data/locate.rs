//! The second step of keeping data: the node that has it, by the swarm's state and the nodes' answers.
//!
//! Invariant: a node that has not answered may have anything.

use super::{Answer, Fate, Survey};
use crate::constraint::Constraint;
use crate::plan::suitable_nodes;
use crate::volumes::{self, node_name};
use crate::{Store, kept, strays};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::feature::{Feature, announced};
use wsw_api::id::NodeId;
use wsw_api::labels::SCOPE;
use wsw_api::object::{Node, Service};
use wsw_api::spec::{ServiceMode, ServiceSpec};
use wsw_api::volume::data::{Data, Found, Use};

/// Replicas of a service whose own volumes are searched and shown. Further ones are claimed where their
/// tasks start.
const MAX_SLOTS: u32 = 100;
/// Nodes that one message names.
const MAX_NAMED: usize = 5;

/// Tasks of a service that have the same data: all of them, or one slot.
pub(super) struct Unit<'a> {
    pub(super) spec: &'a ServiceSpec,
    pub(super) uses: Vec<Use>,
    /// Nodes that can run its tasks, each with true if it can now.
    suitable: OnceCell<BTreeMap<NodeId, bool>>,
}

impl<'a> Unit<'a> {
    pub(super) fn all(view: &Store, spec: &'a ServiceSpec) -> Vec<Self> {
        let id = view.service_by_name(&spec.annotations.name).map(|it| it.id);
        let slots = match spec.mode {
            ServiceMode::Replicated { replicas } => {
                1..=u32::try_from(replicas)
                    .unwrap_or(u32::MAX)
                    .clamp(1, MAX_SLOTS)
            }
            _ => 0..=0,
        };
        let named = kept::uses(spec);
        let of_slot = |slot| {
            let expand = |it: &Use| {
                let mut it = it.clone();
                let (Data::Volume(name) | Data::Storage(name) | Data::Path(name)) = &mut it.data;
                *name = volumes::slot_name(id.unwrap_or_default(), &spec.annotations, name, slot)?;
                it.is_per_node |= spec.mode.is_global() || !view.claims_volumes();
                Some(it)
            };
            named.iter().filter_map(expand).collect()
        };
        let mut all: Vec<Vec<Use>> = slots.map(of_slot).collect();
        all.dedup();
        let unit = |uses| Self {
            spec,
            uses,
            suitable: OnceCell::new(),
        };
        all.into_iter().map(unit).collect()
    }

    pub(super) fn name(&self) -> &'a str {
        &self.spec.annotations.name
    }

    /// True for a service of an earlier release that [`super::complete`] has left as it is.
    pub(super) fn is_untouched(&self) -> bool {
        !self.spec.annotations.labels.contains_key(SCOPE)
    }

    pub(super) fn suitable(&self, view: &Store) -> &BTreeMap<NodeId, bool> {
        self.suitable
            .get_or_init(|| suitable_nodes(view, self.spec))
    }

    /// True if its user has chosen a node by its host name. A constraint with an id may be the client's,
    /// for another path.
    fn names_a_node(&self) -> bool {
        let texts = self.spec.task.placement.constraints.iter();
        let own = texts.filter(|text| !text.starts_with(kept::PIN));
        own.filter_map(|text| Constraint::parse(text).ok())
            .any(|it| it.names_one_node())
    }
}

/// Location of some data of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Location {
    /// A claim keeps the tasks on this node.
    Claimed(NodeId),
    /// The release has to claim it on this node.
    Unclaimed(NodeId),
    /// Only a constraint can keep the tasks on this node.
    Unclaimable(NodeId),
    /// No node has it.
    Nowhere,
    /// It ties the tasks to no node.
    Anywhere(Fate),
}

impl Location {
    pub(super) fn node(self) -> Option<NodeId> {
        match self {
            Self::Claimed(node) | Self::Unclaimed(node) | Self::Unclaimable(node) => Some(node),
            Self::Nowhere | Self::Anywhere(_) => None,
        }
    }
}

/// The services of a stack as they are before the release.
pub(super) struct Before<'a> {
    view: &'a Store,
    pub(super) units: Vec<(&'a Service, Unit<'a>)>,
}

impl<'a> Before<'a> {
    pub(super) fn new(view: &'a Store, stack: &str) -> Self {
        let services = view.services_of(stack).map(|it| &**it);
        let units = services.flat_map(|it| {
            Unit::all(view, &it.spec)
                .into_iter()
                .map(move |unit| (it, unit))
        });
        Self {
            view,
            units: units.collect(),
        }
    }

    /// Returns the nodes on which tasks have used the data last: those of the named service if it uses
    /// the data, or else those of all that write to it.
    pub(super) fn nodes(&self, service: &str, data: &Data) -> BTreeSet<NodeId> {
        let is_own = self.is_used_by(service, data);
        let users = self.units.iter().filter(|(_, unit)| match is_own {
            true => unit.name() == service,
            false => unit
                .uses
                .iter()
                .any(|it| it.writes && it.data.overlaps(data)),
        });
        let nodes = users.flat_map(|(service, _)| match kept::pinned(&service.spec) {
            Some(node) => vec![node],
            None => (volumes::last_users(self.view, service).iter())
                .filter_map(|task| task.node)
                .collect(),
        });
        nodes.collect()
    }

    pub(super) fn is_used_by(&self, service: &str, data: &Data) -> bool {
        let mut own = self.units.iter().filter(|(_, unit)| unit.name() == service);
        own.any(|(_, unit)| unit.uses.iter().any(|it| it.data.overlaps(data)))
    }

    pub(super) fn is_used(&self, data: &Data) -> bool {
        let mut uses = self.units.iter().flat_map(|(_, unit)| &unit.uses);
        uses.any(|it| it.data.overlaps(data))
    }
}

/// Returns the location of data that no node has to be asked for.
fn known(view: &Store, before: &Before<'_>, unit: &Unit<'_>, it: &Use) -> Option<Location> {
    match &it.data {
        Data::Storage(_) => Some(Location::Anywhere(Fate::Shared)),
        _ if it.is_per_node => Some(Location::Anywhere(Fate::PerNode)),
        Data::Volume(name) => {
            let claim = view.volume_claim(name).filter(|claim| claim.binds());
            claim.map(|claim| Location::Claimed(claim.node))
        }
        // It follows a service that writes to it.
        Data::Path(_) if !it.writes => Some(Location::Nowhere),
        Data::Path(_) => {
            let nodes = before.nodes(unit.name(), &it.data);
            // A service whose constraints exclude its node has been told to leave the data.
            let fits = |node: &&NodeId| nodes.len() == 1 && unit.suitable(view).contains_key(node);
            nodes
                .first()
                .filter(fits)
                .map(|node| Location::Unclaimable(*node))
        }
    }
}

/// Returns the data of a release that the nodes are asked for, and these nodes.
pub fn questions<'a>(
    view: &Store,
    survey: &Survey,
    specs: impl IntoIterator<Item = &'a ServiceSpec>,
) -> (BTreeSet<Data>, BTreeSet<NodeId>) {
    let before = Before::new(view, &survey.stack);
    let (mut data, mut nodes, mut asks_all) = (BTreeSet::new(), BTreeSet::new(), false);
    for unit in specs.into_iter().flat_map(|spec| Unit::all(view, spec)) {
        for it in &unit.uses {
            let location = known(view, &before, &unit, it);
            let is_used = before.is_used(&it.data);
            // A project's directory on this very node may be a new clone.
            let is_here = |home| matches!(it.data, Data::Path(_)) && survey.here == Some(home);
            match location.and_then(Location::node) {
                Some(home) if is_used && !is_here(home) => continue,
                Some(home) => drop(nodes.insert(home)),
                None if location.is_none() && !unit.is_untouched() => asks_all = true,
                None if survey.external.contains(it.data.name()) && !is_used => asks_all = true,
                None => continue,
            }
            data.insert(it.data.clone());
        }
    }
    if asks_all {
        nodes.extend(view.nodes().map(|node| node.id));
    }
    (data, nodes)
}

impl Survey {
    /// Returns the nodes that have some data, even without files.
    pub(super) fn holders<'a>(
        &'a self,
        data: &'a Data,
    ) -> impl Iterator<Item = (NodeId, &'a Found)> {
        self.answers
            .iter()
            .filter_map(|(node, answer)| match answer {
                Answer::Has(all) => Some((*node, all.get(data)?)),
                Answer::TooOld => None,
            })
    }

    /// Returns the same data under each name that it has had on a node.
    pub(super) fn names_of(&self, data: &Data, node: Option<NodeId>) -> Vec<Data> {
        let found = self.holders(data).filter(|it| Some(it.0) == node);
        let others = found.flat_map(|(_, found)| found.other_names.iter().cloned());
        others.map(Data::Path).chain([data.clone()]).collect()
    }

    /// Returns the nodes that cannot be asked.
    pub(super) fn too_old(&self) -> BTreeSet<NodeId> {
        let old = self
            .answers
            .iter()
            .filter(|(_, answer)| matches!(answer, Answer::TooOld));
        old.map(|(node, _)| *node).collect()
    }
}

pub(in crate::release) fn names(view: &Store, nodes: &BTreeSet<NodeId>) -> String {
    let mut names: Vec<String> = nodes.iter().map(|node| node_name(view, node)).collect();
    names.sort();
    if names.len() > MAX_NAMED {
        let more = names.split_off(MAX_NAMED).len();
        names.push(format!("{more} more"));
    }
    let last = names.pop().unwrap_or_default();
    match names.is_empty() {
        true => last,
        false => format!("{} and {last}", names.join(", ")),
    }
}

/// Says how a user decides where data is.
fn remedy(data: &Data) -> String {
    let choice = match data {
        Data::Path(_) => "the constraint node.hostname==NODE in deploy.placement".to_owned(),
        _ => format!("`wsw volume claim {} NODE`", data.name()),
    };
    format!(
        "choose its node with {choice}, or let each node have its own with the label {SCOPE}=node"
    )
}

/// Finds the data of a unit. An error says why that is ambiguous.
pub(super) fn locate(
    view: &Store,
    (before, survey): (&Before<'_>, &Survey),
    (unit, it): (&Unit<'_>, &Use),
    warnings: &mut BTreeSet<String>,
) -> Result<Location, String> {
    let (data, service) = (&it.data, unit.name());
    let is_path = matches!(data, Data::Path(_));
    let mut warn =
        |why: String| warnings.insert(format!("service {service}: {why}; {}", remedy(data)));
    let known = known(view, before, unit, it);
    if let Some(location) = known {
        return Ok(location);
    }
    if let Some(location) = on_storage(view, survey, unit, data) {
        return Ok(location);
    }
    // What runs already is neither moved nor merged.
    let nodes = before.nodes(service, data);
    let runs = before.is_used_by(service, data) && !nodes.is_empty();
    let has_copies = nodes.len() > 1 || (!is_path && view.volume_claim(data.name()).is_some());
    if unit.is_untouched() || (runs && (has_copies || !it.writes)) {
        if it.writes && runs && view.node_count() > 1 {
            warn(format!(
                "each node has its own {data}, and the tasks use that of {}",
                names(view, &nodes)
            ));
        }
        return Ok(Location::Anywhere(Fate::PerNode));
    }
    if let Some(node) = nodes
        .first()
        .filter(|node| runs && !is_path && view.node(node).is_some())
    {
        return Ok(Location::Unclaimed(*node));
    }
    if !is_path {
        // Only the swarm knows of copies that a move or restore has set aside.
        strays::heir(view, data.name())?;
    }
    let old = survey.too_old();
    if !old.is_empty() {
        let old = names(view, &old);
        warn(format!(
            "the version of wsw on {old} cannot say whether {data} is there"
        ));
    }
    // Other nodes have said which paths have data. A refusal would let one absent node stop every new project.
    let says_nothing = |node: &&Arc<Node>| {
        !view.knows(Feature::UnnamedData)
            || announced(&node.description) < Feature::UnnamedData.level()
    };
    let silent = view.nodes().filter(says_nothing).map(|node| node.id);
    let silent = BTreeSet::from_iter(silent.filter(|node| !survey.answers.contains_key(node)));
    let is_empty = !survey.holders(data).any(|(_, found)| found.has_files);
    if is_path && is_empty && !silent.is_empty() && !unit.names_a_node() {
        let silent = names(view, &silent);
        warn(format!(
            "{data} starts empty, and {silent} cannot say whether it has files there"
        ));
    }
    search(view, survey, (unit, it), &nodes)
        .map_err(|why| format!("{data} {why}; {}", remedy(data)))
}

/// Finds a volume that was created on its nodes with a driver or with options. Any other node would
/// create an empty local one.
fn on_storage(view: &Store, survey: &Survey, unit: &Unit<'_>, data: &Data) -> Option<Location> {
    let holders = survey.holders(data).filter(|(_, found)| found.is_storage);
    let holders: BTreeSet<NodeId> = holders.map(|(node, _)| node).collect();
    let suitable = unit.suitable(view);
    let current = view
        .service_by_name(unit.name())
        .and_then(|it| kept::pinned(&it.spec));
    let mut homes = current.iter().chain(&holders);
    let home = homes.find(|node| holders.contains(node) && suitable.contains_key(node))?;
    let mut answered = suitable
        .keys()
        .filter(|node| matches!(survey.answers.get(node), Some(Answer::Has(_))));
    Some(match answered.all(|node| holders.contains(node)) {
        true => Location::Anywhere(Fate::Shared),
        false => Location::Unclaimable(*home),
    })
}

/// Chooses among the copies that the nodes have reported. `earlier` are those where tasks have used the data.
fn search(
    view: &Store,
    survey: &Survey,
    (unit, it): (&Unit<'_>, &Use),
    earlier: &BTreeSet<NodeId>,
) -> Result<Location, String> {
    let is_path = matches!(it.data, Data::Path(_));
    let at = |node: &NodeId| match is_path {
        true => Location::Unclaimable(*node),
        false => Location::Unclaimed(*node),
    };
    let suitable: BTreeSet<NodeId> = unit.suitable(view).keys().copied().collect();
    if let Some(node) = suitable
        .first()
        .filter(|_| is_path && suitable.len() == 1 && unit.names_a_node())
    {
        return Ok(at(node));
    }
    let gone = earlier.iter().find(|node| view.node(node).is_none());
    // A client ties the paths of its project to its own node, which makes the earlier one unsuitable.
    let mut silent = suitable.clone();
    silent.extend(earlier.iter().filter(|node| view.node(node).is_some()));
    silent.retain(|node| !survey.answers.contains_key(node));
    if !silent.is_empty() {
        return Err(format!(
            "may be on {}, from where no answer comes",
            names(view, &silent)
        ));
    }
    let holders = |needs_files: bool| -> BTreeSet<NodeId> {
        let all = survey
            .holders(&it.data)
            .filter(|(_, found)| found.has_files || !needs_files);
        all.map(|(node, _)| node).collect()
    };
    let (full, existing) = (holders(true), &holders(false) & &suitable);
    let usable = &full & &suitable;
    match (usable.first(), gone) {
        (Some(node), _) if usable.len() == 1 => Ok(at(node)),
        (Some(_), _) if !it.writes && usable == suitable => Ok(Location::Anywhere(Fate::PerNode)),
        (Some(_), _) => Err(format!("has files on {}", names(view, &usable))),
        _ if !full.is_empty() => Err(format!(
            "has files on {}, where the service cannot run",
            names(view, &full)
        )),
        (None, Some(node)) => Err(format!("was on node {node}, which was removed")),
        // An empty one may have been prepared for the service.
        (None, None) => {
            Ok((existing.first().filter(|_| existing != suitable)).map_or(Location::Nowhere, at))
        }
    }
}
