//! What stands between the internet and a route: floating addresses, DNS-01, load balancers and logins.

mod addresses;
mod dns_jobs;
mod figures;
mod labels;
mod offline;
mod proxy_protocol;
mod wildcards;

use crate::harness::acme::Pebble;
use crate::harness::gateway::listed;
use crate::harness::name_servers::{NameServers, RESOLVER_PORT};
use crate::harness::{Host, Net, Node, until_value};
use serde_json::{Value, json};

const FLOATING: &str = "10.77.0.50";

/// Starts DNS and an authority on a host, and configures a swarm for them.
fn internet(host: &Host, manager: &Node, settings: &str) -> (NameServers, Pebble) {
    let dns = NameServers::start(host);
    let authority = Pebble::start_with(host, 90 * 86_400, &json!({}), false);
    authority.configure(
        manager,
        &format!("{settings}\nacme-resolvers: {}:{RESOLVER_PORT}", host.v4),
    );
    (dns, authority)
}

/// Waits until `route ls` has an error with this part.
#[track_caller]
fn wait_error(node: &Node, route: &str, part: &str) {
    let has_it = |row: &Value| row["Error"].as_str().is_some_and(|it| it.contains(part));
    until_value(part, || listed(node, route), has_it);
}

/// Returns the hosts that have an address.
fn holders(net: &Net, address: &str) -> Vec<usize> {
    let hosts = 0..net.hosts.len();
    hosts
        .filter(|at| net.hosts[*at].address(address).is_some())
        .collect()
}

/// Waits until exactly one host has an address, which is not this one.
#[track_caller]
fn holder_but(net: &Net, address: &str, former: Option<usize>) -> usize {
    let is_one = |all: &Vec<usize>| all.len() == 1 && Some(all[0]) != former;
    until_value("one holder", || holders(net, address), is_one)[0]
}

/// Waits until the managers know that every address is held, so that the next move is a takeover.
#[track_caller]
fn wait_held(manager: &Node) {
    let is_well = |list: &Value| {
        let all = list["Addresses"].as_array();
        all.is_some_and(|all| !all.is_empty() && all.iter().all(|it| it["Error"] == ""))
    };
    let list =
        || serde_json::from_str(&manager.api("GET", "/wsw/routes", &[]).body).unwrap_or_default();
    until_value("holders", list, is_well);
}
