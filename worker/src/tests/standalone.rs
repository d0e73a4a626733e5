//! Tests of standalone containers with a scripted executor: creation, runs, restarts, adoption.

use super::leader::NoTasks;
use super::script::{Guest, Script, ScriptHandle, exit};
use super::scripted_container::{FIRST_OUTPUT, ScriptedContainer};
use crate::standalone::store;
use crate::{Containers, Standalones, StopRequest};
use futures_util::FutureExt;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::standalone::state::{ContainerState, WaitFor};
use wsw_api::standalone::{
    Endpoint, HostOptions, ImageMount, PortBinding, ResourceUpdate, RestartPolicy, Settings,
};
use wsw_api::{Class, LocalTask, ServiceId, TaskId};
use wsw_runtime::Error;

pub(super) async fn open(root: &Path, script: &Arc<Script>) -> Standalones {
    let executor = Arc::new(ScriptHandle(Arc::clone(script)));
    let containers = Standalones::open(root, "n1".into(), executor)
        .await
        .unwrap();
    containers.adopt().await;
    containers
}

pub(super) async fn create(containers: &Standalones, name: &str, settings: Settings) -> TaskId {
    let image = "sha256:aa".to_owned();
    let created = containers.create(Some(name.into()), settings, image).await;
    created.unwrap()
}

pub(super) fn guest(script: &Script, id: TaskId) -> Arc<Guest> {
    script.guest(id, ServiceId::from_bytes(*id.as_bytes()))
}

pub(super) fn end(script: &Script, id: TaskId, code: u32) {
    guest(script, id).exit.send_replace(Some(exit(code, None)));
}

pub(super) fn state(containers: &Standalones, id: TaskId) -> &'static str {
    let task = containers.task(id).unwrap();
    ContainerState::of_task(&task).unwrap().as_str()
}

/// Waits until the condition holds for a container.
async fn until(containers: &Standalones, id: TaskId, holds: impl Fn(&LocalTask) -> bool) {
    let mut events = containers.events().follow();
    while !containers.task(id).is_some_and(|task| holds(&task)) {
        events.recv().await.unwrap();
    }
}

fn has_restarted(task: &LocalTask, times: u32) -> bool {
    let is_running = ContainerState::of_task(task) == Some(ContainerState::Running);
    let record = task.standalone.as_ref().unwrap();
    is_running && record.restarts == times
}

#[tokio::test]
async fn runs_again_after_an_exit() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let id = create(&containers, "web", Settings::default()).await;
    assert_eq!(state(&containers, id), "created");
    for code in [3, 0] {
        let mut waiting = Box::pin(containers.wait(id, WaitFor::NextExit));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(containers.start(id).await.unwrap());
        assert!(!containers.start(id).await.unwrap(), "it runs already");
        assert_eq!(state(&containers, id), "running");
        assert_eq!(containers.counts(), (1, 0, 0));
        end(&script, id, code);
        assert_eq!(waiting.await.unwrap().code, code);
        assert_eq!(state(&containers, id), "exited");
    }
    assert_eq!(
        script.calls_of(id),
        ["prepare", "start", "remove", "prepare", "start", "remove"]
    );
}

#[tokio::test]
async fn clients_attached_before_the_start_miss_nothing() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let mut settings = Settings::default();
    settings.spec.container.open_stdin = true;
    let id = create(&containers, "web", settings).await;
    let guest = guest(&script, id);
    let container = guest.container.get_or_init(ScriptedContainer::default);
    let mut streams = containers.attach(id, true).await.unwrap().unwrap();
    containers.start(id).await.unwrap();
    let (_, first) = streams.output.recv().await.unwrap();
    assert_eq!(first, FIRST_OUTPUT);
    streams.input.unwrap().send("typed".into()).await.unwrap();
    let mut input = container.inputs.lock().pop().unwrap();
    assert_eq!(input.recv().await.unwrap(), "typed");
    container.close();
    assert!(streams.output.recv().await.is_none());
}

