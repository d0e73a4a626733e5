//! A node and the leader are killed at full load.
//!
//! The killed node stays down; the killed manager is started again.

use super::{LOAD, join};
use crate::api::{Node, Task, filtered};
use crate::bench::{Bench, milliseconds};
use crate::client::Client;
use crate::member::hostname;
use crate::progress::{Progress, step};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use wsw_api::TaskId;

/// Smallest number of managers that still elects a leader after one was killed.
const MIN_MANAGERS: usize = 3;
/// Wait for one of the first writes while there is no leader, and the pause before the next attempt.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Kills the last node and waits until its tasks run elsewhere. Returns its name.
pub async fn node(bench: &mut Bench) -> Result<String> {
    let process = bench.nodes.pop().context("there are no nodes")?;
    let name = hostname(process.first);
    step(&format!("node {name} is killed"));
    let nodes: Vec<Node> = bench.api.get("/nodes").await?;
    let found = nodes.iter().find(|node| node.description.hostname == name);
    let id = found.context("the last node has not joined")?.id.clone();
    let path = filtered("/tasks", "node", &id);
    let tasks: Vec<Task> = bench.api.get(&path).await?;
    let ran = running(&tasks).len() as u64;
    let begun = Instant::now();
    process.kill().await?;
    let mut progress = Progress::new("tasks that the killed node has lost");
    loop {
        // Tasks of a node that is down are shown as orphaned.
        let tasks: Vec<Task> = bench.api.get(&path).await?;
        let left = running(&tasks).len() as u64;
        if left == 0 {
            break;
        }
        progress.note(ran.saturating_sub(left), ran)?;
        progress.pause().await;
    }
    bench
        .wait_running(LOAD, u64::from(bench.options.tasks))
        .await?;
    let seconds = begun.elapsed().as_secs_f64();
    bench.lost_tasks += ran;
    let what = format!("node killed → its {ran} tasks run elsewhere");
    bench.figures.add("node_killed.time", what, "s", seconds);
    Ok(name)
}

/// Kills the leader and waits until another manager accepts a write. Needs three managers.
pub async fn leader(bench: &mut Bench) -> Result<()> {
    if bench.managers.all.len() < MIN_MANAGERS {
        step("the leader is not killed: that needs three managers");
        return Ok(());
    }
    step("the leader is killed");
    let before = running(&bench.tasks(LOAD).await?);
    let index = bench.managers.leader(&mut bench.api).await?;
    let mut others = bench.managers.all.iter().enumerate();
    let other = others.find(|(other, _)| *other != index);
    let socket = other.context("there is no other manager")?.1.socket();
    bench.api = Client::new(&socket);
    let leader = bench.managers.all.get_mut(index);
    let leader = leader.context("there is no leader")?;
    let begun = Instant::now();
    leader.kill();
    write(&mut bench.api).await?;
    let milliseconds = milliseconds(begun.elapsed());
    // Nodes that come too late lose their tasks. One was killed before.
    let nodes = u64::from(bench.options.nodes.saturating_sub(1));
    let mut progress = Progress::new("nodes with a session");
    join::wait_ready(bench, &mut progress, nodes).await?;
    let back = begun.elapsed().as_secs_f64();
    let killed = bench.managers.all.get_mut(index);
    let killed = killed.context("there is no killed manager")?;
    killed.restart().await?;
    bench.managers.wait_reachable(&mut bench.api).await?;
    bench
        .wait_running(LOAD, u64::from(bench.options.tasks))
        .await?;
    let after = running(&bench.tasks(LOAD).await?);
    let replaced = before.difference(&after).count() as u64;
    bench.lost_tasks += replaced;
    let figures = &mut bench.figures;
    figures.add(
        "leader_killed.time",
        "leader killed → a write is accepted",
        "ms",
        milliseconds,
    );
    figures.add(
        "leader_killed.nodes",
        "leader killed → all nodes have a session with another",
        "s",
        back,
    );
    figures.add(
        "leader_killed.replaced",
        "tasks replaced meanwhile",
        "",
        replaced as f64,
    );
    Ok(())
}

/// Repeats a small write until it is accepted.
async fn write(api: &mut Client) -> Result<()> {
    let mut progress = Progress::new("a new leader");
    let mut number = 0;
    loop {
        // The previous attempt may have been accepted without an answer.
        let network = json!({"Name": format!("after-{number}"), "Driver": "overlay"});
        let write = api.post::<Value>("/networks/create", &network);
        let limit = WRITE_TIMEOUT.max(progress.elapsed() / 2);
        if let Ok(Ok(_)) = tokio::time::timeout(limit, write).await {
            return Ok(());
        }
        number += 1;
        progress.note(0, 1)?;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn running(tasks: &[Task]) -> BTreeSet<TaskId> {
    let running = tasks.iter().filter(|task| task.is_running());
    running.map(|task| task.id).collect()
}
