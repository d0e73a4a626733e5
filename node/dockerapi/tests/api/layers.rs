//! Tests of `/commit`, `/containers/{id}/changes` and `export`, and imports.

use crate::client::{text, with_service};
use wsw_dockerapi::container_id;

#[tokio::test]
async fn commits_with_defaults_of_moby() {
    let (fixture, _) = with_service().await;
    let id = container_id(fixture.store().tasks().next().unwrap().id);
    let commit = async |query: &str, body: &str| {
        let request = format!("POST /commit?container={id}&{query}");
        text(&fixture, &request, body.to_owned()).await
    };
    for (query, body, expected) in [
        ("", "", "name: None"),
        ("", "null", "pause: true"),
        ("repo=app&pause=0", "", "pause: false"),
        ("repo=reg:5000/app&tag=v2", "", "reg:5000/app:v2"),
        (
            "changes=USER+1&changes=CMD+x",
            "",
            r#"[\"USER 1\", \"CMD x\"]"#,
        ),
        (
            "author=me&comment=note",
            r#"{"User":"2"}"#,
            r#"{\\\"User\\\":\\\"2\\\"}"#,
        ),
    ] {
        let answer = commit(query, body).await;
        assert!(answer.starts_with("201 {\"Id\":\""), "{answer}");
        assert!(answer.contains(expected), "{query}: {answer}");
    }
    for (query, body, expected) in [
        ("repo=app@sha256:00", "", "cannot import digest reference"),
        ("", "[]", "expected an object"),
        ("", "{", "invalid JSON"),
    ] {
        let answer = commit(query, body).await;
        assert!(
            answer.starts_with("400 ") && answer.contains(expected),
            "{answer}"
        );
    }
    assert_eq!(
        text(&fixture, "POST /commit?container=nosuch", "").await,
        "404 {\"message\":\"No such container: nosuch\"}\n"
    );
}

#[tokio::test]
async fn lists_changes_and_exports_files() {
    let (fixture, _) = with_service().await;
    let id = container_id(fixture.store().tasks().next().unwrap().id);
    assert_eq!(
        text(&fixture, &format!("GET /containers/{id}/changes"), "").await,
        "200 [{\"Path\":\"/etc\",\"Kind\":0},{\"Path\":\"/etc/new\",\"Kind\":1}]\n"
    );
    assert_eq!(
        text(&fixture, &format!("GET /containers/{id}/export"), "").await,
        "200 archive"
    );
}

#[tokio::test]
async fn imports_an_archive_from_body_or_url() {
    let (fixture, _) = with_service().await;
    let import = async |query: &str| {
        let request = format!("POST /images/create?{query}");
        text(&fixture, &request, "archive").await
    };
    let answer = import("fromSrc=-&repo=app&tag=1&changes=CMD+x&platform=linux/arm/v7").await;
    assert!(answer.starts_with("200 {\"status\":\""), "{answer}");
    for expected in [
        "app:1",
        "Imported from -",
        "CMD x",
        "linux/arm/v7",
        "7 bytes",
    ] {
        assert!(answer.contains(expected), "{expected}: {answer}");
    }
    assert!(import("fromSrc=-&message=mine").await.contains("mine"));
    let answer = import("fromSrc=http://localhost/x").await;
    for expected in ["Imported from http://localhost/x", "18 bytes"] {
        assert!(answer.contains(expected), "{expected}: {answer}");
    }
}
