//! Images are there before a task stops. Requires root.

use crate::harness::gateway::{Kind, Site};
use crate::harness::programs::programs;
use crate::harness::project::Project;
use crate::harness::{
    Cluster, Registry, Root, WSW, for_each_kind, guest, require, run, until_value,
};
use wsw_test_support::corrupt::Mutator;

for_each_kind!(
    task_runs_on_while_its_image_crosses_a_slow_link,
    missing_image_changes_nothing_and_prepare_deploys_nothing,
    prepare_fails_for_a_node_that_is_down_and_an_image_without_a_grant
);

#[test]
fn service_gets_the_image_that_another_one_builds() {
    require!(Root, programs());
    let (site, project) = (Site::of(1, Kind::Container), Project::new(""));
    project.write(
        "Dockerfile",
        "FROM eon01/infinite\nCOPY page /\nSTOPSIGNAL SIGKILL",
    );
    project.compose(
        "services:
  assets: {build: ., image: site, deploy: *fast}
  worker: {image: site, deploy: *fast}
  web: {image: eon01/infinite, stop_signal: SIGKILL, volumes: [{type: image, source: site, target: /www}], deploy: *fast}",
    );
    let read = |service: &str, file: &str| {
        let task = site.running(service).into_keys().next().unwrap();
        site.line(&format!("exec {service}.1.{task} cat {file}"))
            .ok()
    };

    project.write("page", "none");
    let warnings = run(&mut project.command(&site, "--dry-run")).err;
    assert!(!warnings.contains("to find site"), "{warnings}");

    for (page, arguments) in [
        ("one", ""),
        ("two", ""),
        ("granted", ""),
        ("partial", "web worker"),
    ] {
        if page == "granted" {
            site.line("stack grant app --host app.test").ok();
        }
        project.write("page", page);
        run(&mut project.command(&site, &format!("--yes {arguments}"))).ok();
        assert_eq!(
            [read("app_web", "/www/page"), read("app_worker", "/page")],
            [page; 2]
        );
    }
}

#[test]
fn mounted_image_of_a_private_registry_is_pinned() {
    require!(Root, programs(), Registry::PROGRAM, Registry::LOGIN);
    let (cluster, project) = (Cluster::of(0), Project::new(""));
    cluster.load_infinite();
    let (node, registry) = (&cluster.manager, Registry::with_login());
    let host = registry.host();
    let login = serde_json::json!({"auths": {&host: {"auth": "d2VuZHk6czNjcmV0LXBhc3M="}}});
    let wsw = |line: String| {
        let words = Vec::from_iter(line.split(' '));
        let mut command = node.client(std::path::Path::new(*WSW), &words);
        command.current_dir(project.path());
        run(command.env("DOCKER_AUTH_CONFIG", login.to_string())).ok()
    };
    project.write("Dockerfile", "FROM scratch\nCOPY page /");
    let push = |page: &str| {
        project.write("page", page);
        for verb in ["build . -qt", "push", "rmi"] {
            wsw(format!("{verb} {host}/assets:1"));
        }
    };
    project.compose(&format!(
        "services: {{web: {{image: eon01/infinite, stop_signal: SIGKILL, deploy: *fast,
  volumes: [{{type: image, source: '{host}/assets:1', target: /www}}]}}}}"
    ));
    let page_after = |line: &str| {
        wsw(line.to_owned());
        let task = node.running("app_web").into_keys().next().unwrap();
        wsw(format!("exec app_web.1.{task} cat /www/page"))
    };

    push("one");
    assert_eq!(page_after("deploy --yes --with-registry-auth"), "one");
    push("two");
    assert_eq!(page_after("deploy --yes --with-registry-auth"), "one");
    assert_eq!(
        page_after("deploy --yes --with-registry-auth --pull"),
        "two"
    );
    assert_eq!(page_after("stack rollback app"), "one");

    // `wendy:expired`, for a tag that the manager has built.
    project.write("page", "three");
    wsw(format!("build . -qt {host}/assets:1"));
    assert_eq!(page_after("deploy --yes"), "three");
    let expired = serde_json::json!({"auths": {&host: {"auth": "d2VuZHk6ZXhwaXJlZA=="}}});
    let mut deploy = project.command(node, "--yes --with-registry-auth");
    let said = run(deploy.env("DOCKER_AUTH_CONFIG", expired.to_string()));
    assert!(
        said.err.contains("keeps its registry login"),
        "{}",
        said.err
    );
    assert!(said.ok().ends_with("Nothing to change.\n"));

    wsw(format!("tag {host}/assets:1 kept"));
    wsw(format!("rmi {host}/assets:1"));
    drop(registry);
    let said = run(&mut project.command(node, "--yes --pull")).err;
    assert!(said.contains("keeps the image that it mounts"), "{said}");
}

