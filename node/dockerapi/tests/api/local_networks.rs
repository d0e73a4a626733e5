//! Tests of networks of one node, and of `network connect` and `disconnect`.

use crate::client::{json, text};
use crate::fixture::Fixture;
use serde_json::json;
use std::sync::Arc;

async fn create(fixture: &Arc<Fixture>, body: &str) -> String {
    text(fixture, "POST /networks/create", body.to_owned()).await
}

/// Names of the networks that match a filter.
async fn listed(fixture: &Arc<Fixture>, filters: &str) -> Vec<String> {
    let found = json(fixture, &format!("GET /networks?filters={filters}")).await;
    let found = found.as_array().unwrap().iter();
    found
        .map(|network| network["Name"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn nodes_have_networks_without_a_swarm() {
    let fixture = Fixture::with_containers();
    let made = create(
        &fixture,
        r#"{"Name":"app","Driver":"","Scope":"","Internal":true,"Labels":{"tier":"back"}}"#,
    )
    .await;
    assert!(made.starts_with("201 {\"Id\":\""), "{made}");
    let found = json(&fixture, "GET /networks/app").await;
    assert_eq!(
        json!([
            found["Scope"],
            found["Driver"],
            found["Internal"],
            found["Containers"]
        ]),
        json!(["local", "bridge", true, {}])
    );
    assert_eq!(
        found["IPAM"]["Config"],
        json!([{"Subnet": "172.18.0.0/16", "Gateway": "172.18.0.1"}])
    );
    assert_eq!(
        create(&fixture, r#"{"Name":"app"}"#).await,
        "409 {\"message\":\"network with name app already exists\"}\n"
    );
    assert_eq!(listed(&fixture, r#"{"type":["custom"]}"#).await, ["app"]);
    assert_eq!(listed(&fixture, r#"{"dangling":["true"]}"#).await, ["app"]);
    let id = found["Id"].as_str().unwrap();
    let removed = text(&fixture, &format!("DELETE /networks/{}", &id[..12]), "").await;
    assert_eq!(removed, "204 ");
    assert_eq!(
        text(&fixture, "DELETE /networks/app", "").await,
        "404 {\"message\":\"network app not found\"}\n"
    );
}

#[tokio::test]
async fn prune_removes_unused_networks() {
    let fixture = Fixture::with_containers();
    create(&fixture, r#"{"Name":"old","Labels":{"keep":"no"}}"#).await;
    create(&fixture, r#"{"Name":"kept","Labels":{"keep":"yes"}}"#).await;
    let request = r#"POST /networks/prune?filters={"label!":["keep=yes"]}"#;
    let pruned = text(&fixture, request, "").await;
    assert_eq!(pruned, "200 {\"NetworksDeleted\":[\"old\"]}\n");
    assert_eq!(listed(&fixture, r#"{"type":["custom"]}"#).await, ["kept"]);
}

#[tokio::test]
async fn containers_are_connected_and_disconnected() {
    let fixture = Fixture::with_containers();
    create(&fixture, r#"{"Name":"app"}"#).await;
    let body = r#"{"Image":"app","Cmd":["serve"]}"#;
    let made = text(&fixture, "POST /containers/create?name=web", body).await;
    assert!(made.starts_with("201 "), "{made}");
    let post = async |path: &str, body: &str| {
        let request = format!("POST /networks/{path}");
        text(&fixture, &request, body.to_owned()).await
    };
    let aliased = r#"{"Container":"web","EndpointConfig":{"Aliases":["shop"]}}"#;
    assert_eq!(post("app/connect", aliased).await, "200 ");
    let networks = async || {
        let found = json(&fixture, "GET /containers/web/json").await;
        found["NetworkSettings"]["Networks"].clone()
    };
    let found = networks().await;
    assert_eq!(found["app"]["Aliases"], json!(["shop"]));
    assert!(found["bridge"].is_object());
    assert_eq!(
        post("app/connect", r#"{"Container":"web"}"#).await,
        "403 {\"message\":\"endpoint with name web already exists in network app\"}\n"
    );
    let only = r#"{"Container":"web"}"#;
    assert_eq!(post("bridge/disconnect", only).await, "200 ");
    assert_eq!(networks().await.get("bridge"), None);
    for (path, body, wanted) in [
        ("nosuch/connect", only, "404 "),
        ("app/connect", r#"{"Container":"nosuch"}"#, "404 "),
        ("host/connect", only, "400 "),
        ("none/connect", only, "400 "),
        (
            "bridge/connect",
            r#"{"Container":"web","EndpointConfig":{"Aliases":["x"]}}"#,
            "400 ",
        ),
        (
            "app/connect",
            r#"{"Container":"web","EndpointConfig":{"IPAMConfig":{"IPv4Address":"x"}}}"#,
            "400 ",
        ),
    ] {
        let refused = post(path, body).await;
        assert!(refused.starts_with(wanted), "{path}: {refused}");
    }
}
