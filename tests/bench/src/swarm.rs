//! `wsw-bench swarm`: one run from the first process to the last.
//!
//! Owns: the order of the parts, the output, and the end on a signal.
//! Invariant: handles are dropped before the directories of their processes, so nothing writes to a directory
//! that is being removed.

use crate::address::Addresses;
use crate::args::Options;
use crate::bench::Bench;
use crate::client::Client;
use crate::directory::Directory;
use crate::events::LostNodes;
use crate::figures::Figures;
use crate::images;
use crate::limits::{self, Comparison};
use crate::managers::{Manager, Managers, Setup};
use crate::phases::{LOAD, SMALL, failures, join, reads, scale, services, update};
use crate::progress::step;
use crate::signals::Signals;
use anyhow::{Context, Result, anyhow};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use wsw_node::host::Host;

/// Runs everything and prints the figures. After an error or a signal, these are the ones that were
/// measured until then.
pub async fn run(options: Options) -> Result<()> {
    options.check()?;
    let mut signals = Signals::listen()?;
    let managers = Directory::create(options.directory.as_deref())?;
    let nodes = Directory::in_memory(options.nodes, options.tasks)?;
    let figures = Figures::default();
    let measured = Box::pin(measure(
        options.clone(),
        managers.path(),
        nodes.path(),
        figures.clone(),
    ));
    let result = tokio::select! {
        result = measured => result,
        name = signals.wait() => Err(anyhow!("ended by {name}")),
    };
    let compared = limits::compare(&figures, options.executor);
    print(&figures, &compared);
    let written = match &options.json {
        Some(path) => write(path, &options, &figures, &compared, &result),
        None => Ok(()),
    };
    result.and(written)
}

/// Prints the table, and the limits of some figures.
fn print(figures: &Figures, compared: &[Comparison]) {
    let mut text = figures.to_string();
    if !compared.is_empty() {
        let table = limits::table(compared);
        text = format!("{text}\n{}\n{table}", limits::HEADING);
    }
    // `print` would end the benchmark if nobody reads the output any more, before it has written the
    // file.
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// Writes the figures as JSON.
fn write(
    path: &Path,
    options: &Options,
    figures: &Figures,
    compared: &[Comparison],
    result: &Result<()>,
) -> Result<()> {
    let host = Host::read();
    let error = result.as_ref().err().map(|error| format!("{error:#}"));
    let run = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "options": options,
        "machine": {
            "processors": host.cpus,
            "memory_bytes": host.memory_bytes,
            "kernel": host.kernel_version,
        },
        "figures": figures,
        "limits": compared,
        "error": error,
    });
    let text = serde_json::to_string_pretty(&run)? + "\n";
    std::fs::write(path, text).with_context(|| format!("--json {}", path.display()))
}

async fn measure(options: Options, managers: &Path, nodes: &Path, figures: Figures) -> Result<()> {
    let setup = Setup {
        binary: options.binary()?,
        raft_timing: options.raft_timing.clone(),
    };
    let (addresses, _reservation) = Addresses::choose()?;
    step(&format!("{} managers", options.managers));
    let started = Managers::start(managers, addresses, options.managers, &setup).await?;
    let first = started.all.first().context("there is no manager")?;
    let image = images::prepare(&options, &setup.binary, first, managers).await?;
    let mut bench = Bench {
        api: Client::new(&first.socket()),
        lost_nodes: LostNodes::follow(started.all.iter().map(Manager::socket)).await?,
        lost_tasks: 0,
        failed_tasks: BTreeSet::new(),
        figures,
        image,
        nodes: Vec::new(),
        managers: started,
        options,
    };
    let bench = &mut bench;
    Box::pin(join::run(bench, addresses, nodes)).await?;
    join::idle(bench, ["idle.cpu", "idle.leader"], "empty swarm").await?;
    Box::pin(scale::prepare(bench)).await?;
    let is_whole = !bench.options.failures_only;
    if is_whole {
        reads::idle(bench).await?;
    }
    Box::pin(scale::run(bench)).await?;
    if is_whole {
        Box::pin(reads::loaded(bench)).await?;
        let names = ["idle.loaded.cpu", "idle.loaded.leader"];
        join::idle(bench, names, "full load").await?;
        Box::pin(services::small(bench)).await?;
        Box::pin(services::port(bench)).await?;
        Box::pin(services::network(bench)).await?;
    }
    let killed = Box::pin(failures::node(bench)).await?;
    Box::pin(failures::leader(bench)).await?;
    if is_whole {
        Box::pin(update::run(bench)).await?;
    }
    add_faults(bench, killed).await
}

/// Counts what went wrong in the whole run, apart from the node and the leader that it killed.
async fn add_faults(bench: &mut Bench, killed: String) -> Result<()> {
    for name in [SMALL, LOAD] {
        bench.tasks(name).await?;
    }
    let failed = bench.failed_tasks.len();
    // A killed leader does not say that it has lost the leadership, so its successor does not count.
    let elections = lost_leaderships(bench);
    let lost = bench.lost_nodes.count_without(&killed_names(killed));
    let figures = &mut bench.figures;
    figures.add(
        "run.elections",
        "elections while no leader was killed",
        "",
        elections as f64,
    );
    figures.add(
        "run.lost_nodes",
        "nodes declared down that were not killed",
        "",
        lost as f64,
    );
    figures.add("run.failed_tasks", "tasks that failed", "", failed as f64);
    Ok(())
}

fn lost_leaderships(bench: &Bench) -> usize {
    let managers = bench.managers.all.iter();
    managers.map(Manager::lost_leaderships).sum()
}

/// Names of the killed node and of the machine, which is that of the killed manager.
fn killed_names(node: String) -> [String; 2] {
    [node, Host::read().hostname]
}
