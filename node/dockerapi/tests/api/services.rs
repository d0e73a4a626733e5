//! Tests of `/services`: specs of the CLI are parsed, kept and returned like by moby.

use crate::client::{json, send_with, service_body, text, with_service};
use crate::fixture::{Fixture, NODE, NOW};
use expect_test::expect;
use serde_json::Value;
use std::sync::Arc;
use wsw_api::automation::Scale;
use wsw_api::entry::Change;
use wsw_api::task::DesiredState;
use wsw_api::{ServiceId, TaskId, TaskState, TaskStatus};

#[tokio::test]
async fn returns_the_created_service() {
    let (fixture, id) = with_service().await;
    expect![[r#"
        200 {"ID":"ID","Version":{"Index":2},"CreatedAt":"2023-11-14T22:13:20Z","UpdatedAt":"2023-11-14T22:13:20Z","Spec":{"Name":"web","Labels":{"team":"a"},"TaskTemplate":{"ContainerSpec":{"Image":"app:latest","Env":["A=b"],"Init":false,"DNSConfig":{},"Isolation":"default"},"Resources":{"Limits":{"MemoryBytes":67108864},"Reservations":{}},"Placement":{},"ForceUpdate":0,"Runtime":"container"},"Mode":{"Replicated":{"Replicas":2}},"EndpointSpec":{"Mode":"vip","Ports":[{"Protocol":"tcp","TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress"}]}},"Endpoint":{"Spec":{"Mode":"vip","Ports":[{"Protocol":"tcp","TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress"}]},"Ports":[{"Protocol":"tcp","TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress"}]}}
    "#]].assert_eq(&text(&fixture, "GET /v1.50/services/web", "").await.replace(&id, "ID"));
    expect![[r#"{"EndpointSpec":{"Mode":"vip","Ports":[{"Protocol":"tcp","PublishMode":"ingress","PublishedPort":8080,"TargetPort":80}]},"Labels":{"team":"a"},"Mode":{"Replicated":{"Replicas":2}},"Name":"web","RollbackConfig":{"FailureAction":"pause","MaxFailureRatio":0,"Monitor":5000000000,"Order":"stop-first","Parallelism":1},"TaskTemplate":{"ContainerSpec":{"DNSConfig":{},"Env":["A=b"],"Image":"app:latest","Init":false,"Isolation":"default","StopGracePeriod":10000000000},"ForceUpdate":0,"Placement":{},"Resources":{"Limits":{"MemoryBytes":67108864},"Reservations":{}},"RestartPolicy":{"Condition":"any","Delay":5000000000,"MaxAttempts":0},"Runtime":"container"},"UpdateConfig":{"FailureAction":"pause","MaxFailureRatio":0,"Monitor":5000000000,"Order":"stop-first","Parallelism":1}}"#]].assert_eq(&json(&fixture, "GET /v1.50/services/web?insertDefaults=true").await["Spec"].to_string());
}

#[tokio::test]
async fn lists_services_with_counts_and_filters() {
    let (fixture, id) = with_service().await;
    let listed = json(&fixture, "GET /v1.50/services?status=true").await;
    assert_eq!(
        listed[0]["ServiceStatus"].to_string(),
        r#"{"CompletedTasks":0,"DesiredTasks":2,"RunningTasks":2}"#
    );
    assert_eq!(
        json(&fixture, "GET /v1.41/services").await[0]["ServiceStatus"],
        Value::Null
    );
    let count = async |filters: &str| {
        json(&fixture, &format!("GET /services?filters={filters}"))
            .await
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(count(r#"{"name":{"we":true}}"#).await, 1);
    assert_eq!(count(r#"{"name":["wex"]}"#).await, 0);
    assert_eq!(count(&format!(r#"{{"id":["{}"]}}"#, &id[..5])).await, 1);
    assert_eq!(
        count(r#"{"label":["team=a"],"mode":["replicated"],"runtime":["container"]}"#).await,
        1
    );
    assert_eq!(count(r#"{"mode":["global"]}"#).await, 0);
    assert_eq!(
        text(&Fixture::swarm(), "GET /services", "").await,
        "200 []\n"
    );
}

#[tokio::test]
async fn accepts_its_own_spec_in_updates() {
    let (fixture, id) = with_service().await;
    let read = json(&fixture, "GET /v1.50/services/web").await;
    let before = fixture.store().service_by_name("web").unwrap().clone();
    let update = format!(
        "POST /v1.50/services/{id}/update?registryAuthFrom=spec&version={}",
        read["Version"]["Index"]
    );
    assert_eq!(
        text(&fixture, &update, read["Spec"].to_string()).await,
        "200 {\"Warnings\":null}\n"
    );
    let after = fixture.store().service_by_name("web").unwrap().clone();
    assert_eq!(
        (&after.spec, after.template),
        (&before.spec, before.template)
    );
    expect![[r#"
        409 {"message":"update out of sequence"}
    "#]]
    .assert_eq(&text(&fixture, &update, read["Spec"].to_string()).await);
}

#[tokio::test]
async fn refuses_images_that_cannot_run() {
    let (fixture, _) = with_service().await;
    let image = format!("unserved:1@sha256:{}", "a".repeat(64));
    let body = |name: &str, image: &str, os: &str| {
        let placement = format!(r#""Placement":{{"Platforms":[{{"OS":"{os}"}}]}}"#);
        service_body(name, 1)
            .replace("app:latest", image)
            .replace(r#""Placement":{}"#, &placement)
    };
    let create = async |name: &str, image: &str, os: &str| {
        text(&fixture, "POST /services/create", body(name, image, os)).await
    };
    let refusal = format!("400 {{\"message\":\"{image} does not run here\"}}\n");
    assert_eq!(create("mail", &image, "wasi").await, refusal);
    assert!(fixture.store().service_by_name("mail").is_none());
    for (name, image, os) in [("tag", "unserved:1", "wasi"), ("box", &*image, "linux")] {
        let answer = create(name, image, os).await;
        assert!(answer.starts_with("201 "), "{name}: {answer}");
    }
    let update = async |name: &str| {
        let found = json(&fixture, &format!("GET /services/{name}")).await;
        let version = &found["Version"]["Index"];
        let path = format!("POST /services/{name}/update?version={version}");
        text(&fixture, &path, body(name, &image, "wasi")).await
    };
    assert_eq!(update("web").await, refusal);
    assert_eq!(
        update("box").await,
        "200 {\"Warnings\":null}\n",
        "its image stays the same"
    );
}

#[tokio::test]
async fn rolls_back_to_the_previous_spec() {
    let (fixture, id) = with_service().await;
    let index = async || json(&fixture, "GET /services/web").await["Version"]["Index"].to_string();
    text(
        &fixture,
        &format!("POST /services/{id}/update?version={}", index().await),
        service_body("web", 5),
    )
    .await;
    text(
        &fixture,
        &format!(
            "POST /services/{id}/update?version={}&rollback=previous",
            index().await
        ),
        service_body("web", 5),
    )
    .await;
    assert_eq!(
        json(&fixture, "GET /services/web").await["Spec"]["Mode"]["Replicated"]["Replicas"],
        2
    );
    assert_eq!(
        json(&fixture, "GET /services/web").await["PreviousSpec"]["Mode"]["Replicated"]["Replicas"],
        5
    );
}

#[tokio::test]
async fn finds_services_by_id_name_or_prefix() {
    let (fixture, id) = with_service().await;
    for name in [id.as_str(), "web", &id[..6]] {
        assert_eq!(
            json(&fixture, &format!("GET /services/{name}")).await["ID"],
            id.as_str()
        );
    }
    // Enough services that some ids share their first character.
    for n in 0..40 {
        text(
            &fixture,
            "POST /services/create",
            service_body(&format!("s{n}"), 0),
        )
        .await;
    }
    let first = &id[..1];
    let same = fixture
        .store()
        .services()
        .filter(|service| service.id.to_string().starts_with(first))
        .count();
    assert!(same > 1);
    assert_eq!(
        text(&fixture, &format!("GET /services/{first}"), "").await,
        format!("400 {{\"message\":\"service {first} is ambiguous ({same} matches found)\"}}\n")
    );
    expect![[r#"
        404 {"message":"service nope not found"}
        404 {"message":"service nope not found"}
        404 {"message":"service nope not found"}
    "#]]
    .assert_eq(
        &[
            text(&fixture, "GET /services/nope", "").await,
            text(&fixture, "DELETE /services/nope", "").await,
            text(
                &fixture,
                "POST /services/nope/update?version=1",
                service_body("nope", 1),
            )
            .await,
        ]
        .concat(),
    );
}

#[tokio::test]
async fn removes_a_service() {
    let (fixture, _) = with_service().await;
    assert_eq!(text(&fixture, "DELETE /services/web", "").await, "200 ");
    assert!(
        text(&fixture, "GET /services/web", "")
            .await
            .starts_with("404 ")
    );
}

#[tokio::test]
async fn parses_modes_and_defaults_like_moby() {
    let fixture = Fixture::swarm();
    for (name, mode, shown) in [
        ("none", "{}", r#"{"Replicated":{"Replicas":1}}"#),
        (
            "empty",
            r#"{"Replicated":{}}"#,
            r#"{"Replicated":{"Replicas":1}}"#,
        ),
        (
            "zero",
            r#"{"Replicated":{"Replicas":0}}"#,
            r#"{"Replicated":{"Replicas":0}}"#,
        ),
        ("global", r#"{"Global":{}}"#, r#"{"Global":{}}"#),
        (
            "job",
            r#"{"ReplicatedJob":{"MaxConcurrent":3}}"#,
            r#"{"ReplicatedJob":{"MaxConcurrent":3,"TotalCompletions":3}}"#,
        ),
    ] {
        let body = format!(
            r#"{{"Name":"{name}","TaskTemplate":{{"ContainerSpec":{{"Image":"app"}}}},"Mode":{mode}}}"#
        );
        assert!(
            text(&fixture, "POST /services/create", body)
                .await
                .starts_with("201"),
            "{name}"
        );
        let read = json(&fixture, &format!("GET /services/{name}")).await;
        assert_eq!(read["Spec"]["Mode"].to_string(), shown);
        assert_eq!(read["JobStatus"].is_object(), name == "job");
        assert_eq!(read["Spec"]["UpdateConfig"], Value::Null);
    }
}

#[tokio::test]
async fn returns_update_settings_and_progress() {
    let fixture = Fixture::swarm();
    let full = serde_json::json!({"Parallelism": 2, "Delay": 1_000_000_000, "FailureAction": "rollback", "Monitor": 15_000_000_000_u64, "MaxFailureRatio": 0.25, "Order": "start-first"});
    let defaults = serde_json::json!({"Parallelism": 0, "FailureAction": "pause", "MaxFailureRatio": 0, "Order": "stop-first"});
    let mut body: Value = serde_json::from_str(&service_body("web", 2)).unwrap();
    body["UpdateConfig"] = full.clone();
    body["RollbackConfig"] = serde_json::json!({"Monitor": 0});
    let created = text(&fixture, "POST /services/create", body.to_string()).await;
    assert!(
        created.starts_with("201 ") && created.contains("\"Warnings\":null"),
        "{created}"
    );
    let service = json(&fixture, "GET /services/web").await;
    assert_eq!(
        (
            &service["Spec"]["UpdateConfig"],
            &service["Spec"]["RollbackConfig"]
        ),
        (&full, &defaults)
    );
    assert_eq!(service["UpdateStatus"], Value::Null);
    body["TaskTemplate"]["ForceUpdate"] = 1.into();
    let update = format!(
        "POST /services/web/update?version={}",
        service["Version"]["Index"]
    );
    assert_eq!(
        text(&fixture, &update, body.to_string()).await,
        "200 {\"Warnings\":null}\n"
    );
    expect![[r#"{"CompletedAt":"2023-11-14T22:13:20Z","Message":"update completed","StartedAt":"2023-11-14T22:13:20Z","State":"completed"}"#]]
        .assert_eq(&json(&fixture, "GET /services/web").await["UpdateStatus"].to_string());
}

#[tokio::test]
async fn returns_scaling_and_the_next_run() {
    let fixture = Fixture::swarm();
    let bounds = serde_json::json!({"wsw.scale.target": "rate=5", "wsw.scale.min": "2", "wsw.scale.max": "3"});
    let scheduled = serde_json::json!({"wsw.cron": "@daily"});
    for (name, labels, mode) in [
        ("web", bounds, "Replicated"),
        ("nightly", scheduled, "ReplicatedJob"),
    ] {
        let body = serde_json::json!({
            "Name": name,
            "Labels": labels,
            "TaskTemplate": {"ContainerSpec": {"Image": "app"}},
            "Mode": {mode: {}}
        });
        let created = text(&fixture, "POST /services/create", body.to_string()).await;
        assert!(
            created.starts_with("201 ") && created.contains("\"Warnings\":null"),
            "{created}"
        );
    }
    let web = json(&fixture, "GET /services/web").await;
    assert_eq!(web["Spec"]["Mode"]["Replicated"]["Replicas"], 2);
    assert_eq!(web["ScaleStatus"], serde_json::json!({"Replicas": 2}));
    let nightly = json(&fixture, "GET /services/nightly").await;
    assert_eq!(nightly["NextRun"], "2023-11-15T00:00:00Z");
    assert_eq!(nightly["ScaleStatus"], Value::Null);
}

/// Creates the service `web` with two replicas, which may sleep, and returns it with its tasks.
async fn with_scaled_service() -> (Arc<Fixture>, ServiceId, Vec<TaskId>) {
    let fixture = Fixture::swarm();
    let mut body: Value = serde_json::from_str(&service_body("web", 2)).unwrap();
    body["Labels"] = serde_json::json!({"wsw.scale.target": "rate=5", "wsw.scale.min": "0", "wsw.scale.max": "3"});
    let created = text(&fixture, "POST /services/create", body.to_string()).await;
    assert!(created.starts_with("201 "), "{created}");
    let store = fixture.store();
    let service = store.service_by_name("web").unwrap().id;
    let tasks = store.tasks_of_service(&service).map(|task| task.id);
    let tasks = tasks.collect();
    (fixture, service, tasks)
}

fn scale_by_load(service: ServiceId, replicas: u64, reason: &str) -> Change {
    let scale = Some(Scale {
        replicas,
        since: NOW,
        reason: reason.into(),
        is_manual: false,
    });
    Change::SetScale { service, scale }
}

#[tokio::test]
async fn docker_stops_waiting_for_replicas_without_load() {
    let (fixture, service, tasks) = with_scaled_service().await;
    let docker = ("user-agent", "Docker-Client/28.5.1 (linux)");
    let completed = r#""State":"completed""#;
    let polled = send_with(&fixture, "GET /services/web", docker).await;
    assert!(!polled.contains(completed), "two replicas run: {polled}");
    let removed = tasks.into_iter().take(1).collect();
    fixture.apply(vec![
        scale_by_load(service, 1, "less load"),
        Change::RemoveTasks(removed),
    ]);
    let polled = send_with(&fixture, "GET /services/web", docker).await;
    assert!(polled.contains(completed), "{polled}");
    let shown = send_with(&fixture, "GET /services/web?insertDefaults=true", docker).await;
    assert!(!shown.contains(completed), "for people: {shown}");
    let other = json(&fixture, "GET /services/web").await;
    assert_eq!(other["UpdateStatus"], Value::Null);
}

#[tokio::test]
async fn last_task_says_why_its_service_sleeps() {
    let (fixture, service, tasks) = with_scaled_service().await;
    let node = NODE;
    let session = fixture.store().session(&node).unwrap();
    let rejected = TaskStatus::new(TaskState::Rejected, NOW, "preparing");
    let reason = "no task became ready within 5 minutes: No such image: app";
    let rows = tasks.iter().map(|task| (*task, rejected.clone())).collect();
    fixture.apply(vec![
        Change::Statuses {
            node,
            session,
            rows,
        },
        Change::SetDesired {
            desired: DesiredState::Remove,
            tasks,
        },
        scale_by_load(service, 0, reason),
    ]);
    let shown = json(&fixture, "GET /tasks").await;
    assert_eq!(shown[0]["Status"]["Err"], reason);
}
