//! The dashboard of the daemon and of the client: login, protection from other pages, picture, usage,
//! logs and changes. `scripts/test-page` tests the page itself in a browser.

use crate::harness::containers::INFINITE;
use crate::harness::gateway::{Kind, Site, Visitor, create};
use crate::harness::{
    Client, Follow, Node, Prerequisite, Setup, WSW, for_each_kind, free_tcp_port, guest,
    guest_path, has, require, until, until_value, wat,
};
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
    for path in [
        "/api/info",
        "/api/tasks/web/logs",
        "/api/usage?x=1",
        "/api/stacks/../releases",
        "/api/events?since=x",
    ] {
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

    let file = node.directory().join("e/dashboard-token-read-only");
    let viewer = log_in(
        port,
        std::fs::read_to_string(file).expect("it is there").trim(),
    );
    assert_eq!(json(port, "session", &viewer)["readOnly"], true);

    let (_client, port, [token, _]) = dashboard(&node);
    check(&node, port, &token, 3);
}

#[test]
fn beyond_loopback_the_login_needs_tls() {
    require!(Prerequisite::Program("curl"));
    let port = free_tcp_port();
    let node = Node::start_with(Setup {
        flags: vec!["--dashboard-addr".into(), format!("0.0.0.0:{port}")],
        ..Setup::default()
    });
    let token = std::fs::read_to_string(node.directory().join("e/dashboard-token")).unwrap();
    let client = ["dashboard", "--addr", "0.0.0.0:0"];
    let client = Follow::start(&mut node.client(Path::new(*WSW), &client));
    let link = client.line("a link", |line| line.starts_with("https://"));

    let of_daemon = format!("https://127.0.0.1:{port}");
    for (origin, token) in [
        (of_daemon.as_str(), token.trim()),
        link.split_once("/#").unwrap(),
    ] {
        let log_in = |origin: &str| {
            let mut curl = std::process::Command::new("curl");
            curl.args([
                "-sik",
                "--noproxy",
                "*",
                "-H",
                OWN.trim(),
                "-d",
                token.trim(),
            ]);
            curl.args([
                "-H",
                &format!("Origin: {}://wsw.test", origin.split(':').next().unwrap()),
                "-H",
                "Host: wsw.test",
                &format!("{origin}/login"),
            ]);
            crate::harness::run(&mut curl).out
        };
        let answer = log_in(origin);
        assert!(answer.contains("SameSite=Strict; Secure"), "{answer}");
        assert!(!log_in(&origin.replace("https", "http")).contains("set-cookie"));
    }
}

/// Returns the JSON of a successful request.
fn json(port: u16, path: &str, page: &str) -> serde_json::Value {
    let (mut client, done, head) = ask(port, &format!("GET /api/{path}"), page, "");
    assert_eq!(done, 200, "{path}");
    serde_json::from_str(&client.body(&head)).expect("it is JSON")
}

/// Starts the client's dashboard. Returns its port, and the tokens for changing and for looking.
fn dashboard(node: &Node) -> (Follow, u16, [String; 2]) {
    let client = Follow::start(&mut node.client(Path::new(*WSW), &["dashboard"]));
    let mut links = [(); 2].map(|()| client.line("a link", |line| line.contains("http://")));
    links.sort_by_key(|line| !line.starts_with("http"));
    let port = links[0]
        .split([':', '/'])
        .nth(4)
        .and_then(|port| port.parse().ok());
    let tokens = links.map(|link| link.rsplit('#').next().unwrap_or_default().to_owned());
    (client, port.expect("a port"), tokens)
}

