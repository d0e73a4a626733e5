//! The last step of keeping data: services that share any, or that join each other, get one node, and the plan gets its lines.

use super::locate::{Before, Location, Unit, locate, names};
use super::{Answer, Fate, Line, Placed, Survey};
use crate::release::compose;
use crate::volumes::{self, node_name};
use crate::{Store, kept};
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::automation::STACK;
use wsw_api::error::{Error, Result};
use wsw_api::id::NodeId;
use wsw_api::labels::SCOPE;
use wsw_api::spec::{PublishMode, ServiceMode, ServiceSpec};
use wsw_api::volume::ClaimState;
use wsw_api::volume::data::{self, Data, Use};

/// A unit with the locations of its data.
struct Located<'a> {
    unit: &'a Unit<'a>,
    items: Vec<(&'a Use, Location)>,
}

impl Located<'_> {
    /// Its data that is to be on one node.
    fn bound(&self) -> impl Iterator<Item = &(&Use, Location)> {
        (self.items.iter()).filter(|(_, location)| !matches!(location, Location::Anywhere(_)))
    }

    fn shares_with(&self, other: &Self) -> bool {
        let is_shared = |own: &Use, theirs: &Use| {
            own.data.overlaps(&theirs.data) && (own.writes || theirs.writes || !is_path(own))
        };
        (self.bound()).any(|(own, _)| other.bound().any(|(theirs, _)| is_shared(own, theirs)))
    }
}

fn is_path(it: &Use) -> bool {
    matches!(it.data, Data::Path(_))
}

/// State of one call of [`place`].
struct Placing<'a> {
    view: &'a Store,
    survey: &'a Survey,
    before: Before<'a>,
    pins: BTreeMap<String, NodeId>,
    placed: Placed,
}

/// Keeps the completed services of a release with their data. An error names what a user has to decide.
pub fn place(view: &Store, survey: &Survey, specs: &mut [&mut ServiceSpec]) -> Result<Placed> {
    let mut placing = Placing {
        view,
        survey,
        before: Before::new(view, &survey.stack),
        pins: BTreeMap::new(),
        placed: Placed::default(),
    };
    let roots = compose::roots(specs);
    compose::share_constraints(specs, &roots);
    let units: Vec<Unit<'_>> = specs
        .iter()
        .flat_map(|spec| Unit::all(view, spec))
        .collect();
    let mut groups: Vec<Vec<Located<'_>>> = Vec::new();
    for unit in units.iter().filter(|unit| !unit.uses.is_empty()) {
        let located = placing.locate(unit).map_err(|why| refusal(unit, &why))?;
        let root = roots.get(unit.name());
        let belongs = |it: &Located<'_>| {
            it.shares_with(&located) || (root.is_some() && root == roots.get(it.unit.name()))
        };
        let joined = groups.extract_if(.., |group| group.iter().any(belongs));
        let mut group: Vec<Located<'_>> = joined.flatten().collect();
        group.push(located);
        groups.push(group);
    }
    for group in &groups {
        placing.settle(group)?;
    }
    placing.add_left_behind();
    for spec in specs.iter_mut() {
        if let Some(node) = placing.pins.get(&spec.annotations.name) {
            kept::pin(spec, *node);
        }
    }
    compose::share_constraints(specs, &roots);
    Ok(placing.placed)
}

fn refusal(unit: &Unit<'_>, why: &str) -> Error {
    Error::conflict(format!("service {}: {why}", unit.name()))
}

