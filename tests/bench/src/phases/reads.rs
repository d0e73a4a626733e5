//! Duration of reads, in a swarm with two tasks and in a loaded one.

use super::{LOAD, SMALL};
use crate::api::filtered;
use crate::bench::Bench;
use crate::progress::step;
use anyhow::Result;

/// Requests of each kind: enough for a 99th percentile.
const REQUESTS: u32 = 100;
/// Services without tasks that make `service ls` long. A small run has no more than it has tasks.
const SERVICES: u32 = 1_000;

/// Measures a swarm in which two tasks run.
pub async fn idle(bench: &mut Bench) -> Result<()> {
    step("reads in an empty swarm");
    let names = [
        "reads.idle.nodes",
        "reads.idle.services",
        "reads.idle.tasks",
        "reads.idle.inspect",
    ];
    measure(bench, names, "empty swarm").await
}

/// Measures a swarm in which all tasks run, with many services.
pub async fn loaded(bench: &mut Bench) -> Result<()> {
    let services = bench.options.tasks.min(SERVICES);
    step(&format!(
        "reads at full load, with {services} more services"
    ));
    for number in 0..services {
        let spec = bench.spec(&format!("row-{number}"), 0);
        bench.create(&spec).await?;
    }
    let names = [
        "reads.loaded.nodes",
        "reads.loaded.services",
        "reads.loaded.tasks",
        "reads.loaded.inspect",
    ];
    measure(bench, names, "full load").await?;
    for number in 0..services {
        bench.api.delete(&format!("/services/row-{number}")).await?;
    }
    Ok(())
}

async fn measure(bench: &mut Bench, names: [&'static str; 4], state: &str) -> Result<()> {
    let requests = [
        ("node ls", "/nodes".to_owned()),
        ("service ls", "/services?status=true".to_owned()),
        (
            "service ps of one task",
            filtered("/tasks", "service", SMALL),
        ),
        ("service inspect", format!("/services/{LOAD}")),
    ];
    for (name, (command, path)) in names.into_iter().zip(requests) {
        let times = bench.read_times(&path, REQUESTS).await?;
        let what = format!("{command}, {state}");
        bench.figures.distribution(name, what, "ms", times);
    }
    Ok(())
}
