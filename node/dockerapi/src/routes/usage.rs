//! `/wsw/usage`: what nodes and services use, for the dashboard. The format may change with each version.
//!
//! Owns: which nodes are asked, and the sums of their answers.
//! Invariant: a node that is slow or away is counted as missing, and delays the answer for a limited time.

use crate::access::USAGE;
use crate::call::{self, Call, Query};
use crate::error::{Answer, ApiError};
use crate::{forward, resolve};
use futures_util::future::join_all;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wsw_api::NodeId;
use wsw_api::object::NodeState;
use wsw_api::peer_api::Purpose;
use wsw_api::time::SECOND;
use wsw_api::usage::{HISTORY_POINTS, HISTORY_STEP, MachineUsage, NodeUsage, Rates};

/// Nodes that one request asks, each on a connection of its own.
const MAX_ASKED: usize = 128;
/// Time that a node has to answer. It may measure twice.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Default, Serialize)]
struct SwarmUsage {
    leader: Option<String>,
    /// The nodes that have answered, by their ids.
    nodes: BTreeMap<String, MachineUsage>,
    /// Number of nodes whose share is not in the sums.
    missing: usize,
    services: BTreeMap<String, Rates>,
    tasks: BTreeMap<String, Rates>,
    history: Vec<Option<Rates>>,
    /// Seconds between two points of the history.
    step: u64,
}

impl SwarmUsage {
    fn add(&mut self, node: NodeId, usage: NodeUsage) {
        self.nodes.insert(node.to_string(), usage.machine);
        self.tasks.extend(usage.tasks);
        for (name, rates) in usage.services {
            self.services.entry(name).or_default().add(rates, 1.0);
        }
        for (sum, point) in self.history.iter_mut().zip(usage.history) {
            if let Some(rates) = point {
                sum.get_or_insert_default().add(rates, 1.0);
            }
        }
    }
}

/// `GET /wsw/usage/node?service=NAME`.
pub async fn of_node(call: Call) -> Answer {
    call::ok(&call.backend.usage(call.query.get("service")).await?)
}

/// `GET /wsw/usage`: with `service=ID` that service's tasks and last hour, with `nodes=ID,ID` only those.
pub async fn of_swarm(call: Call) -> Answer {
    let store = call.known().await?;
    let service = call
        .query
        .get("service")
        .map(|text| resolve::service(&store, text))
        .transpose()?;
    let ready = store
        .nodes()
        .filter(|node| node.status.state == NodeState::Ready);
    let mut wanted: Vec<NodeId> = ready.map(|node| node.id).collect();
    let mut relevant = wanted.len();
    if let Some(ids) = call.query.get("nodes") {
        let ids: BTreeSet<NodeId> = ids.split(',').filter_map(|id| id.parse().ok()).collect();
        wanted.retain(|id| ids.contains(id));
    } else if let Some(service) = service.as_ref().filter(|_| wanted.len() > MAX_ASKED) {
        // Of a small swarm all nodes are asked: they may have had tasks earlier, and requests for routes.
        let placed: BTreeSet<NodeId> = store.placed(&service.id).map(|(node, _)| node).collect();
        wanted.retain(|id| placed.contains(id));
        relevant = wanted.len();
    }
    wanted.truncate(MAX_ASKED);
    let name = service.as_ref().map(|service| service.name());
    let asked = wanted
        .iter()
        .map(|node| tokio::time::timeout(ANSWER_TIMEOUT, ask(&call, *node, name)));
    let mut sum = SwarmUsage {
        leader: call.backend.leader().await.map(|id| id.to_string()),
        history: vec![None; name.map_or(0, |_| HISTORY_POINTS)],
        step: HISTORY_STEP / SECOND,
        ..SwarmUsage::default()
    };
    for (node, answer) in wanted.iter().zip(join_all(asked).await) {
        if let Ok(Ok(usage)) = answer {
            sum.add(*node, usage);
        }
    }
    if call.restricted().is_some() {
        sum.services
            .retain(|name, _| store.service_by_name(name).is_some());
        sum.tasks
            .retain(|id, _| id.parse().is_ok_and(|id| store.task(&id).is_some()));
    }
    sum.missing = relevant - sum.nodes.len();
    call::ok(&sum)
}

async fn ask(call: &Call, node: NodeId, service: Option<&str>) -> Result<NodeUsage, ApiError> {
    if call.backend.node_id() == Some(node) {
        return Ok(call.backend.usage(service).await?);
    }
    let query = Query(
        service
            .map(|name| ("service".to_owned(), name.to_owned()))
            .into_iter()
            .collect(),
    );
    let path = format!("{USAGE}?{}", query.encode());
    forward::json(forward::get(&*call.backend, Some(node), Purpose::Usage, &path).await?).await
}
