//! Tests of a worker with a scripted leader: life cycle of tasks, statuses, sessions, limits.

use super::fake::{assigned, service_id, task_id, template};
use super::leader::{Leader, worker};
use super::script::{Script, exit};
use std::sync::atomic::Ordering;
use std::time::Duration;
use wsw_api::session::{AssignedTask, Assignments, Goodbye, ManagerFrame, WorkerFrame};
use wsw_api::{DesiredState as D, TaskId, TaskState as S};
use wsw_runtime::Error;

/// Returns the assignment of tasks 1 to `count` of service 1.
fn set(count: u8, desired: D) -> Assignments {
    Assignments {
        complete: true,
        templates: vec![template(1)],
        tasks: (1..=count).map(|n| assigned(n, desired)).collect(),
        ..Assignments::default()
    }
}

fn change(n: u8, desired: D) -> Assignments {
    Assignments {
        tasks: vec![assigned(n, desired)],
        ..Assignments::default()
    }
}

#[tokio::test]
async fn reports_exit_code_and_reason() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(1, D::Running)).await;
    leader.until_state(task_id(1), S::Running).await;
    assert_eq!(&*leader.statuses[&task_id(1)].message, "started");
    assert_eq!(leader.statuses[&task_id(1)].pid, Some(super::script::PID));
    let guest = script.guest(task_id(1), service_id(1));
    guest
        .exit
        .send_replace(Some(exit(134, Some("wasm trap: unreachable"))));
    leader.until_state(task_id(1), S::Failed).await;
    let status = &leader.statuses[&task_id(1)];
    assert_eq!(
        (&*status.err, status.exit_code),
        (
            "task: non-zero exit (134): wasm trap: unreachable",
            Some(134)
        )
    );
    // The exit status is committed and stored, so the task's resources are released.
    script.wait_for_call("remove", task_id(1)).await;
    assert_eq!(script.calls_of(task_id(1)), ["prepare", "start", "remove"]);
    let local = worker.tasks().remove(0);
    assert!(local.created <= local.started.unwrap() && local.started <= local.finished);
}

#[tokio::test]
async fn restored_leader_hears_of_an_exit_again() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(1, D::Running)).await;
    leader.until_state(task_id(1), S::Running).await;
    leader.assign(change(1, D::Shutdown)).await;
    leader.until_state(task_id(1), S::Shutdown).await;
    script.wait_for_call("remove", task_id(1)).await;
    let mut restored = Leader::welcome(&worker).await;
    restored.assign(set(1, D::Running)).await;
    restored.until_state(task_id(1), S::Shutdown).await;
}

#[tokio::test]
async fn states_only_move_forward() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let guest = script.guest(task_id(1), service_id(1));
    guest.may_prepare.send_replace(false);
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(1, D::Ready)).await;
    leader.until_state(task_id(1), S::Preparing).await;
    guest.may_prepare.send_replace(true);
    leader.until_state(task_id(1), S::Ready).await;
    leader.assign(change(1, D::Complete)).await;
    leader.until_state(task_id(1), S::Running).await;
    guest.exit.send_replace(Some(exit(0, None)));
    leader.until_state(task_id(1), S::Complete).await;
    assert!(
        leader
            .history
            .windows(2)
            .all(|pair| pair[0].1.state < pair[1].1.state && pair[0].1.at < pair[1].1.at)
    );
    let ready = leader
        .history
        .iter()
        .find(|(_, status)| status.state == S::Ready)
        .unwrap();
    assert_eq!(&*ready.1.message, "prepared");
    assert_eq!(&*leader.statuses[&task_id(1)].message, "finished");
}

