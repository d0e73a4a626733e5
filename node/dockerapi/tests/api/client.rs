//! Client without a socket: sends one request to the router and returns the response as text.

use crate::fixture::Fixture;
use axum::body::Body;
use http::{Request, Response};
use http_body_util::BodyExt;
use serde_json::Value;
use std::sync::Arc;
use tower::ServiceExt;

/// Characters of JSON filters that a URI must not contain.
pub const JSON_IN_QUERY: &percent_encoding::AsciiSet = &percent_encoding::CONTROLS
    .add(b'{')
    .add(b'}')
    .add(b'"')
    .add(b'[')
    .add(b']')
    .add(b'^')
    .add(b' ');

/// Returns the body of docker 28's `service create --name NAME -p 8080:80 --replicas N app:latest`.
pub fn service_body(name: &str, replicas: u64) -> String {
    // Only one service can publish this port; the others get a free one.
    let published = if name == "web" { 8080 } else { 0 };
    format!(
        r#"{{"Name":"{name}","Labels":{{"team":"a"}},"TaskTemplate":{{"ContainerSpec":{{"Image":"app:latest","Env":["A=b"],"Init":false,"DNSConfig":{{}}}},"Resources":{{"Limits":{{"MemoryBytes":67108864}},"Reservations":{{}}}},"Placement":{{}},"ForceUpdate":0}},"Mode":{{"Replicated":{{"Replicas":{replicas}}}}},"EndpointSpec":{{"Mode":"vip","Ports":[{{"Protocol":"tcp","TargetPort":80,"PublishedPort":{published},"PublishMode":"ingress"}}]}}}}"#
    )
}

/// Sends a request such as `"GET /path"` with a body and returns the response.
pub async fn send(fixture: &Arc<Fixture>, request: &str, body: impl Into<Body>) -> Response<Body> {
    let (method, path) = request.split_once(' ').unwrap();
    let path = percent_encoding::utf8_percent_encode(path, JSON_IN_QUERY).to_string();
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", "application/json")
        .body(body.into())
        .unwrap();
    wsw_dockerapi::router(fixture.clone())
        .oneshot(request)
        .await
        .unwrap()
}

/// Sends a request with a header and returns `status body`.
pub async fn send_with(fixture: &Arc<Fixture>, request: &str, header: (&str, &str)) -> String {
    let (method, path) = request.split_once(' ').unwrap();
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header.0, header.1)
        .body(Body::empty())
        .unwrap();
    read(
        wsw_dockerapi::router(fixture.clone())
            .oneshot(request)
            .await
            .unwrap(),
    )
    .await
}

/// Sends a request and returns `status body`.
pub async fn text(fixture: &Arc<Fixture>, request: &str, body: impl Into<Body>) -> String {
    read(send(fixture, request, body).await).await
}

/// Reads a response to its end and returns `status body`.
pub async fn read(response: Response<Body>) -> String {
    let status = response.status().as_u16();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    format!("{status} {}", String::from_utf8_lossy(&bytes))
}

/// Returns the JSON of a successful response.
pub async fn json(fixture: &Arc<Fixture>, request: &str) -> Value {
    let answer = text(fixture, request, Body::empty()).await;
    let (status, body) = answer.split_once(' ').unwrap();
    assert_eq!(status, "200", "{answer}");
    serde_json::from_str(body).unwrap()
}

/// Creates a swarm of one with the service `web` of two replicas and returns the service's id.
pub async fn with_service() -> (Arc<Fixture>, String) {
    let fixture = Fixture::swarm();
    let answer = text(
        &fixture,
        "POST /v1.50/services/create",
        service_body("web", 2),
    )
    .await;
    assert!(answer.starts_with("201 {\"ID\":\""), "{answer}");
    let id = fixture
        .store()
        .service_by_name("web")
        .unwrap()
        .id
        .to_string();
    (fixture, id)
}
