//! Volumes that share tasks. They move together, and have one standby.
//!
//! Owns: which volumes those are, and which nodes could run their tasks.

use super::filter::Pipeline;
use super::nodes::{Row, takes_tasks};
use crate::volumes::{Mounted, node_name};
use crate::{Store, access, joins, kept, local_data};
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::architecture::Architecture;
use wsw_api::feature::{Feature, announced};
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::{Node, Service, Template};
use wsw_api::volume::VolumeClaim;
use wsw_api::volume::settings::StandbySettings;

/// The slots that have volumes. A service's slots are read when a group first needs them.
pub(super) struct Groups<'a> {
    view: &'a Store,
    read: BTreeSet<ServiceId>,
    slots: BTreeMap<SlotKey, (Vec<&'a Service>, Vec<&'a VolumeClaim>)>,
    by_volume: BTreeMap<&'a str, BTreeSet<SlotKey>>,
    /// What the labels of those services ask for, by volume.
    wanted: BTreeMap<&'a str, StandbySettings<'a>>,
}

/// The slots of joined services count as one: that of their root.
type SlotKey = (ServiceId, u32);

/// Volumes of one node that share tasks, and the templates of these.
pub(super) struct Group<'a> {
    pub(super) view: &'a Store,
    pub(super) home: NodeId,
    pub(super) claims: BTreeMap<&'a str, &'a VolumeClaim>,
    pub(super) templates: BTreeMap<ServiceId, &'a Template>,
    /// For all volumes; the label of one suffices.
    pub(super) settings: Option<StandbySettings<'a>>,
}

impl<'a> Groups<'a> {
    pub(super) fn new(view: &'a Store) -> Self {
        Self {
            view,
            read: BTreeSet::new(),
            slots: BTreeMap::new(),
            by_volume: BTreeMap::new(),
            wanted: BTreeMap::new(),
        }
    }

    fn read(&mut self, service: &'a Service) {
        let view = self.view;
        let is_new = self.read.insert(service.id) && !service.pending_delete;
        let Some(mounted) = Mounted::of_service(view, service).filter(|_| is_new) else {
            return;
        };
        let root = joins::root(view, service);
        let is_single = joins::is_joined(view, root) && view.replicas(root) <= 1;
        let steers = access::steers(view, &service.spec);
        for slot in mounted.slots() {
            let key = (root.id, if is_single { 1 } else { slot });
            let (services, claims) = self.slots.entry(key).or_default();
            services.extend([root, service]);
            for (claim, places) in mounted.labelled(slot) {
                claims.push(claim);
                self.by_volume.entry(&claim.name).or_default().insert(key);
                if let Some(own) = StandbySettings::read(&places).filter(|_| steers) {
                    let known = self.wanted.entry(&claim.name).or_insert(own);
                    *known = known.and(own);
                }
            }
        }
    }

    /// Returns the group of a volume.
    pub(super) fn of(&mut self, first: &'a VolumeClaim) -> Group<'a> {
        let view = self.view;
        let (mut claims, mut templates) = (BTreeMap::new(), BTreeMap::new());
        let mut open = vec![first];
        while let Some(claim) = open.pop() {
            let name = claim.name.as_str();
            if claim.node != first.node || claims.insert(name, claim).is_some() {
                continue;
            }
            let users = view.volume_users(name);
            let users = users.iter().filter_map(|id| view.service(id));
            for service in users.flat_map(|it| joins::family(view, it)) {
                self.read(service);
            }
            let keys = self.by_volume.get(name).into_iter().flatten();
            for (services, others) in keys.filter_map(|key| self.slots.get(key)) {
                let bound = services.iter().filter(|it| !it.spec.mode.is_global());
                let own = bound.filter_map(|it| view.template(&it.id, it.template));
                templates.extend(own.map(|it| (it.service, &**it)));
                open.extend(others);
            }
        }
        let wanted = claims.keys().filter_map(|name| self.wanted.get(name));
        Group {
            view,
            home: first.node,
            settings: wanted.copied().reduce(StandbySettings::and),
            claims,
            templates,
        }
    }
}

impl Group<'_> {
    /// Checks that the tasks can run on a node, and can read their files there.
    pub(super) fn check_target(&self, row: &Row<'_>, force: bool) -> Result<(), String> {
        let (node, name) = (row.node, node_name(self.view, &row.node.id));
        if !takes_tasks(node) {
            return Err(format!("{name} is not available for new tasks"));
        }
        check_version(self.view, &node.id, Feature::VolumeClaims)?;
        if self.claims.values().any(|claim| claim.anonymous.is_some()) {
            check_version(self.view, &node.id, Feature::UnnamedData)?;
        }
        for template in self.templates.values() {
            let service = self.view.service(&template.service).filter(|_| !force);
            if let Some(path) = service.and_then(|it| local_data::tying(self.view, it, &self.home))
            {
                return Err(format!(
                    "service {} has data in the {path}, which {name} lacks; mount that with :ro, or use a volume",
                    template.annotations.name
                ));
            }
            let mut placed = self.view.placed(&template.service);
            let copies = placed.find(|(id, _)| *id == node.id);
            let copies = copies.map_or(0, |(_, placed)| placed.active);
            let pipeline = Pipeline::new(self.view, template);
            if let Some(filter) = pipeline.check(self.view, row, copies) {
                let service = &template.annotations.name;
                let why = filter.explain(1, &pipeline.cause(filter, node));
                let spec = self.view.service(&template.service).map(|it| &*it.spec);
                let elsewhere = spec.filter(|it| kept::pinned(it) != Some(node.id));
                let why = elsewhere.and_then(kept::pinning_path).map_or(why, |path| {
                    format!("it stays with the {path}; mount that with :ro, or use a volume")
                });
                return Err(format!("service {service} cannot run on {name}: {why}"));
            }
        }
        let of = |node: &Node| {
            Architecture::parse(&node.description.platform.architecture).is_same(
                &Architecture::parse(&row.node.description.platform.architecture),
            )
        };
        if !force && !self.view.node(&self.home).is_some_and(|home| of(home)) {
            return Err(format!(
                "{name} has another CPU architecture, on which many databases cannot read their files; use --force to move all the same"
            ));
        }
        Ok(())
    }
}

/// Refuses a node that does not know a feature.
pub(super) fn check_version(view: &Store, id: &NodeId, feature: Feature) -> Result<(), String> {
    match view.node(id).map(|node| announced(&node.description)) {
        Some(level) if level < feature.level() => Err(format!(
            "the version of wsw on {} is too old",
            node_name(view, id)
        )),
        _ => Ok(()),
    }
}
