//! Filters: select the nodes that a task of a template can run on, and explain the refusal of
//! others.
//!
//! Owns: the checks in Swarm's order and their explanations, word for word (tools parse them).

use super::demands::{self, first_lack};
use super::nodes::{Row, Table, takes_tasks};
use crate::Store;
use crate::constraint::Constraint;
use crate::store::is_container;
use crate::store::places::FOUND_PATHS;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::ability::Ability;
use wsw_api::architecture::Architecture;
use wsw_api::feature::{Feature, announced};
use wsw_api::generic::GenericReservation;
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::labels;
use wsw_api::mount::{LOCAL_DRIVER, Mount};
use wsw_api::object::{CONTAINERS_LABEL, Node, NodeState, Template};
use wsw_api::outside::Outside;
use wsw_api::spec::{
    Annotations, Availability, Platform, Protocol, PublishMode, Resources, ServiceSpec,
};
use wsw_api::volume::data::{self, Data};

/// Filters in the order in which they are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Filter {
    Ready,
    Resources,
    Plugin,
    Constraints,
    Platform,
    HostPort,
    MaxReplicas,
    Payloads,
    HostNetwork,
    Propagation,
    NodeNetworks,
    Options,
    Abilities,
    Copy,
}

const ALL: [Filter; 14] = [
    Filter::Ready,
    Filter::Resources,
    Filter::Plugin,
    Filter::Constraints,
    Filter::Platform,
    Filter::HostPort,
    Filter::MaxReplicas,
    Filter::Payloads,
    Filter::HostNetwork,
    Filter::Propagation,
    Filter::NodeNetworks,
    Filter::Options,
    Filter::Abilities,
    Filter::Copy,
];

/// Number of nodes that each filter refuses.
pub(super) type Failures = [u32; ALL.len()];

impl Filter {
    /// Explanation for a number of nodes. `cause` is the [`Pipeline::cause`] of one of them.
    pub(super) fn explain(self, nodes: u32, cause: &str) -> String {
        let counted = if nodes == 1 {
            "1 node".to_owned()
        } else {
            format!("{nodes} nodes")
        };
        match self {
            Self::Ready => format!("{counted} not available for new tasks"),
            Self::Resources => format!("insufficient resources on {counted}"),
            Self::Plugin => format!("missing plugin on {counted}"),
            Self::Constraints => format!("scheduling constraints not satisfied on {counted}"),
            Self::Platform if cause.is_empty() => format!("unsupported platform on {counted}"),
            Self::Platform => format!("unsupported platform on {counted}: {cause}"),
            Self::Abilities if nodes == 1 => format!("1 node lacks {cause}"),
            Self::Abilities => format!("{counted} lack what a task needs, such as {cause}"),
            Self::Copy => cause.to_owned(),
            Self::HostPort => format!("host-mode port already in use on {counted}"),
            Self::MaxReplicas => "max replicas per node limit exceed".to_owned(),
            Self::Payloads => {
                format!("version of wsw too old for secrets and configs on {counted}")
            }
            Self::Propagation => {
                format!("version of wsw too old for bind propagation on {counted}")
            }
            Self::NodeNetworks => {
                format!("version of wsw too old for macvlan networks on {counted}")
            }
            Self::Options => {
                format!("version of wsw too old for the labels or the log driver on {counted}")
            }
            Self::HostNetwork => {
                format!("version of wsw too old for the network host on {counted}")
            }
        }
    }
}

/// Explanation of all refusals: "no suitable node (…)", the most frequent reason first.
pub(super) fn explain(failures: &Failures, cause: impl Fn(Filter) -> String) -> String {
    let mut reasons: Vec<(u32, Filter)> = failures
        .iter()
        .copied()
        .zip(ALL)
        .filter(|(nodes, _)| *nodes > 0)
        .collect();
    reasons.sort_by_key(|(nodes, _)| std::cmp::Reverse(*nodes));
    let texts: Vec<String> = reasons
        .into_iter()
        .map(|(nodes, filter)| filter.explain(nodes, &cause(filter)))
        .collect();
    if texts.is_empty() {
        "no suitable node".to_owned()
    } else {
        format!("no suitable node ({})", texts.join("; "))
    }
}

