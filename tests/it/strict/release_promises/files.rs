//! Files of writable paths follow the project, with a daemon on another machine. Requires root.

use crate::harness::gateway::Kind;
use crate::harness::git::git;
use crate::harness::project::{PATIENT, Project};
use crate::harness::{Cluster, Node, for_each_kind, run};
use std::fs;
use std::path::PathBuf;

for_each_kind!(
    edits_arrive_go_back_and_stop_at_a_conflict,
    file_that_git_ignores_later_stays,
    rollback_restarts_a_service_that_shares_the_files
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
        crate::harness::until_value(word, log, |it| it.contains(word));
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
}
