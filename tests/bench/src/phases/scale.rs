//! A service is scaled from one task to all. Its tasks stay for the rest of the run.

use super::{LOAD, SMALL};
use crate::api::Task;
use crate::bench::{Bench, milliseconds};
use crate::log_size::LogSize;
use crate::progress::step;
use crate::usage::Usage;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wsw_api::{TaskId, Time};

/// Resources of the managers at one moment.
struct Cost {
    all: Usage,
    log: LogSize,
}

impl Cost {
    fn read(bench: &Bench) -> Result<Self> {
        // All have the same log.
        let manager = bench.managers.all.first().context("there is no manager")?;
        Ok(Self {
            all: bench.managers.usage()?,
            log: manager.log_size()?,
        })
    }
}

/// Creates both services of the run, with one task each.
pub async fn prepare(bench: &mut Bench) -> Result<()> {
    spread(bench).await?;
    for name in [SMALL, LOAD] {
        let spec = bench.spec(name, 1);
        bench.create(&spec).await?;
        bench.wait_running(name, 1).await?;
    }
    Ok(())
}

/// Scales the service and measures each task's way.
pub async fn run(bench: &mut Bench) -> Result<()> {
    let wanted = u64::from(bench.options.tasks);
    step(&format!("1 → {wanted} tasks"));
    // Leaves out the first tasks.
    bench.assignments().await?;
    let before = Cost::read(bench)?;
    let begun = Instant::now();
    let first_entry = bench.scale(LOAD, wanted).await?;
    bench.wait_running(LOAD, wanted).await?;
    let seconds = begun.elapsed().as_secs_f64();
    let after = Cost::read(bench)?;
    // Before the list of all tasks, which takes a lot of memory itself.
    let leader = bench.managers.leader(&mut bench.api).await?;
    let memory = bench.managers.usage_of(leader)?.resident_bytes as f64 / 1e6;
    let tasks = bench.tasks(LOAD).await?;
    let received = bench.assignments().await?;
    let times = Times::of(&tasks, &received)?;
    let last_entry = tasks.iter().map(|task| task.version.index).max();
    let entries = last_entry.unwrap_or(0).saturating_sub(first_entry) + 1;
    add_costs(bench, &before, &after, entries);
    let figures = &mut bench.figures;
    figures.add(
        "scale.time",
        format!("1 → {wanted} running tasks"),
        "s",
        seconds,
    );
    figures.add(
        "scale.rate",
        "tasks started",
        "tasks/s",
        wanted as f64 / seconds,
    );
    figures.distribution(
        "scale.assigned",
        "task created → received by its node",
        "ms",
        times.assigned,
    );
    figures.distribution(
        "scale.running",
        "task created → running",
        "ms",
        times.running,
    );
    figures.distribution(
        "scale.known",
        "task created → known to run",
        "ms",
        times.known,
    );
    figures.add(
        "leader.memory",
        "memory of the leader at full load",
        "MB",
        memory,
    );
    Ok(())
}

/// Runs one task on each node, which brings the image to all processes of nodes.
async fn spread(bench: &mut Bench) -> Result<()> {
    const SPREAD: &str = "spread";
    let nodes = u64::from(bench.options.nodes);
    step("one task on each node");
    let spec = bench.spec(SPREAD, nodes);
    let begun = Instant::now();
    bench.create(&spec).await?;
    bench.wait_running(SPREAD, nodes).await?;
    let seconds = begun.elapsed().as_secs_f64();
    let what = "first service: a task on each node";
    bench.figures.add("spread.time", what, "s", seconds);
    bench.remove(SPREAD).await
}

fn add_costs(bench: &mut Bench, before: &Cost, after: &Cost, entries: u64) {
    let tasks = f64::from(bench.options.tasks);
    let cpu = after.all.cpu_seconds - before.all.cpu_seconds;
    let written = after.log.since(&before.log);
    let memory = after
        .all
        .resident_bytes
        .saturating_sub(before.all.resident_bytes);
    let memory = memory as f64 / 1_024.0;
    let figures = &mut bench.figures;
    figures.add(
        "scale.entries",
        "log entries per 1,000 tasks",
        "",
        entries as f64 / tasks * 1_000.0,
    );
    figures.add(
        "scale.log",
        "bytes of the log per task",
        "bytes",
        written as f64 / tasks,
    );
    figures.add(
        "scale.cpu",
        "processor time of all managers per 1,000 tasks",
        "s",
        cpu / tasks * 1_000.0,
    );
    figures.add(
        "scale.memory",
        "memory of all managers per 1,000 tasks",
        "KiB",
        memory / tasks * 1_000.0,
    );
}

/// Milliseconds from the creation of tasks to later steps.
#[derive(Debug, Default, PartialEq)]
pub struct Times {
    assigned: Vec<f64>,
    pub running: Vec<f64>,
    known: Vec<f64>,
}

impl Times {
    /// Calculates the times of those tasks whose assignment was recorded.
    pub fn of(tasks: &[Task], received: &BTreeMap<TaskId, Time>) -> Result<Self> {
        let mut times = Self::default();
        for task in tasks.iter().filter(|task| task.is_running()) {
            let Some(assigned) = received.get(&task.id) else {
                continue;
            };
            let created = task.created()?;
            let until = |step: Time| milliseconds(Duration::from_nanos(step.since(created)));
            times.assigned.push(until(*assigned));
            times.running.push(until(task.since()?));
            times.known.push(until(task.updated()?));
        }
        Ok(times)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recorded_tasks_are_measured() {
        let task = |number: u8| -> Task {
            serde_json::from_value(serde_json::json!({
                "ID": TaskId::from_bytes([number; 16]),
                "CreatedAt": "2023-11-14T22:13:20Z", "UpdatedAt": "2023-11-14T22:13:20.03Z",
                "Status": {"State": "running", "Timestamp": "2023-11-14T22:13:20.02Z"},
            }))
            .unwrap()
        };
        let created = 1_700_000_000_000_000_000;
        let received = BTreeMap::from([(TaskId::from_bytes([1; 16]), Time(created + 10_000_000))]);
        let times = Times::of(&[task(1), task(2)], &received).unwrap();
        let expected = Times {
            assigned: vec![10.0],
            running: vec![20.0],
            known: vec![30.0],
        };
        assert_eq!(times, expected);
    }
}
