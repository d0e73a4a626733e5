//! `wsw deploy` keeps what Compose keeps, and no ordinary command gives a volume two writers.

use crate::harness::gateway::Kind;
use crate::harness::project::{PATIENT, Project};
use crate::harness::{
    Cluster, Follow, Node, Prerequisite::Program, Root, for_each_kind, require, run, stays,
    until_value,
};
use std::path::Path;
use std::time::Duration;

for_each_kind!(
    anonymous_volume_and_path_survive_updates;
    long:
    successors_never_write_beside_a_stopping_task,
    release_waits_for_a_kept_writer,
    existing_data_is_adopted_and_shared
);

fn swarm(kind: Kind, workers: usize) -> Cluster {
    let cluster = Cluster::of(workers);
    kind.load(&cluster);
    cluster
}

/// Image and arguments of a program that appends `word` to `/data/log` again and again. The container
/// ignores its stop signal.
fn writer(kind: Kind, word: &str) -> (&'static str, Vec<String>) {
    match kind {
        Kind::Container => {
            let script = format!("while :; do printf {word} >>/data/log; usleep 50000; done");
            ("eon01/infinite", vec!["sh".into(), "-c".into(), script])
        }
        Kind::Wasm => {
            let steps = [format!("append:/data/log:{word}"), "sleep:200".into()];
            let steps = steps.into_iter().cycle().take(400);
            ("files", steps.chain(["wait".into()]).collect())
        }
    }
}

/// Keys of a service with such a program.
fn writing(kind: Kind, word: &str) -> String {
    let (image, command) = writer(kind, word);
    format!("image: {image}, command: {command:?}, stop_grace_period: 1s, deploy: *fast")
}

/// Waits until the writers of a directory have taken these turns, one letter for each.
#[track_caller]
fn wait_turns(directory: &Path, expected: &str) {
    let turns = || {
        let mut log = std::fs::read(directory.join("log")).unwrap_or_default();
        log.retain(u8::is_ascii_alphabetic);
        log.dedup();
        String::from_utf8(log).unwrap()
    };
    let found = until_value(expected, turns, |turns| turns.len() >= expected.len());
    assert_eq!(found, expected);
}

fn has(node: &Node, volume: &str) -> bool {
    node.volume(volume).exists()
}

fn successors_never_write_beside_a_stopping_task(kind: Kind) {
    let cluster = swarm(kind, 0);
    let node = &cluster.manager;
    let file = |name: &str, keys: &str| {
        format!(
            "services: {{{name}: {{{keys}, volumes: ['rows:/data']}}}}\nvolumes: {{rows: {{}}}}"
        )
    };
    let project = Project::new(&file("db", &writing(kind, "a")));
    let first = project.deploy(node).ok();
    assert!(
        first.contains("! volume rows") && first.contains("STARTS EMPTY"),
        "{first}"
    );
    let rows = node.volume("app_rows");
    wait_turns(&rows, "a");

    project.compose(&file("postgres", &writing(kind, "b")));
    let renamed = project.deploy(node).ok();
    assert!(
        renamed.contains("starts after app_db has stopped") && renamed.contains("kept on"),
        "{renamed}"
    );
    wait_turns(&rows, "ab");

    // The rollback of a failed rename brings the removed service back.
    project.compose(&file(
        "third",
        &format!("{}, deploy: {PATIENT}", kind.failing()),
    ));
    assert!(project.deploy(node).failed().contains("was rolled back"));
    node.wait_running("app_postgres", 1);

    node.line("service rm app_postgres").ok();
    let (image, command) = writer(kind, "c");
    let command: Vec<&str> = command.iter().map(String::as_str).collect();
    let create = "service create -d --name other --stop-grace-period 1s --mount source=app_rows,target=/data";
    node.line_with(create, &[&[image], &command]).ok();
    wait_turns(&rows, "abc");
}

