//! A stack with Traefik's labels, behind the gateway and behind Traefik, whose answers are recorded.
//!
//! `WSW_TRAEFIK=live` checks the recording against the real program, and `record` rewrites it.

use crate::harness::differential::{Difference, Results, check, record};
use crate::harness::gateway::{Kind, Site, Visitor, create, listed, store};
use crate::harness::programs::programs;
use crate::harness::{Root, cache, guest_path, require};
use serde_json::{Value, json};
use std::path::Path;

const RECORDING: &str = "tests/it/recorded/traefik.json";
const HEADERS: [&str; 9] = [
    "location",
    "www-authenticate",
    "x-frame-options",
    "strict-transport-security",
    "x-own",
    "access-control-allow-origin",
    "access-control-allow-methods",
    "access-control-max-age",
    "content-encoding",
];
const DIFFERENCES: &[Difference<'_>] = &[
    Difference {
        case: "http://www.site.test/",
        wsw: "https://www.site.test/",
        reason: "a router for HTTPS redirects plain requests",
    },
    Difference {
        case: "http://plain.test/missing",
        wsw: "503",
        reason: "the missing middleware may be the login",
    },
];

fn answer(visitor: &Visitor, line: &str) -> Value {
    let line = line.replace("LARGE", &"x".repeat(2_000));
    let words: Vec<&str> = line.split(' ').collect();
    let (url, flags) = words.split_last().unwrap();
    let response = visitor.with(flags).get(url);
    let mut own = json!({"status": response.status});
    for name in HEADERS {
        response
            .header(name)
            .inspect(|value| own[name] = json!(value));
    }
    response
        .header("set-cookie")
        .inspect(|it| own["cookie"] = json!(it.split('=').next()));
    if response.status == 200 {
        own["body"] = json!(response.body);
    }
    own
}

#[test]
fn a_stack_drops_traefik_and_nothing_else() {
    require!(Root, programs());
    let mode = std::env::var("WSW_TRAEFIK").unwrap_or_default();
    // The real one runs on a worker, with the socket for tools.
    let site = Site::of(if mode.is_empty() { 1 } else { 2 }, Kind::Container);
    site.line(
        "stack deploy --detach=false --resolve-image never -c tests/it/traefik/stack.yml app",
    )
    .ok();
    if mode.is_empty() {
        store(&site, "config", "wsw-gateway", "traefik-labels: true");
    } else {
        let traefik = cache().unwrap().join("traefik/bin");
        let binds = [Path::new("/lib"), Path::new("/lib64"), &traefik];
        let binds = binds
            .map(|it| format!("--mount=type=bind,src={0},dst={0}", it.display()))
            .join(" ");
        let flags = "--providers.swarm.exposedbydefault=false --providers.swarm.refreshseconds=1 --entrypoints.web.address=:80 --entrypoints.websecure.address=:443 --entrypoints.websecure.http.tls=true";
        let program = format!(
            "--no-resolve-image eon01/infinite {}/traefik {flags}",
            traefik.display(),
        );
        let tool = "--container-label=wsw.api=discovery --constraint=node.role==worker";
        create(
            &site,
            "traefik",
            &format!("{binds} --publish=80:80 --publish=443:443 --network=app_default {tool}"),
            &program,
        )
        .ok();
    }
    let visitor = Visitor::at(&site).with(&["-k"]);
    for url in [
        "https://site.test/",
        "https://www.site.test/",
        "https://safe.test/",
        "http://moved.test/",
        "http://login.test/",
    ] {
        visitor.wait(url, 200);
    }
    let requests = include_str!("traefik/requests.txt").lines();
    let results: Results = requests
        .map(|line| (line.to_owned(), answer(&visitor, line)))
        .collect();
    match mode.as_str() {
        "record" => return record(Path::new(RECORDING), &results),
        "live" => return check(Path::new(RECORDING), &results, &[]),
        _ => check(Path::new(RECORDING), &results, DIFFERENCES),
    }
    let error = listed(&site, "missing")["Error"].to_string();
    assert!(
        error.contains("disabled") && error.contains("no label defines it"),
        "{error}"
    );

    // A guest, with a middleware that another service defines.
    let labels = "--label=traefik.enable=true --label=traefik.http.routers.guest.rule=Host(`guest.test`) --label=traefik.http.routers.guest.middlewares=login --label=traefik.http.services.guest.loadbalancer.server.port=80";
    create(&site, "guest", labels, &guest_path("hello_http")).ok();
    visitor.wait("https://guest.test/", 401);
    visitor
        .with(&["-u", "me:test"])
        .wait("https://guest.test/", 200);
}
