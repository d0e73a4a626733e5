//! Updates to an image that no node has: each failure action, and what the clients report.

use crate::harness::{Comparison, Node, Run, WSW, guest_path, newest_docker, run};
use crate::strict::rolling::{create, running_of, update, wait_update};
use std::path::Path;

/// Image that neither a node nor a registry has: its tasks are rejected.
const MISSING: [&str; 3] = ["--no-resolve-image", "--image", "nothing:1"];
/// A task stops before the image of its successor is looked for.
const AS_SWARM: [&str; 2] = ["--label", "wsw.update.fetch=late"];
const MONITOR: [&str; 4] = ["--update-monitor", "1s", "--rollback-monitor", "1s"];

#[test]
fn failure_action_decides_about_the_other_tasks() {
    let node = Node::swarm();
    let actions = ["pause", "continue", "rollback"];
    let before = actions.map(|action| {
        create(
            &node,
            action,
            3,
            &[
                &MONITOR[..],
                &AS_SWARM,
                &["--update-failure-action", action],
            ]
            .concat(),
        );
        node.running(action)
    });
    for action in actions {
        update(&node, action, &MISSING);
    }
    let kept = |at: usize| {
        let running = node.running(actions[at]);
        running
            .keys()
            .filter(|id| before[at].contains_key(*id))
            .count()
    };

    wait_update(&node, "pause", "paused");
    let status = node.json("/services/pause")["UpdateStatus"].take();
    let message = status["Message"].as_str().unwrap_or_default();
    let failed = message
        .strip_prefix("update paused due to failure or early termination of task ")
        .unwrap_or_else(|| panic!("{status}"));
    let tasks = node.tasks("pause");
    let is_failed = |task: &&serde_json::Value| task["ID"] == failed;
    let failed = tasks.iter().find(is_failed).expect("the task exists");
    assert_eq!(failed["Status"]["State"], "rejected", "{failed:#}");
    assert_eq!(kept(0), 2, "the other replicas run on");

    wait_update(&node, "continue", "completed");
    assert_eq!(node.running("continue").len(), 0);

    wait_update(&node, "rollback", "rollback_completed");
    let tasks = node.tasks("rollback");
    assert_eq!((running_of(&tasks, "1").len(), kept(2)), (3, 2));
    let refused = node.wsw(&["service", "rollback", "rollback"]).failed();
    assert!(
        refused.contains("does not have a previous spec"),
        "{refused}"
    );

    // A paused update ends with the next one.
    assert_eq!(kept(0), 2, "it stays paused");
    let image = guest_path("tick");
    update(&node, "pause", &["--image", &image, "--env-add", "V=2"]);
    wait_update(&node, "pause", "completed");
    assert_eq!(running_of(&node.tasks("pause"), "2").len(), 3);
}

/// Updates of one service, one after the other, with their exit codes.
const STEPS: [(&[&str], i32); 4] = [
    (&["service", "update", "--env-add", "V=2"], 0),
    (&["service", "rollback"], 0),
    (
        &[
            "service",
            "update",
            "--no-resolve-image",
            "--image",
            "nothing:1",
            "--update-failure-action",
            "rollback",
        ],
        0,
    ),
    (
        &[
            "service",
            "update",
            "--no-resolve-image",
            "--image",
            "nothing:1",
        ],
        1,
    ),
];

/// Takes the steps with one client. Names that differ between the clients are replaced.
fn take_steps(node: &Node, program: &Path, service: &str) -> Vec<Run> {
    let take = |(words, _): &(&[&str], i32)| {
        let mut run = run(&mut node.client(program, &[*words, &[service]].concat()));
        let tasks = node.tasks(service);
        for text in [&mut run.out, &mut run.err] {
            *text = steady(&text.replace(service, "SERVICE"));
            for id in tasks.iter().filter_map(|task| task["ID"].as_str()) {
                *text = text.replace(id, "TASK");
            }
        }
        run
    };
    STEPS.iter().map(take).collect()
}

/// Lines of progress that do not depend on the moments of the client's requests, each once.
fn steady(text: &str) -> String {
    let mut lines: Vec<&str> = Vec::new();
    for line in text.lines() {
        let is_of_task = line.starts_with(|c: char| c.is_ascii_digit());
        let is_between = line.ends_with(" 1 out of 2 tasks") || line.ends_with("are stable...");
        if !is_of_task && !is_between && !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines.join("\n")
}

mod long {
    use super::*;

    #[test]
    fn clients_report_the_outcome_equally() {
        let (node, docker) = (Node::swarm(), newest_docker());
        for service in ["theirs", "ours"] {
            create(
                &node,
                service,
                2,
                &["--update-monitor", "2s", "--rollback-monitor", "2s"],
            );
        }
        let (theirs, ours) = std::thread::scope(|scope| {
            let theirs = scope.spawn(|| take_steps(&node, &docker, "theirs"));
            let ours = take_steps(&node, Path::new(*WSW), "ours");
            (theirs.join().expect("the client ends"), ours)
        });
        let mut comparison = Comparison::new(&docker).once();
        for (at, (words, code)) in STEPS.iter().enumerate() {
            let run = comparison.run(&words.join(" "), |program| {
                let runs = if program == docker { &theirs } else { &ours };
                runs[at].clone()
            });
            assert_eq!(run.code, *code, "{run}");
        }
        assert!(
            ours[3]
                .err
                .contains("update paused due to failure or early termination of task TASK"),
            "{}",
            ours[3]
        );
        comparison.finish();
        let mut comparison = Comparison::new(&docker);
        for service in ["theirs", "ours"] {
            comparison.words(&node, &["service", "inspect", "--pretty", service]);
        }
        comparison.finish();
    }
}