/// The filters of one template.
pub(super) struct Pipeline<'t> {
    /// None if one cannot be parsed: then no node matches.
    constraints: Option<Vec<Constraint>>,
    /// Kind and name of required plugins, except those that every node has.
    plugins: Vec<(&'static str, &'t str)>,
    platforms: &'t [Platform],
    max_replicas: u64,
    pub(super) wants: Resources,
    pub(super) container: bool,
    pub(super) generic: &'t [GenericReservation],
    pub(super) host_ports: Vec<(Protocol, u16)>,
    has_payloads: bool,
    host_network: bool,
    propagates: bool,
    has_node_networks: bool,
    /// What a node has to know for the labels and the log driver.
    options: Option<Feature>,
    needs: Vec<Ability>,
    /// Its stack has grants. Version 0.4.0 does not isolate its tasks, lets them reach the metadata service, and
    /// follows every link in the source of a bind mount.
    has_grants: bool,
    /// What a task would share with the swarm of which this one is a copy.
    forbidden: Option<Outside>,
}

impl<'t> Pipeline<'t> {
    pub(super) fn new(view: &Store, template: &'t Template) -> Self {
        let placement = &template.spec.placement;
        let mounts = &template.spec.container.mounts;
        let networks = &template.spec.networks;
        let host = template
            .endpoint
            .ports
            .iter()
            .filter(|port| port.mode == PublishMode::Host && port.published != 0);
        Self {
            constraints: Constraint::parse_all(&placement.constraints).ok(),
            plugins: plugins(template),
            platforms: &placement.platforms,
            max_replicas: placement.max_replicas,
            wants: template.spec.resources.reservations,
            container: is_container(template),
            generic: &template.spec.resources.generic,
            host_ports: host.map(|port| (port.protocol, port.published)).collect(),
            has_payloads: !template.spec.container.payloads.is_empty(),
            host_network: template.spec.host_network,
            propagates: mounts.iter().any(|mount| !mount.propagation().is_private()),
            has_node_networks: networks.iter().any(|network| network.on_node.is_some()),
            options: template.spec.feature(),
            needs: demands::needs(view, template),
            forbidden: forbidden(view, template),
            has_grants: view.knows(Feature::Owners)
                && view.guarded_stack(&template.service).is_some(),
        }
    }

    /// First filter that refuses the node. `copies` is the number of active tasks of the service on
    /// it.
    pub(super) fn check(&self, view: &Store, row: &Row<'_>, copies: u32) -> Option<Filter> {
        ALL.into_iter()
            .find(|filter| !self.passes(*filter, view, row, copies))
    }

    /// What a node that a filter refuses has said about that; empty if nothing.
    pub(super) fn cause(&self, filter: Filter, node: &Node) -> String {
        match filter {
            Filter::Platform => self.no_containers(node).to_owned(),
            Filter::Copy => format!(
                "this swarm is a copy, and the task needs wsw swarm update --copy-allow {}",
                self.forbidden.map_or("", Outside::word)
            ),
            Filter::Abilities => self
                .first_lack(node)
                .map(|(ability, reason)| format!("{}: {reason}", ability.name()))
                .unwrap_or_default(),
            _ => String::new(),
        }
    }

