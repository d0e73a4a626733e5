//! Ordinary commands under default settings start no service empty, and lose no state.

use crate::harness::gateway::Kind;
use crate::harness::project::Project;
use crate::harness::{
    Node, Prerequisite::Program, Workload, for_each_kind, require, run, until_value,
};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

for_each_kind!(
    stopped_service_keeps_its_anonymous_volume,
    path_that_had_data_is_not_made_again,
    renamed_project_gets_no_second_writer,
    writes_of_an_adopted_task_are_missed_in_a_new_clone,
    prepared_task_does_not_start_in_a_new_clone,
    removed_stack_does_not_begin_anew_in_another_directory,
    stopped_service_does_not_start_on_a_larger_seed,
);

fn node_with(kind: Kind) -> (Node, Workload) {
    let (node, workload) = (Node::swarm(), Workload::from(kind));
    workload.load([&node]);
    (node, workload)
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).into_iter().flatten();
    all.map(|it| it.unwrap().path()).collect()
}

fn stopped_service_keeps_its_anonymous_volume(kind: Kind) {
    let (node, workload) = node_with(kind);
    workload.create(&node, "db", "type=volume", &[]);
    node.wait_running("db", 1);
    let volume = node.line("volume ls -q").ok().trim().to_owned();
    node.wait_starts(&volume, 1);

    node.line("service stop -q db").ok();
    until_value("no task", || node.tasks("db"), Vec::is_empty);
    node.line("service start -d db").ok();
    node.wait_starts(&volume, 2);
    assert_eq!(node.line("volume ls -q").ok().trim(), volume);
}

#[test]
fn adopted_volume_is_not_forgotten_with_its_stack() {
    let (node, _) = node_with(Kind::Wasm);
    let project = Project::with_path(Kind::Wasm, "/data", "/data/starts");
    let flags = ["-lcom.docker.stack.namespace=app"];
    Workload::Wasm.create(&node, "app_db", "type=volume", &flags);
    node.wait_running("app_db", 1);
    let volume = node.line("volume ls -q").ok().trim().to_owned();
    project.deploy(&node).ok();
    node.wait_starts(&volume, 2);

    node.line("stack rm --detach=false app").ok();
    let refusal = project.deploy(&node).failed();
    assert!(
        refusal.contains(&format!("{volume} stays unused")),
        "{refusal}"
    );
}

fn path_that_had_data_is_not_made_again(kind: Kind) {
    let (node, workload) = node_with(kind);
    let (path, away) = (node.directory().join("rows"), node.directory().join("away"));
    fs::create_dir(&path).unwrap();
    let starts = || fs::read_to_string(path.join("starts")).unwrap_or_default();
    workload.create(
        &node,
        "db",
        &format!("type=bind,source={}", path.display()),
        &[],
    );
    until_value("the start", starts, |it| it == "x");
    node.line("service stop -q db").ok();
    let state = node.directory().join("state");
    node.line(&format!("swarm backup {}", state.display())).ok();

    fs::rename(&path, &away).unwrap();
    let elsewhere = crate::harness::Cluster::apart();
    workload.load([&elsewhere]);
    elsewhere
        .line(&format!("swarm restore {}", state.display()))
        .ok();
    for manager in [&node, &elsewhere] {
        manager.line("service start -d db").ok();
        manager.wait_reason("db", "has had its data in");
        assert!(!path.exists());
    }
    elsewhere.line("service rm db").ok();
    until_value(
        "no task",
        || elsewhere.line("ps -aq").ok(),
        String::is_empty,
    );
    drop(elsewhere);
    fs::rename(&away, &path).unwrap();
    until_value("the second start", starts, |it| it == "xx");
}

#[test]
fn unattended_release_leaves_no_data_behind_unless_it_is_forced() {
    let (node, _) = node_with(Kind::Wasm);
    let file = |volume: &str| {
        let keys = "image: files, command: ['append:/data/starts:x', wait], deploy: *fast";
        format!(
            "services: {{db: {{{keys}, volumes: ['{volume}:/data']}}}}\nvolumes: {{{volume}: {{}}}}"
        )
    };
    let project = Project::new(&file("rows"));
    project.deploy(&node).ok();
    for (mounts, doubt) in [
        ("'rows:/date'", "its data moves from /data to /date"),
        (
            "'rows:/data', '/data/db'",
            "the new mount at /data/db hides",
        ),
    ] {
        project.compose(&file("rows").replace("'rows:/data'", mounts));
        let refusal = project.deploy(&node).failed();
        assert!(refusal.contains(doubt), "{refusal}");
    }
    project.compose(&file("row"));

    let refusal = project.deploy(&node).failed();
    assert!(
        refusal.contains("volume rows. If that is meant"),
        "{refusal}"
    );
    assert!(!node.volume("app_row").exists());
    project.force(&node).ok();
    node.wait_starts("app_row", 1);

    let refusal = node.line("stack rollback app").failed();
    assert!(
        refusal.contains("changes from app_row to app_rows"),
        "{refusal}"
    );
    node.line("stack rollback --force app").ok();
    node.wait_starts("app_rows", 2);

    node.line("stack rm --detach=false app").ok();
    project.compose(&file("rws"));
    let refusal = project.deploy(&node).failed();
    assert!(refusal.contains("stays unused"), "{refusal}");
    project.compose(&file("rows"));
    project.deploy(&node).ok();
    node.wait_starts("app_rows", 3);
}

