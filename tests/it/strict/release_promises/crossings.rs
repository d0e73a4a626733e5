//! Releases across a restore, a wrong clock and a full disk. Requires root.

use super::super::faults_nodes::{clocked, faketime, step};
use super::super::sources::{grant, project};
use super::images::{platform, write_context};
use crate::harness::gateway::{Kind, Site};
use crate::harness::git::{GitServer, Repository};
use crate::harness::project::{PATIENT, Project};
use crate::harness::repository::{PASSWORD, restore, set_repository};
use crate::harness::{
    Cluster, Follow, Node, Prerequisite, Prerequisite::Program, SmallDisk, for_each_kind, require,
    run, until_value,
};

for_each_kind!(
    restored_swarm_rolls_back_to_a_release_before_its_backup,
    source_of_a_copy_says_why_it_deploys_nothing,
    clock_that_was_wrong_changes_no_outcome,
    full_disk_stops_no_task_and_the_release_follows,
    rollback_warns_only_of_jobs_that_have_run,
    job_that_a_rollback_interrupts_keeps_its_log
);

/// Keys of a service that logs its file `/word`, and runs on.
fn reader(kind: Kind) -> &'static str {
    match kind {
        Kind::Container => {
            "image: eon01/infinite, stop_signal: SIGKILL, command: [sh, -c, 'cat /word; sleep 999']"
        }
        Kind::Wasm => "image: files, command: 'read:/word wait'",
    }
}

fn write(project: &Project, word: &str, keys: &str, settings: &str) {
    project.write("word", format!("{word}\n"));
    project.compose(&format!(
        "services: {{web: {{{keys}, volumes: ['./word:/word'], deploy: {settings}}}}}"
    ));
}

#[track_caller]
fn wait_word(node: &Node, word: &str) {
    let log = || {
        let task = node.running("app_web").into_keys().next();
        (task.map(|task| node.line(&format!("service logs --raw {task}")).out)).unwrap_or_default()
    };
    until_value(word, log, |it| it.contains(word));
}

fn restored_swarm_rolls_back_to_a_release_before_its_backup(kind: Kind) {
    require!(Program("restic"));
    let (cluster, place) = (Cluster::of(0), tempfile::tempdir().unwrap());
    kind.load(&cluster);
    let (old, project) = (&cluster.manager, Project::new(""));
    set_repository(old, place.path());
    for word in ["first", "second"] {
        write(&project, word, reader(kind), "*fast");
        run(&mut project.over_ssh(old, "--yes")).ok();
    }
    old.line("swarm backup").ok();
    old.line("swarm leave --force").ok();

    let new = Cluster::apart();
    run(&mut restore(&new, place.path(), PASSWORD, &[])).ok();
    wait_word(&new, "second");
    assert_eq!(new.releases(), "1 complete, 2 complete");
    new.line("stack rollback app").ok();
    wait_word(&new, "first");
}

fn source_of_a_copy_says_why_it_deploys_nothing(kind: Kind) {
    require!(Program("git"));
    let (site, repository) = (Site::of(1, kind), Repository::new());
    let server = GitServer::start(repository.directory());
    let compose = project(kind, &repository);
    repository.commit(&[("deploy/compose.yaml", &compose), ("page", "one")]);
    grant(&site);
    let url = server.url("#main:deploy");
    site.line(&format!("source add --interval 1h app {url}"))
        .ok();

    site.line("swarm update --copy-allow none").ok();
    repository.commit(&[("page", "two")]);
    let said = site.line("source sync app").ok();
    assert!(said.contains("--copy-allow sources"), "{said}");
    assert_eq!(site.releases(), "1 complete");
    site.line("swarm update --copy-allow sources").ok();
    site.wait_release("2 complete");
}

