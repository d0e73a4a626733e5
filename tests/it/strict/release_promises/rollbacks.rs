//! What a rollback goes back to, and what it leaves as it is. Requires root.

use super::super::sources::{grant, project};
use crate::harness::gateway::{Kind, Site};
use crate::harness::git::{GitServer, Repository};
use crate::harness::project::{PATIENT, Project};
use crate::harness::{
    Cluster, Node, Prerequisite::Program, Run, for_each_kind, require, run, until_value,
};
use serde_json::json;

for_each_kind!(
    rollback_passes_a_release_that_has_changed_nothing,
    half_updated_service_is_not_as_the_project_says,
    renewed_login_arrives_and_outlasts_a_rollback,
    service_that_comes_back_gets_the_renewed_login,
    variable_does_not_bring_a_commit_back_that_was_rolled_back,
    hanging_hook_ends_with_the_timeout,
    scheduled_job_may_be_run_during_a_release
);

/// `u:old` and `u:new`.
const OLD_LOGIN: &str = "dTpvbGQ=";
const NEW_LOGIN: &str = "dTpuZXc=";

fn waiting(kind: Kind) -> &'static str {
    match kind {
        Kind::Container => "image: infinite, stop_signal: SIGKILL",
        Kind::Wasm => "image: files, command: wait",
    }
}

fn swarm(kind: Kind) -> (Cluster, Project) {
    let cluster = Cluster::of(0);
    kind.load(&cluster);
    // No registry is asked about a login for an image with such a name.
    if kind == Kind::Container {
        cluster.manager.line("tag eon01/infinite infinite").ok();
    }
    (cluster, Project::new(""))
}

fn write(project: &Project, keys: &str, version: u32, settings: &str) {
    project.compose(&format!(
        "services: {{web: {{{keys}, environment: [V={version}], deploy: {settings}}}}}"
    ));
}

fn rollback_passes_a_release_that_has_changed_nothing(kind: Kind) {
    let (cluster, project) = swarm(kind);
    let node = &cluster.manager;
    for version in [1, 2] {
        write(&project, waiting(kind), version, "*fast");
        project.deploy(node).ok();
    }
    write(&project, kind.failing(), 3, PATIENT);
    project.deploy(node).failed();
    write(&project, waiting(kind), 2, "*fast");
    project.deploy(node).ok();
    assert!(node.releases().ends_with("3 rolled back, 4 complete"));

    let said = node.line("stack rollback app").ok();
    assert!(said.starts_with("Going back to release 1 "), "{said}");
}

fn half_updated_service_is_not_as_the_project_says(kind: Kind) {
    let (cluster, project) = swarm(kind);
    let node = &cluster.manager;
    let (image, good, bad) = match kind {
        Kind::Container => ("eon01/infinite", "sleep 999", "false"),
        Kind::Wasm => ("files", "wait", "hold:/missing:1"),
    };
    let write = |command: &str| {
        let keys = format!("image: {image}, command: '{command}', stop_grace_period: 1s, scale: 3");
        let settings = "{update_config: {monitor: 3s, parallelism: 1, failure_action: pause}}";
        write(&project, &keys, 1, settings);
    };
    write(good);
    project.deploy(node).ok();
    node.line(&format!("service update -d --args {bad} app_web"))
        .ok();
    let state = || node.json("/services/app_web")["UpdateStatus"]["State"].clone();
    until_value("the pause", state, |it| it == "paused");

    write(bad);
    let plan = run(&mut project.command(node, "--dry-run")).ok();
    assert!(plan.contains("forced restart"), "{plan}");
    project.deploy(node).failed();
}

/// An empty login stands for a client that has none.
fn deploy_with(project: &Project, node: &Node, login: &str) -> Run {
    let config = json!({"auths": {"https://index.docker.io/v1/": {"auth": login}}});
    let mut command = project.command(node, "--yes --with-registry-auth");
    if !login.is_empty() {
        command.env("DOCKER_AUTH_CONFIG", config.to_string());
    }
    run(&mut command)
}