    /// An earlier version cannot say what it lacks. Whatever platform a service names, its image may be a container.
    fn first_lack<'n>(&self, node: &'n Node) -> Option<(Ability, &'n str)> {
        if self.has_grants && announced(&node.description) < Feature::Owners.level() {
            return Some((Ability::TaskIsolation, "its version of wsw is too old"));
        }
        first_lack(node, &self.needs)
    }

    /// Reason why a node does not offer its own platform, if the template needs that one; empty if
    /// unknown.
    fn no_containers<'n>(&self, node: &'n Node) -> &'n str {
        let is_wanted = self
            .platforms
            .iter()
            .any(|wanted| fits(wanted, &node.description.platform));
        let label = node
            .description
            .engine_labels
            .get(CONTAINERS_LABEL)
            .filter(|_| is_wanted);
        label
            .and_then(|text| text.strip_prefix("none: "))
            .unwrap_or_default()
    }

    /// Describes why a filter refuses one node, in more detail than [`Filter::explain`].
    pub(super) fn describe(&self, filter: Filter, row: &Row<'_>) -> String {
        let (node, wants, free) = (row.node, &self.wants, &row.free);
        let cpus = |resources: &Resources| (resources.nano_cpus / 1_000_000) as f64 / 1e3;
        let mib = |resources: &Resources| resources.memory_bytes >> 20;
        let name = |it: &Platform| format!("{}/{}", it.os, it.architecture);
        match filter {
            Filter::Ready => match (node.status.state, node.spec.availability) {
                (NodeState::Ready, Availability::Drain) => "is drained".into(),
                (NodeState::Ready, _) => "is paused".into(),
                (state, _) => format!("is {}", state.as_str()),
            },
            Filter::Resources if wants.memory_bytes > free.memory_bytes => {
                format!(
                    "has {} MiB of memory unreserved; a task reserves {} MiB",
                    mib(free),
                    mib(wants)
                )
            }
            Filter::Resources if wants.nano_cpus > free.nano_cpus => {
                format!(
                    "has {} CPUs unreserved; a task reserves {}",
                    cpus(free),
                    cpus(wants)
                )
            }
            Filter::Resources if !row.has_generic(self.generic) => {
                "lacks the generic resources that a task reserves".into()
            }
            Filter::Resources => "runs as many tasks as it can".into(),
            Filter::Plugin => {
                let missing = self.plugins.iter().find(|wanted| !has_plugin(row, wanted));
                let (kind, name) = missing.copied().unwrap_or_default();
                format!("has no {} plugin {name}", kind.to_lowercase())
            }
            Filter::Constraints => match self
                .constraints
                .iter()
                .flatten()
                .find(|it| !it.matches(node))
            {
                Some(constraint) => format!("does not satisfy {constraint}"),
                None => "cannot satisfy a constraint that is not valid".into(),
            },
            Filter::Platform if !self.no_containers(node).is_empty() => {
                format!("runs no containers: {}", self.no_containers(node))
            }
            Filter::Platform => {
                let wanted: Vec<String> = self.platforms.iter().map(name).collect();
                let own = name(&node.description.platform);
                format!("is {own}; the image is for {}", wanted.join(", "))
            }
            Filter::Abilities => format!("lacks {}", self.cause(filter, node)),
            Filter::Copy => format!("takes none: {}", self.cause(filter, node)),
            Filter::HostPort => "has a task with the same host-mode port".into(),
            Filter::MaxReplicas => format!("has the maximum of {} replicas", self.max_replicas),
            Filter::Payloads
            | Filter::HostNetwork
            | Filter::Propagation
            | Filter::NodeNetworks
            | Filter::Options => "runs a version of wsw that is too old for this service".into(),
        }
    }

    /// True if a node that passed all filters still passes after it got a task.
    pub(super) fn still_fits(&self, view: &Store, row: &Row<'_>, copies: u32) -> bool {
        [Filter::Resources, Filter::HostPort, Filter::MaxReplicas]
            .into_iter()
            .all(|filter| self.passes(filter, view, row, copies))
    }

    /// Returns what one of these nodes lacks, if that rules out all that could otherwise take a task.
    pub(super) fn common_lack<'n>(
        &self,
        nodes: impl Iterator<Item = &'n Arc<Node>>,
    ) -> Option<String> {
        if self.needs.is_empty() && !self.has_grants {
            return None;
        }
        let mut last = None;
        for node in nodes
            .filter(|it| takes_tasks(it) && self.satisfies_constraints(it) && self.has_platform(it))
        {
            self.first_lack(node)?;
            last = Some(node);
        }
        last.map(|node| self.cause(Filter::Abilities, node))
    }

    fn satisfies_constraints(&self, node: &Node) -> bool {
        let constraints = self.constraints.as_ref();
        constraints.is_some_and(|all| all.iter().all(|one| one.matches(node)))
    }

    fn has_platform(&self, node: &Node) -> bool {
        self.platforms.is_empty() || self.platforms.iter().any(|wanted| offers(node, wanted))
    }

    fn passes(&self, filter: Filter, view: &Store, row: &Row<'_>, copies: u32) -> bool {
        let knows = |feature: Feature| announced(&row.node.description) >= feature.level();
        match filter {
            Filter::Ready => row.is_available(),
            Filter::Resources => {
                row.has_room(&self.wants, self.container) && row.has_generic(self.generic)
            }
            Filter::Plugin => self.plugins.iter().all(|wanted| has_plugin(row, wanted)),
            Filter::Constraints => self.satisfies_constraints(row.node),
            Filter::Platform => self.has_platform(row.node),
            Filter::HostPort => self.host_ports.iter().all(|port| row.has_port(view, *port)),
            Filter::MaxReplicas => self.max_replicas == 0 || u64::from(copies) < self.max_replicas,
            // An older worker would ignore these settings and start the task without them.
            Filter::Payloads => !self.has_payloads || knows(Feature::Payloads),
            Filter::HostNetwork => !self.host_network || knows(Feature::Networks),
            Filter::Propagation => !self.propagates || knows(Feature::BindPropagation),
            Filter::NodeNetworks => !self.has_node_networks || knows(Feature::NodeNetworks),
            Filter::Options => self.options.is_none_or(knows),
            Filter::Abilities => self.first_lack(row.node).is_none(),
            Filter::Copy => self.forbidden.is_none(),
        }
    }
}