fn renamed_project_gets_no_second_writer(kind: Kind) {
    let (node, _) = node_with(kind);
    let project = Project::with_path(kind, "./rows:/data", "/data/starts");
    let (first, second) = (project.path().join("one"), project.path().join("two"));
    fs::create_dir(&first).unwrap();
    fs::rename(
        project.path().join("compose.yaml"),
        first.join("compose.yaml"),
    )
    .unwrap();
    let deploy = |directory: &Path, stack: &str| {
        let arguments = format!("--yes -p {stack} -f {}/compose.yaml", directory.display());
        run(&mut project.command(&node, &arguments))
    };
    let starts = |at: &Path| fs::read_to_string(at.join("rows/starts")).unwrap_or_default();
    deploy(&first, "one").ok();
    until_value("the start", || starts(&first), |it| it == "x");

    fs::rename(&first, &second).unwrap();
    let refusal = deploy(&second, "two").failed();
    assert!(refusal.contains("another stack writes to"), "{refusal}");
    let file = second.join("compose.yaml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("{db:", "{pg:")).unwrap();
    let refusal = deploy(&second, "one --force").failed();
    assert!(refusal.contains("one_db still writes"), "{refusal}");
    fs::write(&file, text).unwrap();
    deploy(&second, "one").ok();
    until_value("the next start", || starts(&second), |it| it == "xx");

    fs::rename(second.join("rows"), second.join("away")).unwrap();
    let refusal = deploy(&second, "one").failed();
    assert!(refusal.contains("it is gone"), "{refusal}");
}

#[test]
fn last_manager_leaves_its_state_in_a_file() {
    let node = Node::swarm();
    node.create_secret("password", "word");
    node.line("swarm leave --force").ok();

    let mut files = entries(&node.data_root().join("states"));
    files.retain(|it| it.is_file());
    node.line(&format!("swarm restore {}", files[0].display()))
        .ok();
    assert_eq!(node.line("secret ls --format {{.Name}}").ok(), "password\n");
}

#[test]
fn daily_copy_of_the_state_ends_with_its_unlock_key_and_its_role() {
    let managers = crate::harness::Managers::of(2);
    let node = &managers.nodes[1];
    let copies = || {
        let swarms = entries(&node.data_root().join("states"));
        let all = swarms.iter().flat_map(|it| entries(it));
        let states = all.filter(|it| it.extension().is_some_and(|it| it == "backup"));
        Vec::from_iter(states.flat_map(fs::read))
    };
    // A new key makes the copy of the day and the latest one at once.
    node.line("swarm update --autolock").ok();
    let first = until_value("a copy", copies, |all| all.len() == 2);
    node.line("swarm unlock-key -q --rotate").ok();
    until_value("a new copy", copies, |all| {
        all.len() == 2 && !all.iter().any(|it| first.contains(it))
    });
    managers.nodes[0]
        .line(&format!("node demote {}", managers.ids[1]))
        .ok();
    until_value("no copy", copies, Vec::is_empty);
}

#[test]
fn settings_of_a_volume_itself_are_refused() {
    let node = Node::start();
    let body = br#"{"Name": "rows", "Labels": {"wsw.volume.backup": "@daily"}}"#;
    let answer = node.api("POST", "/volumes/create", body);
    assert!(
        answer.status == 400 && answer.body.contains("wsw.volume.backup"),
        "{}",
        answer.body
    );
}

#[test]
fn prune_keeps_the_only_copy_of_the_image_of_a_stopped_service() {
    let (node, _) = node_with(Kind::Wasm);
    node.line("service create -d --name idle --replicas 0 --no-resolve-image files")
        .ok();
    node.line("system prune -af").ok();
    node.line("image inspect files").ok();
    node.line("service rm idle").ok();
    until_value(
        "its removal",
        || node.line("image prune -af").ok(),
        |it| it.contains("files"),
    );
}

#[test]
fn snapshot_from_a_clock_that_was_ahead_is_not_the_last_one() {
    require!(Program("restic"));
    let (node, workload) = node_with(Kind::Wasm);
    let (repositories, then) = (
        node.directory().join("backups"),
        node.directory().join("then"),
    );
    fs::create_dir(&repositories).unwrap();
    fs::create_dir_all(then.join("_data")).unwrap();
    node.create_secret("keys", "word");
    let to = format!("-lwsw.volume.backup.to={}", repositories.display());
    workload.create(
        &node,
        "db",
        "source=data",
        &[
            &to,
            "-lwsw.volume.backup.secret=keys",
            "-lwsw.volume.backup.keep=1",
        ],
    );
    node.wait_starts("data", 1);
    node.line("volume backup -q data").ok();

    let mut restic = Command::new("restic");
    restic
        .args([
            "--no-cache",
            "backup",
            "--time",
            "2099-01-01 00:00:00",
            "_data",
        ])
        .current_dir(&then);
    run(restic
        .env("RESTIC_PASSWORD", "word")
        .env("RESTIC_REPOSITORY", repositories.join("data")))
    .ok();
    let made = node.line("volume backup -q data").ok();
    let listed = node.line("volume snapshots -q data").ok();
    assert!(
        listed.lines().count() == 2 && listed.ends_with(&made),
        "{listed}"
    );
}

fn write_seed(project: &Project) -> PathBuf {
    let file = project.write("app.db", "seed");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o666)).unwrap();
    file
}

fn writes_of_an_adopted_task_are_missed_in_a_new_clone(kind: Kind) {
    let (mut node, _) = node_with(kind);
    let project = Project::with_path(kind, "./app.db:/data/app.db", "/data/app.db");
    let file = write_seed(&project);
    project.deploy(&node).ok();
    node.kill();
    node.restart();
    node.wait_running("app_db", 1);
    fs::write(file, "rows ".repeat(100)).unwrap();
    node.line("service stop app_db").ok();
    let record = || fs::read_to_string(node.data_root().join("paths.json")).unwrap();
    until_value("the last count", record, |it| it.contains(r#""bytes":500"#));

    let aside = tempfile::tempdir().unwrap();
    let old = aside.path().join("old");
    fs::rename(project.path(), &old).unwrap();
    project.write("compose.yaml", fs::read(old.join("compose.yaml")).unwrap());
    write_seed(&project);
    let refusal = project.deploy(&node).failed();
    assert!(refusal.contains("a new clone"), "{refusal}");
}

fn stopped_service_does_not_start_on_a_larger_seed(kind: Kind) {
    let (node, _) = node_with(kind);
    let project = Project::with_path(kind, "./app.db:/data/app.db", "/data/app.db");
    let file = write_seed(&project);
    fs::write(&file, b"\0seed").unwrap();
    project.deploy(&node).ok();
    let content = || fs::read(&file).unwrap();
    until_value("the start", content, |it| it == b"\0seedx");
    node.line("service stop app_db").ok();
    let record = || fs::read_to_string(node.data_root().join("paths.json")).unwrap();
    until_value("the last look", record, |it| {
        it.contains(r#""is_open":false"#)
    });

    fs::write(&file, b"\0a larger seed").unwrap();
    let refusal = project.deploy(&node).failed();
    assert!(refusal.contains("has overwritten it"), "{refusal}");
    fs::write(&file, b"\0seedx").unwrap();
    node.line("service start app_db").ok();
    until_value("the next start", content, |it| it == b"\0seedxx");
}

fn removed_stack_does_not_begin_anew_in_another_directory(kind: Kind) {
    let (node, _) = node_with(kind);
    let [first, second] = [(); 2].map(|()| {
        let project = Project::with_path(kind, "./app.db:/data/app.db", "/data/app.db");
        (write_seed(&project), project)
    });
    first.1.deploy(&node).ok();
    let content = |file: &Path| fs::read_to_string(file).unwrap();
    until_value("the start", || content(&first.0), |it| it == "seedx");
    node.line("stack rm --detach=false app").ok();
    let record = || content(&node.data_root().join("paths.json"));
    until_value("the last look", record, |it| {
        it.contains(r#""is_open":false"#)
    });

    let refusal = second.1.deploy(&node).failed();
    assert!(refusal.contains("app.db stays unused"), "{refusal}");
    fs::copy(&first.0, &second.0).unwrap();
    second.1.deploy(&node).ok();
    until_value("the next start", || content(&second.0), |it| it == "seedxx");
}

fn prepared_task_does_not_start_in_a_new_clone(kind: Kind) {
    replace_project_under_prepared_task(kind, false);
}

#[test]
fn prepared_guest_that_a_new_daemon_finds_does_not_start_in_a_new_clone() {
    replace_project_under_prepared_task(Kind::Wasm, true);
}

fn replace_project_under_prepared_task(kind: Kind, restarts_daemon: bool) {
    let (mut node, _) = node_with(kind);
    let project = Project::with_path(kind, "./app.db:/data/app.db", "/data/app.db");
    let file = write_seed(&project);
    project.deploy(&node).ok();
    let content = || fs::read_to_string(&file).unwrap();
    until_value("the start", content, |it| it == "seedx");

    // The successor is prepared at once, and starts after the delay.
    node.line("service update --restart-delay 15s app_db").ok();
    node.line("kill app_db.1").ok();
    node.wait_task("app_db", "ready");
    if restarts_daemon {
        node.kill();
        node.restart();
    }
    let aside = tempfile::tempdir().unwrap();
    fs::rename(project.path(), aside.path().join("old")).unwrap();
    write_seed(&project);
    node.wait_reason("app_db", "a new clone");
    assert_eq!(content(), "seed");

    fs::copy(aside.path().join("old/app.db"), &file).unwrap();
    let copied = fs::metadata(aside.path().join("old/app.db")).unwrap().len();
    let size = || fs::metadata(&file).unwrap().len();
    until_value("a write to the new file", size, |it| *it > copied);
}
