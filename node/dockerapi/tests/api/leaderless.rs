//! Tests of a manager in a swarm without a leader: errors, and requests that accept a stale state.

use crate::client::{json, send_with, text, with_service};
use crate::fixture::{Fixture, NO_LEADER};
use std::sync::Arc;

async fn leaderless() -> (Arc<Fixture>, String) {
    let (fixture, service) = with_service().await;
    fixture.state.lock().has_leader = false;
    (fixture, service)
}

#[tokio::test]
async fn refuses_cluster_objects() {
    let (fixture, service) = leaderless().await;
    for path in [
        "/services",
        "/tasks",
        "/nodes",
        "/swarm",
        "/swarm/unlockkey",
        "/secrets",
        "/configs/page",
        &format!("/services/{service}"),
        "/services/web/logs?stdout=1",
    ] {
        assert_eq!(
            text(&fixture, &format!("GET {path}"), "").await,
            format!("503 {{\"message\":\"{NO_LEADER}\"}}\n"),
            "{path}"
        );
    }
}

#[tokio::test]
async fn returns_objects_of_the_node() {
    let (fixture, _) = leaderless().await;
    let swarm = &json(&fixture, "GET /info").await["Swarm"];
    assert_eq!(
        (
            &swarm["LocalNodeState"],
            &swarm["Error"],
            &swarm["ControlAvailable"]
        ),
        (&"active".into(), &NO_LEADER.into(), &true.into())
    );
    assert!(
        swarm["Nodes"].is_null() && swarm["Cluster"].is_null(),
        "{swarm}"
    );
    assert_eq!(swarm["RemoteManagers"][0]["Addr"], "127.0.0.1:2377");
    let containers = json(&fixture, "GET /containers/json").await;
    assert_eq!(containers.as_array().unwrap().len(), 2);
    assert!(
        containers[0]["Names"][0]
            .as_str()
            .unwrap()
            .starts_with("/web."),
        "{containers}"
    );
    let networks = json(&fixture, "GET /networks").await;
    assert!(
        networks
            .as_array()
            .unwrap()
            .iter()
            .all(|network| network["Scope"] == "local"),
        "{networks}"
    );
}

#[tokio::test]
async fn returns_stale_state_only_on_request() {
    let (fixture, _) = leaderless().await;
    let services = send_with(&fixture, "GET /services", ("Wsw-Read", "stale")).await;
    assert!(
        services.starts_with("200 ") && services.contains("\"web\""),
        "{services}"
    );
    let refused = send_with(&fixture, "GET /services", ("Wsw-Read", "fast")).await;
    assert!(
        refused.starts_with("400 ") && refused.contains("Wsw-Read"),
        "{refused}"
    );
}

#[tokio::test]
async fn existing_networks_are_not_reported_as_missing() {
    let (fixture, _) = with_service().await;
    let overlay = r#"{"Name":"back","Driver":"overlay"}"#;
    text(&fixture, "POST /networks/create", overlay).await;
    fixture.state.lock().has_leader = false;
    let by_name = "GET /networks?filters=%7B%22name%22:%5B%22back%22%5D%7D";
    for (request, body, status) in [
        ("GET /networks/back", "", "503"),
        ("GET /networks/ingress", "", "503"),
        ("GET /networks/host?scope=swarm", "", "503"),
        (by_name, "", "503"),
        ("DELETE /networks/back", "", "503"),
        ("DELETE /networks/other", "", "503"),
        ("POST /networks/back/connect", r#"{"Container":"x"}"#, "503"),
        ("POST /networks/create", r#"{"Name":"back"}"#, "409"),
        // The steps of Compose need no leader.
        ("GET /networks/other", "", "404"),
        ("POST /networks/create", r#"{"Name":"other"}"#, "201"),
        ("GET /networks/", "", "200"),
        ("DELETE /networks/other", "", "204"),
    ] {
        let answer = text(&fixture, request, body).await;
        assert!(answer.starts_with(status), "{request}: {answer}");
    }
}
