//! Files of writable paths follow the project, with a daemon on another machine. Requires root.

use crate::harness::gateway::{Kind, store};
use crate::harness::git::git;
use crate::harness::project::{PATIENT, Project};
use crate::harness::{
    Cluster, Node, Prerequisite::Program, for_each_kind, require, run, until_value,
};
use std::fs;
use std::path::PathBuf;

for_each_kind!(
    edits_arrive_go_back_and_stop_at_a_conflict,
    file_that_git_ignores_later_stays,
    rollback_brings_the_files_back_from_another_service,
    rollback_restarts_a_service_that_shares_the_files,
    moved_and_restored_volumes_go_on_following
);

fn conf_volume(node: &Node) -> PathBuf {
    let all = node.line("volume ls --cluster -q").ok();
    node.volume(all.lines().find(|it| it.starts_with("app_conf-")).unwrap())
}

fn edits_arrive_go_back_and_stop_at_a_conflict(kind: Kind) {
    let cluster = Cluster::of(0);
    kind.load(&cluster);
    let (node, project) = (&cluster.manager, Project::new(""));
    // Each start adds what the task finds in its single file to its log.
    let works = match kind {
        Kind::Container => {
            "image: eon01/infinite, stop_signal: SIGKILL, command: [sh, -c, 'cat /app.conf; sleep 999']"
        }
        Kind::Wasm => "image: files, command: 'read:/app.conf wait'",
    };
    let deploy = |keys: &str, settings: &str, flags: &str| {
        project.compose(&format!(
            "services: {{web: {{{keys}, volumes: ['./app.conf:/app.conf', './conf:/conf'], deploy: {settings}}}}}"
        ));
        run(&mut project.over_ssh(node, flags))
    };
    let edit = |word: &str| ["app.conf", "conf/a"].map(|it| project.write(it, format!("{word}\n")));
    edit("first");
    let obsolete = project.write("conf/old/b", "b");
    deploy(works, "*fast", "--yes").ok();

    let conf = conf_volume(node);
    let read = |name: &str| fs::read_to_string(conf.join(name)).unwrap_or_default();
    let has = |word: &str| {
        let task = node.running("app_web").into_keys().next().unwrap();
        let log = || node.line(&format!("service logs --raw {task}")).ok();
        until_value(word, log, |it| it.contains(word));
        assert_eq!(read("a").trim(), word);
    };
    fs::write(conf.join("rows"), "of a task").unwrap();
    edit("second");
    fs::remove_file(obsolete).unwrap();
    deploy(works, "*fast", "--yes").ok();
    has("second");
    assert_eq!([read("old/b"), read("rows")], ["", "of a task"]);

    edit("failing");
    deploy(kind.failing(), PATIENT, "--yes").failed();
    has("second");
    let said = node.line("stack rollback app").ok();
    assert!(said.starts_with("Going back to release 1 ("), "{said}");
    has("first");
    assert_eq!([read("old/b"), read("rows")], ["b", "of a task"]);

    fs::write(conf.join("a"), "of a task").unwrap();
    let (tasks, refusal) = (
        node.running("app_web"),
        deploy(works, "*fast", "--yes").failed(),
    );
    assert!(refusal.contains("have changed a\n"), "{refusal}");
    assert_eq!(node.running("app_web"), tasks);
    deploy(works, "*fast", "--yes --force").ok();
    assert_eq!(read("a"), "of a task");
    assert!(
        deploy(works, "*fast", "--yes")
            .ok()
            .ends_with("Nothing to change.\n")
    );
}

fn file_that_git_ignores_later_stays(kind: Kind) {
    let cluster = Cluster::of(0);
    kind.load(&cluster);
    let (node, project) = (
        &cluster.manager,
        Project::with_path(kind, "./conf:/conf", "/conf/starts"),
    );
    let deploy = |flags| run(&mut project.over_ssh(node, flags));
    let _ = ["conf/a", "conf/b", "conf/rows"].map(|it| project.write(it, "seed"));
    git(project.path(), &["init", "-q"]);
    deploy("--yes").ok();

    project.write(".gitignore", "rows");
    let refusal = deploy("--yes").failed();
    assert!(refusal.contains("Git ignores now"), "{refusal}");
    deploy("--yes --force").ok();
    project.write("conf/a", "edited");
    deploy("--yes").ok();
    let read = |name| fs::read_to_string(conf_volume(node).join(name)).unwrap();
    assert_eq!([read("a"), read("rows")], ["edited", "seed"]);
}