fn clock_that_was_wrong_changes_no_outcome(kind: Kind) {
    require!(Prerequisite::Path(faketime(), "run scripts/setup"));
    let project = Project::new("");
    let clock = project.path().join("clock");
    step(&clock, 0);
    let cluster = Cluster {
        manager: clocked(&clock),
        workers: Vec::new(),
    };
    let node = &cluster.manager;
    node.line("swarm init").ok();
    kind.load(&cluster);
    let deploy = |hours, word, keys, settings| {
        step(&clock, hours);
        write(&project, word, keys, settings);
        run(&mut project.over_ssh(node, "--yes"))
    };

    deploy(0, "first", reader(kind), "*fast").ok();
    deploy(3, "second", reader(kind), "*fast").ok();
    deploy(0, "failing", kind.failing(), PATIENT).failed();
    wait_word(node, "second");
    deploy(0, "third", reader(kind), "*fast").ok();
    wait_word(node, "third");
    node.line("stack rollback app").ok();
    wait_word(node, "second");
}

fn full_disk_stops_no_task_and_the_release_follows(kind: Kind) {
    let (disk, project) = (SmallDisk::of(256), Project::new(""));
    let mut cluster = Cluster::of(0);
    cluster.workers.push(Cluster::apart_of(disk.setup()));
    cluster.join(&cluster.workers[0]);
    cluster.wait_states(&["ready"], 2);
    kind.load(&cluster);
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    project.compose(&format!(
        "services:
  db: {{build: ., platform: '{}', volumes: ['rows:/data'], deploy: {{<<: *fast, placement: {{constraints: [node.role==worker]}}}}}}
volumes: {{rows: {{}}}}",
        platform(kind)
    ));
    write_context(&project, kind, 1);
    project.deploy(manager).ok();
    let old = manager.running("app_db");

    // The keeper of the disk cannot free that much.
    write_context(&project, kind, 32 << 10);
    let filler = disk.fill();
    let client = Follow::start(&mut project.command(manager, "--yes"));
    let has_failed = || {
        worker.log().contains("cannot fetch an image yet")
            || manager.releases().ends_with("rolled back")
    };
    until_value("the failure of the fetch", has_failed, |it| *it);
    assert_eq!(manager.running("app_db"), old);

    std::fs::remove_file(filler).unwrap();
    drop(client);
    let has_ended = |all: &String| !all.ends_with("deploying");
    until_value("the end of the release", || manager.releases(), has_ended);
    project.deploy(manager).ok();
    assert_ne!(manager.wait_running("app_db", 1), old);
}

fn rollback_warns_only_of_jobs_that_have_run(kind: Kind) {
    let (cluster, project) = (Cluster::of(0), Project::new(""));
    kind.load(&cluster);
    let (node, keys) = (&cluster.manager, kind.ending());
    for version in 1..=2 {
        let job = format!("{keys}, environment: [V={version}], deploy: {{mode: replicated-job}}");
        project.compose(&format!(
            "services: {{migrate: {{{job}}}, yearly: {{{job}, labels: {{wsw.cron: '0 0 29 2 *'}}}}}}"
        ));
        project.deploy(node).ok();
    }

    let states = |number: usize| {
        let services = node.json("/wsw/stacks/app/releases")[number - 1]["Services"].clone();
        [0, 1].map(|at| services[at]["State"].clone())
    };
    assert_eq!(states(2), ["done", "scheduled"]);
    let warnings = node.line("stack rollback app").err;
    assert_eq!(states(3), ["restored", "scheduled"]);
    assert!(
        warnings.contains("The job migrate may have changed data"),
        "{warnings}"
    );
    assert!(!warnings.contains("yearly"), "{warnings}");
}

fn job_that_a_rollback_interrupts_keeps_its_log(kind: Kind) {
    let (cluster, project) = (Cluster::of(0), Project::new(""));
    kind.load(&cluster);
    let (node, job) = (&cluster.manager, "{mode: replicated-job}");
    write(&project, "first", kind.ending(), job);
    project.deploy(node).ok();

    write(&project, "migrating", reader(kind), job);
    let _client = Follow::start(&mut project.command(node, "--yes"));
    let log = || node.line("service logs --raw app_web").out;
    until_value("the job", log, |it| it.contains("migrating"));
    node.line("stack rollback app").ok();
    let states = || {
        node.line("service ps --format {{.CurrentState}} app_web")
            .ok()
    };
    until_value("the end of the job", states, |it| it.contains("Shutdown"));
    assert!(log().contains("migrating"), "{}", log());
}
