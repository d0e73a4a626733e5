//! Health checks of Wasm tasks.

use crate::harness::spin::Lab;
use crate::harness::{Load, Node, free_tcp_port, guest, guest_path, until_value};

const CHECK: &str = "--health-cmd /health --health-interval 100ms --health-retries 3";

#[test]
fn broken_version_gets_no_request_and_is_rolled_back() {
    let mut node = Node::swarm();
    let flags = format!("{CHECK} --update-order start-first --update-failure-action rollback");
    let (lab, _) = Lab::create(&node, &flags, guest("spin_lab"));
    let first = node.wait_running("shop", 1);
    let load = Load::start(lab.0.port(), "/health", 2, |body| body == "well");
    node.line("service update -d --env-add BROKEN=1 shop").ok();
    let state = || node.json("/services/shop")["UpdateStatus"]["State"].clone();
    until_value("the rollback", state, |state| state == "rollback_completed");
    let (answered, failures) = load.end();
    assert!(answered > 0 && failures.is_empty(), "{failures:?}");
    let failed = node.wait_task("shop", "failed");
    assert!(
        failed["Status"]["Err"].to_string().contains("unhealthy"),
        "{failed:#}"
    );

    node.kill();
    node.restart();
    assert_eq!(
        crate::harness::until("the adopted task", || lab.ask("health", "")),
        "well"
    );
    assert_eq!(node.wait_running("shop", 1), first);
}

#[test]
fn standalone_container_shows_the_answer_of_its_check() {
    let (node, port) = (Node::start(), free_tcp_port());
    let run = format!(
        "run -d --name web -p {port}:80 -e BROKEN=1 {CHECK} {}",
        guest_path("spin_lab")
    );
    node.line(&run).ok();
    let health = || node.json("/containers/web/json")["State"]["Health"].clone();
    let health = until_value("its health", health, |health| {
        health["Status"] == "unhealthy"
    });
    assert!(
        health["Log"].to_string().contains("this version is broken"),
        "{health}"
    );
    Lab((node.addr(), port).into()).answers("env", "BROKEN", "1");
    let error = node
        .line(&format!(
            "run -d --health-cmd true {}",
            guest_path("spin_lab")
        ))
        .failed();
    assert!(error.contains("name an HTTP path"), "{error}");
}
