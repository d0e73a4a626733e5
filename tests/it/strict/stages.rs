//! Releases in stages, and their judgement by the requests that fail.

use super::sources::{PAGE, ROUTE};
use crate::harness::gateway::{Kind, Site, Visitor, plain, store};
use crate::harness::inbox::Inbox;
use crate::harness::project::Project;
use crate::harness::{Follow, Node, for_each_kind, until_value};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

for_each_kind!(
    version_that_fails_requests_is_rolled_back,
    last_good_task_with_a_volume_outlasts_a_version_that_fails_requests,
    slots_beyond_the_stage_keep_the_old_version
);

/// Answers `/status/500` like the guest `lab_http`.
const NGINX: &str = "user web; pid /tmp/nginx.pid; events {} http { access_log off; server {
    location /status/ { return 500; } location / { return STATUS; } } }";
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// Writes the files of a version with these other mounts, and returns its keys. A bad one runs, and answers its page
/// with status 500.
fn program(project: &Project, kind: Kind, is_good: bool, mounts: &str) -> String {
    project.write("page", "page");
    project.write(
        "nginx.conf",
        NGINX.replace("STATUS", if is_good { "200" } else { "500" }),
    );
    let keys = match kind {
        Kind::Container => {
            "image: shop/nginx, volumes: ['./nginx.conf:/etc/nginx/nginx.conf:ro']".into()
        }
        Kind::Wasm if is_good => kind.server("page"),
        Kind::Wasm => "image: lab, volumes: []".into(),
    };
    keys.replace("volumes: [", &format!("volumes: [{mounts}"))
}

/// Writes a version of three replicas with one canary.
fn write(project: &Project, kind: Kind, (version, is_good): (u32, bool), hold: &str) {
    let keys = program(project, kind, is_good, "");
    let settings = "{<<: *fast, update_config: {monitor: 2s}}";
    let labels = format!("{ROUTE}, wsw.update.stages: 1, wsw.update.hold: {hold}");
    project.compose(&format!(
        "services: {{web: {{{keys}, scale: 3, labels: {{{labels}}}, environment: [V={version}], deploy: {settings}}}}}"
    ));
}

fn deployed(kind: Kind) -> (Site, Project) {
    let (mut site, project) = (Site::of(2, kind), Project::new(""));
    kind.load(&site.cluster);
    let worker = site.cluster.workers[0].id();
    site.cluster.manager.set_env("WSW_ALERT_SPEED", "120");
    site.cluster.manager.kill();
    site.cluster.restart_manager(&[&worker]);
    write(&project, kind, (1, true), "5m");
    project.deploy(&site).ok();
    (site, project)
}

/// Sends 50 requests a second to a node while `work` runs.
fn visited<T>(node: &Node, path: &str, work: impl FnOnce() -> T) -> T {
    Visitor::at(node).wait(PAGE, 200);
    let (is_over, addr) = (AtomicBool::new(false), node.addr());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                let (next, mut client) = (Instant::now() + REQUEST_INTERVAL, plain(addr));
                client.send(&format!("GET {path} HTTP/1.1\r\nHost: shop.test\r\n\r\n"));
                client.answer();
                std::thread::sleep(next.saturating_duration_since(Instant::now()));
            }
        });
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_over.store(true, Relaxed);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Slots that have a task of this version, in any state or only in a running one.
fn slots(node: &Node, version: u32, only_running: bool) -> Vec<u64> {
    let tasks = node.tasks("app_web").into_iter().filter(|task| {
        let runs = task["Status"]["State"] == "running" && task["DesiredState"] == "running";
        let variables = task["Spec"]["ContainerSpec"]["Env"].to_string();
        variables.contains(&format!("\"V={version}\"")) && (runs || !only_running)
    });
    Vec::from_iter(BTreeSet::from_iter(
        tasks.filter_map(|it| it["Slot"].as_u64()),
    ))
}

fn message(node: &Node) -> String {
    node.json("/services/app_web")["UpdateStatus"]["Message"].to_string()
}

fn version_that_fails_requests_is_rolled_back(kind: Kind) {
    let ((site, project), inbox) = (deployed(kind), Inbox::start());
    inbox.address(&site, "all");
    let receivers = "receivers: {all: {format: webhook, secret: all, notices: true}}";
    store(&site, "config", "wsw-alerts", receivers);
    write(&project, kind, (2, false), "5m");
    let (worker, begun) = (&site.cluster.workers[0], Instant::now());
    let failed = visited(worker, "/file/page", || project.deploy(&site).failed());
    println!("deployed and rolled back in {:?}", begun.elapsed());
    let requests = "GET shop.test/file/page (500)";
    assert!(failed.contains(requests), "{failed}");
    assert_eq!(
        (slots(&site, 2, false), slots(&site, 1, true)),
        (vec![1], vec![1, 2, 3])
    );
    assert_eq!(site.releases(), "1 complete, 2 rolled back");
    let history = site.line("stack history app").ok();
    assert!(history.contains(requests), "{history}");
    inbox.wait("all", requests);

    // Both versions fail, as they do without their database.
    write(&project, kind, (3, true), "3s");
    visited(worker, "/status/500", || project.deploy(&site).ok());
    assert!(message(&site).contains("the old version failed requests too"));
}

fn last_good_task_with_a_volume_outlasts_a_version_that_fails_requests(kind: Kind) {
    let (site, project) = (Site::of(1, kind), Project::new(""));
    kind.load(&site.cluster);
    let deploy = |is_good: bool| {
        let keys = program(&project, kind, is_good, "'rows:/rows', ");
        project.compose(&format!(
            "services: {{web: {{{keys}, scale: 2, labels: {{{ROUTE}}}}}}}\nvolumes: {{rows: {{}}}}"
        ));
        project.deploy(&site)
    };
    deploy(true).ok();
    let before = site.running("app_web");

    let failed = visited(&site, "/file/page", || deploy(false).failed());
    assert!(failed.contains("GET shop.test/file/page (500)"), "{failed}");
    let after = site.wait_running("app_web", 2);
    assert!(after.keys().any(|it| before.contains_key(it)), "{failed}");
}

fn slots_beyond_the_stage_keep_the_old_version(kind: Kind) {
    let (mut site, project) = deployed(kind);
    write(&project, kind, (2, true), "manual");
    let client = Follow::start(&mut project.command(&site, "--yes"));
    client.line("the hold", |line| line.contains("wsw service promote"));
    drop(client);
    let is_held = |it: &String| it.contains("held until: wsw service promote app_web");
    let old = site
        .tasks("app_web")
        .into_iter()
        .find(|it| it["Slot"] == 2)
        .unwrap();
    let id = old["ID"].as_str().unwrap();
    site.line(&format!("kill app_web.2.{id}")).ok();
    until_value(
        "its end",
        || site.running("app_web"),
        |it| !it.contains_key(id),
    );
    site.line("service scale -d app_web=5").ok();
    site.cluster.manager.kill();
    site.cluster.manager.restart();
    until_value(
        "four old tasks",
        || slots(&site, 1, true),
        |it| *it == [2, 3, 4, 5],
    );
    assert_eq!(slots(&site, 2, false), [1]);
    until_value("the hold", || message(&site), is_held);
    site.line("service promote app_web").ok();
    site.wait_release("2 complete");
    assert_eq!(slots(&site, 2, true), [1, 2, 3, 4, 5]);
    assert!(
        site.line("service promote app_web")
            .failed()
            .contains("is in no hold")
    );
}
