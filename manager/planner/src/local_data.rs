//! Data of which each node has its own: paths, and volumes without a home. The nodes describe it.
//!
//! Owns: the node on which such data keeps a slot. A constraint that excludes the node overrides it.

use crate::constraint::Constraint;
use crate::volumes::{self, node_name};
use crate::{Store, kept};
use std::collections::BTreeSet;
use wsw_api::feature::Feature;
use wsw_api::id::NodeId;
use wsw_api::object::{Node, Service};
use wsw_api::spec::{Availability, UpdateOrder};
use wsw_api::volume::data::{Content, Data, NameDigest};

/// The way to start a service without its data.
pub(crate) const REMEDY: &str = "to run without its files, constrain the service to other nodes, or set the label wsw.volume.scope=node";

/// The node on which the next task of a slot runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Home {
    /// The task waits for it.
    Required(NodeId, Data),
    /// Any other node will do if the task does not fit there.
    Preferred(NodeId),
}

/// The homes of the slots of one service.
pub(crate) struct Homes<'a> {
    view: &'a Store,
    service: &'a Service,
    constraints: Vec<Constraint>,
    /// Nodes with data that no slot has used last; none until a slot needs one.
    unused: Option<Vec<(NodeId, Data)>>,
}

impl<'a> Homes<'a> {
    /// Returns nothing for a service that no local data can tie to a node.
    pub(crate) fn of(view: &'a Store, service: &'a Service) -> Option<Self> {
        let spec = &service.spec;
        let may_be_tied = !spec.task.container.mounts.is_empty()
            && !spec.mode.is_global()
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
        };
        let is_free = !homes.constraints.iter().any(Constraint::names_one_node);
        (is_free && !homes.written(1).is_empty()).then_some(homes)
    }

    /// Returns the local data that a slot writes to.
    fn written(&self, slot: u32) -> Vec<(NameDigest, Data)> {
        let (view, spec) = (self.view, &self.service.spec);
        let uses = kept::uses(spec).into_iter();
        let written = uses.filter(|it| it.writes && !it.is_per_node);
        let local = written.filter_map(|it| {
            let name =
                volumes::slot_name(self.service.id, &spec.annotations, it.data.name(), slot)?;
            let has_home = || view.volume_claim(&name).is_some_and(|claim| claim.binds());
            match it.data {
                Data::Path(_) => Some(Data::Path(name)),
                Data::Volume(_) if !has_home() => Some(Data::Volume(name)),
                _ => None,
            }
        });
        local.map(|it| (NameDigest::of(it.name()), it)).collect()
    }

    fn allows(&self, node: &Node) -> bool {
        self.constraints.iter().all(|it| it.matches(node))
    }

    /// Returns some of this data that the service has written on a node; with `is_left`, that a removed one has.
    fn found_on(&self, node: &Node, written: &[(NameDigest, Data)], is_left: bool) -> Option<Data> {
        node.description.local_data.iter().find_map(|local| {
            let counts = match is_left {
                true => {
                    local.content == Content::Written && self.view.service(&local.service).is_none()
                }
                false => local.content != Content::Unwritten && local.service == self.service.id,
            };
            let own = written
                .iter()
                .find(|(name, _)| counts && *name == local.name);
            own.map(|(_, data)| data.clone())
        })
    }

    /// Returns the data that keeps a slot on a node where it has run.
    pub(crate) fn tying(&self, slot: u32, node: &NodeId) -> Option<Data> {
        let node = self.view.node(node).filter(|it| self.allows(it))?;
        self.found_on(node, &self.written(slot), false)
    }

    /// Returns a path without data that a task of a drained node still has. The node says soon what it has left there.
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

    fn last_node(&self, slot: u32) -> Option<NodeId> {
        let tasks = Vec::from_iter(self.view.tasks_of_slot(&self.service.id, slot));
        let node = self.view.task(&volumes::last_user(&tasks)?)?.node?;
        (self.view.node(&node)).and_then(|it| self.allows(it).then_some(node))
    }

    fn find_unused(&self, slot: u32) -> Vec<(NodeId, Data)> {
        let written = self.written(slot);
        let find = |is_left| {
            let allowed = self.view.nodes().filter(|node| self.allows(node));
            Vec::from_iter(
                allowed.filter_map(|node| Some((node.id, self.found_on(node, &written, is_left)?))),
            )
        };
        let mut found = Some(find(false))
            .filter(|own| !own.is_empty())
            .unwrap_or_else(|| find(true));

        if !found.is_empty() && self.view.replicas(self.service) > 1 {
            let users = volumes::last_users(self.view, self.service);
            let used = BTreeSet::from_iter(users.iter().filter_map(|task| task.node));
            found.retain(|(node, _)| !used.contains(node));
        }
        found
    }

    /// Returns the home of a slot; none if any node will do. An error is the reason why its task waits.
    pub(crate) fn of_slot(&mut self, slot: u32) -> Result<Option<Home>, String> {
        let last = self.last_node(slot);
        if let Some((node, data)) = last.and_then(|node| Some((node, self.tying(slot, &node)?))) {
            return Ok(Some(Home::Required(node, data)));
        }
        // The last task may have written its first data just now, or may do so as it stops.
        if let Some((node, data)) = last.and_then(|node| Some((node, self.undecided(slot, &node)?)))
        {
            return Ok(Some(Home::Required(node, data)));
        }
        if let Some(node) = last.filter(|node| self.view.answers(node)) {
            return Ok(Some(Home::Preferred(node)));
        }

        let mut unused = self.unused.take().unwrap_or_else(|| self.find_unused(slot));
        let is_alone = self.view.replicas(self.service) <= 1;
        let home = match (unused.pop(), unused.last()) {
            (None, _) => Ok(None),
            (Some((node, _)), _) if !is_alone => Ok(Some(Home::Preferred(node))),
            (Some((node, data)), None) => Ok(Some(Home::Required(node, data))),
            (Some((one, data)), Some((other, _))) => Err(format!(
                "{data} has files on {} and on {}; choose one with the constraint node.hostname==NODE",
                node_name(self.view, other),
                node_name(self.view, &one)
            )),
        };
        self.unused = (!is_alone).then_some(unused);
        home
    }
}

