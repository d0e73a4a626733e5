//! Volumes that share tasks. They move together, and have one standby.
//!
//! Owns: which volumes those are, and which nodes could run their tasks.

use super::filter::Pipeline;
use super::nodes::{Row, takes_tasks};
use crate::volumes::{Mounted, node_name};
use crate::{Store, joins};
use std::collections::BTreeMap;
use wsw_api::architecture::Architecture;
use wsw_api::feature::{Feature, announced};
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::{Node, Service, Template};
use wsw_api::volume::VolumeClaim;

/// The services and claims of each slot that has volumes.
pub(super) struct Groups<'a> {
    view: &'a Store,
    slots: Vec<(Vec<&'a Service>, Vec<&'a VolumeClaim>)>,
}

/// Volumes of one node that share tasks, and the templates of these.
pub(super) struct Group<'a> {
    pub(super) view: &'a Store,
    pub(super) home: NodeId,
    pub(super) claims: BTreeMap<&'a str, &'a VolumeClaim>,
    pub(super) templates: BTreeMap<ServiceId, &'a Template>,
}

impl<'a> Groups<'a> {
    pub(super) fn new(view: &'a Store) -> Self {
        // The slots of joined services count as one.
        let mut slots: BTreeMap<_, (Vec<&Service>, Vec<&VolumeClaim>)> = BTreeMap::new();
        for service in view.services() {
            let Some(mounted) = Mounted::of_service(view, service) else {
                continue;
            };
            let root = joins::root(view, service);
            let is_single = joins::is_joined(view, root) && view.replicas(root) <= 1;
            for slot in mounted.slots() {
                let key = (root.id, if is_single { 1 } else { slot });
                let (services, claims) = slots.entry(key).or_default();
                services.extend([root, &**service]);
                claims.extend(mounted.claims(slot).map(|claim| &**claim));
            }
        }
        let slots = slots.into_values().collect();
        Self { view, slots }
    }

    /// Returns the group of a volume.
    pub(super) fn of(&self, first: &'a VolumeClaim) -> Group<'a> {
        let view = self.view;
        let mut group = Group {
            view,
            home: first.node,
            claims: [(first.name.as_str(), first)].into(),
            templates: BTreeMap::new(),
        };
        let mut slots: Vec<_> = self.slots.iter().collect();
        while let Some(at) = slots.iter().position(|(_, claims)| {
            (claims.iter()).any(|claim| group.claims.contains_key(claim.name.as_str()))
        }) {
            let (services, claims) = slots.swap_remove(at);
            let bound = services.iter().filter(|it| !it.spec.mode.is_global());
            let templates = bound.filter_map(|it| view.template(&it.id, it.template));
            (group.templates).extend(templates.map(|it| (it.service, &**it)));
            let here = claims.iter().filter(|claim| claim.node == first.node);
            (group.claims).extend(here.map(|claim| (claim.name.as_str(), *claim)));
        }
        group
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
        for template in self.templates.values() {
            let mut placed = self.view.placed(&template.service);
            let copies = placed.find(|(id, _)| *id == node.id);
            let copies = copies.map_or(0, |(_, placed)| placed.active);
            if let Some(filter) = Pipeline::new(template).check(self.view, row, copies) {
                let (service, why) = (&template.annotations.name, filter.explain(1, ""));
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
