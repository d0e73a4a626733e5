//! Options that Docker's services lack, as keys of a project and as labels; `service restart`, `stop`
//! and `start`.

use crate::harness::containers::{container_of, infinite};
use crate::harness::gateway::Kind;
use crate::harness::overlay::Container;
use crate::harness::project::Project;
use crate::harness::{
    Cluster, Net, Node, Root, Setup, for_each_kind, free_tcp_port, get_from, guest_path,
    newest_docker, require, run, until, until_value, wait_body,
};
use serde_json::json;
use std::net::SocketAddr;

for_each_kind!(
    port_is_open_on_its_address_only,
    packs_stops_starts_and_restarts
);

#[test]
fn containers_get_the_options_of_the_host() {
    require!(Root);
    let cluster = Cluster::of(0);
    cluster.load_infinite();
    let node = &cluster.manager;
    let project = Project::new(
        "services:
  confined:
    image: eon01/infinite
    devices: ['/dev/zero:/dev/given:r']
    shm_size: 3m
    security_opt: ['no-new-privileges:true']
    secrets: [{source: key, x-env: KEY}]
    tmpfs: ['/scratch:size=1m']
    group_add: ['77']
    container_name: nickname
    networks: {fixed: {ipv4_address: 10.77.0.9}}
    deploy: *fast
  open: {image: eon01/infinite, privileged: true, pid: host, ipc: host, deploy: *fast}
networks: {fixed: {ipam: {config: [{subnet: 10.77.0.0/24}]}}}
secrets: {key: {file: key}}",
    );
    project.write("key", "open sesame\n");
    project.deploy(node).ok();
    let shell = |service: &str, line: &str| {
        node.wait_running(service, 1);
        node.wsw(&["exec", &container_of(node, service), "sh", "-c", line])
            .ok()
    };
    let status = "cat /proc/self/status /proc/mounts; ls /dev; env; busybox tr '\\0' '\\n' < /proc/1/environ | busybox grep ^KEY=; busybox readlink /proc/self/ns/pid; busybox readlink /proc/self/ns/ipc";
    let namespace = |kind| {
        std::fs::read_link(format!("/proc/self/ns/{kind}"))
            .unwrap()
            .display()
            .to_string()
    };
    let (confined, open) = (shell("app_confined", status), shell("app_open", status));
    for part in [
        "given\n",
        "size=3072k",
        "NoNewPrivs:\t1",
        "KEY=open sesame\n",
        "/scratch tmpfs",
        " 77",
    ] {
        assert!(
            confined.contains(part) && !open.contains(part),
            "{part}: {confined}\n{open}"
        );
    }
    for part in [&namespace("pid"), &namespace("ipc"), "Seccomp:\t0"] {
        assert!(
            open.contains(part) && !confined.contains(part),
            "{part}: {confined}\n{open}"
        );
    }
    Container::only(node, "app_confined").wait_name("nickname", ["10.77.0.9"]);
    let shown = node.line("service inspect app_confined").ok()
        + &node
            .line(&format!(
                "inspect {}",
                node.line("ps -q --filter name=confined").ok().trim()
            ))
            .ok();
    assert!(!shown.contains("sesame"), "{shown}");

    // The stock client sets the same by labels.
    let create = |label: &str| {
        let words = [
            "service",
            "create",
            "-d",
            "--no-resolve-image",
            "--name",
            "stock",
            "--container-label",
            label,
            "eon01/infinite",
        ];
        run(&mut node.client(&newest_docker(), &words))
    };
    assert!(
        create("wsw.shm-size=much")
            .failed()
            .contains("label wsw.shm-size")
    );
    create("wsw.gpus=all").ok();
    until_value(
        "the reason",
        || node.line("service ps --no-trunc stock").ok(),
        |it| it.to_lowercase().contains("gpu"),
    );
    node.line("service update -d --container-label-rm wsw.gpus --container-label-add wsw.shm-size=4.5m stock").ok();
    assert!(shell("stock", "cat /proc/mounts").contains("size=4608k"));
}

