//! Guests of other tool chains (`scripts/guests-foreign`): they run like our own, or are refused by
//! the name of what they import.

use crate::harness::spin::{
    Lab, MANIFEST, PASSWORD, SERVERS, application, start_servers, wait_logged,
};
use crate::harness::{
    self, Node, Root, foreign, foreign_guest, free_tcp_port, multiply_limits, overlay::tun,
    programs::programs, require, until,
};

/// Factor of the time limits for a guest with a whole interpreter, which takes a CPU half a minute to
/// compile.
const SLOWER: u32 = 4;

#[test]
fn runs_a_command_in_c() {
    require!(foreign("c_hello"));
    let node = Node::swarm();
    let hello = foreign_guest("c_hello").to_string_lossy().into_owned();
    node.wsw(&[
        "service",
        "create",
        "-d",
        "--name",
        "c",
        "--restart-condition",
        "none",
        "-e",
        "GREETING=good day",
        &hello,
        "7",
        "more",
    ])
    .ok();
    let task = node.wait_task("c", "failed");
    assert_eq!(
        task["Status"]["ContainerStatus"]["ExitCode"], 7,
        "the exit code is the program's own: {task:#}"
    );
    assert_eq!(
        node.wsw(&["service", "logs", "--raw", "c"]).ok(),
        "hello from C: 2 arguments, GREETING=good day\n"
    );
}

#[test]
fn names_an_unknown_import() {
    require!(foreign("c_foreign_import"));
    let node = Node::swarm();
    let guest = foreign_guest("c_foreign_import")
        .to_string_lossy()
        .into_owned();
    let message = node
        .wsw(&["service", "create", "--name", "c", &guest])
        .failed();
    assert!(message.contains("acme::launch"), "{message}");
    assert_eq!(
        node.json("/services").as_array().map(Vec::len),
        Some(0),
        "nothing was made of it"
    );
}

fn serves(name: &str, greeting: &str) {
    multiply_limits(SLOWER);
    let node = Node::swarm();
    let port = free_tcp_port();
    let server = foreign_guest(name).to_string_lossy().into_owned();
    node.wsw(&[
        "service",
        "create",
        "--name",
        name,
        "--replicas",
        "2",
        "-p",
        &format!("{port}:80"),
        &server,
    ])
    .ok();
    for round in 0..5 {
        let path = format!("/page/{round}");
        let answer = harness::get(port, &path).expect("there is an answer");
        assert_eq!(
            (answer.status, answer.body.as_str()),
            (200, format!("{greeting}: {path}\n").as_str()),
            "{answer:?}"
        );
    }
}

#[test]
fn runs_a_server_in_python() {
    require!(foreign("python"));
    serves("python", "hello from Python");
}

#[test]
fn runs_an_async_server_in_python() {
    require!(foreign("python-async"));
    serves("python-async", "hello from async Python");
}

#[test]
fn runs_a_server_in_javascript() {
    require!(foreign("javascript"));
    serves("javascript", "hello from JavaScript");
}

#[test]
fn runs_a_server_in_rust() {
    require!(foreign("rust"));
    serves("rust", "hello from Rust");
}

#[test]
fn runs_a_job_in_go() {
    require!(foreign("go"));
    multiply_limits(SLOWER);
    let node = Node::swarm();
    let job = foreign_guest("go").to_string_lossy().into_owned();
    let create = "service create --name report --mode replicated-job";
    node.line_with(create, &[&[&job]]).ok();
    let log = node.line("service logs --raw report").ok();
    assert_eq!(log, "hello from Go: report\n");
}

/// Calls each interface of an application that was built with one of Spin's SDKs.
fn serves_spin(name: &str) -> (Node, Lab) {
    multiply_limits(2 * SLOWER);
    let node = Node::swarm();
    start_servers(&node);
    let stores =
        "--container-label wsw.wasm.keyvalue=swarm:shop --container-label wsw.wasm.sqlite=orders";
    let manifest = application(&node, &foreign_guest(name), MANIFEST);
    let (lab, _) = Lab::create(&node, &format!("{PASSWORD} {SERVERS} {stores}"), manifest);
    lab.answers("variable", "login", "hello:word");
    lab.answers("put", "colour red", "3 colour");
    lab.answers("sqlite", "select 'a' union select 'b'", "a,b");
    lab.answers(
        "fetch",
        "http://back.spin.internal/variable own",
        "only here",
    );
    assert_eq!(until("Redis", || lab.ask("redis", "visits")), "1");
    assert_eq!(
        until("PostgreSQL", || lab
            .ask("postgres", "select ($1::int * 6)::text")),
        "42"
    );
    (node, lab)
}

#[test]
fn runs_a_spin_application_in_python() {
    require!(Root, tun(), programs(), foreign("spin-python-5"));
    let (node, lab) = serves_spin("spin-python-5");
    lab.answers("users/ann/file", "/index.html", "<p>shop");
    lab.refuses("infer", "", "500");
    wait_logged(&node, "shop", "`infer` of fermyon:spin/llm@2.0.0");
}

#[test]
fn runs_a_spin_application_in_javascript() {
    require!(Root, tun(), programs(), foreign("spin-javascript"));
    serves_spin("spin-javascript");
}

#[test]
fn runs_a_spin_application_of_the_release_candidate() {
    require!(Root, tun(), programs(), foreign("spin-python-4"));
    serves_spin("spin-python-4");
}
