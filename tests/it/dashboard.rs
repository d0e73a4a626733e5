//! The dashboard of the daemon and of the client: login, protection from other pages, picture, logs and
//! scaling. `scripts/test-page` tests the page itself in a browser.

use crate::harness::{Client, Follow, Node, Setup, WSW, free_tcp_port, guest, has, until};
use std::path::Path;

/// Header that only the dashboard's own page can set.
const OWN: &str = "wsw-dashboard: 1\r\n";

/// Sends a request with these header lines and returns the connection with its answer.
fn ask(port: u16, request: &str, headers: &str, body: &str) -> (Client, u16, Vec<String>) {
    let mut client = Client::connect(port);
    let length = body.len();
    client.send(&format!(
        "{request} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
    ));
    let (status, head) = client.answer();
    (client, status, head)
}

fn status(port: u16, request: &str, headers: &str, body: &str) -> u16 {
    ask(port, request, headers, body).1
}

/// Logs in and returns the headers of a page that is logged in.
fn log_in(port: u16, token: &str) -> String {
    assert_eq!(status(port, "POST /login", OWN, "wrong"), 401);
    assert_eq!(status(port, "POST /login", "", token), 403);
    let (_, done, head) = ask(port, "POST /login", OWN, token);
    assert_eq!(done, 204);
    let cookie = head
        .iter()
        .find_map(|line| line.strip_prefix("set-cookie: "));
    let cookie = cookie.expect("a session").split(';').next();
    format!("{OWN}Cookie: {}\r\n", cookie.expect("a value"))
}

/// Uses a dashboard as its page does.
fn check(node: &Node, port: u16, token: &str, replicas: u64) {
    let (mut client, done, head) = ask(port, "GET /", "", "");
    assert_eq!(done, 200);
    assert!(has(&head, "x-content-type-options: nosniff"), "{head:?}");
    assert!(client.body(&head).contains("<title>wsw</title>"));
    assert_eq!(status(port, "GET /api/picture", OWN, ""), 401);

    let page = log_in(port, token);
    let cookie_only = page.replace(OWN, "");
    assert_eq!(status(port, "GET /api/picture", &cookie_only, ""), 403);
    let foreign = format!("{page}Origin: http://127.0.0.1:1\r\n");
    assert_eq!(status(port, "GET /api/picture", &foreign, ""), 403);
    for path in ["/api/info", "/api/tasks/web", "/api/events?since=x"] {
        let answer = status(port, &format!("GET {path}"), &page, "");
        assert!(matches!(answer, 400 | 404), "{path}: {answer}");
    }

    let (mut picture, done, _) = ask(port, "GET /api/picture", &page, "");
    assert_eq!(done, 200);
    let mut seen = String::new();
    while !seen.contains("\"name\":\"tick\"") {
        seen += &picture.chunk();
    }

    let service = &node.json("/services")[0];
    let id = service["ID"].as_str().expect("an id");
    let scale = format!("POST /api/services/{id}/replicas/{replicas}");
    assert_eq!(status(port, &scale, &page, ""), 204);
    until("the service to be scaled", || {
        let service = &node.json("/services")[0];
        let found = &service["Spec"]["Mode"]["Replicated"]["Replicas"];
        (found == replicas)
            .then_some(())
            .ok_or_else(|| found.to_string())
    });
    let task = &node.json("/tasks")[0];
    let logs = format!(
        "GET /api/tasks/{}/logs",
        task["ID"].as_str().expect("an id")
    );
    assert_eq!(status(port, &logs, &page, ""), 200);
}

#[test]
fn dashboards_show_and_scale_services() {
    let port = free_tcp_port();
    let node = Node::swarm_with(Setup {
        flags: vec!["--dashboard-addr".into(), port.to_string()],
        ..Setup::default()
    });
    node.line(&format!(
        "service create --name tick {}",
        guest("tick").display()
    ))
    .ok();
    let file = node.directory().join("e/dashboard-token");
    let token = std::fs::read_to_string(file).expect("the daemon has written it");
    check(&node, port, token.trim(), 2);
    assert!(!node.log().contains(token.trim()), "no log has the token");

    let client = Follow::start(&mut node.client(Path::new(*WSW), &["dashboard"]));
    let link = client.line("the link", |line| line.starts_with("http://127.0.0.1:"));
    let (address, token) = link.split_once("/#").expect("a link with a token");
    let (_, port) = address.rsplit_once(':').expect("a port");
    check(&node, port.parse().expect("a number"), token, 3);
}