/// Writes the context of an image that runs for ever, and has a file that cannot be compressed.
pub(super) fn write_context(project: &Project, kind: Kind, kibibytes: u64) {
    let mut dice = Mutator::new(kibibytes);
    let payload = (0..kibibytes * 128).flat_map(|_| dice.number().to_le_bytes());
    project.write("payload", Vec::from_iter(payload));
    project.write("app.wasm", std::fs::read(guest("files")).unwrap());
    let dockerfile = match kind {
        Kind::Container => "FROM eon01/infinite\nCOPY payload /\nSTOPSIGNAL SIGKILL",
        Kind::Wasm => "FROM scratch\nCOPY app.wasm payload /\nENTRYPOINT [\"/app.wasm\", \"wait\"]",
    };
    project.write("Dockerfile", dockerfile);
}

pub(super) fn platform(kind: Kind) -> &'static str {
    match kind {
        Kind::Container => "",
        Kind::Wasm => "wasi/wasm",
    }
}

fn task_runs_on_while_its_image_crosses_a_slow_link(kind: Kind) {
    let (site, project) = (Site::of(2, kind), Project::new(""));
    site.cluster.set_heartbeat("10s");
    for (image, kibibytes) in [("db:1", 1), ("db:2", 4_096)] {
        write_context(&project, kind, kibibytes);
        let (context, platform) = (project.path().display(), platform(kind));
        (site.line(&format!(
            "build -q --platform={platform} -t {image} {context}"
        )))
        .ok();
    }
    site.line("service create -q --name db --constraint node.role==worker --mount source=rows,target=/data db:1")
        .ok();
    let old = site.running("db");

    site.net.slow(1, 4_000, 50);
    site.line("service update -d --image db:2 db").ok();
    let status = || site.json("/services/db")["UpdateStatus"].to_string();
    until_value("the transfer", status, |it| it.contains("MB)"));
    assert_eq!(site.running("db"), old);
    until_value("the update", status, |it| it.contains("update completed"));
    assert_ne!(site.wait_running("db", 1), old);
}

fn missing_image_changes_nothing_and_prepare_deploys_nothing(kind: Kind) {
    let (site, project) = (Site::of(2, kind), Project::new(""));
    let write = |word: &str, image: &str| {
        let built = format!("build: ., platform: '{}'", platform(kind));
        let image = if image.is_empty() { &built } else { image };
        project.compose(&format!(
            "services:
  cache: {{{built}, environment: [WORD={word}], deploy: *fast}}
  db: {{{image}, depends_on: [cache], volumes: ['rows:/data'], deploy: {{<<: *fast, placement: {{constraints: [node.role==worker]}}}}}}
volumes: {{rows: {{}}}}"
        ));
    };
    write_context(&project, kind, 1);
    write("one", "");
    let prepared = run(&mut project.command(&site, "--prepare")).ok();
    assert!(prepared.ends_with("Nothing was deployed.\n"), "{prepared}");
    assert_ne!(
        site.cluster.workers[0]
            .line("images -aq")
            .ok()
            .lines()
            .count(),
        1
    );
    assert_eq!(site.line("service ls -q").ok() + &site.releases(), "");

    project.deploy(&site).ok();
    let tasks = || ["app_cache", "app_db"].map(|it| (site.running(it), site.tasks(it).len()));
    let before = tasks();
    write("two", "image: '127.0.0.1:1/db:2'");
    for arguments in ["--prepare", "--yes --force"] {
        let failure = run(&mut project.command(&site, arguments)).failed();
        assert!(failure.contains("cannot fetch its image"), "{failure}");
    }
    assert_eq!(
        (tasks(), site.releases()),
        (before, "1 complete, 2 rolled back".into())
    );
}

fn prepare_fails_for_a_node_that_is_down_and_an_image_without_a_grant(kind: Kind) {
    let (site, project) = (Site::of(2, kind), Project::new(""));
    let write = |image: &str| {
        project.compose(&format!(
            "services:
  db: {{{image}, volumes: ['rows:/data'], deploy: {{<<: *fast, placement: {{constraints: [node.role==worker]}}}}}}
volumes: {{rows: {{}}}}"
        ));
    };
    let prepare = || run(&mut project.command(&site, "--prepare")).failed();
    let built = format!("build: ., platform: '{}'", platform(kind));
    write_context(&project, kind, 1);
    write(&built);
    project.deploy(&site).ok();

    site.cluster.set_heartbeat("1s");
    site.net.isolate(1);
    (site.cluster).wait_state(&site.cluster.workers[0].id(), "down");
    write_context(&project, kind, 2);
    let failure = prepare();
    assert!(failure.contains("is down"), "{failure}");

    for stack in ["app", "other"] {
        (site.line(&format!("stack grant {stack} --host {stack}.test"))).ok();
    }
    write("image: 'other-db:1'");
    let refusal = prepare();
    assert!(refusal.contains("wsw stack grant app"), "{refusal}");
    assert_eq!(site.releases(), "1 complete");
}