#[tokio::test]
async fn failed_start_leaves_the_state_as_it_was() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let id = create(&containers, "web", Settings::default()).await;
    let why = "exec: \"nosuch\": executable file not found in $PATH".to_owned();
    let error = Error::NotStarted {
        code: 127,
        why: why.clone(),
    };
    guest(&script, id).start_errors.lock().push(error);
    let mut streams = containers.attach(id, false).await.unwrap().unwrap();
    let refused = containers.start(id).await.unwrap_err();
    assert_eq!(
        (refused.class, refused.message),
        (Class::InvalidArgument, why)
    );
    assert!(streams.output.recv().await.is_none());
    assert_eq!(state(&containers, id), "created");
    let status = containers.task(id).unwrap().status;
    assert_eq!(status.exit_code, Some(127));
    assert!(
        containers.start(id).await.unwrap(),
        "the next attempt succeeds"
    );
}

#[tokio::test]
async fn failed_starts_leave_no_run_on_disk() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let first = open(root.path(), &script).await;
    let id = create(&first, "web", Settings::default()).await;
    let error = Error::Refused("no".into());
    guest(&script, id).start_errors.lock().push(error);
    first.start(id).await.unwrap_err();
    first.close();
    let second = open(root.path(), &script).await;
    assert_eq!(state(&second, id), "created");
}

#[tokio::test(start_paused = true)]
async fn restarts_until_a_user_stops_it() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let settings = Settings {
        restart: RestartPolicy::Always,
        ..Settings::default()
    };
    let id = create(&containers, "web", settings).await;
    containers.start(id).await.unwrap();
    for restarts in 1..=3 {
        end(&script, id, 0);
        until(&containers, id, |task| has_restarted(task, restarts)).await;
    }
    assert!(containers.stop(id, StopRequest::default()).await.unwrap());
    assert_eq!(state(&containers, id), "exited");
    assert!(!containers.stop(id, StopRequest::default()).await.unwrap());
    containers.close();

    // The policy `always` starts it with the daemon although it was stopped.
    let containers = open(root.path(), &script).await;
    until(&containers, id, |task| has_restarted(task, 0)).await;
}

#[tokio::test(start_paused = true)]
async fn policies_repeat_starts_that_may_succeed_later() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let settings = Settings {
        restart: RestartPolicy::Always,
        ..Settings::default()
    };
    let id = create(&containers, "web", settings).await;
    containers.start(id).await.unwrap();
    // More than the attempts of one start.
    let fail = || {
        let errors = (0..9).map(|_| Error::Temporary("no leader".into()));
        *guest(&script, id).prepare_errors.lock() = errors.collect();
    };
    fail();
    end(&script, id, 0);
    until(&containers, id, |task| has_restarted(task, 1)).await;
    containers.close();

    fail();
    let containers = open(root.path(), &script).await;
    until(&containers, id, |task| has_restarted(task, 0)).await;
}

#[tokio::test]
async fn a_removal_continues_without_its_client() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let id = create(&containers, "web", Settings::default()).await;
    containers.start(id).await.unwrap();
    let removal = containers.remove(id, true, false);
    // The client hangs up before the container has exited.
    assert!(removal.now_or_never().is_none());
    let removed = containers.wait(id, WaitFor::Removed).await.unwrap();
    assert_eq!((removed.code, removed.error.as_str()), (137, ""));
}

#[tokio::test(start_paused = true)]
async fn a_user_can_stop_it_before_its_restart() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let id = create(&containers, "web", Settings::default()).await;
    let update = ResourceUpdate {
        restart: Some(RestartPolicy::OnFailure(5)),
        ..ResourceUpdate::default()
    };
    containers.update(id, update).await.unwrap();
    containers.start(id).await.unwrap();
    end(&script, id, 1);
    assert_eq!(
        containers.wait(id, WaitFor::NotRunning).await.unwrap().code,
        1
    );
    assert_eq!(state(&containers, id), "restarting");
    containers.signal(id, 9).await.unwrap();
    // Returns once the driver has stopped.
    containers.stop(id, StopRequest::default()).await.unwrap();
    assert_eq!(state(&containers, id), "exited");
    let starts = script.calls_of(id);
    assert_eq!(starts.iter().filter(|call| **call == "start").count(), 1);
}