/// Returns what a copy of a swarm has to allow before it starts such a task.
pub(crate) fn forbidden(view: &Store, template: &Template) -> Option<Outside> {
    let is_outside = |data: &Data| match data {
        Data::Path(_) => (view.cluster())
            .and_then(|it| it.spec.annotations.labels.get(FOUND_PATHS))
            .is_some_and(|found| found.lines().any(|it| it == data.name())),
        _ => matches!(data, Data::Storage(_)),
    };
    let writes_storage = || {
        let uses = data::uses(&template.spec.container, &template.annotations.labels);
        uses.iter().any(|it| it.writes && is_outside(&it.data))
    };
    let is_in_lan = || template.spec.networks.iter().any(|it| it.on_node.is_some());
    [
        (Outside::Storage, &writes_storage as &dyn Fn() -> bool),
        (Outside::Macvlan, &is_in_lan),
        (Outside::Outbound, &|| template.spec.host_network),
    ]
    .into_iter()
    .find_map(|(it, is_needed)| (!view.allows(it) && is_needed()).then_some(it))
}

/// Returns the nodes that a service's constraints and platforms allow, each with true if it would take a
/// task now.
pub(crate) fn suitable_nodes(view: &Store, spec: &ServiceSpec) -> BTreeMap<NodeId, bool> {
    let template = Template {
        service: ServiceId::default(),
        version: 0,
        annotations: Annotations::default(),
        spec: Arc::new(spec.task.clone()),
        endpoint: spec.endpoint.clone(),
    };
    let (pipeline, mut table) = (Pipeline::new(view, &template), Table::new(view));
    table.count_generic(view);
    let is_allowed = |row: &&Row<'_>| {
        LASTING
            .iter()
            .all(|filter| pipeline.passes(*filter, view, row, 0))
    };
    let allowed = table.rows.iter().filter(is_allowed);
    allowed
        .map(|row| (row.node.id, pipeline.check(view, row, 0).is_none()))
        .collect()
}

/// True unless the constraints or the platforms of a template rule a node out.
pub(super) fn is_allowed(view: &Store, template: &Template, node: &Arc<Node>) -> bool {
    let (pipeline, row) = (Pipeline::new(view, template), Row::new(view, node));
    LASTING
        .iter()
        .all(|filter| pipeline.passes(*filter, view, &row, 0))
}

/// Filters whose verdict does not change with the tasks or the state of a node.
const LASTING: [Filter; 2] = [Filter::Constraints, Filter::Platform];

/// Plugins that a template requires: a runtime named by a label, and volume drivers. A runtime
/// given as a path is checked on the node.
fn plugins(template: &Template) -> Vec<(&'static str, &str)> {
    let container = &template.spec.container;
    let runtime = container
        .labels
        .get(labels::RUNTIME)
        .map(|name| wsw_api::shim::canonical_runtime(name))
        .filter(|name| !name.starts_with('/'));
    let drivers = container
        .mounts
        .iter()
        .map(Mount::driver)
        .filter(|driver| *driver != LOCAL_DRIVER);
    runtime
        .map(|name| ("Runtime", name))
        .into_iter()
        .chain(drivers.map(|driver| ("Volume", driver)))
        .collect()
}

/// Compares names; `name:latest` equals `name`, as in SwarmKit.
fn has_plugin(row: &Row<'_>, (kind, name): &(&str, &str)) -> bool {
    let same = |has: &str| has == *name || has.strip_suffix(":latest") == Some(name);
    row.node
        .description
        .plugins
        .iter()
        .any(|(of, has)| of == kind && same(has))
}

fn offers(node: &Node, wanted: &Platform) -> bool {
    let description = &node.description;
    let own = std::slice::from_ref(&description.platform);
    let offered = if description.platforms.is_empty() {
        own
    } else {
        &description.platforms
    };
    offered.iter().any(|has| fits(wanted, has))
}

/// Compares platforms; an empty part of the wanted one matches any.
fn fits(wanted: &Platform, has: &Platform) -> bool {
    let is_system = wanted.os.is_empty() || wanted.os.eq_ignore_ascii_case(&has.os);
    is_system
        && (wanted.architecture.is_empty()
            || Architecture::parse(&wanted.architecture)
                .is_same(&Architecture::parse(&has.architecture)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanations_match_swarm() {
        let no_cause = |_| String::new();
        assert_eq!(explain(&[0; ALL.len()], no_cause), "no suitable node");
        assert_eq!(
            explain(&[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0], no_cause),
            "no suitable node (1 node not available for new tasks)"
        );
        assert_eq!(
            explain(&[1, 2, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0], no_cause),
            "no suitable node (scheduling constraints not satisfied on 3 nodes; insufficient resources on 2 nodes; 1 node not available for new tasks)"
        );
        assert_eq!(
            explain(&[0, 0, 0, 0, 1, 1, 4, 0, 0, 0, 0, 0, 0, 0], no_cause),
            "no suitable node (max replicas per node limit exceed; unsupported platform on 1 node; host-mode port already in use on 1 node)"
        );
    }
}
