//! Which node has each floating address.
//!
//! Invariants: an address stays with its holder until another node is better for it, so it never moves back
//! by itself, and never to nobody. Only a node that has reported that it can take an address gets it.

#[cfg(test)]
mod tests;

use crate::Store;
use crate::job_call::Call;
use crate::store::has_gateway;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::floating::{Assignment, Holder, Standing};
use wsw_api::gateway::PROBLEM;
use wsw_api::object::{Node, NodeState};
use wsw_api::outside::Outside;
use wsw_api::problem::{Kind, OTHER_PORT};
use wsw_api::spec::Availability;
use wsw_api::time::{Nanos, SECOND, Time};

/// Time for which a holder in the state `unknown` keeps its address. After an election, nodes that are well
/// are back sooner. A dead one is not `down` until much later, because its tasks cost more to move.
const UNKNOWN_GRACE_PERIOD: Nanos = 3 * SECOND;

/// How well a node would serve an address; the best comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Fit,
    Drained,
    /// Its gateway lacks a port, or does not run.
    Impaired,
    Unable,
}

fn standing(node: &Node, address: IpAddr) -> Option<&Standing> {
    let mut all = node.description.floating.iter();
    all.find_map(|(own, standing)| (*own == address).then_some(standing))
}

fn fitness(node: &Node, address: IpAddr) -> Fitness {
    let is_failure = |text: &String| {
        let own = text.strip_prefix(PROBLEM);
        own.is_some_and(|it| !it.contains(OTHER_PORT) && !it.starts_with("port 53/"))
    };
    match standing(node, address).filter(|_| has_gateway(node)) {
        None | Some(Standing::Leaving | Standing::Unable(_)) => Fitness::Unable,
        Some(_) if node.description.problems.iter().any(is_failure) => Fitness::Impaired,
        Some(_) if node.spec.availability == Availability::Drain => Fitness::Drained,
        Some(_) => Fitness::Fit,
    }
}

/// Returns the time at which a holder counts as silent; none while it answers.
fn silent_from(node: &Node) -> Option<Time> {
    match node.status.state {
        NodeState::Ready => None,
        NodeState::Unknown => Some(node.meta.updated_at.after(UNKNOWN_GRACE_PERIOD)),
        NodeState::Down | NodeState::Disconnected => Some(Time(0)),
    }
}

/// The addresses in the gateway's config, each with its job; none if that cannot be read.
fn configured(view: &Store) -> Option<BTreeMap<IpAddr, Option<String>>> {
    if !view.allows(Outside::Addresses) {
        return Some(BTreeMap::new());
    }
    let settings = view.gateway_settings().ok();
    Some(
        settings
            .filter(|_| view.knows(Feature::FrontDoor))?
            .addresses,
    )
}

/// Returns the holders that have to change.
pub(crate) fn changes(view: &Store, now: Time) -> Vec<(IpAddr, Option<Holder>)> {
    let Some(wanted) = configured(view) else {
        return Vec::new();
    };
    let mut holders = view.holders().clone();
    let gone = holders.keys().filter(|it| !wanted.contains_key(it));
    let mut changes: Vec<_> = gone.map(|address| (*address, None)).collect();
    for (address, job) in wanted {
        let old = holders.get(&address).and_then(|it| view.node(&it.node));
        let answering = old.filter(|node| silent_from(node).is_none_or(|at| now < at));
        let present = answering.map_or(Fitness::Unable, |node| fitness(node, address));
        if present == Fitness::Fit {
            continue;
        }
        let ready = view
            .nodes()
            .filter(|it| it.status.state == NodeState::Ready);
        let better = ready.filter(|node| fitness(node, address) < present);
        let best = better.min_by_key(|node| {
            let has_it = standing(node, address).is_some_and(Standing::holds);
            let others = holders.values().filter(|it| it.node == node.id).count();
            (fitness(node, address), !has_it, others)
        });
        if let Some(best) = best {
            let has_it = |node: &&Arc<Node>| match standing(node, address) {
                // Its daemon has stopped, and left the address for a while.
                Some(Standing::Leaving) => answering.is_some(),
                own => own.is_some_and(Standing::holds),
            };
            // Until a job has moved the address, requests arrive at the node before.
            let unmoved = holders
                .get(&address)
                .filter(|it| job.is_some() && !it.is_moved);
            let earlier = unmoved.and_then(|it| it.previous);
            let new = Holder {
                node: best.id,
                previous: earlier.or(old.filter(has_it).map(|node| node.id)),
                is_moved: false,
                failure: None,
            };
            holders.insert(address, new.clone());
            changes.push((address, Some(new)));
        }
    }
    changes
}