#[tokio::test(start_paused = true)]
async fn sends_sigkill_after_the_grace_period() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(2, D::Running)).await;
    leader
        .until(|leader| {
            leader.state(task_id(1)) == Some(S::Running)
                && leader.state(task_id(2)) == Some(S::Running)
        })
        .await;
    *script.guest(task_id(2), service_id(1)).stubborn.lock() = true;
    leader.assign(set(2, D::Shutdown)).await;
    leader.until_state(task_id(1), S::Shutdown).await;
    assert_eq!(
        leader.state(task_id(2)),
        Some(S::Running),
        "it has its grace period"
    );
    leader.until_state(task_id(2), S::Shutdown).await;
    assert_eq!(script.calls_of(task_id(2))[2..4], ["shutdown", "terminate"]);
    assert_eq!(
        (
            leader.statuses[&task_id(1)].exit_code,
            leader.statuses[&task_id(2)].exit_code
        ),
        (Some(143), Some(137))
    );
    assert!(leader.statuses[&task_id(2)].err.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_grace_period_includes_the_drain() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(1, D::Running)).await;
    leader.until_state(task_id(1), S::Running).await;
    let guest = script.guest(task_id(1), service_id(1));
    guest.is_busy.send_replace(true);
    *guest.stubborn.lock() = true;
    leader.assign(set(1, D::Shutdown)).await;
    script.wait_for_call("drain", task_id(1)).await;
    let begun = tokio::time::Instant::now();
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(script.calls_of(task_id(1))[2..], ["drain"]);
    guest.is_busy.send_replace(false);
    leader.until_state(task_id(1), S::Shutdown).await;
    assert_eq!(begun.elapsed().as_secs(), 10);
    assert_eq!(
        script.calls_of(task_id(1))[2..5],
        ["drain", "shutdown", "terminate"]
    );
}

#[tokio::test]
async fn a_kill_ends_the_drain() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(1, D::Running)).await;
    leader.until_state(task_id(1), S::Running).await;
    let guest = script.guest(task_id(1), service_id(1));
    guest.is_busy.send_replace(true);
    leader.assign(set(1, D::Shutdown)).await;
    script.wait_for_call("drain", task_id(1)).await;
    worker.leave().await;
    assert_eq!(
        script.calls_of(task_id(1))[2..],
        ["drain", "terminate", "remove"]
    );
}

/// Regression: the clean-up after many exits held all permits of the shim but was not polled while
/// the driver waited for a permit to send SIGKILL.
#[tokio::test(start_paused = true)]
async fn cleans_up_while_a_signal_waits() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(1, D::Running)).await;
    leader.until_state(task_id(1), S::Running).await;
    // Longer than the grace period.
    *script.guest(task_id(1), service_id(1)).clean_up_time.lock() = Duration::from_secs(60);
    leader.assign(set(1, D::Shutdown)).await;
    let result = tokio::time::timeout(
        Duration::from_secs(600),
        leader.until_state(task_id(1), S::Shutdown),
    )
    .await;
    assert!(result.is_ok(), "{:?}", script.calls_of(task_id(1)));
    assert_eq!(script.calls_of(task_id(1))[2..4], ["shutdown", "terminate"]);
}

#[tokio::test(start_paused = true)]
async fn retries_only_temporary_errors() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let guests: Vec<_> = (1..=4)
        .map(|n| script.guest(task_id(n), service_id(1)))
        .collect();
    *guests[0].prepare_errors.lock() = vec![Error::Temporary("no room".into()); 3];
    *guests[1].prepare_errors.lock() = vec![Error::NoSuchImage("app:latest".into())];
    *guests[2].start_errors.lock() = vec![Error::Refused("cannot load".into())];
    *guests[3].prepare_errors.lock() = vec![Error::Temporary("no room".into()); 100];
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(4, D::Running)).await;
    let want = [S::Running, S::Rejected, S::Failed, S::Rejected];
    leader
        .until(|leader| {
            (1..=4)
                .zip(want)
                .all(|(n, state)| leader.state(task_id(n)) == Some(state))
        })
        .await;
    let errors: Vec<_> = (2..=4)
        .map(|n| leader.statuses[&task_id(n)].err.to_string())
        .collect();
    assert_eq!(
        errors,
        ["No such image: app:latest", "cannot load", "no room"]
    );
}

