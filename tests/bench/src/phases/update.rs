//! Rolling updates: of any service, and of the one that loads the swarm.

use super::LOAD;
use crate::bench::Bench;
use crate::meter::{Cost, Meter};
use crate::progress::{Progress, step};
use anyhow::{Result, bail};
use serde_json::json;

/// Largest number of tasks that are updated. The service is scaled down to it first.
const MOST: u32 = 10_000;
/// Number of steps of an update: so many times a part of the tasks is replaced.
const STEPS: u64 = 20;
/// Nanoseconds for which each new task is watched: the shortest that managers accept as a period.
const MONITOR: u64 = 1_000_000;

/// Replaces all tasks of the service that loads the swarm.
pub async fn run(bench: &mut Bench) -> Result<()> {
    let tasks = u64::from(bench.options.tasks.min(MOST));
    let lost = bench.lost_tasks;
    bench.shrink(LOAD, tasks, lost).await?;
    bench.wait_running(LOAD, tasks).await?;
    step(&format!("{tasks} tasks are updated"));
    let cost = roll(bench, LOAD, tasks).await?;
    let names = ["update.time", "update.cpu", "update.traffic"];
    let what = format!("rolling update of {tasks} tasks");
    cost.add_to(&mut bench.figures, names, what);
    Ok(())
}

/// Replaces all tasks of a service, a part of them at a time.
pub async fn roll(bench: &mut Bench, name: &str, tasks: u64) -> Result<Cost> {
    let parallelism = tasks.div_ceil(STEPS);
    let meter = Meter::start(&bench.managers)?;
    let changed = bench.update(name, |spec| {
        let fields = spec.as_object_mut()?;
        // A task that fails on a busy machine must not end the run.
        let update = json!({
            "Parallelism": parallelism,
            "Monitor": MONITOR,
            "Order": "stop-first",
            "FailureAction": "continue",
        });
        fields.insert("UpdateConfig".to_owned(), update);
        let template = fields.get_mut("TaskTemplate")?.as_object_mut()?;
        template.insert("ForceUpdate".to_owned(), json!(1));
        Some(())
    });
    changed.await?;
    let mut progress = Progress::new("tasks running during the update");
    loop {
        let service = bench.service(name).await?;
        let status = service.update.unwrap_or_default();
        match status.state.as_str() {
            "completed" => return meter.cost(&bench.managers),
            "" | "updating" => {}
            other => bail!("the update of {name} is {other}: {}", status.message),
        }
        let running = service.status.map_or(0, |status| status.running);
        progress.note(running, tasks)?;
        progress.pause().await;
    }
}
