//! Jobs: concurrency limits, retries, new iterations after updates, and the output of clients.

use crate::harness::{self, Comparison, Node, guest_path, run, until};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Slots of an iteration's tasks in this state.
fn slots(node: &Node, service: &str, iteration: u64, state: &str) -> BTreeSet<u64> {
    let of = |task: &&Value| {
        task["JobIteration"]["Index"].as_u64().unwrap_or(0) == iteration
            && task["Status"]["State"] == state
    };
    node.tasks(service)
        .iter()
        .filter(of)
        .map(|task| task["Slot"].as_u64().unwrap_or(0))
        .collect()
}

fn replicas(node: &Node, service: &str) -> String {
    node.wsw(&[
        "service",
        "ls",
        "--filter",
        &format!("name={service}"),
        "--format",
        "{{.Mode}} {{.Replicas}}",
    ])
    .ok()
    .trim()
    .to_owned()
}

#[test]
fn an_update_runs_a_job_again() {
    let node = Node::swarm();
    let shown = node
        .line_with(
            "service create --name adds --mode replicated-job --replicas 5 \
             --max-concurrent 2",
            &[&[&guest_path("sum"), "20", "22"]],
        )
        .ok();
    assert!(shown.lines().any(|line| line == "job complete"), "{shown}");
    assert!(
        shown.contains("job progress: 5 out of 5 complete") || shown.contains("5/5"),
        "{shown}"
    );
    assert_eq!(slots(&node, "adds", 0, "complete"), (0..5).collect());
    assert_eq!(
        replicas(&node, "adds"),
        "replicated job 0/2 (5/5 completed)"
    );
    let message = node.wsw(&["service", "logs", "--raw", "adds"]).ok();
    assert_eq!(
        message.lines().filter(|line| *line == "42").count(),
        5,
        "{message}"
    );
    let service = node.json("/services/adds");
    assert_eq!(
        service["JobStatus"]["JobIteration"],
        json!({}),
        "{service:#}"
    );
    assert!(service["JobStatus"]["LastExecution"].is_string() && service["UpdateStatus"].is_null());
    // Completed tasks stay completed after the node was drained. An update starts a new iteration.
    node.wsw(&["node", "update", "--availability", "drain", "self"])
        .ok();
    node.wsw(&["node", "update", "--availability", "active", "self"])
        .ok();
    assert_eq!(node.tasks("adds").len(), 5);
    node.wsw(&["service", "update", "--args", "1 2", "adds"])
        .ok();
    assert_eq!(
        node.json("/services/adds")["JobStatus"]["JobIteration"],
        json!({"Index": 1})
    );
    assert_eq!(slots(&node, "adds", 1, "complete"), (0..5).collect());
    assert_eq!(
        slots(&node, "adds", 0, "complete"),
        (0..5).collect(),
        "the first run is history"
    );
    node.wsw(&["service", "scale", "adds=2"]).ok();
    assert_eq!(slots(&node, "adds", 2, "complete"), (0..2).collect());
    assert_eq!(
        replicas(&node, "adds"),
        "replicated job 0/2 (2/2 completed)"
    );
    node.wsw(&["service", "rm", "adds"]).ok();
    until("its tasks to go", || {
        if node.json("/tasks") == json!([]) {
            Ok(())
        } else {
            Err("tasks are left".to_owned())
        }
    });
}

#[test]
fn a_global_job_completes_on_every_node() {
    let node = Node::swarm();
    let shown = node
        .line(&format!(
            "service create --name sweep --mode global-job {} 1",
            guest_path("sum")
        ))
        .ok();
    assert!(shown.lines().any(|line| line == "job complete"), "{shown}");
    assert_eq!(replicas(&node, "sweep"), "global job 0/0 (1/1 completed)");
    node.wsw(&["service", "update", "--force", "sweep"]).ok();
    let tasks = node.tasks("sweep");
    assert_eq!(
        (tasks.len(), &tasks[0]["JobIteration"]["Index"]),
        (1, &json!(1)),
        "earlier runs go: {tasks:#?}"
    );
    // A task that never exits is stopped by the next iteration.
    node.line(&format!(
        "service create -d --name ticking --mode global-job {}",
        guest_path("tick")
    ))
    .ok();
    let first = node.wait_task("ticking", "running")["ID"].clone();
    node.wsw(&["service", "update", "-d", "--force", "ticking"])
        .ok();
    until("the second run alone", || {
        let tasks = node.tasks("ticking");
        let alone =
            tasks.len() == 1 && tasks[0]["ID"] != first && tasks[0]["Status"]["State"] == "running";
        if alone {
            Ok(())
        } else {
            Err(format!("{tasks:#?}"))
        }
    });
}

/// Command lines about jobs whose output is the same for docker and `wsw`.
const SAME: &[&str] = &[
    "service ls",
    "service ls --filter mode=replicated-job",
    "service ls --filter mode=global-job -q",
    "service ls --format {{.Name}}|{{.Mode}}|{{.Replicas}}",
    "service ps batch",
    "service ps failing",
    "service ps --no-trunc sweep",
    "service ps --format {{.Name}}|{{.DesiredState}}|{{.Error}} batch",
    "service ps --filter desired-state=complete batch",
    "service inspect batch",
    "service inspect sweep",
    "service inspect --pretty batch",
    "service inspect --pretty sweep",
    "service inspect --format {{json .JobStatus.JobIteration}} batch",
    "service scale sweep=2",
    "service create --mode nosuch tick",
];

