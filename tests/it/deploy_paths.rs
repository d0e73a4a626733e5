//! Writable paths of a project with a daemon on another machine: they become volumes. Requires root.

use crate::harness::gateway::Kind;
use crate::harness::project::Project;
use crate::harness::{
    Cluster, Node, Root, Run, for_each_kind, require, run, run_for, sized, until_value,
};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

for_each_kind!(
    first_deployment_fills_and_later_ones_leave_alone;
    long:
    path_keeps_its_volume_when_others_come_and_go
);

/// Keys of a service that appends a word to files, once.
fn appending(kind: Kind, word: &str, files: &[&str]) -> String {
    let program = match kind {
        Kind::Container => {
            let script = format!(
                "for f in {}; do printf {word} >>$$f; done; sleep 999",
                files.join(" ")
            );
            format!("image: eon01/infinite, stop_signal: SIGKILL, command: [sh, -c, '{script}']")
        }
        Kind::Wasm => {
            let steps: Vec<_> = files
                .iter()
                .map(|it| format!("append:{it}:{word}"))
                .collect();
            format!("image: files, command: '{} wait'", steps.join(" "))
        }
    };
    format!("{program}, deploy: *fast")
}

fn swarm(kind: Kind) -> Cluster {
    let cluster = Cluster::of(1);
    kind.load(&cluster);
    cluster
}

fn deploy(project: &Project, node: &Node) -> Run {
    run(&mut project.over_ssh(node, "--yes"))
}

/// Returns the name of the only claimed volume that begins so.
fn volume(node: &Node, start: &str) -> String {
    let all = node.line("volume ls --cluster -q").ok();
    let found: Vec<&str> = all.lines().filter(|it| it.starts_with(start)).collect();
    assert_eq!(found.len(), 1, "{start} in {all}");
    found[0].to_owned()
}

#[track_caller]
fn wait_content(file: &Path, expected: &str) {
    let read = || std::fs::read_to_string(file).unwrap_or_default();
    until_value(expected, read, |found| found == expected);
}

fn first_deployment_fills_and_later_ones_leave_alone(kind: Kind) {
    let cluster = swarm(kind);
    let (node, worker) = (&cluster.manager, &cluster.workers[0]);
    let file = |word: &str| {
        let keys = appending(kind, word, &["/data/log", "/notes.txt"]);
        format!(
            "services: {{web: {{{keys}, volumes: ['./data:/data', './notes.txt:/notes.txt']}}}}"
        )
    };
    let project = Project::new(&file("a"));
    project.write("data/log", "local,");
    project.write("notes.txt", "note,");
    let private = project.write("data/private", "");
    chown(&private, Some(33), Some(34)).unwrap();
    std::fs::set_permissions(&private, PermissionsExt::from_mode(0o640)).unwrap();
    let outside = project.write("outside/secret", "stays here");
    symlink(outside.parent().unwrap(), project.path().join("data/link")).unwrap();

    let planned = run(&mut project.over_ssh(node, "--dry-run")).ok();
    assert!(planned.contains("filled from ./data on "), "{planned}");
    assert_eq!(node.line("volume ls -q").ok(), "");
    deploy(&project, node).ok();
    let (data, notes) = (volume(node, "app_data-"), volume(node, "app_notes-txt-"));
    wait_content(&node.volume(&data).join("log"), "local,a");
    wait_content(&node.volume(&notes).join("notes.txt"), "note,a");
    let status = node.volume(&data).join("private").metadata().unwrap();
    assert_eq!(
        (status.uid(), status.gid(), status.mode() & 0o777),
        (33, 34, 0o640)
    );
    assert!(node.volume(&data).join("link").is_symlink());

    let same = deploy(&project, node);
    assert!(!same.err.contains("has changed"), "{same}");
    assert!(same.ok().ends_with("Nothing to change.\n"));

    // It moves like any volume, and remembers what it was filled from.
    node.line(&format!("volume move -q {data} {}", worker.id()))
        .ok();
    wait_content(&worker.volume(&data).join("log"), "local,aa");
    project.write("data/log", "edited");
    project.compose(&file("b"));
    let refusal = deploy(&project, node).failed();
    assert!(refusal.contains("both ./data and the tasks"), "{refusal}");
    assert!(!refusal.contains("./notes.txt and"), "{refusal}");
    run(&mut project.over_ssh(node, "--yes --force")).ok();
    wait_content(&worker.volume(&data).join("log"), "local,aab");

    // Neither a removed stack nor a client on the manager itself starts again from the local files.
    node.line("stack rm --detach=false app").ok();
    project.deploy(node).ok();
    wait_content(&worker.volume(&data).join("log"), "local,aabb");
    wait_content(&worker.volume(&notes).join("notes.txt"), "note,aabb");
    assert_eq!(
        std::fs::read_to_string(project.path().join("data/log")).unwrap(),
        "edited"
    );
}

/// Deploys although data moves to another target, or is left behind.
fn force(project: &Project, node: &Node) -> Run {
    run(&mut project.over_ssh(node, "--yes --force"))
}