impl Placing<'_> {
    fn locate<'a>(&mut self, unit: &'a Unit<'a>) -> Result<Located<'a>, String> {
        let mut items = Vec::new();
        for it in &unit.uses {
            self.check_external(&it.data)?;
            let warnings = &mut self.placed.warnings;
            items.push((
                it,
                locate(self.view, (&self.before, self.survey), (unit, it), warnings)?,
            ));
        }
        Ok(Located { unit, items })
    }

    fn check_external(&self, data: &Data) -> Result<(), String> {
        let (name, survey) = (data.name(), self.survey);
        let may_exist = self.view.volume_claim(name).is_some()
            || self.before.is_used(data)
            || survey.holders(data).next().is_some()
            || !survey.too_old().is_empty();
        if may_exist || !survey.external.contains(name) {
            return Ok(());
        }
        let nodes = self.view.nodes().map(|node| node.id);
        let silent: BTreeSet<NodeId> = nodes
            .filter(|id| !survey.answers.contains_key(id))
            .collect();
        Err(match silent.is_empty() {
            true => format!(
                "external volume {name} not found on any node; correct its name, or create it with `wsw volume create {name}`"
            ),
            false => format!(
                "external volume {name} not found, and no answer comes from {}; name its node with `wsw volume claim {name} NODE`",
                names(self.view, &silent)
            ),
        })
    }

    /// Gives services that share data one node. If their data or their constraints are on several, each
    /// stays with its own.
    fn settle(&mut self, group: &[Located<'_>]) -> Result<()> {
        let items = || group.iter().flat_map(Located::bound);
        let is_written =
            |it: &Use| items().any(|(other, _)| other.writes && other.data.overlaps(&it.data));
        let needs_pin = |(it, location): &(&Use, Location)| {
            matches!(location, Location::Unclaimable(_)) || (is_path(it) && is_written(it))
        };
        let homes: BTreeSet<NodeId> = items()
            .filter_map(|(_, location)| location.node())
            .collect();
        let survey = self.survey;
        let is_filled = |it: &Use| survey.filled.contains(it.data.name());
        let is_open = homes.is_empty() && items().any(|item| needs_pin(item) || is_filled(item.0));
        let home = homes
            .first()
            .copied()
            .or_else(|| is_open.then(|| self.choose(group)).flatten());
        let fits = |node: NodeId| {
            group
                .iter()
                .all(|it| it.unit.suitable(self.view).contains_key(&node))
        };
        if group.len() > 1 && (homes.len() > 1 || home.map_or(is_open, |home| !fits(home))) {
            return group.chunks(1).try_for_each(|alone| self.settle(alone));
        }
        for located in group {
            let unit = located.unit;
            let is_claimed =
                |(_, location): &(&Use, Location)| matches!(location, Location::Claimed(_));
            if homes.len() > 1 && !unit.is_untouched() && !located.bound().all(is_claimed) {
                let homes = names(self.view, &homes);
                let why = format!(
                    "its data is on {homes}, but a task runs on one node; claim its volumes with `wsw volume claim`, and bring them together with `wsw volume move`"
                );
                return Err(refusal(unit, &why));
            }
            for item @ (it, location) in &located.items {
                if is_path(it) && !it.writes && !needs_pin(item) {
                    continue;
                }
                let is_bound = !matches!(location, Location::Anywhere(_));
                let node = location.node().or(home.filter(|_| is_bound));
                self.add(unit, it, *location, node)
                    .map_err(|why| refusal(unit, &why))?;
                let Some(node) = node.filter(|_| !unit.is_untouched()) else {
                    continue;
                };
                // Without a claim, another service of the group could create a new volume elsewhere.
                let is_awaited = *location == Location::Nowhere
                    && it.writes
                    && (group.len() > 1 || is_filled(it));
                if needs_pin(item) {
                    self.pins.entry(unit.name().to_owned()).or_insert(node);
                } else if is_awaited || matches!(location, Location::Unclaimed(_)) {
                    self.placed
                        .claims
                        .entry(it.data.name().to_owned())
                        .or_insert(node);
                }
            }
        }
        Ok(())
    }

    /// Returns the best node for new data of these services.
    fn choose(&self, group: &[Located<'_>]) -> Option<NodeId> {
        let ranked = self.view.nodes().filter_map(|node| {
            let ready = group
                .iter()
                .map(|it| it.unit.suitable(self.view).get(&node.id));
            let waits = ready.collect::<Option<Vec<_>>>()?.contains(&&false);
            let is_elsewhere = self.survey.here != Some(node.id);
            Some((
                waits,
                is_elsewhere,
                self.view.load(&node.id).active,
                node.id,
            ))
        });
        ranked.min().map(|(.., node)| node)
    }

    /// Adds the line of some data, after the checks of what else uses it.
    fn add(
        &mut self,
        unit: &Unit<'_>,
        it: &Use,
        location: Location,
        node: Option<NodeId>,
    ) -> Result<(), String> {
        let (data, answer) = (
            &it.data,
            node.and_then(|node| self.survey.answers.get(&node)),
        );
        let claim = self
            .view
            .volume_claim(data.name())
            .filter(|_| matches!(location, Location::Claimed(_)));
        let found = self
            .survey
            .holders(data)
            .find(|(holder, _)| Some(*holder) == node)
            .map(|(_, found)| found);
        let is_in_use = self.before.is_used(data)
            && (claim.is_some()
                || node.is_some_and(|node| self.before.nodes(unit.name(), data).contains(&node)));
        let is_own = it.writes && !it.is_per_node && self.before.is_used_by(unit.name(), data);
        if let Some(why) = found.and_then(|found| found.loss.as_ref().filter(|_| is_own)) {
            return Err(format!("it has had its data in {}, but {why}", data.name()));
        }
        for earlier in found.iter().flat_map(|found| &found.other_names) {
            self.check_renamed(unit, &Data::Path(earlier.clone()))?;
        }
        let is_empty = matches!(answer, Some(Answer::Has(_)))
            && found.is_none_or(|found| !found.has_files && !found.is_storage)
            && claim.is_none_or(|claim| claim.state != ClaimState::Lost);
        let fate = match location {
            Location::Anywhere(fate) => fate,
            Location::Nowhere if is_path(it) && !it.writes => return Ok(()),
            Location::Nowhere => Fate::New,
            _ if is_empty && !is_in_use => Fate::New,
            _ => Fate::Kept,
        };
        if matches!(fate, Fate::Kept | Fate::New) && !unit.is_untouched() {
            check_replicas(unit.spec, data)?;
        }
        let warnings = &mut self.placed.warnings;
        warnings.extend(claim.and_then(|claim| volumes::obstacle(self.view, claim)));
        warnings.extend(wait_for_home(self.view, unit, data, location));
        if it.writes && !is_in_use {
            warnings.extend(other_writers(self.view, &self.survey.stack, it));
            for (container, project) in found.iter().flat_map(|found| &found.writers) {
                let on = node
                    .map(|node| node_name(self.view, &node))
                    .unwrap_or_default();
                let why = format!("container {container} on {on} still writes to {data}");
                if *project == self.survey.stack {
                    return Err(format!("{why}; stop it there with `docker compose down`"));
                } else if matches!(location, Location::Unclaimed(_)) {
                    return Err(format!(
                        "{why}; stop it, or let both write with `wsw volume claim {} {on}`",
                        data.name()
                    ));
                }
                warnings.insert(why);
            }
        }
        let bytes = claim
            .and_then(|claim| claim.bytes)
            .or(found.and_then(|found| found.bytes));
        self.placed.lines.insert(Line {
            fate,
            data: data.clone(),
            node,
            bytes: bytes.filter(|_| fate == Fate::Kept),
        });
        Ok(())
    }

    /// Refuses a path to a new user while the stack has it under an earlier name. A release would not know that one
    /// service has to stop before the other starts.
    fn check_renamed(&self, unit: &Unit<'_>, earlier: &Data) -> Result<(), String> {
        let mut users = self.before.units.iter().filter(|(service, own)| {
            self.view.running_tasks(&service.id) > 0
                && (own.uses.iter()).any(|it| it.writes && it.data == *earlier)
        });
        match users.next() {
            Some((service, _)) if !self.before.is_used_by(unit.name(), earlier) => Err(format!(
                "service {} still writes to its files as {earlier}; stop it first, or deploy the move alone",
                service.name()
            )),
            _ => Ok(()),
        }
    }

    /// Adds the lines of the data that services write to now, and will not use afterwards.
    fn add_left_behind(&mut self) {
        let mut left = Vec::new();
        for (_, unit) in &self.before.units {
            for Use { data, .. } in unit.uses.iter().filter(|it| it.writes) {
                let claim = self
                    .view
                    .volume_claim(data.name())
                    .filter(|claim| claim.binds());
                let nodes = self.before.nodes(unit.name(), data);
                let only = nodes.first().filter(|_| nodes.len() == 1);
                let node = claim.map(|claim| claim.node).or(only.copied());
                let stays = |line: &Line| {
                    let names = self.survey.names_of(&line.data, line.node);
                    names.iter().any(|it| it.overlaps(data))
                        && line.node.zip(node).is_none_or(|(new, old)| {
                            // A node that has joined again has another ID.
                            new == old
                                || (line.fate == Fate::Kept && self.view.node(&old).is_none())
                        })
                };
                if (claim.is_some() || !nodes.is_empty()) && !self.placed.lines.iter().any(stays) {
                    left.push(Line {
                        fate: Fate::Left,
                        data: data.clone(),
                        node,
                        bytes: claim.and_then(|claim| claim.bytes),
                    });
                }
            }
        }
        self.placed.lines.extend(left);
    }
}

/// Says why the tasks of a unit would wait for the node with their data, and what ends the wait.
fn wait_for_home(view: &Store, unit: &Unit<'_>, data: &Data, location: Location) -> Option<String> {
    let node = location.node().filter(|node| view.node(node).is_some())?;
    let (service, home) = (unit.name(), node_name(view, &node));
    match location {
        Location::Claimed(_) if !unit.suitable(view).contains_key(&node) => Some(format!(
            "service {service} cannot run on {home}, where {data} is; its tasks wait for `wsw volume move {} NODE`",
            data.name()
        )),
        Location::Unclaimable(_) if view.is_down(&node) => Some(format!(
            "{data} is on {home}, which is down; if that node has joined again, run `wsw node rm --force {node}` and deploy again"
        )),
        _ => None,
    }
}

/// Refuses replicas that share data, and that one node cannot run together.
fn check_replicas(spec: &ServiceSpec, data: &Data) -> Result<(), String> {
    let ServiceMode::Replicated {
        replicas: replicas @ 2..,
    } = spec.mode
    else {
        return Ok(());
    };
    let mut ports = spec.endpoint.ports.iter();
    let key = match () {
        () if !kept::uses(spec).iter().any(|it| it.data == *data) => return Ok(()),
        () if (1..replicas).contains(&spec.task.placement.max_replicas) => "max_replicas_per_node",
        () if ports.any(|port| port.mode == PublishMode::Host && port.published != 0) => {
            "a port in host mode"
        }
        () => return Ok(()),
    };
    Err(format!(
        "its replicas share {data} on one node, which {key} rules out; let each node have its own with the label {SCOPE}=node"
    ))
}

/// Warns of services outside of the stack that write to a volume.
fn other_writers<'a>(view: &'a Store, stack: &'a str, it: &'a Use) -> impl Iterator<Item = String> {
    let others = view.services().filter(move |service| {
        let is_foreign = service
            .spec
            .annotations
            .labels
            .get(STACK)
            .is_none_or(|own| own != stack);
        is_foreign
            && !is_path(it)
            && !it.is_per_node
            && data::contested(std::slice::from_ref(it), &kept::uses(&service.spec))
                .next()
                .is_some()
    });
    others.map(|service| format!("service {} writes to {}, too", service.name(), it.data))
}