/// Returns the node with the data of a service that joins this one, and that data.
pub(crate) fn of_followers(view: &Store, service: &Service, slot: u32) -> Option<(NodeId, Data)> {
    view.followers(service.name()).find_map(|follower| {
        match Homes::of(view, follower)?.of_slot(slot) {
            Ok(Some(Home::Required(node, data))) => Some((node, data)),
            _ => None,
        }
    })
}

/// Returns the data that keeps any slot of a service on this node.
pub(crate) fn tying(view: &Store, service: &Service, node: &NodeId) -> Option<Data> {
    let mut homes = Homes::of(view, service)?;
    let slots = BTreeSet::from_iter(
        view.tasks_of_service(&service.id)
            .map(|task| task.slot)
            .chain([1]),
    );
    slots
        .into_iter()
        .find_map(|slot| match homes.of_slot(slot) {
            Ok(Some(Home::Required(home, data))) if home == *node => Some(data),
            _ => None,
        })
}

/// Returns a service that needs the local data of a node, and that data.
pub(crate) fn user_on<'a>(view: &'a Store, node: &NodeId) -> Option<(&'a Service, Data)> {
    let rows = view.node(node)?.description.local_data.iter();
    let ids = BTreeSet::from_iter(rows.map(|it| it.service));
    let mut services = ids.iter().filter_map(|id| view.service(id));
    services.find_map(|service| {
        let is_pinned = kept::pinned(&service.spec) == Some(*node);
        let pinning = || kept::pinning_path(&service.spec).filter(|_| is_pinned);
        Some((&**service, tying(view, service, node).or_else(pinning)?))
    })
}