fn release_waits_for_a_kept_writer(kind: Kind) {
    let mut cluster = swarm(kind, 1);
    cluster.set_availability(&cluster.manager, "drain");
    cluster.manager.line("swarm update --offline keep").ok();
    let file = |others: &str, name: &str| {
        let keys = writing(kind, name);
        format!(
            "services: {{{others}{name}: {{{keys}, volumes: ['rows:/data']}}}}\nvolumes: {{rows: {{}}}}"
        )
    };
    let project = Project::new(&file("", "a"));
    project.deploy(&cluster.manager).ok();
    let rows = cluster.workers[0].volume("app_rows");
    wait_turns(&rows, "a");

    // The task outlives its daemon.
    let id = cluster.workers[0].id();
    cluster.set_heartbeat("1s");
    cluster.workers[0].terminate();
    cluster.wait_state(&id, "down");
    cluster.set_heartbeat("10s");

    let manager = &cluster.manager;
    let giver = format!("a: {{{}, tmpfs: /data}}, ", writing(kind, "a"));
    project.compose(&file(&giver, "b"));
    let _client = Follow::start(&mut project.command(manager, "--yes"));
    let spec = || manager.line("service inspect app_a").ok();
    until_value("the giver's update", spec, |spec| spec.contains("tmpfs"));
    stays("the taker's absence", Duration::from_secs(2), || {
        let names = manager.line("service ls --format {{.Name}}").ok();
        (names == "app_a\n").then_some(()).ok_or(names)
    });

    cluster.workers[0].restart();
    manager.wait_release("2 complete");
    wait_turns(&rows, "ab");
}

fn existing_data_is_adopted_and_shared(kind: Kind) {
    let cluster = swarm(kind, 2);
    let (manager, [one, two]) = (&cluster.manager, &cluster.workers[..]) else {
        panic!("there are two workers")
    };
    let file = |volume: &str| {
        format!(
            "services: {{web: {{{}, scale: 2, volumes: ['files:/data']}}}}\nvolumes: {{files: {volume}}}",
            writing(kind, "b")
        )
    };
    let project = Project::new(&file("{external: true, name: missing}"));
    let refused = project.deploy(manager).failed();
    assert!(
        refused.contains("external volume missing not found"),
        "{refused}"
    );

    project.compose(&file("{}"));
    for worker in [one, two] {
        worker.line("volume create app_files").ok();
        std::fs::write(worker.volume("app_files").join("log"), "a").unwrap();
    }
    let refused = project.deploy(manager).failed();
    assert!(
        refused.contains("wsw volume claim app_files NODE"),
        "{refused}"
    );
    assert_eq!(manager.line("service ls -q").ok(), "");

    one.line("volume rm app_files").ok();
    let planned = run(&mut project.command(manager, "--dry-run")).ok();
    assert!(
        planned.contains("kept on") && planned.contains("kB"),
        "{planned}"
    );
    assert_eq!(manager.line("volume ls --cluster -q").ok(), "");
    project.deploy(manager).ok();
    wait_turns(&two.volume("app_files"), "ab");
    assert_eq!(two.local().len(), 2);
    assert!(!has(manager, "app_files") && !has(one, "app_files"));
}

fn anonymous_volume_and_path_survive_updates(kind: Kind) {
    let cluster = swarm(kind, 1);
    let node = &cluster.manager;
    let path = tempfile::tempdir().unwrap();
    let file = |word: &str| {
        let (keys, path) = (writing(kind, word), path.path().display());
        let declared = match kind {
            Kind::Container => {
                let build = r#"build: {dockerfile_inline: "FROM eon01/infinite\nVOLUME /data"}"#;
                format!(
                    "  declared: {{{}}}\n",
                    keys.replace("image: eon01/infinite", build)
                )
            }
            Kind::Wasm => String::new(),
        };
        format!(
            "services:\n{declared}  listed: {{{keys}, volumes: [/data]}}\n  bound: {{{keys}, volumes: ['{path}:/data']}}"
        )
    };
    let project = Project::new(&file("a"));
    project.deploy(node).ok();
    let home = || cluster.placed("app_bound").into_keys().collect::<Vec<_>>();
    let first = home();
    assert!(project.deploy(node).ok().ends_with("Nothing to change.\n"));
    let volumes = node.line("volume ls --cluster -q").ok();
    assert_eq!(
        volumes.lines().count(),
        if kind == Kind::Container { 2 } else { 1 }
    );
    let directory = |name: &str| {
        cluster
            .nodes()
            .find(|it| has(it, name))
            .unwrap()
            .volume(name)
    };
    let mut directories: Vec<_> = volumes.lines().map(directory).collect();
    directories.push(path.path().to_owned());
    directories.iter().for_each(|it| wait_turns(it, "a"));

    project.compose(&file("b"));
    let updated = project.deploy(node).ok();
    assert!(
        updated.contains("restarts with a pause") && !updated.contains("EMPTY"),
        "{updated}"
    );
    directories.iter().for_each(|it| wait_turns(it, "ab"));
    assert_eq!(home(), first);
    // Not even a drain takes the service away from its path.
    cluster.set_availability(node, "drain");
    node.wait_reason("app_bound", "no suitable node");
}