fn usage_of_all_nodes_is_added_up(kind: Kind) {
    let site = Site::of(2, kind);
    let program = match kind {
        Kind::Container => format!("{INFINITE} httpd -f -p 80 -h /www"),
        Kind::Wasm => guest_path("hello_http"),
    };
    let flags = "--replicas=2 --env=KEY=hidden --label=wsw.http.route=shop.localhost";
    create(&site, "shop", flags, &program).ok();
    create(
        &site,
        "down",
        "--replicas=0 --label=wsw.http.route=down.localhost",
        &program,
    )
    .ok();
    let visitor = Visitor::at(&site).with(&["-k"]);
    visitor.wait("https://shop.localhost/", 200);
    visitor.wait("https://down.localhost/", 503);
    let id = site.json("/services/shop")["ID"]
        .as_str()
        .expect("an id")
        .to_owned();
    let usage = until("rates", || {
        visitor.get("https://shop.localhost/");
        visitor.get("https://down.localhost/");
        let usage = site.json(&format!("/wsw/usage?service={id}"));
        let has = |service: &str, rate: &str| usage["services"][service][rate].as_f64() > Some(0.0);
        let is_complete = has("shop", "memory") && has("shop", "requests") && has("down", "errors");
        (is_complete && usage["missing"] == 0)
            .then_some(usage.clone())
            .ok_or_else(|| usage.to_string())
    });
    let count = |part: &str| usage[part].as_object().map_or(0, |it| it.len());
    assert_eq!((count("nodes"), count("tasks")), (2, 2), "{usage}");
    assert!(
        usage["history"][0].is_null() && usage["history"][179]["memory"].as_f64() > Some(0.0),
        "{usage}"
    );
    let machine = &usage["nodes"][site.cluster.workers[0].id()];
    assert!(
        machine["memory"][0].as_u64() > Some(0)
            && machine["disk"][1].as_u64() > machine["disk"][0].as_u64()
    );
    let overview = site.json(&format!("/wsw/services/{id}/overview"));
    assert!(
        overview["wasm"] == (kind == Kind::Wasm) && !overview.to_string().contains("hidden"),
        "{overview}"
    );
}

for_each_kind!(long: usage_of_all_nodes_is_added_up);

#[test]
fn only_one_token_changes_anything() {
    let node = Node::swarm();
    node.line(&format!(
        "service create --name tick {}",
        guest_path("tick")
    ))
    .ok();
    let (_client, port, tokens) = dashboard(&node);
    let [operator, viewer] = tokens.map(|token| log_in(port, &token));
    let service = || node.json("/services/tick");
    let id = service()["ID"].as_str().expect("an id").to_owned();
    assert_eq!(
        [&operator, &viewer].map(|page| json(port, "session", page)["readOnly"] == true),
        [false, true]
    );
    assert_eq!(
        json(port, &format!("services/{id}/why"), &viewer)["Summary"],
        "1 of 1 tasks run"
    );
    let change = |path: &str| {
        let request = format!("POST /api/{path}");
        let foreign = format!("{operator}Origin: http://127.0.0.1:1\r\n");
        let pages = [&viewer, &foreign, &operator.replace(OWN, ""), &operator];
        assert_eq!(
            pages.map(|page| status(port, &request, page, "")),
            [403, 403, 403, 204],
            "{path}"
        );
    };
    change(&format!("services/{id}/restart"));
    until_value("the update", service, |it| {
        it["UpdateStatus"]["State"] == "completed"
    });
    assert_eq!(service()["Spec"]["TaskTemplate"]["ForceUpdate"], 1);
    change(&format!("services/{id}/rollback"));
    assert_eq!(service()["Spec"]["TaskTemplate"]["ForceUpdate"], 0);
    for (action, tasks) in [("drain", 0), ("activate", 1)] {
        change(&format!("nodes/{}/{action}", node.id()));
        node.wait_running("tick", tasks);
    }

    // A problem arrives with its reason, without a request.
    let (mut picture, ..) = ask(port, "GET /api/picture", &viewer, "");
    node.line(&format!(
        "service create -d --name crash {}",
        wat(node.directory(), "trap").display()
    ))
    .ok();
    let mut seen = String::new();
    while !seen.contains("\"problem\":[\"crashing\",\"task: non-zero exit (134)") {
        seen += &picture.chunk();
    }
}
