//! `wsw service run`. Requires root.

use crate::harness::gateway::Kind;
use crate::harness::overlay::tun;
use crate::harness::project::Project;
use crate::harness::{
    Cluster, Net, Node, Root, WSW, for_each_kind, require, run_with_input, ssh, until_value,
};
use rustix::process::{Pid, Signal, kill_process_group};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;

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

mod long {
    use super::*;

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

        // Ctrl-C of a terminal goes to all processes of the client, also to its ssh.
        let script = "trap 'echo caught' INT; echo ready; while :; do usleep 50000; done";
        let mut client = ssh::client(node, &["service", "run", "app_web", "sh", "-c", script]);
        let mut client = client
            .process_group(0)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "ready");
        kill_process_group(Pid::from_child(&client), Signal::INT).unwrap();
        assert_eq!(lines.next().unwrap().unwrap(), "caught");
        client.kill().unwrap();
        client.wait().unwrap();
        node.line("stack rm --detach=false app").ok();
        wait_only(node, "");
    }
}
