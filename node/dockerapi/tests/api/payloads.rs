//! Tests of `/secrets` and `/configs`, and of services that refer to them.

use crate::client::{json as get, service_body, text};
use crate::fixture::Fixture;
use expect_test::expect;
use serde_json::{Value, json};
use std::sync::Arc;
use wsw_api::event::{Action, Kind};

/// "hello" in base64.
const HELLO: &str = "aGVsbG8=";
/// "world" in base64.
const WORLD: &str = "d29ybGQ=";

/// Creates a secret or config (`kind` is "secret" or "config") and returns its id.
async fn create(fixture: &Arc<Fixture>, kind: &str, name: &str, label: &str, data: &str) -> String {
    let body = json!({"Name": name, "Labels": {label: "x"}, "Data": data}).to_string();
    let answer = text(fixture, &format!("POST /v1.50/{kind}s/create"), body).await;
    let id = answer
        .strip_prefix("201 {\"ID\":\"")
        .and_then(|rest| rest.strip_suffix("\"}\n"));
    id.unwrap_or_else(|| panic!("{kind} {name}: {answer}"))
        .to_owned()
}

#[tokio::test]
async fn returns_the_content_of_configs_only() {
    let fixture = Fixture::swarm();
    for (kind, spec) in [
        ("secret", json!({"Name": "page", "Labels": {"tier": "x"}})),
        (
            "config",
            json!({"Name": "page", "Labels": {"tier": "x"}, "Data": HELLO}),
        ),
    ] {
        let id = create(&fixture, kind, "page", "tier", HELLO).await;
        let listed = get(&fixture, &format!("GET /{kind}s")).await;
        assert_eq!(listed.as_array().unwrap().len(), 1, "{listed}");
        for name in [id.as_str(), "page", &id[..12]] {
            let found = get(&fixture, &format!("GET /{kind}s/{name}")).await;
            assert_eq!(
                (found["ID"].as_str(), &found["Spec"]),
                (Some(id.as_str()), &spec),
                "{kind} {name}"
            );
            assert_eq!(found, listed[0]);
        }
        assert_eq!(
            text(&fixture, &format!("GET /{kind}s/nosuch"), "").await,
            format!("404 {{\"message\":\"{kind} nosuch not found\"}}\n")
        );
    }
}