#[test]
fn backups_get_their_secret_or_are_refused() {
    require!(Root, Program("restic"));
    let cluster = swarm(Kind::Wasm, 0);
    let (node, repository) = (&cluster.manager, tempfile::tempdir().unwrap());
    let file = |secret: &str| {
        format!(
            "services: {{db: {{{}, scale: 2, volumes: ['rows:/data']}}}}
secrets: {{keys: {{file: keys.txt}}}}
volumes: {{rows: {{labels: {{wsw.volume.backup: '0 3 * * *', wsw.volume.backup.to: {}, wsw.volume.backup.secret: {secret}, wsw.volume.backup.pause: 30s}}}}}}",
            writing(Kind::Wasm, "a"),
            repository.path().display()
        )
    };
    let project = Project::new(&file("key"));
    project.write("keys.txt", "password");
    let refused = project.deploy(node).failed();
    assert!(refused.contains("secret key not found"), "{refused}");
    project.compose(&file("keys"));
    project.deploy(node).ok();
    let refused = node.line("secret rm app_keys").failed();
    assert!(refused.contains("backups of service app_db"), "{refused}");
    node.line("volume backup app_rows").ok();
    node.line("stack rm app").ok();
}

#[test]
fn removed_service_leaves_its_earlier_anonymous_volume() {
    let cluster = swarm(Kind::Wasm, 0);
    let node = &cluster.manager;
    let create = "service create -q --name app_db -l com.docker.stack.namespace=app --mount target=/data files append:/data/log:a wait";
    node.line(create).ok();
    let volume = node.line("volume ls -q").ok().trim().to_owned();
    wait_turns(&node.volume(&volume), "a");
    let project = Project::new(&format!(
        "services: {{pg: {{{}}}}}",
        writing(Kind::Wasm, "b")
    ));
    let renamed = project.force(node).ok();
    assert!(renamed.contains(&format!("- volume {volume}")), "{renamed}");
    let users = || node.line(&format!("ps -aq -f volume={volume}")).ok();
    until_value("the removal of the old task", users, String::is_empty);
    node.line("volume prune -af").ok();
    wait_turns(&node.volume(&volume), "a");
}

mod long {
    use super::*;

    #[test]
    fn anonymous_volume_of_compose_needs_a_decision() {
        require!(Root);
        let cluster = swarm(Kind::Container, 1);
        let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
        let labels = "-l com.docker.compose.project=app -l com.docker.compose.service=db";
        let create =
            format!("run --name app-db-1 --network none {labels} -v /data eon01/infinite sh -c");
        worker.line_with(&create, &[&["printf a >/data/log"]]).ok();
        let volume = worker.line("volume ls -q").ok().trim().to_owned();
        let keys = writing(Kind::Container, "b");
        let project = Project::new(&format!("services: {{db: {{{keys}, volumes: [/data]}}}}"));
        let refused = project.deploy(manager).failed();
        assert!(
            refused.contains(&volume) && refused.contains("docker compose rm"),
            "{refused}"
        );
        project.compose(&format!(
        "services: {{db: {{{keys}, volumes: ['rows:/data']}}}}\nvolumes: {{rows: {{external: true, name: '{volume}'}}}}"
    ));
        project.deploy(manager).ok();
        wait_turns(&worker.volume(&volume), "ab");
    }
}
