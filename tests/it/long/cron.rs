//! Jobs that run by a schedule: each minute, after a missed run, and while the previous run lasts.
//!
//! The shortest schedule is a minute, so everything is tested in the same one.

use crate::harness::{Node, guest_path, until, until_value};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::SystemTime;

/// Creates a job that runs each minute.
fn create(node: &Node, name: &str, flags: &[&str], guest: &[&str]) {
    let create = format!("service create -d --name {name} --mode replicated-job --label");
    node.line_with(&create, &[&["wsw.cron=* * * * *"], flags, guest])
        .ok();
}

fn iteration(task: &Value) -> u64 {
    task["JobIteration"]["Index"].as_u64().unwrap_or(0)
}

/// Current iteration of a job.
fn current(node: &Node, service: &str) -> u64 {
    iteration(&node.json(&format!("/services/{service}"))["JobStatus"])
}

/// Waits for a completed task of a later iteration than this one.
#[track_caller]
fn wait_run_after(node: &Node, service: &str, earlier: u64) {
    until(&format!("another run of {service}"), || {
        let tasks = node.tasks(service);
        let is_later =
            |task: &Value| iteration(task) > earlier && task["Status"]["State"] == "complete";
        if tasks.iter().any(is_later) {
            Ok(())
        } else {
            Err(format!("{tasks:#?}"))
        }
    });
}

/// Iterations of a job with a running task.
fn in_progress(node: &Node, service: &str) -> BTreeSet<u64> {
    let tasks = node.tasks(service);
    let running = tasks
        .iter()
        .filter(|task| task["Status"]["State"] == "running");
    running.map(iteration).collect()
}

/// Waits until at least this number of iterations run side by side: another minute may have begun.
#[track_caller]
fn wait_in_progress(node: &Node, service: &str, count: usize) {
    until_value(
        &format!("{count} runs of {service}"),
        || in_progress(node, service),
        |runs| runs.len() >= count,
    );
}

fn minute() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.expect("the clock is set").as_secs() / 60
}

#[test]
fn jobs_run_by_their_schedule() {
    let (node, mut stopped) = (Node::swarm(), Node::swarm());
    let (sum, tick) = (guest_path("sum"), guest_path("tick"));
    let sums = [sum.as_str(), "20", "22"];
    create(&stopped, "missed", &[], &sums);
    let earlier = current(&stopped, "missed");
    stopped.kill();
    let begin = minute();
    create(&node, "each", &[], &sums);
    create(&node, "long", &[], &[&tick]);
    create(
        &node,
        "beside",
        &["--label", "wsw.cron.overlap=true"],
        &[&tick],
    );
    for name in ["long", "beside"] {
        // Runs the job at once.
        node.line(&format!("service update -d --force {name}")).ok();
        wait_in_progress(&node, name, 1);
    }
    let first = current(&node, "each");

    wait_run_after(&node, "each", first);
    wait_in_progress(&node, "beside", 2);
    until_value(
        "the note about the skipped run",
        || node.json("/services/long")["UpdateStatus"]["Message"].clone(),
        |message| message == "run skipped: the previous one has not ended",
    );
    assert_eq!(in_progress(&node, "long").len(), 1);
    until("the minute to end", || {
        if minute() > begin {
            Ok(())
        } else {
            Err("it lasts".to_owned())
        }
    });
    stopped.restart();
    wait_run_after(&stopped, "missed", earlier);
}