/// Returns the time at which a holder may have to change without an event.
pub(crate) fn next_check(view: &Store, now: Time) -> Option<Time> {
    let nodes = view.holders().values().filter_map(|it| view.node(&it.node));
    nodes
        .filter_map(|node| silent_from(node).filter(|at| *at > now))
        .min()
}

/// Returns what nodes are told about each address.
pub(crate) fn assignments(view: &Store) -> BTreeMap<IpAddr, Assignment> {
    let assignment = |(address, job): (IpAddr, Option<String>)| {
        let (holder, is_routed) = (view.holders().get(&address), job.is_some());
        let previous = holder.filter(|it| !(is_routed && it.is_moved));
        let own = Assignment {
            holder: holder.map(|it| it.node),
            previous: previous.and_then(|it| it.previous),
            is_routed,
        };
        (address, own)
    };
    configured(view)
        .into_iter()
        .flatten()
        .map(assignment)
        .collect()
}

/// Returns the calls of jobs that are due, with their addresses and holders.
pub fn moves(view: &Store) -> Vec<(IpAddr, &Holder, Call)> {
    if view.holders().values().all(|holder| holder.is_moved) {
        return Vec::new();
    }
    let call = |(address, job): (IpAddr, Option<String>)| {
        let holder = view.holders().get(&address).filter(|it| !it.is_moved)?;
        let own = &view.node(&holder.node)?.description;
        let advertised = own.addr.parse().map(|it: SocketAddr| it.ip().to_string());
        let call = Call {
            job: job?,
            subject: address.to_string(),
            variables: vec![
                ("WSW_ACTION", "move".into()),
                ("WSW_ADDRESS", address.to_string()),
                ("WSW_NODE", own.hostname.clone()),
                ("WSW_NODE_ID", holder.node.to_string()),
                ("WSW_NODE_ADDRESS", advertised.unwrap_or_default()),
            ],
        };
        Some((address, holder, call))
    };
    configured(view)
        .into_iter()
        .flatten()
        .filter_map(call)
        .collect()
}

/// What is known about an address.
#[derive(Debug)]
pub struct Report<'a> {
    pub address: IpAddr,
    /// The node that answers, and says that it has the address.
    pub node: Option<&'a Node>,
    pub problem: Option<(Kind, String)>,
}

pub fn reports(view: &Store) -> Vec<Report<'_>> {
    let all = configured(view).into_iter().flatten();
    all.map(|(address, job)| report(view, address, job.is_some()))
        .collect()
}

fn report(view: &Store, address: IpAddr, is_routed: bool) -> Report<'_> {
    let holder = view.holders().get(&address);
    let node = holder.and_then(|it| view.node(&it.node));
    let node = node.filter(|it| it.status.state == NodeState::Ready && has_gateway(it));
    let own = node.and_then(|node| standing(node, address));
    let unheld = |why: String| Some((Kind::NoHolder, why));
    let problem = match (own, holder.filter(|it| is_routed && !it.is_moved)) {
        (Some(Standing::Conflict { rival, .. }), _) => Some((
            Kind::AddressInUse,
            format!("the machine with the hardware address {rival} answers for it"),
        )),
        (None | Some(Standing::Unable(_)), _) => {
            let ready = view.nodes().filter(|node| view.answers(&node.id));
            let mut reasons = ready.filter_map(|node| match standing(node, address)? {
                Standing::Unable(why) => Some(format!("node {}: {why}", node.description.hostname)),
                _ => None,
            });
            let nobody = match is_routed {
                true => "no ready node can take it",
                false => "no ready node that can take it has a link to its subnet",
            };
            unheld(reasons.next().unwrap_or(nobody.into()))
        }
        (_, Some(holder)) => {
            unheld((holder.failure.clone()).unwrap_or("its job is moving it".into()))
        }
        (Some(Standing::Able), None) => unheld("its node is checking that it is free".into()),
        (Some(Standing::Holds | Standing::Leaving), None) => None,
    };
    let node = node.filter(|_| own.is_some_and(Standing::holds));
    Report {
        address,
        node: node.map(|it| &**it),
        problem,
    }
}
