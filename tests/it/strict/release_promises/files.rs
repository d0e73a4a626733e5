//! Files of writable paths follow the project, with a daemon on another machine. Requires root.

use crate::harness::gateway::Kind;
use crate::harness::project::{PATIENT, Project};
use crate::harness::{Cluster, for_each_kind, run};
use std::fs;

for_each_kind!(edits_arrive_go_back_and_stop_at_a_conflict);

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

    let all = node.line("volume ls --cluster -q").ok();
    let conf = node.volume(all.lines().find(|it| it.starts_with("app_conf-")).unwrap());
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