#[tokio::test]
async fn adopts_what_a_previous_process_left_running() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let first = open(root.path(), &script).await;
    let id = create(&first, "web", Settings::default()).await;
    first.start(id).await.unwrap();
    first.close();
    drop(first);
    *script.adoptable.lock() = vec![id];
    script.forget_calls();
    let second = open(root.path(), &script).await;
    assert_eq!(state(&second, id), "running");
    assert!(!second.start(id).await.unwrap());
    assert_eq!(script.calls_of(id), Vec::<&str>::new());
    end(&script, id, 4);
    assert_eq!(second.wait(id, WaitFor::NotRunning).await.unwrap().code, 4);
}

#[tokio::test]
async fn requests_wait_for_the_adoption() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let first = open(root.path(), &script).await;
    let id = create(&first, "web", Settings::default()).await;
    first.start(id).await.unwrap();
    first.close();
    *script.adoptable.lock() = vec![id];
    let guest = guest(&script, id);
    let container = guest.container.get_or_init(ScriptedContainer::default);
    container.execs.lock().push("e1".into());

    let executor = Arc::new(ScriptHandle(Arc::clone(&script)));
    let opened = Standalones::open(root.path(), "n1".into(), executor).await;
    let second = opened.unwrap();
    let table = Containers::new(second.clone(), None);
    let mut state_known = Box::pin(second.adopted_in_time());
    let mut exec_known = Box::pin(table.execs_adopted());
    assert!((&mut state_known).now_or_never().is_none());
    assert!((&mut exec_known).now_or_never().is_none());
    second.adopt().await;
    state_known.await;
    assert_eq!(state(&second, id), "running");
    exec_known.await;
    assert!(table.exec_status("e1").unwrap().running);
}

#[tokio::test]
async fn ports_are_open_once_containers_are_adopted() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let daemon = async || {
        let executor = Arc::new(ScriptHandle(Arc::clone(&script)));
        let opened = Standalones::open(root.path(), "n1".into(), executor).await;
        let containers = opened.unwrap();
        let loopback = Some(Ipv4Addr::LOCALHOST.into());
        containers.publish(Arc::new(NoTasks), loopback, root.path().join("ports"));
        containers.adopt().await;
        containers
    };
    let first = daemon().await;
    let settings = Settings {
        ports: vec![PortBinding::default()],
        ..Settings::default()
    };
    let id = create(&first, "web", settings).await;
    first.start(id).await.unwrap();
    first.close();
    *script.adoptable.lock() = vec![id];
    assert_eq!(daemon().await.ports(id).len(), 1);
}

#[tokio::test]
async fn containers_without_a_trace_have_ended() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let first = open(root.path(), &script).await;
    let id = create(&first, "web", Settings::default()).await;
    first.start(id).await.unwrap();
    first.close();
    let second = open(root.path(), &script).await;
    let status = second.task(id).unwrap().status;
    assert_eq!(
        (state(&second, id), status.exit_code),
        ("exited", Some(255))
    );
    second.start(id).await.unwrap();
    assert_eq!(state(&second, id), "running");
}

#[tokio::test]
async fn a_worker_gets_the_tasks_of_services_only() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let first = open(root.path(), &script).await;
    let id = create(&first, "web", Settings::default()).await;
    first.start(id).await.unwrap();
    first.close();
    let task = super::fake::task_id(9);
    script.guest(task, ServiceId::default());
    *script.adoptable.lock() = vec![id, task];
    let executor = Arc::new(ScriptHandle(Arc::clone(&script)));
    let opened = Standalones::open(root.path(), "n1".into(), executor).await;
    let second = opened.unwrap();
    let found = second.executor().adopt(&BTreeSet::new()).await;
    let ids: Vec<TaskId> = found.iter().map(|task| task.task).collect();
    assert_eq!((ids, state(&second, id)), (vec![task], "running"));

    // The node joins another swarm: its containers are not searched for again.
    *script.adoptable.lock() = vec![id];
    assert!(second.executor().adopt(&BTreeSet::new()).await.is_empty());
}

