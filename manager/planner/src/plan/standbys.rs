//! The choice of standbys.
//!
//! Owns: their beginning, their settings, their replacement and their end.
//! Invariant: a standby changes only while the home is up and has its volumes. Otherwise its copy may be the
//! only one.

use super::demands::{self, first_lack};
use super::emit::Piece;
use super::groups::{Group, Groups, check_version};
use super::loops::Input;
use super::moves::{piece, put};
use super::nodes::{Row, Table, takes_tasks};
use super::work::Work;
use crate::volumes::node_name;
use crate::{Mint, Store, joins, standbys};
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::feature::Feature;
use wsw_api::id::{JobId, NodeId, ServiceId};
use wsw_api::object::Node;
use wsw_api::time::{MINUTE, Nanos, Time};
use wsw_api::volume::settings::StandbySettings;
use wsw_api::volume::{ClaimState, MAX_STANDBYS, Standby, VolumeClaim};

/// Time for which a standby may be down before another node gets a whole copy: longer than a reboot.
const REPLACEMENT_DELAY: Nanos = 5 * MINUTE;

/// Services that a change of any node concerns.
pub(super) fn services(view: &Store) -> impl Iterator<Item = ServiceId> + '_ {
    let has_any = view.replicated_volumes().next().is_some();
    let all = has_any.then(|| view.services()).into_iter().flatten();
    all.filter(|it| standbys::has_label(it)).map(|it| it.id)
}

/// True if something has changed on which standbys depend.
pub(super) fn is_due(
    Input {
        view, dirty, scope, ..
    }: Input<'_>,
) -> bool {
    let is_any =
        dirty.all || dirty.has_volumes() || !dirty.nodes.is_empty() || !dirty.services.is_empty();
    let has_label = |id| view.service(id).is_some_and(|it| standbys::has_label(it));
    is_any
        && view.knows(Feature::Standbys)
        && (view.replicated_volumes().next().is_some() || scope.keys().any(has_label))
}

/// Volumes whose standbys may have to change. The room that other services leave on a standby's node is
/// checked by the periodic sweep, and before a failover.
fn concerned(input: Input<'_>) -> BTreeSet<&str> {
    let Input {
        view, dirty, scope, ..
    } = input;
    if !is_due(input) {
        return BTreeSet::new();
    }
    let services = scope.keys().filter_map(|id| view.service(id));
    let services = services.flat_map(|it| joins::family(view, it));
    let mut names = BTreeSet::from_iter(services.flat_map(|it| view.claims_named_by(it.id)));
    names.extend(dirty.claims.iter().map(String::as_str));
    // A group may have fallen apart.
    let claims = Vec::from_iter(names.iter().filter_map(|name| view.volume_claim(name)));
    let standbys = claims.into_iter().flat_map(|it| &it.replication.standby);
    names.extend(standbys.flat_map(|it| &it.volumes).map(String::as_str));
    let has_lost_service = scope.keys().any(|id| view.service(id).is_none());
    if dirty.all || dirty.volumes || !dirty.nodes.is_empty() || has_lost_service {
        names.extend(view.replicated_volumes().map(|it| it.name.as_str()));
    }
    names
}

/// Tells the standby of a claim to delete its copy. One that is away could hear of that after the loss of the
/// home, so it is not told, and sets its copy aside.
pub(super) fn dismiss(view: &Store, claim: &mut VolumeClaim) {
    let own = &mut claim.replication;
    let node = own.node().filter(|node| view.answers(node));
    own.dismissed = own.id().zip(node).or(own.dismissed);
}