#[tokio::test(start_paused = true)]
async fn waits_for_other_nodes_without_counting_attempts() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let why = "waiting for code for pulley32";
    let guests = [1, 2].map(|n| script.guest(task_id(n), service_id(1)));
    // More attempts than a temporary error gets.
    *guests[0].prepare_errors.lock() = vec![Error::Waiting(why.into()); 12];
    *guests[1].prepare_errors.lock() = vec![Error::Waiting(why.into()); 10_000];
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(2, D::Running)).await;
    leader
        .until(|leader| {
            let status = leader.statuses.get(&task_id(2));
            status.is_some_and(|status| status.state == S::Preparing && *status.err == *why)
        })
        .await;
    leader.until_state(task_id(1), S::Running).await;
    assert_eq!(leader.statuses[&task_id(1)].err.to_string(), "");
    leader.assign(change(2, D::Shutdown)).await;
    leader.until_state(task_id(2), S::Shutdown).await;
    assert_eq!(leader.statuses[&task_id(2)].err.to_string(), "");
}

#[tokio::test]
async fn stops_without_waiting_for_a_preparation() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let guest = script.guest(task_id(1), service_id(1));
    guest.may_prepare.send_replace(false);
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(1, D::Running)).await;
    script.wait_for_call("prepare", task_id(1)).await;
    leader.assign(change(1, D::Shutdown)).await;
    leader.until_state(task_id(1), S::Shutdown).await;
    guest.may_prepare.send_replace(true);
    script.wait_for_call("remove", task_id(1)).await;
    assert_eq!(script.calls_of(task_id(1)), ["prepare", "remove"]);
}

#[tokio::test]
async fn resends_unconfirmed_statuses_in_a_new_session() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut old = Leader::welcome(&worker).await;
    old.assign(set(1, D::Running)).await;
    let unanswered = loop {
        if let Some(seq) = old.read().await {
            break seq;
        }
    };
    assert_eq!(unanswered, 1);
    script.wait_for_call("start", task_id(1)).await;
    let mut new = Leader::welcome(&worker).await;
    assert_eq!(new.boot, old.boot);
    assert!(
        old.rx.recv().await.is_none(),
        "the old session says nothing any more"
    );
    assert!(
        old.tx
            .send(ManagerFrame::Assignments(Assignments {
                complete: true,
                ..Assignments::default()
            }))
            .await
            .is_err()
    );
    new.until_state(task_id(1), S::Running).await;
    assert_eq!(worker.tasks().len(), 1);
}

#[tokio::test]
async fn tasks_continue_between_sessions() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(2, D::Running)).await;
    leader
        .until(|leader| (1..=2).all(|n| leader.state(task_id(n)) == Some(S::Running)))
        .await;
    leader
        .tx
        .send(ManagerFrame::Refused {
            reason: "a newer session".into(),
        })
        .await
        .unwrap();
    while leader.rx.recv().await.is_some() {}
    worker
        .connected()
        .wait_for(|connected| !connected)
        .await
        .unwrap();
    assert_eq!(script.calls_of(task_id(1)), ["prepare", "start"]);
    let leader = Leader::welcome(&worker).await;
    leader.assign(set(1, D::Running)).await;
    script.wait_for_call("remove", task_id(2)).await;
    assert_eq!(script.calls_of(task_id(1)), ["prepare", "start"]);
    assert_eq!(
        script.calls_of(task_id(2)),
        ["prepare", "start", "shutdown", "remove"]
    );
}

