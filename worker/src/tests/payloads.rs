//! Tests of tasks with secrets: the worker keeps them in memory, and new tasks wait for them.

use super::fake::{CONTENT, assigned, secret, service_id, task_id, template_with_secret};
use super::leader::{Leader, worker};
use super::script::Script;
use std::path::Path;
use wsw_api::registry::RegistryAuth;
use wsw_api::session::Assignments;
use wsw_api::{DesiredState as D, TaskId, TaskState as S};
use wsw_runtime::TaskRequest;

const WAITING: &str = "waiting for secret db_password from a manager";

/// Returns the assignment of tasks 1 to `count`, without their secret.
fn without_secret(count: u8) -> Assignments {
    Assignments {
        complete: true,
        templates: vec![template_with_secret(1)],
        tasks: (1..=count).map(|n| assigned(n, D::Running)).collect(),
        ..Assignments::default()
    }
}

fn with_secret(count: u8) -> Assignments {
    Assignments {
        payloads: vec![secret()],
        auths: vec![(service_id(1), Some(RegistryAuth::new("e30=")))],
        ..without_secret(count)
    }
}

/// Returns what the executor was given for task `n`.
fn request(script: &Script, n: u8) -> TaskRequest {
    let guest = script.guest(task_id(n), service_id(1));
    guest.request.lock().clone().unwrap()
}

fn is_waiting(leader: &Leader, task: TaskId) -> bool {
    let status = leader.statuses.get(&task);
    status.is_some_and(|status| &*status.err == WAITING)
}

/// Reads all files below a directory.
fn contents(directory: &Path) -> Vec<Vec<u8>> {
    let entries = std::fs::read_dir(directory).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| {
            if path.is_dir() {
                contents(&path)
            } else {
                vec![std::fs::read(&path).unwrap()]
            }
        })
        .collect()
}

#[tokio::test]
async fn content_is_never_on_disk() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(with_secret(1)).await;
    leader.until_state(task_id(1), S::Running).await;
    assert_eq!(request(&script, 1).payloads, [secret()]);
    worker.stop().await;
    let files = contents(root.path());
    let contains = |text: &[u8]| {
        let mut windows = files.iter().flat_map(|file| file.windows(text.len()));
        windows.any(|window| window == text)
    };
    assert!(contains(b"db_password"), "the spec is stored");
    assert!(!contains(CONTENT));
}

#[tokio::test]
async fn task_waits_for_its_secret() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(without_secret(2)).await;
    leader
        .until(|leader| (1..=2).all(|n| is_waiting(leader, task_id(n))))
        .await;
    assert_eq!(leader.state(task_id(1)), Some(S::Preparing));
    // A task that is not wanted any more ends without it.
    leader
        .assign(Assignments {
            tasks: vec![assigned(2, D::Shutdown)],
            ..Assignments::default()
        })
        .await;
    leader.until_state(task_id(2), S::Shutdown).await;
    assert!(script.calls_of(task_id(1)).is_empty());
    leader
        .assign(Assignments {
            payloads: vec![secret()],
            ..Assignments::default()
        })
        .await;
    leader.until_state(task_id(1), S::Running).await;
    assert!(leader.statuses[&task_id(1)].err.is_empty());
    assert!(!script.calls_of(task_id(2)).contains(&"prepare"));
}

#[tokio::test]
async fn only_new_tasks_wait_after_a_restart() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let unprepared = script.guest(task_id(2), service_id(1));
    unprepared.may_prepare.send_replace(false);
    let first = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&first).await;
    leader.assign(with_secret(2)).await;
    leader.until_state(task_id(1), S::Running).await;
    script.wait_for_call("prepare", task_id(2)).await;
    first.stop().await;

    *script.adoptable.lock() = vec![task_id(1)];
    script.forget_calls();
    unprepared.may_prepare.send_replace(true);
    let second = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&second).await;
    leader
        .until(|leader| {
            leader.state(task_id(1)) == Some(S::Running) && is_waiting(leader, task_id(2))
        })
        .await;
    assert!(script.calls_of(task_id(2)).is_empty());
    // The same set as before the restart, so nothing but the secret is new.
    leader.assign(with_secret(2)).await;
    leader.until_state(task_id(2), S::Running).await;
    assert!(script.calls_of(task_id(1)).is_empty());
    let request = request(&script, 2);
    assert_eq!(request.payloads, [secret()]);
    assert!(request.auth.is_some(), "credentials are not stored either");
}