/// Gives each group of volumes the standby that its labels ask for.
pub(super) fn pieces(input: Input<'_>, mint: &mut Mint<'_>) -> Vec<Piece> {
    let Input { view, now, .. } = input;
    let names = concerned(input);
    if names.is_empty() {
        return Vec::new();
    }
    let mut groups = Groups::new(view);
    let mut choice = Choice {
        table: Table::new(view),
        volumes: BTreeMap::new(),
        now,
    };
    for node in (view.replicated_volumes()).filter_map(|claim| claim.replication.node()) {
        *choice.volumes.entry(node).or_default() += 1;
    }
    let (mut pieces, mut seen) = (Vec::new(), BTreeSet::new());
    for claim in names.into_iter().filter_map(|name| view.volume_claim(name)) {
        if seen.contains(claim.name.as_str()) {
            continue;
        }
        let group = groups.of(claim);
        seen.extend(group.claims.keys().copied());
        if !group.is_at_rest() {
            continue;
        }
        let (standby, obstacle) = match group.settings {
            Some(settings) => choice.decide(&group, settings, mint),
            None => (None, None),
        };
        let differs = |claim: &&&VolumeClaim| {
            (&claim.replication.standby, &claim.replication.obstacle) != (&standby, &obstacle)
        };
        let assign = |claim: &mut VolumeClaim| {
            // One that is replaced has the only other copy, until its successor has a whole one.
            if standby.is_none() && obstacle.is_none() {
                dismiss(view, claim);
            }
            claim.replication.assign(standby.clone());
            claim.replication.obstacle.clone_from(&obstacle);
        };
        let changed = group.claims.values().filter(differs);
        let changes = Vec::from_iter(changed.map(|claim| put(claim, assign)));
        pieces.extend((!changes.is_empty()).then(|| piece(changes)));
    }
    pieces
}

impl<'a> Group<'a> {
    /// True if the home is up and has all volumes, and none of them is on its way to another node.
    fn is_at_rest(&self) -> bool {
        self.view.answers(&self.home)
            && self.claims.values().all(|claim| {
                claim.state == ClaimState::Confirmed
                    && claim.moving.is_none()
                    && !claim.replication.protection.is_promoting()
                    && !self.view.is_outdated(claim)
            })
    }

    /// Returns the standby that has exactly these volumes.
    pub(super) fn standby(&self) -> Option<&'a Standby> {
        let first = self.claims.values().next()?.replication.standby.as_ref()?;
        let is_shared = (self.claims.values()).all(|it| it.replication.id() == Some(first.id));
        (is_shared && first.volumes.iter().eq(self.claims.keys())).then_some(first)
    }

    /// Checks that a node could be the standby.
    pub(super) fn check_standby(&self, row: &Row<'_>, apart: Option<&str>) -> Result<(), String> {
        let (view, node) = (self.view, row.node);
        check_version(view, &node.id, Feature::Standbys)?;
        self.check_target(row, false)?;
        let value = |node: &Node, label: &str| node.spec.annotations.labels.get(label).cloned();
        let is_apart = |label: &&str| {
            let home = view.node(&self.home).and_then(|home| value(home, label));
            value(node, label).is_some_and(|own| Some(own) != home)
        };
        match apart.filter(|label| !is_apart(label)) {
            Some(label) => Err(format!(
                "{} has no other value of the label {label} than the home",
                node_name(view, &node.id)
            )),
            None => Ok(()),
        }
    }

    /// Checks that a failover to a node would be safe.
    pub(super) fn check_failover(&self, node: NodeId, window: Nanos) -> Result<(), String> {
        for service in self.templates.keys().filter_map(|id| self.view.service(id)) {
            let named = |why| format!("service {}: {why}", service.name());
            standbys::check_fence(self.view, &service.spec, window).map_err(named)?;
        }
        standbys::check_quorum(self.view, [self.home, node])
    }
}

struct Choice<'a> {
    table: Table<'a>,
    /// Number of volumes for which each node is the standby.
    volumes: BTreeMap<NodeId, usize>,
    now: Time,
}