#[tokio::test]
async fn forgets_removed_tasks_with_their_logs() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(set(2, D::Running)).await;
    leader
        .until(|leader| (1..=2).all(|n| leader.state(task_id(n)) == Some(S::Running)))
        .await;
    let log = crate::log_path(&root.path().join("logs"), task_id(1));
    std::fs::create_dir_all(log.parent().unwrap()).unwrap();
    std::fs::write(&log, "x").unwrap();
    leader.assign(change(1, D::Remove)).await;
    leader.until_state(task_id(1), S::Shutdown).await;
    script.wait_for_call("remove", task_id(1)).await;
    assert!(log.exists(), "the leader may still ask for its log");
    leader
        .assign(Assignments {
            removed: vec![task_id(1)],
            ..Assignments::default()
        })
        .await;
    // Writes keep the order of frames: once the next task has started, the log is deleted.
    leader.assign(change(3, D::Running)).await;
    leader.until_state(task_id(3), S::Running).await;
    assert!(!log.exists());
    assert_eq!(
        worker
            .tasks()
            .iter()
            .map(|task| task.id)
            .collect::<Vec<_>>(),
        [task_id(2), task_id(3)]
    );
}

#[tokio::test(start_paused = true)]
async fn sends_heartbeats_while_idle() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    let begun = tokio::time::Instant::now();
    for _ in 0..3 {
        assert_eq!(leader.rx.recv().await, Some(WorkerFrame::Heartbeat));
    }
    assert_eq!(
        begun.elapsed().as_millis() / 10,
        150,
        "each half of the period that the leader asked for"
    );
}

#[tokio::test]
async fn stop_keeps_tasks_and_leave_ends_them() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let first = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&first).await;
    leader.assign(set(1, D::Running)).await;
    leader.until_state(task_id(1), S::Running).await;
    first.clone().stop().await;
    let (tx, mut rx) = tokio::sync::mpsc::channel(1);
    first.connect(tx, tokio::sync::mpsc::channel(1).1);
    assert!(
        rx.recv().await.is_none(),
        "a worker that stopped takes no session"
    );
    assert_eq!(
        last_frame(leader).await,
        Some(WorkerFrame::Goodbye(Goodbye::Restarting))
    );
    assert_eq!(script.calls_of(task_id(1)), ["prepare", "start"]);

    *script.adoptable.lock() = vec![task_id(1)];
    let second = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&second).await;
    leader.until_state(task_id(1), S::Running).await;
    second.leave().await;
    assert_eq!(
        last_frame(leader).await,
        Some(WorkerFrame::Goodbye(Goodbye::Leaving))
    );
    assert_eq!(
        script.calls_of(task_id(1)),
        ["prepare", "start", "terminate", "remove"]
    );
    assert!(!root.path().join("tasks").exists());
}

async fn last_frame(mut leader: Leader) -> Option<WorkerFrame> {
    let mut last = None;
    while let Some(frame) = leader.rx.recv().await {
        last = Some(frame);
    }
    last
}

#[tokio::test]
async fn limits_calls_while_starting_ten_thousand_tasks() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    let id = |n: u32| TaskId::from_bytes(u128::from(n).to_be_bytes());
    let task = |n: u32| AssignedTask {
        id: id(n),
        service: service_id(1),
        template: 1,
        slot: n,
        desired: D::Running,
        generic: Vec::new(),
        addresses: Vec::new(),
        offline: Default::default(),
        has_run: false,
        blocks_metadata: false,
        has_grants: false,
        routed_ports: None,
        origin: None,
    };
    for part in 0..5_u32 {
        let tasks = (part * 2_000..(part + 1) * 2_000).map(task).collect();
        let frame = Assignments {
            complete: true,
            more: part < 4,
            templates: vec![template(1)],
            tasks,
            ..Assignments::default()
        };
        leader.assign(frame).await;
    }
    leader
        .until(|leader| {
            leader.statuses.len() == 10_000
                && leader
                    .statuses
                    .values()
                    .all(|status| status.state == S::Running)
        })
        .await;
    assert!(script.most_busy.load(Ordering::SeqCst) <= 64);
    // Each task has six states; those replaced before they were sent are omitted.
    assert!(
        leader.history.len() <= 25_000,
        "{} rows",
        leader.history.len()
    );
}