fn port_is_open_on_its_address_only(kind: Kind) {
    let net = Net::of(2);
    let cluster = Cluster::on(&net);
    kind.load(&cluster);
    let node = &cluster.manager;
    let file = |ports: &str| {
        format!(
            "services: {{web: {{{}, ports: [{ports}, '81:80'], deploy: *fast}}}}",
            kind.server("page")
        )
    };
    let project = Project::new(&file("'127.0.0.1:8080:80'"));
    project.write("page", "one");
    project.deploy(node).ok();
    let wait = |from: usize, address: SocketAddr, is_open: bool| {
        let answer = || net.hosts[from].get(address, "/file/page").map(|it| it.body);
        let what = format!("{address} to be open: {is_open}");
        drop(until_value(&what, answer, |it| it.is_ok() == is_open));
    };
    for (at, host) in net.hosts.iter().enumerate() {
        wait(at, ([127, 0, 0, 1], 8080).into(), true);
        wait(1 - at, (host.v4, 81).into(), true);
        assert!(
            net.hosts[1 - at]
                .get((host.v4, 8080).into(), "/file/page")
                .is_err()
        );
    }
    // A network stands for each node's address in it. The change replaces no task.
    let tasks = node.running("app_web");
    node.line(&format!(
        "service update -d --label-add wsw.publish.8080={}/24 app_web",
        net.hosts[0]
            .v4
            .to_string()
            .rsplit_once('.')
            .unwrap()
            .0
            .to_owned()
            + ".0"
    ))
    .ok();
    for (at, host) in net.hosts.iter().enumerate() {
        wait(1 - at, (host.v4, 8080).into(), true);
        wait(at, ([127, 0, 0, 1], 8080).into(), false);
    }
    assert_eq!(node.running("app_web"), tasks);
    let refused = node
        .line("service update -d --label-add wsw.publish.8081=127.0.0.1 app_web")
        .failed();
    assert!(refused.contains("publishes no port 8081"), "{refused}");

    // Flags name addresses in the same way.
    node.line("service update -d --publish-rm 80 --publish-add 127.0.0.1:8082:80 app_web")
        .ok();
    wait(0, ([127, 0, 0, 1], 8082).into(), true);
    wait(1, (net.hosts[0].v4, 8082).into(), false);

    // Nothing accepts a list of outbound addresses that it does not obey.
    let list = "wsw.wasm.allow-outbound=127.0.0.1:1";
    let refused = node
        .line(&format!("service update -d --label-add {list} app_web"))
        .failed();
    assert!(refused.contains("set it on the containers"), "{refused}");
    let updated = node.line(&format!(
        "service update -d --container-label-add {list} app_web"
    ));
    match kind {
        Kind::Container => assert!(updated.failed().contains("WebAssembly programs only")),
        Kind::Wasm => drop(updated.ok()),
    }
}

fn packs_stops_starts_and_restarts(kind: Kind) {
    let cluster = Cluster::of(1);
    kind.load(&cluster);
    let (node, port) = (&cluster.manager, free_tcp_port());
    let deploy = "{<<: *fast, replicas: 3, placement: {x-strategy: binpack}}";
    let project = Project::new(&format!(
        "services: {{web: {{{}, ports: ['{port}:80'], deploy: {deploy}}}}}",
        kind.server("page")
    ));
    project.write("page", "one");
    project.deploy(node).ok();
    assert_eq!(cluster.placed("app_web").len(), 1);

    let first = node.running("app_web");
    node.line("service restart app_web").ok();
    assert!(
        node.wait_running("app_web", 3)
            .keys()
            .all(|task| !first.contains_key(task))
    );
    assert!(project.deploy(node).ok().ends_with("Nothing to change.\n"));

    node.line("service stop app_web").ok();
    assert!(node.running("app_web").is_empty());
    assert_eq!(
        node.json("/services/app_web")["Spec"]["Mode"]["Replicated"]["Replicas"],
        3
    );
    node.line("service start app_web").ok();
    assert_eq!(node.running("app_web").len(), 3);
    wait_body((node.addr(), port).into(), "/file/page", "one");
    assert!(node.line("service stop none").failed().contains("none"));
}

#[test]
fn containers_get_gpus_by_label_and_by_reservation() {
    require!(Root);
    let cdi = tempfile::tempdir().unwrap();
    let devices = ["0", "second"].map(
        |name| json!({"name": name, "containerEdits": {"env": [format!("CARD_{name}=here")]}}),
    );
    let spec = json!({"cdiVersion": "0.6.0", "kind": "nvidia.com/gpu", "devices": devices});
    std::fs::write(cdi.path().join("gpu.json"), spec.to_string()).unwrap();
    let flags = format!(
        "--cdi-spec-dir {} --node-generic-resource gpu=second",
        cdi.path().display()
    );
    let node = Node::swarm_with(Setup {
        flags: flags.split(' ').map(str::to_owned).collect(),
        ..Setup::default()
    });
    node.line(&format!("load -i {}", infinite(node.directory()).display()))
        .ok();
    for (name, flag, own, other) in [
        (
            "named",
            "--container-label wsw.gpus=device=0",
            "CARD_0",
            "CARD_second",
        ),
        (
            "reserved",
            "--generic-resource gpu=1",
            "CARD_second",
            "CARD_0",
        ),
    ] {
        node.line(&format!(
            "service create --name {name} {flag} eon01/infinite"
        ))
        .ok();
        let variables = node.wsw(&["exec", &container_of(&node, name), "env"]).ok();
        assert!(
            variables.contains(own) && !variables.contains(other),
            "{variables}"
        );
    }
}

mod strict {
    use super::*;

    #[test]
    fn wasm_gets_secrets_as_variables_and_no_options_of_the_host() {
        let node = Node::swarm();
        node.create_secret("key", "sesame\n");
        let (port, hello) = (free_tcp_port(), guest_path("hello_http"));
        let label = "--container-label wsw.secret-env.WSW_TASK_NAME=key";
        let missing = node
            .line(&format!("service create -d {label} {hello}"))
            .failed();
        assert!(missing.contains("no secret \"key\""), "{missing}");
        node.line(&format!(
            "service create --name web -p {port}:80 --secret key {label} {hello}"
        ))
        .ok();
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        assert!(
            until("an answer", || get_from(address, "/"))
                .body
                .contains("sesame")
        );
        let created = node.line(&format!(
            "service create -d --name open --container-label wsw.privileged=true {hello}"
        ));
        let reason = || created.err.clone() + &node.line("service ps --no-trunc open").out;
        until_value("the refusal", reason, |it| it.contains("wsw.privileged"));
    }
}
