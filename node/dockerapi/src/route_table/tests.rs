//! The matcher, and what must hold for all rows.

use super::*;
use crate::access::{self, Client};
use wsw_api::peer_api::Purpose;

fn name(method: Method, path: &str) -> Option<(&'static str, String)> {
    find(&method, path).map(|(route, name)| (route.pattern, name))
}

#[test]
fn accepts_slashes_only_in_image_names() {
    assert_eq!(
        name(Method::GET, "/images/reg.example:5000/lib/app:v1/json"),
        Some(("/images/{*}/json", "reg.example:5000/lib/app:v1".into()))
    );
    assert_eq!(
        name(Method::GET, "/images/json"),
        Some(("/images/json", String::new()))
    );
    assert_eq!(
        name(Method::GET, "/services/a%2Fb"),
        Some(("/services/{}", "a/b".into()))
    );
    assert_eq!(
        name(Method::GET, "/services/web/logs"),
        Some(("/services/{}/logs", "web".into()))
    );
    assert_eq!(
        name(Method::DELETE, "/containers/a/checkpoints/b").map(|found| found.0),
        Some("/containers/{}/checkpoints/{}")
    );
    for path in [
        "/services/a/b",
        "/services/",
        "/images//json",
        "/nope",
        "/",
        "",
        "/services/a/logs/x",
    ] {
        assert_eq!(name(Method::GET, path), None, "{path}");
    }
    assert_eq!(name(Method::PATCH, "/services"), None);
}

/// Routes without JSON answers, and those whose answers only the end-to-end tests have.
const NOT_RECORDED: [(&str, &str); 10] = [
    ("/_ping", "text"),
    ("/metrics", "not Docker's"),
    ("/healthz", "not Docker's"),
    ("/readyz", "not Docker's"),
    (
        "/build",
        "needs an archive; BuildKit's protocol replaces it",
    ),
    ("/build/cancel", "belongs to /build"),
    ("/containers/{}/attach", "a connection"),
    ("/containers/{}/attach/ws", "a connection"),
    ("/session", "a connection"),
    ("/grpc", "a connection"),
];

#[test]
fn every_route_is_compared_with_docker() {
    let recording = include_str!("../../tests/shapes/docker-28.txt");
    let requests = recording.lines().filter_map(|line| line.strip_prefix("# "));
    let compared: Vec<&Route> = requests
        .filter_map(|request| {
            let (method, path) = request.split_once(' ')?;
            let path = path.split('?').next()?;
            Some(find(&method.parse().ok()?, path)?.0)
        })
        .collect();
    let is_left_out = |route: &&Route| {
        matches!(route.action, Action::Serve(_))
            && !route.pattern.starts_with("/wsw/")
            // These need a registry or a container: `tests/it/strict/volume_plugins.rs` has Docker's texts.
            && !route.pattern.starts_with("/plugins/")
            && !compared.iter().any(|found| std::ptr::eq(*found, *route))
            && !NOT_RECORDED.iter().any(|(path, _)| *path == route.pattern)
    };
    let left_out: Vec<_> = routes()
        .filter(is_left_out)
        .map(|route| format!("{} {}", route.method, route.pattern))
        .collect();
    assert!(left_out.is_empty(), "{left_out:#?}");
}

#[test]
fn clients_reach_only_their_routes() {
    let peer = |purpose| Client::Peer(purpose, Default::default());
    let count = |client: Client| {
        let allowed = routes().filter(|route| client.may(&route.method, route.pattern));
        let mut patterns: Vec<_> = allowed.map(|route| route.pattern).collect();
        patterns.dedup();
        patterns.len()
    };
    let (of_swarm, of_node) = (access::OF_SWARM.len() + 1, access::OF_NODE.len());
    assert_eq!(count(Client::Tool), of_swarm + of_node);
    assert_eq!(count(peer(Purpose::Discovery)), of_swarm);
    assert_eq!(
        count(peer(Purpose::Task(Default::default()))),
        access::OF_TASKS.len()
    );
    assert_eq!(count(peer(Purpose::Usage)), 1);
    assert_eq!(count(peer(Purpose::Data)), 1 + access::OF_VOLUMES.len());
    assert!(!Client::Tool.may(&Method::DELETE, "/services/{}"));
}

#[test]
fn has_no_duplicate_routes() {
    let mut all: Vec<_> = routes()
        .map(|route| (route.method.as_str(), route.pattern))
        .collect();
    let count = all.len();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), count);
}

#[test]
fn every_change_has_a_name_in_the_audit_log() {
    let is_change = |route: &&Route| !matches!(route.method, Method::GET | Method::HEAD);
    let served = routes()
        .filter(is_change)
        .filter(|it| matches!(it.action, Action::Serve(_)));
    let unnamed = served.filter(|route| route.rule.action.is_none());
    assert_eq!(
        unnamed.map(|route| route.pattern).collect::<Vec<_>>(),
        [
            "/auth",
            "/containers/{}/wait",
            "/containers/{}/resize",
            "/exec/{}/resize",
            "/wsw/data",
            "/build/cancel",
            "/session"
        ]
    );
}
