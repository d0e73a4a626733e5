//! The checks whose results the leader gets, as problems in the node's description. Every manager can read
//! them there. Each node also judges the errors of routes at its own gateway.
//!
//! Invariant: no text has a number that changes, or each check would be a write to the log.

use super::of_parts;
use crate::node::Node;
use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::gateway::shim::RouteCounts;
use wsw_api::problem::FAILING_ROUTES;
use wsw_worker::Worker;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Refused rules are written again about as often.
const REFUSALS_INTERVAL: Duration = Duration::from_secs(3);
/// The routes of a service fail if a tenth of the requests do in each interval of a series, and this many
/// in all of it.
const MIN_FAILURES: u64 = 20;
/// Services with failing routes that a node reports.
const MAX_FAILING: usize = 100;

/// Counters of a service's requests at this node's gateway.
#[derive(Debug, Clone, Copy, Default)]
struct Requests {
    all: u64,
    failed: u64,
    /// Failures in the current series of bad intervals.
    in_series: u64,
}

/// Takes the counters of another check, and returns the services whose routes fail.
fn failing(known: &mut BTreeMap<String, Requests>, routes: Vec<RouteCounts>) -> Vec<String> {
    let mut new = BTreeMap::<String, Requests>::new();
    for route in routes {
        let (own, [.., failed]) = (new.entry(route.service).or_default(), route.statuses);
        own.all += route.statuses.iter().sum::<u64>();
        own.failed += failed;
    }
    for (service, own) in &mut new {
        // A new gateway counts from zero.
        let last = known.get(service).filter(|last| last.all <= own.all);
        let last = last.copied().unwrap_or_default();
        let failed = own.failed.saturating_sub(last.failed);
        if failed > 0 && failed.saturating_mul(10) >= own.all - last.all {
            own.in_series = last.in_series + failed;
        }
    }
    *known = new;
    let bad = known
        .iter()
        .filter(|(_, own)| own.in_series >= MIN_FAILURES);
    bad.map(|(service, _)| service.clone())
        .take(MAX_FAILING)
        .collect()
}

/// Runs until it is dropped.
pub(crate) async fn report(node: Weak<Node>, worker: Worker) {
    tokio::join!(
        report_lacks(&node, &worker),
        report_problems(&node, &worker)
    );
}

/// Passes the result of each proof of the data plane, and each change of the refused rules, on to the scheduler.
async fn report_lacks(node: &Weak<Node>, worker: &Worker) {
    let lacks = node
        .upgrade()
        .and_then(|node| Some(node.runtime.proof()?.lacks()));
    let Some(mut lacks) = lacks else { return };
    let mut known = None;
    while let Some(refusals) = node.upgrade().map(|node| node.runtime.refusals()) {
        let current = Some((refusals, lacks.borrow_and_update().clone()));
        if current != known {
            worker.describe().await;
            known = current;
        }
        if let Ok(Err(_)) = tokio::time::timeout(REFUSALS_INTERVAL, lacks.changed()).await {
            return;
        }
    }
}

async fn report_problems(node: &Weak<Node>, worker: &Worker) {
    let mut requests = BTreeMap::new();
    let (_none, constant) = watch::channel(None);
    let of_runtime = node.upgrade().and_then(|node| node.runtime.oci_problems());
    let mut of_runtime = of_runtime.unwrap_or(constant);
    loop {
        let counts = worker.gateway().counts().await;
        let routes = counts
            .map(|it| failing(&mut requests, it.routes))
            .unwrap_or_default();
        let Some(node) = node.upgrade() else { return };
        let (disks, paths, receivers) = (node.disks.clone(), node.paths.clone(), of_parts(&node));
        drop(node);
        let disks = tokio::task::spawn_blocking(move || disks.check(&paths)).await;
        let broken = of_runtime.borrow_and_update().clone();
        let found = disks.into_iter().flatten().chain(receivers).chain(broken);
        let found = found.map(|warning| warning.to_string());
        let routes = routes
            .iter()
            .map(|service| format!("{FAILING_ROUTES}{service}"));
        worker.set_problems(found.chain(routes).collect()).await;
        let pause = CHECK_INTERVAL / wsw_alerts::speed();
        if let Ok(Err(_)) = tokio::time::timeout(pause, of_runtime.changed()).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_fail_while_a_tenth_of_their_requests_do() {
        let (mut known, mut statuses) = (BTreeMap::new(), [0; 5]);
        let mut check = |good, bad| {
            (statuses[1], statuses[4]) = (statuses[1] + good, statuses[4] + bad);
            let (route, service) = ("shop".into(), "web".into());
            let counts = RouteCounts {
                route,
                service,
                statuses,
                nanos: 0,
            };
            !failing(&mut known, vec![counts]).is_empty()
        };
        assert!(!check(1_000, 100), "less than a tenth");
        assert!(!check(0, 15), "too few");
        assert!(check(45, 5) && check(0, 1));
        assert!(!check(0, 0) && !check(0, 1), "the series has ended");
    }
}