fn path_keeps_its_volume_when_others_come_and_go(kind: Kind) {
    let cluster = swarm(kind);
    let node = &cluster.manager;
    let file = |word: &str, mount: &str, files: &[&str]| {
        let keys = appending(kind, word, files);
        format!("services: {{web: {{{keys}, volumes: ['{mount}']}}}}")
    };
    let project = Project::new(&file("a", "./all/rows:/rows", &["/rows/log"]));
    project.write("all/rows/log", "");
    project.write("all/files/log", "");
    deploy(&project, node).ok();
    let rows = node.volume(&volume(node, "app_rows-")).join("log");
    wait_content(&rows, "a");

    project.compose(&file(
        "b",
        "./all:/all",
        &["/all/rows/log", "/all/files/log"],
    ));
    force(&project, node).ok();
    let files = node.volume(&volume(node, "app_all-")).join("files/log");
    wait_content(&rows, "ab");
    wait_content(&files, "b");

    node.line("stack rm --detach=false app").ok();
    deploy(&project, node).ok();
    wait_content(&rows, "abb");
    wait_content(&files, "bb");

    project.compose(&file("c", "./all/files:/files", &["/files/log"]));
    force(&project, node).ok();
    wait_content(&files, "bbc");
}

fn count_files(directory: &Path) -> u64 {
    let entries = directory.read_dir().unwrap().map(|it| it.unwrap().path());
    entries
        .map(|it| if it.is_dir() { count_files(&it) } else { 1 })
        .sum()
}

mod long {
    use super::*;

    #[test]
    fn files_of_a_deployment_on_the_node_are_not_replaced_unasked() {
        require!(Root);
        let cluster = swarm(Kind::Wasm);
        let node = &cluster.manager;
        let keys = appending(Kind::Wasm, "a", &["/data/log"]);
        let text = format!("services: {{web: {{{keys}, volumes: ['./data:/data']}}}}");
        let (on_node, on_laptop) = (Project::new(&text), Project::new(&text));
        let log = on_node.write("data/log", "");
        on_node.deploy(node).ok();
        wait_content(&log, "a");

        let refused = deploy(&on_laptop, node).failed();
        let command = refused.split('`').nth(1).expect("the error has a command");
        node.line(&command.replace("wsw ", "").replace("NODE", "self"))
            .ok();
        force(&on_laptop, node).ok();
        wait_content(&node.volume(&volume(node, "app_data-")).join("log"), "aa");
    }

    #[test]
    fn volume_is_not_exchanged_for_the_local_files() {
        require!(Root);
        let cluster = swarm(Kind::Container);
        let node = &cluster.manager;
        let keys = "image: eon01/infinite, deploy: *fast";
        let project = Project::new(&format!(
            "services:
  writer: {{{keys}, profiles: [all], volumes: ['./inbox:/inbox', './state:/state']}}
  reader: {{{keys}, volumes: ['./inbox:/inbox:ro']}}"
        ));
        project.write("inbox/done", "");
        project.write("state", "");
        let deploy_all = || run(&mut project.over_ssh(node, "--yes --profile all")).ok();
        let inbox = || node.line("service exec app_reader busybox ls /inbox").ok();
        deploy_all();
        node.line("service exec app_writer busybox rm /inbox/done")
            .ok();
        assert!(
            deploy(&project, node)
                .ok()
                .ends_with("Nothing to change.\n")
        );
        node.line("stack rm --detach=false app").ok();
        let (state, other) = (volume(node, "app_state-"), project.write("state.bak", ""));
        let refused = node.line(&format!("volume import -f {state} {}", other.display()));
        assert!(refused.failed().contains("has to be named state"));
        deploy_all();
        assert_eq!(inbox(), "");
    }

    #[test]
    fn large_directory_arrives_whole_in_little_memory() {
        require!(Root);
        let (files, mebibytes) = (sized(2_000, 1_000_000), sized(8, 5_000));
        let cluster = swarm(Kind::Wasm);
        let node = &cluster.manager;
        let keys = appending(Kind::Wasm, "a", &["/data/log"]);
        let project = Project::new(&format!(
            "services: {{web: {{{keys}, volumes: ['./data:/data']}}}}"
        ));
        for number in 0..files {
            project.write(&format!("data/{}/{number}", number / 1_000), "");
        }
        let mut large = std::fs::File::create(project.path().join("data/large")).unwrap();
        for _ in 0..mebibytes {
            std::io::Write::write_all(&mut large, &vec![7; 1 << 20]).unwrap();
        }
        run_for(
            &mut project.over_ssh(node, "--yes"),
            Duration::from_secs(3_000),
        )
        .ok();
        let copy: PathBuf = node.volume(&volume(node, "app_data-"));
        wait_content(&copy.join("log"), "a");
        assert_eq!(count_files(&copy), files + 2);
        assert_eq!(
            copy.join("large").metadata().unwrap().len(),
            mebibytes << 20
        );
        let peak = crate::harness::peak_memory_kib(node.pid());
        assert!(peak < 400 << 10, "the daemon took {peak} KiB");
    }
}
