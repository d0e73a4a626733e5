//! Services that wait for others: long `depends_on` of stack files, the label `wsw.after`, health
//! checks, and refused cycles.

use crate::harness::containers::{container_of, node_with_image};
use crate::harness::{Node, Root, Run, guest, load_everywhere, require, until_value};

/// Database without a node at first, a job that needs it, and a server that needs both.
const SHOP: &str = r#"
services:
  web:
    image: tick:latest
    depends_on:
      db: {condition: service_started}
      migrate: {condition: service_completed_successfully}
  migrate:
    image: sum:latest
    command: ["20", "22"]
    depends_on: {db: {condition: service_healthy}}
    deploy: {mode: replicated-job}
  db:
    image: tick:latest
    deploy: {placement: {constraints: [node.labels.disk == ssd]}}
"#;

/// Waits until `service ps` shows this reason for a pending task.
#[track_caller]
fn wait_reason(node: &Node, service: &str, reason: &str) {
    let shown = || node.line(&format!("service ps --no-trunc {service}")).ok();
    let is_pending = |shown: &String| shown.contains("Pending") && shown.contains(reason);
    until_value(reason, shown, is_pending);
}

#[test]
fn stacks_start_in_the_order_of_dependencies() {
    let node = Node::swarm();
    for name in ["tick", "sum"] {
        load_everywhere([&node], name, &guest(name));
    }
    let deploy = |name: &str, text: &str| {
        let file = node.directory().join("stack.yml");
        std::fs::write(&file, text).expect("the directory is writable");
        let deploy = "stack deploy --detach=true --resolve-image never -c";
        node.line_with(deploy, &[&[&file.to_string_lossy(), name]])
    };
    deploy("shop", SHOP).ok();
    wait_reason(&node, "shop_migrate", "waits for service db to be healthy");
    wait_reason(&node, "shop_web", "waits for service db to be started");
    assert!(node.running("shop_web").is_empty());
    node.line("node update --label-add disk=ssd self").ok();
    node.wait_running("shop_web", 1);
    node.wait_task("shop_migrate", "complete");
    // A dependency that exits later stops nothing.
    let before = node.running("shop_web");
    node.line("service scale -d shop_db=0").ok();
    node.wait_running("shop_db", 0);
    assert_eq!(node.running("shop_web"), before);

    // A cycle is refused, by label and in a stack, and the error names its services.
    node.line("service create -d --name a --label wsw.after=b nothing:1")
        .ok();
    wait_reason(
        &node,
        "a",
        "waits for service b to be healthy; it does not exist",
    );
    let ring = format!("{SHOP}    depends_on: {{web: {{condition: service_started}}}}\n");
    let refused = [
        node.line("service create -d --name b --label wsw.after=a nothing:1"),
        node.line("service update -d --label-add wsw.after=a a"),
        deploy("ring", &ring),
    ];
    for message in refused.map(Run::failed) {
        assert!(
            message.contains("services cannot wait for each other"),
            "{message}"
        );
    }
    let services = node.line("service ls --format {{.Name}}").ok();
    assert!(!services.contains("ring_"), "a part is left: {services}");
}

#[test]
fn tasks_wait_for_health_checks() {
    require!(Root);
    let node = node_with_image();
    let create = "service create -d --name db --health-interval 100ms --health-start-period 1h \
                  --health-start-interval 100ms --health-cmd";
    node.line_with(create, &[&["test -e /tmp/well", "eon01/infinite"]])
        .ok();
    node.line("service create -d --name web --label wsw.after=db eon01/infinite")
        .ok();
    let database = container_of(&node, "db");
    wait_reason(&node, "web", "waits for service db to be healthy");
    node.wsw(&["exec", &database, "sh", "-c", "echo > /tmp/well"])
        .ok();
    node.wait_running("web", 1);
}