const SAME_IN_NEWEST: &[&str] = &[
    "service update --replicas 2 batch",
    "service create --mode replicated-job --update-delay 1s tick",
    "service create --mode global-job --replicas 2 tick",
    "service create --mode global-job --replicas-max-per-node 2 tick",
    "service create --max-concurrent 2 tick",
    "service create --mode global --max-concurrent 2 tick",
    "service create --max-concurrent x tick",
    "service create --generic-resource gpu tick",
    "service create --generic-resource gpu=a tick",
    "inspect --type task nosuch",
];

mod long {
    use super::*;

    #[test]
    fn failed_tasks_are_retried_up_to_a_limit() {
        let node = Node::swarm();
        let create = |name: &str, more: &[&str]| {
            node.line_with(
                &format!(
                    "service create -d --name {name} --mode replicated-job --replicas 2 \
                 --max-concurrent 1 --restart-delay 0s"
                ),
                &[more, &[&guest_path("sum"), "not-a-number"]],
            )
            .ok();
        };
        create("thrice", &["--restart-max-attempts", "2"]);
        create("never", &["--restart-condition", "none"]);
        let failed = |service: &str| {
            node.tasks(service)
                .iter()
                .filter(|task| task["Status"]["State"] == "failed")
                .count()
        };
        let settled = |service: &str, count: usize| {
            if failed(service) == count {
                Ok(())
            } else {
                Err(format!("{} have failed", failed(service)))
            }
        };
        until("three tries of both slots", || settled("thrice", 6));
        until("one try of both slots", || settled("never", 2));
        harness::stays("no further try", std::time::Duration::from_secs(2), || {
            settled("thrice", 6).and_then(|()| settled("never", 2))
        });
        assert_eq!(
            replicas(&node, "thrice"),
            "replicated job 0/1 (0/2 completed)"
        );
        // For a job the condition "any" means "on-failure": successful tasks are not restarted.
        node.line_with(
            "service create --name once --mode replicated-job --restart-condition any \
         --restart-delay 0s",
            &[&[&guest_path("sum"), "1"]],
        )
        .ok();
        harness::stays("one task", std::time::Duration::from_secs(1), || {
            if node.tasks("once").len() == 1 {
                Ok(())
            } else {
                Err("several".to_owned())
            }
        });
    }

    /// Stock docker clients create jobs and wait for their completion.
    #[test]
    fn docker_clients_wait_for_jobs() {
        let node = Node::swarm();
        node.line(&format!(
            "service create -d --name brings-the-image --mode replicated-job {} 1",
            guest_path("sum")
        ))
        .ok();
        node.wait_task("brings-the-image", "complete");
        for (number, docker) in harness::docker_clients().iter().enumerate() {
            let (name, global) = (format!("job{number}"), format!("sweep{number}"));
            let shown = run(&mut node.client(
                docker,
                &[
                    "service",
                    "create",
                    "--name",
                    &name,
                    "--mode",
                    "replicated-job",
                    "--replicas",
                    "3",
                    "sum",
                    "1",
                ],
            ))
            .ok();
            assert!(shown.contains("job complete"), "{shown}");
            let shown = run(&mut node.client(
                docker,
                &[
                    "service",
                    "create",
                    "--name",
                    &global,
                    "--mode",
                    "global-job",
                    "sum",
                    "1",
                ],
            ))
            .ok();
            assert!(shown.contains("job complete"), "{shown}");
            let shown =
                run(&mut node.client(docker, &["service", "update", "--force", &name])).ok();
            assert!(shown.contains("job complete"), "{shown}");
            let shown = run(&mut node.client(docker, &["service", "ls"])).ok();
            assert!(
                shown.contains("0/3 (3/3 completed)") && shown.contains("0/0 (1/1 completed)"),
                "{shown}"
            );
        }
    }

    #[test]
    fn job_output_equals_docker() {
        let node = Node::swarm();
        let create = |name: &str, mode: &str, more: &[&str]| {
            node.wsw(
                &[
                    &["service", "create", "-d", "--name", name, "--mode", mode][..],
                    more,
                    &[&guest_path("sum"), "7"],
                ]
                .concat(),
            )
            .ok();
        };
        create(
            "batch",
            "replicated-job",
            &["--replicas", "3", "--max-concurrent", "2"],
        );
        create("sweep", "global-job", &[]);
        let failing = [
            "service",
            "create",
            "-d",
            "--name",
            "failing",
            "--mode",
            "replicated-job",
            "--restart-max-attempts",
            "1",
            "--restart-delay",
            "0s",
        ];
        node.wsw(&[&failing[..], &[&guest_path("sum"), "x"]].concat())
            .ok();
        until("all to be over", || {
            let over = [
                ("batch", "complete", 3),
                ("sweep", "complete", 1),
                ("failing", "failed", 2),
            ];
            let count = |service: &str, state: &str| {
                node.tasks(service)
                    .iter()
                    .filter(|task| task["Status"]["State"] == state)
                    .count()
            };
            let open: Vec<_> = over
                .iter()
                .filter(|(service, state, want)| count(service, state) != *want)
                .collect();
            if open.is_empty() {
                Ok(())
            } else {
                Err(format!("{open:?}"))
            }
        });
        for docker in harness::docker_clients() {
            let newest = harness::newest_docker() == docker;
            let lines = SAME.iter().chain(if newest { SAME_IN_NEWEST } else { &[] });
            let mut comparison = Comparison::new(&docker);
            for line in lines {
                comparison.line(&node, line);
            }
            comparison.finish();
        }
    }
}
