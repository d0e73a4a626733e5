//! Further services at full load: small ones, one with a published port, one in a network.

use super::scale::Times;
use super::update;
use crate::bench::{Bench, milliseconds};
use crate::meter::{Cost, Meter};
use crate::progress::step;
use anyhow::Result;
use serde_json::{Value, json};
use std::time::Instant;

/// Number of small services: enough for a 99th percentile. A small run has no more than it has tasks.
const SMALL_SERVICES: u32 = 100;
/// Most rows that all nodes together hold of the tasks with a port: each has one for every task, and
/// all share the memory of one machine.
const MAX_TABLE_ROWS: u32 = 1_000_000;
/// Port that all nodes publish, each on its own address.
const PUBLISHED: u16 = 23_791;
/// Name of the network, and a range with an address for each task. No node has interfaces in it.
const NETWORK: &str = "bench";
const SUBNET: &str = "10.224.0.0/16";

/// Creates small services one after the other.
pub async fn small(bench: &mut Bench) -> Result<()> {
    let count = bench.options.tasks.min(SMALL_SERVICES);
    step(&format!(
        "{count} services with one task, one after the other"
    ));
    bench.assignments().await?;
    let (mut answered, mut running) = (Vec::new(), Vec::new());
    for number in 0..count {
        let name = format!("one-{number}");
        let spec = bench.spec(&name, 1);
        let begun = Instant::now();
        bench.create(&spec).await?;
        answered.push(milliseconds(begun.elapsed()));
        bench.wait_running(&name, 1).await?;
        let tasks = bench.tasks(&name).await?;
        let received = bench.assignments().await?;
        running.extend(Times::of(&tasks, &received)?.running);
    }
    for number in 0..count {
        bench.api.delete(&format!("/services/one-{number}")).await?;
    }
    let figures = &mut bench.figures;
    figures.distribution(
        "one.created",
        "service create answered, full load",
        "ms",
        answered,
    );
    figures.distribution(
        "one.running",
        "one more service: created → running",
        "ms",
        running,
    );
    Ok(())
}

/// Publishes a port on all nodes: each of them gets the table of the service's tasks, and its changes
/// while the service is updated.
pub async fn port(bench: &mut Bench) -> Result<()> {
    let nodes = bench.options.nodes;
    let tasks = u64::from(
        nodes
            .min(MAX_TABLE_ROWS / nodes)
            .min(bench.options.port_tasks),
    );
    step(&format!("a published port, with {tasks} tasks"));
    let mut spec = bench.spec("port", tasks);
    let ports = json!([{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": PUBLISHED}]);
    spec["EndpointSpec"] = json!({"Ports": ports});
    let started = start(bench, "port", &spec, tasks).await?;
    let updated = update::roll(bench, "port", tasks).await?;
    let figures = &mut bench.figures;
    let names = ["port.time", "port.cpu", "port.traffic"];
    let what = format!("published port: {tasks} tasks running");
    started.add_to(figures, names, what);
    let names = ["port.update.time", "port.update.cpu", "port.update.traffic"];
    let what = format!("published port: {tasks} tasks updated");
    updated.add_to(figures, names, what);
    bench.remove("port").await
}

/// Attaches a task on each node to a network: these nodes get the network's table with all names.
pub async fn network(bench: &mut Bench) -> Result<()> {
    let tasks = u64::from(bench.options.nodes.min(bench.options.network_tasks));
    if tasks == 0 {
        return Ok(());
    }
    let create = json!({
        "Name": NETWORK,
        "Driver": "overlay",
        "IPAM": {"Config": [{"Subnet": SUBNET}]},
    });
    let _created: Value = bench.api.post("/networks/create", &create).await?;
    step(&format!("a network with names, with {tasks} tasks"));
    let mut spec = bench.spec("names", tasks);
    spec["Networks"] = json!([{"Target": NETWORK}]);
    let started = start(bench, "names", &spec, tasks).await?;
    let names = ["network.time", "network.cpu", "network.traffic"];
    let what = format!("network with names: {tasks} tasks running");
    started.add_to(&mut bench.figures, names, what);
    bench.remove("names").await
}

/// Creates a service and waits until its tasks run.
async fn start(bench: &mut Bench, name: &str, spec: &Value, tasks: u64) -> Result<Cost> {
    let meter = Meter::start(&bench.managers)?;
    bench.create(spec).await?;
    bench.wait_running(name, tasks).await?;
    meter.cost(&bench.managers)
}
