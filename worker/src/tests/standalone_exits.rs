//! Tests of the exits of standalone containers with a scripted executor: stops and removals.

use super::script::Script;
use super::scripted_container::ScriptedContainer;
use super::standalone::{create, end, guest, open, state};
use crate::standalone::store;
use crate::{Containers, Standalones, StopRequest};
use futures_util::FutureExt;
use std::path::Path;
use std::time::Duration;
use wsw_api::Class;
use wsw_api::event::What;
use wsw_api::standalone::Settings;
use wsw_api::standalone::state::WaitFor;

/// Clients of the test with many containers, and containers of each.
const CLIENTS: usize = 8;
const EACH: usize = 25;

fn records(root: &Path) -> usize {
    std::fs::read_dir(root.join("standalone")).unwrap().count()
}

/// Returns true when there is an event of a stop.
fn was_stopped(containers: &Standalones) -> bool {
    let (past, _) = containers.events().subscribe();
    past.iter().any(|event| event.what == What::Stopped)
}

#[tokio::test]
async fn removes_running_containers_only_by_force() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let id = create(&containers, "web", Settings::default()).await;
    containers.start(id).await.unwrap();
    let refused = containers.remove(id, false, false).await.unwrap_err();
    assert_eq!(
        refused.message,
        "cannot remove container \"/web\": container is running: stop the container before removing or force remove"
    );
    containers.remove(id, true, false).await.unwrap();
    assert!(!was_stopped(&containers), "a removal is not a stop");
    assert_eq!((containers.has(id), records(root.path())), (false, 0));
    let gone = containers.remove(id, true, false).await.unwrap_err();
    assert_eq!(gone.class, Class::NotFound);
}

#[tokio::test(start_paused = true)]
async fn kills_a_container_after_the_grace_period() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let id = create(&containers, "web", Settings::default()).await;
    let guest = guest(&script, id);
    *guest.stubborn.lock() = true;
    containers.start(id).await.unwrap();
    let request = StopRequest {
        signal: Some(15),
        grace: Some(Duration::from_secs(3)),
    };
    assert!(containers.stop(id, request).await.unwrap());
    assert!(was_stopped(&containers));
    assert_eq!(containers.task(id).unwrap().status.exit_code, Some(137));
}

#[tokio::test]
async fn a_removal_during_the_start_ends_both() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let id = create(&containers, "web", Settings::default()).await;
    let guest = guest(&script, id);
    guest.may_prepare.send_replace(false);
    let starting = tokio::spawn({
        let containers = containers.clone();
        async move { containers.start(id).await }
    });
    script.wait_for_call("prepare", id).await;
    let mut removal = Box::pin(containers.remove(id, true, true));
    let early = (&mut removal).now_or_never();
    assert!(early.is_none(), "the step in progress is completed first");
    guest.may_prepare.send_replace(true);
    removal.await.unwrap();
    // The removal may come just after the start, too.
    let _ = starting.await.unwrap();
    assert_eq!((containers.has(id), records(root.path())), (false, 0));
    assert!(script.calls_of(id).contains(&"remove"));
}

#[tokio::test]
async fn a_paused_container_is_neither_started_nor_removed() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let id = create(&containers, "web", Settings::default()).await;
    let guest = guest(&script, id);
    guest.container.get_or_init(ScriptedContainer::default);
    containers.start(id).await.unwrap();
    let table = Containers::new(containers.clone(), None);
    table.get(id).unwrap().pause(true).await.unwrap();
    assert_eq!(
        (state(&containers, id), containers.counts()),
        ("paused", (0, 1, 0))
    );
    let start = containers.start(id).await.unwrap_err();
    assert_eq!(start.class, Class::Conflict);
    let removal = containers.remove(id, false, false).await.unwrap_err();
    assert!(
        removal
            .message
            .contains("is paused and must be unpaused first")
    );
}

#[tokio::test]
async fn removes_itself_with_its_exit_code() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let settings = Settings {
        auto_remove: true,
        ..Settings::default()
    };
    let id = create(&containers, "job", settings.clone()).await;
    containers.start(id).await.unwrap();
    let mut removed = Box::pin(containers.wait(id, WaitFor::Removed));
    assert!((&mut removed).now_or_never().is_none());
    end(&script, id, 5);
    assert_eq!(removed.await.unwrap().code, 5);
    assert_eq!((containers.has(id), records(root.path())), (false, 0));
    create(&containers, "job", settings).await;
}

#[tokio::test]
async fn a_restart_does_not_remove_the_container() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let settings = Settings {
        auto_remove: true,
        ..Settings::default()
    };
    let id = create(&containers, "job", settings).await;
    containers.start(id).await.unwrap();
    containers
        .restart(id, StopRequest::default())
        .await
        .unwrap();
    assert_eq!(state(&containers, id), "running");
    let starts = script.calls_of(id);
    assert_eq!(starts.iter().filter(|call| **call == "start").count(), 2);
}

#[tokio::test]
async fn a_restart_completes_an_interrupted_removal() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let first = open(root.path(), &script).await;
    let id = create(&first, "web", Settings::default()).await;
    first.close();
    store::begin_removal(&root.path().join("standalone"), id, false).unwrap();
    let second = open(root.path(), &script).await;
    assert!(second.start(id).await.is_err(), "its files may be gone");
    // An error means that it is removed already.
    let _ = second.wait(id, WaitFor::Removed).await;
    assert_eq!((second.has(id), records(root.path())), (false, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn many_containers_leave_nothing() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let clients = (0..CLIENTS).map(|client| {
        let containers = containers.clone();
        tokio::spawn(async move {
            for number in 0..EACH {
                let name = format!("c{client}-{number}");
                let id = create(&containers, &name, Settings::default()).await;
                containers.start(id).await.unwrap();
                containers.remove(id, true, true).await.unwrap();
            }
        })
    });
    let clients: Vec<_> = clients.collect();
    for client in clients {
        client.await.unwrap();
    }
    assert!(containers.tasks().is_empty());
    assert_eq!((containers.counts(), records(root.path())), ((0, 0, 0), 0));
}