#[tokio::test]
async fn volumes_of_unreadable_containers_stay() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let first = open(root.path(), &script).await;
    let id = create(&first, "web", Settings::default()).await;
    first.close();
    let record = root.path().join(format!("standalone/{id}/container.json"));
    std::fs::write(record, "{").unwrap();
    let second = open(root.path(), &script).await;
    assert!(second.task(id).is_none());
    assert!(script.kept.lock().contains(&id));
}

#[tokio::test]
async fn names_are_unique_until_the_removal() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let web = create(&containers, "web", Settings::default()).await;
    let image = || "sha256:aa".to_owned();
    let again = containers.create(Some("/web".into()), Settings::default(), image());
    assert_eq!(again.await.unwrap_err().class, Class::Conflict);
    let unnamed = containers.create(None, Settings::default(), image()).await;
    let unnamed = unnamed.unwrap();
    let name = |id| {
        containers
            .task(id)
            .unwrap()
            .standalone
            .unwrap()
            .name
            .clone()
    };
    assert!(name(unnamed).contains('_'));
    let taken = containers.rename(unnamed, "web").await.unwrap_err();
    assert_eq!(taken.class, Class::Conflict);
    containers.rename(web, "old").await.unwrap();
    containers.rename(unnamed, "web").await.unwrap();
    containers.remove(unnamed, false, false).await.unwrap();
    containers.rename(web, "web").await.unwrap();
    assert_eq!(name(web), "web");
}

#[tokio::test(start_paused = true)]
async fn repeats_failed_writes_of_a_record() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let settings = Settings {
        restart: RestartPolicy::UnlessStopped,
        ..Settings::default()
    };
    let id = create(&containers, "web", settings).await;
    // No file can be written under the name of a directory.
    let directory = root.path().join("standalone");
    let obstacle = directory.join(format!("{id}/container.json.new"));
    std::fs::create_dir(&obstacle).unwrap();
    containers.start(id).await.unwrap();
    let refused = containers.rename(id, "other").await.unwrap_err();
    assert_eq!(refused.class, Class::Internal);
    assert_eq!(
        (containers.named("web"), containers.named("other")),
        (Some(id), None)
    );
    containers.stop(id, StopRequest::default()).await.unwrap();
    std::fs::remove_dir(&obstacle).unwrap();
    let is_stopped = || store::load(&directory).unwrap().containers[0].is_stopped;
    while !is_stopped() {
        // The clock of the test jumps to the next attempt.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test]
async fn links_of_earlier_versions_are_bound_when_they_are_read() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let endpoint = Endpoint {
        links: vec![("db".into(), "store".into())],
        ..Endpoint::on("bridge")
    };
    let settings = Settings {
        endpoints: vec![endpoint],
        ..Settings::default()
    };
    // Without its target the link keeps the name, as in those records.
    let web = create(&containers, "web", settings).await;
    let db = create(&containers, "db", Settings::default()).await;
    containers.close();

    let containers = open(root.path(), &script).await;
    containers.rename(db, "kept").await.unwrap();
    create(&containers, "db", Settings::default()).await;
    containers.close();

    let containers = open(root.path(), &script).await;
    let refused = containers.start(web).await.unwrap_err().message;
    assert!(refused.ends_with("/kept AS /web/store"), "{refused}");
}

#[tokio::test]
async fn mounted_images_are_in_use() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let containers = open(root.path(), &script).await;
    let mount = |digest: &str| ImageMount {
        digest: digest.to_owned(),
        ..ImageMount::default()
    };
    let settings = Settings {
        host: HostOptions {
            image_mounts: vec![mount("sha256:bb"), mount("")],
            ..HostOptions::default()
        },
        ..Settings::default()
    };
    let id = create(&containers, "web", settings).await;
    let used = ["sha256:bb", "sha256:aa"].map(|digest| (digest.to_owned(), id));
    assert_eq!(containers.images_in_use(), used);
}