#[tokio::test]
async fn filters_by_name_id_and_label() {
    let fixture = Fixture::swarm();
    create(&fixture, "secret", "tls", "front", HELLO).await;
    create(&fixture, "secret", "tls-old", "front", HELLO).await;
    let id = create(&fixture, "secret", "password", "back", HELLO).await;
    create(&fixture, "config", "tls", "front", HELLO).await;
    for (filters, names) in [
        (r#"{"name":["tls"]}"#.to_owned(), vec!["tls", "tls-old"]),
        (r#"{"names":["tls"]}"#.into(), vec!["tls"]),
        (r#"{"names":["tl"]}"#.into(), vec![]),
        (
            format!(r#"{{"id":["{}"],"names":["tls"]}}"#, &id[..12]),
            vec!["password", "tls"],
        ),
        (r#"{"label":["front"]}"#.into(), vec!["tls", "tls-old"]),
        (
            r#"{"label":["front=x"],"name":["tls-"]}"#.into(),
            vec!["tls-old"],
        ),
        (r#"{"label":["front=y"]}"#.into(), vec![]),
    ] {
        let listed = get(&fixture, &format!("GET /secrets?filters={filters}")).await;
        let mut found: Vec<_> = listed
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|secret| secret["Spec"]["Name"].as_str())
            .collect();
        found.sort_unstable();
        assert_eq!(found, names, "{filters}");
    }
    assert_eq!(
        text(&fixture, r#"GET /secrets?filters={"driver":["x"]}"#, "").await,
        "400 {\"message\":\"invalid filter 'driver'\"}\n"
    );
}

#[tokio::test]
async fn refuses_invalid_specs_without_their_content() {
    let fixture = Fixture::swarm();
    let mut answers = String::new();
    for body in [
        "",
        r#""hunter2""#,
        r#"{"Name":"a"}"#,
        r#"{"Name":"a","Data":12345}"#,
        r#"{"Name":"a","Data":"hunter2!"}"#,
        r#"{"Name":"a","Driver":{"Name":"vault"}}"#,
        r#"{"Name":"a","Driver":{"Name":"vault"},"Data":"aGVsbG8="}"#,
        r#"{"Name":"a","Templating":{"Name":"jinja"},"Data":"aGVsbG8="}"#,
        r#"{"Name":"a","Templating":{"Name":"golang","Options":{"a":"b"}},"Data":"aGVsbG8="}"#,
    ] {
        answers.push_str(&text(&fixture, "POST /secrets/create", body).await);
    }
    expect![[r#"
        400 {"message":"invalid JSON: got EOF while reading request body"}
        400 {"message":"invalid JSON: expected an object at line 1 column 9"}
        400 {"message":"rpc error: code = InvalidArgument desc = secret data must be larger than 0 and less than 512000 bytes"}
        400 {"message":"invalid JSON: Data: expected a string at line 1 column 24"}
        400 {"message":"Data: must be base64, with padding"}
        501 {"message":"Driver: there are no plugins for secrets; send the content in Data"}
        400 {"message":"Driver: must be left out if Data has the content"}
        400 {"message":"Templating.Name: unknown template driver \"jinja\"; use golang"}
        501 {"message":"Templating.Options: not supported by this version of wsw; leave it out"}
    "#]]
    .assert_eq(&answers);
    assert_eq!(fixture.store().payloads().count(), 0);
}

#[tokio::test]
async fn accepts_configs_up_to_dockers_limit() {
    let fixture = Fixture::swarm();
    let largest = "QUFB".repeat(1_000 * 1024 / 3);
    create(&fixture, "config", "large", "a", &largest).await;
    let found = get(&fixture, "GET /configs/large").await;
    assert!(found["Spec"]["Data"] == largest.as_str());
    for (bytes, status) in [(1_000 * 1024 + 2, "400"), (2_000 * 1024, "413")] {
        let body = json!({"Name": "larger", "Data": "QUFB".repeat(bytes / 3)}).to_string();
        let refused = text(&fixture, "POST /configs/create", body).await;
        assert!(
            refused.starts_with(status)
                && refused
                    .contains("config data must be larger than 0 and less than 1024000 bytes"),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn updates_only_labels() {
    let fixture = Fixture::swarm();
    create(&fixture, "secret", "tls", "old", HELLO).await;
    let update = async |body: Value| {
        let version = &get(&fixture, "GET /secrets/tls").await["Version"]["Index"];
        let request = format!("POST /secrets/tls/update?version={version}");
        text(&fixture, &request, body.to_string()).await
    };
    let labels = json!({"new": "y"});
    assert_eq!(
        update(json!({"Name": "tls", "Labels": labels})).await,
        "200 "
    );
    assert_eq!(
        get(&fixture, "GET /secrets/tls").await["Spec"]["Labels"],
        labels
    );
    assert_eq!(
        update(json!({"Name": "tls", "Data": WORLD})).await,
        "400 {\"message\":\"rpc error: code = InvalidArgument desc = only updates to Labels are allowed\"}\n"
    );
    for (query, status) in [("", "400 "), ("?version=x", "400 "), ("?version=0", "409 ")] {
        let request = format!("POST /secrets/tls/update{query}");
        let refused = text(&fixture, &request, r#"{"Name":"tls"}"#).await;
        assert!(refused.starts_with(status), "{query}: {refused}");
    }
}

#[tokio::test]
async fn stores_changed_stack_files_as_versions() {
    let fixture = Fixture::swarm();
    let label = "com.docker.stack.namespace";
    let old = create(&fixture, "config", "s_page", label, HELLO).await;
    let version = &get(&fixture, "GET /configs/s_page").await["Version"]["Index"];
    let body = json!({"Name": "s_page", "Labels": {label: "x"}, "Data": WORLD}).to_string();
    let request = format!("POST /configs/{old}/update?version={version}");
    assert_eq!(text(&fixture, &request, body).await, "200 ");
    let newest = get(&fixture, "GET /configs/s_page").await;
    assert_eq!(newest["Spec"]["Data"], WORLD);
    let earlier = get(&fixture, &format!("GET /configs/{old}")).await;
    assert_eq!(
        (&earlier["Spec"]["Name"], &earlier["Spec"]["Data"]),
        (&json!("s_page.v1"), &json!(HELLO))
    );
}

/// Returns the body of a service with these secrets and configs.
fn service_with(secrets: &Value, configs: &Value) -> String {
    let mut body: Value = serde_json::from_str(&service_body("web", 1)).unwrap();
    body["TaskTemplate"]["ContainerSpec"]["Secrets"] = secrets.clone();
    body["TaskTemplate"]["ContainerSpec"]["Configs"] = configs.clone();
    body.to_string()
}

#[tokio::test]
async fn returns_references_of_services() {
    let fixture = Fixture::swarm();
    let tls = create(&fixture, "secret", "tls", "a", HELLO).await;
    let page = create(&fixture, "config", "page", "a", HELLO).await;
    let file = |name: &str| json!({"Name": name, "UID": "33", "GID": "0", "Mode": 292});
    // A name and a prefix in place of the ids.
    let secrets = json!([{"File": file("key"), "SecretID": "tls", "SecretName": "tls"}]);
    let configs =
        json!([{"File": file("/etc/page"), "ConfigID": &page[..12], "ConfigName": "page"}]);
    let created = text(
        &fixture,
        "POST /services/create",
        service_with(&secrets, &configs),
    )
    .await;
    assert!(created.starts_with("201 "), "{created}");
    let service = get(&fixture, "GET /services/web").await;
    let tasks = get(&fixture, "GET /tasks").await;
    for container in [
        &service["Spec"]["TaskTemplate"]["ContainerSpec"],
        &tasks[0]["Spec"]["ContainerSpec"],
    ] {
        assert_eq!(
            (&container["Secrets"], &container["Configs"]),
            (
                &json!([{"File": file("key"), "SecretID": tls, "SecretName": "tls"}]),
                &json!([{"File": file("/etc/page"), "ConfigID": page, "ConfigName": "page"}])
            )
        );
    }
    let before = fixture.store().service_by_name("web").unwrap().template;
    let update = format!(
        "POST /services/web/update?version={}",
        service["Version"]["Index"]
    );
    let updated = text(&fixture, &update, service["Spec"].to_string()).await;
    assert_eq!(updated, "200 {\"Warnings\":null}\n");
    let after = fixture.store().service_by_name("web").unwrap().template;
    assert_eq!(after, before);
}

#[tokio::test]
async fn refuses_to_remove_used_objects() {
    let fixture = Fixture::swarm();
    let id = create(&fixture, "secret", "tls", "a", HELLO).await;
    let secrets = json!([{"File": {"Name": "key"}, "SecretID": id, "SecretName": "tls"}]);
    let body = service_with(&secrets, &Value::Null);
    text(&fixture, "POST /services/create", body).await;
    assert_eq!(
        text(&fixture, "DELETE /secrets/tls", "").await,
        "400 {\"message\":\"rpc error: code = InvalidArgument desc = secret 'tls' is in use by the following service: web\"}\n"
    );
    text(&fixture, "DELETE /services/web", "").await;
    assert_eq!(text(&fixture, "DELETE /secrets/tls", "").await, "204 ");
    assert_eq!(
        text(&fixture, "DELETE /secrets/tls", "").await,
        "404 {\"message\":\"secret tls not found\"}\n"
    );
}

#[tokio::test]
async fn converts_events_like_moby() {
    let fixture = Fixture::swarm();
    fixture.event(Kind::Secret, Action::Create, "s1".into(), "tls");
    fixture.event(Kind::Config, Action::Remove, "c1".into(), "page");
    let events = async |filters: &str| {
        let request = format!("GET /events?since=1600000000&until=1700000000&filters={filters}");
        text(&fixture, &request, "").await
    };
    expect![[r#"
        200 {"Type":"secret","Action":"create","Actor":{"ID":"s1","Attributes":{"name":"tls"}},"scope":"swarm","time":1700000000,"timeNano":1700000000000000000}
    "#]]
    .assert_eq(&events(r#"{"secret":["tls"]}"#).await);
    expect![[r#"
        200 {"Type":"config","Action":"remove","Actor":{"ID":"c1","Attributes":{"name":"page"}},"scope":"swarm","time":1700000000,"timeNano":1700000000000000000}
    "#]]
    .assert_eq(&events(r#"{"type":["config"]}"#).await);
}
