//! Tests of the rule that no task starts on data while a stopping one can still write to it.

use super::fake::{assigned, service_id, task_id, template};
use super::leader::{Leader, worker};
use super::script::Script;
use std::sync::Arc;
use wsw_api::labels::SCOPE;
use wsw_api::session::{AssignedTask, Assignments};
use wsw_api::spec::{Mount, MountKind};
use wsw_api::{DesiredState as D, TaskState as S};

/// Returns a complete set. Task `n` belongs to service `n`, which mounts the source.
fn set(tasks: &[(u8, &str, bool, D)]) -> Assignments {
    let mut set = Assignments {
        complete: true,
        ..Assignments::default()
    };
    for (n, source, read_only, desired) in tasks {
        let mut template = (*template(*n)).clone();
        template
            .annotations
            .labels
            .insert(SCOPE.into(), "cluster".into());
        Arc::make_mut(&mut template.spec)
            .container
            .mounts
            .push(Mount {
                kind: if source.starts_with('/') {
                    MountKind::Bind
                } else {
                    MountKind::Volume
                },
                source: (*source).into(),
                target: "/data".into(),
                read_only: *read_only,
                ..Mount::default()
            });
        set.templates.push(Arc::new(template));
        set.tasks.push(AssignedTask {
            service: service_id(*n),
            ..assigned(*n, *desired)
        });
    }
    set
}

/// Replaces a task that ignores its stop signal by one of another service. The old one is simply
/// missing from the second set, as after a restore of the swarm. True if both have run at once.
async fn overlaps(old: (&str, bool), new: &str) -> bool {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    *script.guest(task_id(2), service_id(2)).stubborn.lock() = true;
    leader
        .assign(set(&[
            (1, new, false, D::Ready),
            (2, old.0, old.1, D::Running),
        ]))
        .await;
    leader.until_state(task_id(1), S::Ready).await;
    leader.until_state(task_id(2), S::Running).await;
    leader.assign(set(&[(1, new, false, D::Running)])).await;
    leader.until_state(task_id(1), S::Running).await;
    let is_killed = script.calls_of(task_id(2)).contains(&"terminate");
    let has_waited =
        (leader.history.iter()).any(|(_, status)| status.err.contains("can still write to"));
    assert_eq!(has_waited, is_killed);
    !is_killed
}

#[tokio::test(start_paused = true)]
async fn start_waits_for_a_stopping_writer() {
    assert!(!overlaps(("rows", false), "rows").await);
    assert!(!overlaps(("/srv/db", false), "/srv/db/wal").await);
}

#[tokio::test(start_paused = true)]
async fn readers_and_other_data_delay_nothing() {
    assert!(overlaps(("rows", true), "rows").await);
    assert!(overlaps(("rows{{.Task.Slot}}", false), "rows{{.Task.Slot}}").await);
}

#[tokio::test(start_paused = true)]
async fn wanted_tasks_share_their_data() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader
        .assign(set(&[1, 2].map(|n| (n, "rows", false, D::Running))))
        .await;
    leader.until_state(task_id(1), S::Running).await;
    leader.until_state(task_id(2), S::Running).await;
}

#[tokio::test(start_paused = true)]
async fn forgotten_task_of_a_restored_swarm_does_not_start_again() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    let mut restored = set(&[(1, "rows", false, D::Running)]);
    restored.tasks[0].has_run = true;
    leader.assign(restored).await;
    leader.until_state(task_id(1), S::Failed).await;
    assert!(script.calls_of(task_id(1)).is_empty());
}
