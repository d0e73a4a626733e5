//! Tests of a worker that has no leader for an hour.

use super::fake::{assigned, service_id, task_id, template};
use super::leader::{Leader, worker};
use super::script::{Script, exit};
use crate::Worker;
use std::time::Duration;
use wsw_api::session::Assignments;
use wsw_api::{DesiredState as D, TaskState as S};

const OFFLINE_PERIOD: Duration = Duration::from_secs(1_800);

/// Returns the state of each task, as this node shows it.
fn states(worker: &Worker) -> Vec<S> {
    worker
        .tasks()
        .iter()
        .map(|task| task.status.state)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn reports_only_the_ends_after_an_hour_offline() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    let set = |third| Assignments {
        complete: true,
        templates: vec![template(1)],
        tasks: vec![
            assigned(1, D::Running),
            assigned(2, D::Running),
            assigned(3, third),
            assigned(4, D::Running),
        ],
        ..Assignments::default()
    };
    leader.assign(set(D::Running)).await;
    leader
        .until(|leader| (1..=4).all(|n| leader.state(task_id(n)) == Some(S::Running)))
        .await;
    drop(leader);
    worker
        .connected()
        .wait_for(|connected| !connected)
        .await
        .unwrap();

    tokio::time::sleep(OFFLINE_PERIOD).await;
    assert_eq!(states(&worker), [S::Running; 4]);
    for (n, code) in [(1, 0), (2, 1)] {
        let guest = script.guest(task_id(n), service_id(1));
        guest.exit.send_replace(Some(exit(code, None)));
    }
    tokio::time::sleep(OFFLINE_PERIOD).await;
    let offline = [S::Complete, S::Failed, S::Running, S::Running];
    assert_eq!(states(&worker), offline);
    assert_eq!(
        script.calls_of(task_id(2)),
        ["prepare", "start"],
        "it is not started again, and its files are kept until its exit is reported"
    );

    // The third task was replaced on another node.
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(D::Shutdown)).await;
    let ends = [S::Complete, S::Failed, S::Shutdown];
    leader
        .until(|leader| {
            (1..)
                .zip(ends)
                .all(|(n, end)| leader.state(task_id(n)) == Some(end))
        })
        .await;
    script.wait_for_call("remove", task_id(3)).await;
    // An end that is sent before the assignments arrive is repeated, because they do not show it.
    leader.history.sort_by_key(|(task, _)| *task);
    leader.history.dedup();
    let reported: Vec<_> = leader.history.iter().map(|(task, _)| *task).collect();
    assert_eq!(reported, [task_id(1), task_id(2), task_id(3)]);
    assert_eq!(script.calls_of(task_id(4)), ["prepare", "start"]);
}