fn rollback_brings_the_files_back_from_another_service(kind: Kind) {
    let cluster = Cluster::of(0);
    kind.load(&cluster);
    let (node, project) = (&cluster.manager, Project::new(""));
    let works = match kind {
        Kind::Container => "image: eon01/infinite, stop_signal: SIGKILL, deploy: *fast",
        Kind::Wasm => "image: files, command: wait, deploy: *fast",
    };
    let deploy = |word: &str, writer: &str, other: &str| {
        project.write("conf/a", word);
        project.compose(&format!(
            "services: {{{writer}: {{{works}, volumes: ['./conf:/conf']}}, {other}: {{{works}}}}}"
        ));
        run(&mut project.over_ssh(node, "--yes --force")).ok();
    };
    let read = || fs::read_to_string(conf_volume(node).join("a")).unwrap();
    deploy("first", "web", "other");

    for (writer, other) in [("renamed", "other"), ("other", "web")] {
        deploy("second", writer, other);
        assert_eq!(read(), "second");
        node.line("stack rollback --force app 1").ok();
        assert_eq!(read(), "first", "{writer}");
    }
}

fn rollback_restarts_a_service_that_shares_the_files(kind: Kind) {
    let cluster = Cluster::of(0);
    kind.load(&cluster);
    let (node, project) = (&cluster.manager, Project::new(""));
    let works = match kind {
        Kind::Container => "image: eon01/infinite, stop_signal: SIGKILL",
        Kind::Wasm => "image: files, command: wait",
    };
    let deploy = |word: &str, keys: &str, settings: &str| {
        project.write("conf/a", word);
        let shared = "volumes: ['./conf:/conf']";
        project.compose(&format!(
            "services:
  first: {{{keys}, {shared}, deploy: {settings}}}
  second: {{{works}, {shared}, depends_on: [first], deploy: *fast}}"
        ));
        run(&mut project.over_ssh(node, "--yes"))
    };
    deploy("good", works, "*fast").ok();
    let before = node.running("app_second");

    // It has seen the files of the failed version, although its turn has never come.
    deploy("bad", kind.failing(), PATIENT).failed();
    assert_eq!(node.releases(), "1 complete, 2 rolled back");
    assert_ne!(node.wait_running("app_second", 1), before);
    let found = fs::read_to_string(conf_volume(node).join("a"));
    assert_eq!(found.unwrap(), "good");

    // A release of one service has the same files for both.
    deploy("bad", works, "*fast").ok();
    project.write("conf/a", "partial");
    run(&mut project.over_ssh(node, "--yes first")).ok();
    deploy("last", works, "*fast").ok();
    node.line("stack rollback app").ok();
    let found = fs::read_to_string(conf_volume(node).join("a"));
    assert_eq!(found.unwrap(), "partial");
}

fn moved_and_restored_volumes_go_on_following(kind: Kind) {
    require!(Program("restic"));
    let cluster = Cluster::of(1);
    kind.load(&cluster);
    let (node, worker) = (&cluster.manager, &cluster.workers[0]);
    let (project, backups) = (Project::new(""), tempfile::tempdir().unwrap());
    let works = match kind {
        Kind::Container => "image: eon01/infinite, stop_signal: SIGKILL",
        Kind::Wasm => "image: files, command: wait",
    };
    store(node, "secret", "key", "RESTIC_PASSWORD=word");
    project.compose(&format!(
        "services: {{web: {{{works}, volumes: ['./conf:/conf'], deploy: *fast,
  labels: {{wsw.volume.backup: '0 0 1 1 *', wsw.volume.backup.to: '{}', wsw.volume.backup.secret: key}}}}}}",
        backups.path().display()
    ));
    let deploy = |word: &str| {
        let _ = ["conf/a", "conf/b"].map(|it| project.write(it, word));
        run(&mut project.over_ssh(node, "--yes")).ok()
    };
    let pause = |how: &str| {
        node.line(&format!("node update --availability {how} {}", worker.id()))
            .ok()
    };
    pause("pause");
    deploy("first");
    pause("active");
    let volume = node.line("volume ls --cluster -q").ok().trim().to_owned();
    let read = |home: &Node| {
        ["a", "b"].map(|it| fs::read_to_string(home.volume(&volume).join(it)).unwrap_or_default())
    };
    node.line(&format!("volume backup {volume}")).ok();
    deploy("second");

    node.line(&format!("volume restore --force {volume}")).ok();
    node.wait_running("app_web", 1);
    until_value(
        "the project's files",
        || read(node),
        |it| it == &["second", "second"],
    );
    assert!(deploy("second").ends_with("Nothing to change.\n"));

    fs::write(node.volume(&volume).join("a"), "of a task").unwrap();
    node.line(&format!("volume move {volume} {}", worker.id()))
        .ok();
    node.wait_running("app_web", 1);
    let rollback = node.line("stack rollback app");
    assert!(
        rollback.err.contains("have not gone back: a\n"),
        "{}",
        rollback.err
    );
    rollback.ok();
    assert_eq!(read(worker), ["of a task", "first"]);
}
