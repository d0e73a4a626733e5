//! `wsw service run`. Requires root.

use crate::harness::gateway::{Kind, for_each_kind};
use crate::harness::overlay::tun;
use crate::harness::project::Project;
use crate::harness::{Cluster, Net, Node, Root, WSW, require, run_with_input, until_value};
use std::path::Path;

for_each_kind!(task_has_the_secrets_and_volumes_of_its_service);

fn wait_only(node: &Node, services: &str) {
    let names = || node.line("service ls --format {{.Name}}").ok();
    until_value(services, names, |all| all == services);
}

fn task_has_the_secrets_and_volumes_of_its_service(kind: Kind) {
    let cluster = Cluster::of(1);
    kind.load(&cluster);
    let (node, worker) = (&cluster.manager, &cluster.workers[0]);
    let (program, copy, fail) = match kind {
        Kind::Container => (
            "eon01/infinite",
            vec!["sh", "-c", "cat /run/secrets/key; echo >/data/done"],
            "cat /missing",
        ),
        Kind::Wasm => (
            "files wait",
            vec!["read:/run/secrets/key", "write:/data/done:1"],
            "hold:/missing:1",
        ),
    };
    node.create_secret("key", "hidden-word");
    let flags =
        "--name db --secret key --constraint node.role==worker --mount source=data,target=/data";
    node.line(&format!("service create -q {flags} {program}"))
        .ok();
    let before = node.running("db");

    let shown = node.line_with("service run db", &[&copy]).ok();
    assert!(shown.contains("hidden-word"), "{shown}");
    assert!(worker.volume("data").join("done").exists());
    let failed = node.line(&format!("service run db {fail}"));
    assert!(
        failed.code == 1 && format!("{}{}", failed.out, failed.err).contains("/missing"),
        "{failed}"
    );
    assert!(node.line("service run none ls").failed().contains("none"));
    wait_only(node, "db\n");
    assert_eq!(node.running("db"), before);
}

#[test]
fn task_reaches_services_and_gets_no_requests() {
    require!(Root, tun());
    let net = Net::of(2);
    let cluster = Cluster::on(&net);
    cluster.set_heartbeat("10s");
    cluster.load_infinite();
    let node = &cluster.manager;
    let project = Project::new(&format!(
        "services: {{web: {{{}, environment: {{A: a, B: b}}, ports: ['8080:80'], scale: 0, deploy: *fast}}, api: {{{0}, deploy: *fast}}}}",
        Kind::Container.server("page")
    ));
    project.write("page", "page\n");
    project.deploy(node).ok();
    let script = "cat; echo $A $B $PWD; until busybox wget -qO- http://api/file/page; do usleep 100000; done 2>/dev/null; busybox nslookup -type=a tasks.app_web. | busybox grep -c '^Name'; exit 42";
    let words = [
        "service", "run", "-i", "-e", "B=other", "-w", "/www", "app_web", "sh", "-c", script,
    ];
    let (out, code) = run_with_input(&mut node.client(Path::new(*WSW), &words), b"input\n");
    assert_eq!(
        (&*String::from_utf8_lossy(&out), code),
        ("input\na other /www\npage\n0\n", 42)
    );
    let missing = node.line("service run app_web no-such-program");
    assert!(missing.failed().contains("no-such-program"));
    wait_only(node, "app_api\napp_web\n");
}