fn renewed_login_arrives_and_outlasts_a_rollback(kind: Kind) {
    let (cluster, project) = swarm(kind);
    let node = &cluster.manager;
    let deploy = |login: &str| deploy_with(&project, node, login).ok();
    let (old, new) = (OLD_LOGIN, NEW_LOGIN);
    for version in [1, 2] {
        write(&project, waiting(kind), version, "*fast");
        deploy(old);
    }

    let task = node.running("app_web");
    assert!(deploy(new).contains("login of web"));
    assert_eq!(node.running("app_web"), task);
    // Tokens of CI jobs differ each time.
    for login in [old, new].repeat(5) {
        deploy(login);
    }
    let said = node.line("stack rollback app").ok();
    assert!(said.starts_with("Going back to release 1 "), "{said}");

    write(&project, waiting(kind), 1, "*fast");
    assert!(deploy(new).contains("Nothing to change"));
    deploy(old);
    write(&project, &kind.failing().replace("eon01/", ""), 3, PATIENT);
    deploy_with(&project, node, new).failed();
    write(&project, waiting(kind), 1, "*fast");
    assert!(!deploy(new).contains("login of web"));
    for login in ["", new] {
        let said = deploy(login);
        assert!(said.contains("Nothing to change"), "{said}");
    }
}

fn service_that_comes_back_gets_the_renewed_login(kind: Kind) {
    let (cluster, project) = swarm(kind);
    let (node, service) = (
        &cluster.manager,
        format!("{{{}, deploy: *fast}}", waiting(kind)),
    );
    let both = format!("services: {{web: {service}, old: {service}}}");
    project.compose(&both);
    deploy_with(&project, node, OLD_LOGIN).ok();
    project.compose(&format!("services: {{web: {service}}}"));
    deploy_with(&project, node, NEW_LOGIN).ok();

    node.line("stack rollback app").ok();
    project.compose(&both);
    let said = deploy_with(&project, node, NEW_LOGIN).ok();
    assert!(said.contains("Nothing to change"), "{said}");
}

fn variable_does_not_bring_a_commit_back_that_was_rolled_back(kind: Kind) {
    require!(Program("git"));
    let (site, repository) = (Site::of(1, kind), Repository::new());
    let server = GitServer::start(repository.directory());
    let compose = project(kind, &repository);
    repository.commit(&[("deploy/compose.yaml", &compose), ("page", "good")]);
    grant(&site);
    let url = server.url("#main:deploy");
    site.line(&format!("source add --interval 1h app {url}"))
        .ok();
    repository.commit(&[("page", "bad")]);
    site.line("source sync app").ok();
    site.line("stack rollback app").ok();

    for line in [
        "source env set app WORD=a",
        "source update --interval 2h app",
    ] {
        let refusal = site.line(line).failed();
        assert!(refusal.contains("was rolled back"), "{refusal}");
    }
    assert_eq!(site.releases(), "1 complete, 2 complete, 3 complete");

    repository.commit(&[("page", "mended")]);
    site.line("source sync app").ok();
    site.line("source env set app WORD=a").ok();
}

fn hanging_hook_ends_with_the_timeout(kind: Kind) {
    let (cluster, project) = swarm(kind);
    let hook = "post_start: [{command: sleep 999}]";
    write(&project, &format!("{}, {hook}", waiting(kind)), 1, "*fast");
    let failure = run(&mut project.command(&cluster.manager, "--yes --timeout 2s")).failed();
    let cause = match kind {
        Kind::Container => "no progress for 2 s",
        Kind::Wasm => "a WebAssembly program cannot have it",
    };
    assert!(failure.contains(cause), "{failure}");
}

fn scheduled_job_may_be_run_during_a_release(kind: Kind) {
    let (cluster, project) = swarm(kind);
    let node = &cluster.manager;
    project.compose(&format!(
        "services:
  web: {{{}, deploy: {{update_config: {{monitor: 5s}}}}}}
  yearly: {{{}, labels: {{wsw.cron: '0 0 29 2 *'}}, deploy: {{mode: replicated-job}}}}",
        waiting(kind),
        kind.ending()
    ));
    std::thread::scope(|scope| {
        let client = scope.spawn(|| project.deploy(node).ok());
        let run_it = || node.line("service update -d --force app_yearly").out;
        until_value("the job", run_it, |it| it.contains("app_yearly"));
        client.join().unwrap();
    });
    assert_eq!(node.releases(), "1 complete");
}