impl Choice<'_> {
    /// Returns the standby of a group, and the reason why it is less than the labels ask for.
    fn decide(
        &mut self,
        group: &Group<'_>,
        settings: StandbySettings<'_>,
        mint: &mut Mint<'_>,
    ) -> (Option<Standby>, Option<String>) {
        let current = group.standby();
        let (node, unfit) = match self.node(group, settings, current.map(|it| it.node)) {
            Ok(chosen) => chosen,
            Err(why) => return (None, Some(why)),
        };
        let id = match current.filter(|current| current.node == node) {
            Some(current) => current.id,
            None => {
                *self.volumes.entry(node).or_default() += group.claims.len();
                JobId::from_bytes(mint())
            }
        };
        let is_unsafe = |window| group.check_failover(node, window).err();
        let obstacle = unfit.or_else(|| is_unsafe(settings.window?));
        let versions = group.templates.values().map(|template| template.version);
        let knows = |node| check_version(group.view, node, Feature::Goodbyes).is_ok();
        let standby = Standby {
            id,
            node,
            volumes: group.claims.keys().map(|name| (*name).to_owned()).collect(),
            interval: settings.interval,
            pause: settings.pause,
            window: settings.window.filter(|_| obstacle.is_none()),
            templates: versions.fold(0, u64::wrapping_add),
            knows_partings: group.view.knows(Feature::Goodbyes)
                && knows(&group.home)
                && knows(&node),
        };
        (Some(standby), obstacle)
    }

    /// Chooses a node. If no other one is better, the current one stays, with the reason why it could not
    /// run the tasks.
    fn node(
        &self,
        group: &Group<'_>,
        settings: StandbySettings<'_>,
        current: Option<NodeId>,
    ) -> Result<(NodeId, Option<String>), String> {
        let view = group.view;
        check_version(view, &group.home, Feature::Standbys)?;
        let current = current.and_then(|node| view.node(&node));
        let is_given_up = |node: &Node| replace_at(view, node).is_some_and(|at| at <= self.now);
        if let Some(node) = current.filter(|it| !view.answers(&it.id) && !is_given_up(it)) {
            return Ok((node.id, None));
        }
        if current.is_none()
            && self.volumes.values().sum::<usize>() + group.claims.len() > MAX_STANDBYS
        {
            return Err(format!(
                "at most {MAX_STANDBYS} volumes of a swarm have a standby"
            ));
        }
        let current = current.map(|node| node.id);
        let others = || {
            self.table
                .rows
                .iter()
                .filter(|row| row.node.id != group.home)
        };
        let unfit = |row: &Row<'_>| group.check_standby(row, settings.apart).err();
        let wishes = group.templates.values().filter_map(|template| {
            Some(demands::wishes(
                view,
                view.service(&template.service)?,
                template,
            ))
        });
        let wishes = Vec::from_iter(wishes.flatten());
        let rank = |row: &&Row<'_>| {
            let node = row.node.id;
            let is_needed = standbys::check_quorum(view, [node, node]).is_err();
            let load = (self.volumes.get(&node), row.active);
            (
                is_needed && settings.window.is_some(),
                Some(node) != current,
                first_lack(row.node, &wishes).is_some(),
                load,
            )
        };
        // A lack may pass, and no other node has a copy.
        let has_lack = |row: &&Row<'_>| {
            let mut needs = group.templates.values().map(|it| demands::needs(view, it));
            takes_tasks(row.node) && needs.any(|needs| first_lack(row.node, &needs).is_some())
        };
        if let Some(row) = others()
            .find(|row| Some(row.node.id) == current)
            .filter(has_lack)
        {
            return Ok((row.node.id, unfit(row)));
        }
        if let Some(best) = others().filter(|row| unfit(row).is_none()).min_by_key(rank) {
            return Ok((best.node.id, None));
        }
        match current {
            Some(node) if !view.answers(&node) => Ok((node, None)),
            Some(node) => Ok((
                node,
                others().find(|row| row.node.id == node).and_then(unfit),
            )),
            None => Err(match others().find_map(unfit) {
                Some(why) => format!("no other node is suitable: {why}"),
                None => "the swarm has no other node".to_owned(),
            }),
        }
    }
}

fn replace_at(view: &Store, node: &Node) -> Option<Time> {
    (view.is_down(&node.id)).then(|| node.meta.updated_at.after(REPLACEMENT_DELAY))
}

/// Time at which a standby of the service's volumes has been down for too long.
pub(super) fn next_check(work: &Work<'_>) -> Option<Time> {
    let mounted = work.mounted.filter(|_| standbys::has_label(work.service))?;
    let claims = mounted
        .slots()
        .into_iter()
        .flat_map(|slot| mounted.claims(slot));
    let nodes = claims.filter_map(|claim| work.view.node(&claim.replication.node()?));
    let times = nodes.filter_map(|node| replace_at(work.view, node));
    times.filter(|at| *at > work.now).min()
}
