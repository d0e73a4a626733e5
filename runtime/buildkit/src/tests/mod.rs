//! Whole builds over both connections, with a client that behaves like buildx.
//!
//! `user` is the client with its files; `maker` is the builder behind the server.

mod maker;
mod user;

use crate::grpc::{Code, Status};
use crate::messages::Empty;
use crate::messages::control::{
    DiskUsageResponse, ListWorkersResponse, SolveRequest, StatusResponse,
};
use crate::messages::gateway::PongResponse;
use maker::{Maker, Task};
use std::collections::BTreeMap;
use user::{Flags, User};

const FILES: [(&str, &str, &str); 5] = [
    ("dockerfile", "Dockerfile", "FROM scratch\nCOPY . /\n"),
    ("context", ".dockerignore", "*.log\n"),
    ("context", "app.wasm", "code"),
    ("context", "build.log", "noise"),
    ("context", "src/main.rs", "fn main() {}"),
];

fn names(events: &[StatusResponse]) -> Vec<&str> {
    let lines = events.iter().flat_map(|event| &event.vertexes);
    let finished = lines.filter(|line| line.completed.is_some());
    finished.map(|line| line.name.as_str()).collect()
}

#[tokio::test]
async fn builds_from_the_files_of_the_client() {
    let maker = Maker::new(Task::Succeed);
    let user = User::connect(&maker, &FILES).await;
    let (result, events) = user.build(Flags::default()).await;
    let response = result.unwrap().exporter_response;
    assert_eq!(response["containerimage.digest"], "sha256:image");
    assert_eq!(response["image.name"], "app:latest");
    let seen = maker.seen();
    assert_eq!(seen.dockerfile, "FROM scratch\nCOPY . /\n");
    let expected = [
        (".dockerignore".to_owned(), "*.log\n".to_owned()),
        ("app.wasm".to_owned(), "code".to_owned()),
        ("src/main.rs".to_owned(), "fn main() {}".to_owned()),
    ];
    assert_eq!(seen.files, expected);
    assert_eq!(seen.secret.as_deref(), Some("hidden"));
    assert!(seen.has_credentials);
    assert_eq!(seen.agent, "keys?");
    let expected = [
        "[internal] load build definition from Dockerfile",
        "[internal] load .dockerignore",
        "[internal] load build context",
        "[1/1] COPY . /",
        "exporting to image",
    ];
    assert_eq!(names(&events), expected);
    let error = maker.server.check_session(&user.session).unwrap_err();
    assert_eq!(error.message, "session session-1 already exists");
}

#[tokio::test]
async fn reports_the_failed_step() {
    let maker = Maker::new(Task::Fail);
    let user = User::connect(&maker, &FILES).await;
    let (result, events) = user.build(Flags::default()).await;
    let text = "process \"/bin/sh -c false\" did not complete successfully: exit code: 1";
    assert_eq!(result.unwrap_err(), Status::failed(text));
    let lines = events.iter().flat_map(|event| &event.vertexes);
    let failed: Vec<_> = lines.filter(|line| !line.error.is_empty()).collect();
    assert_eq!(failed.len(), 1);
    assert_eq!(
        (failed[0].name.as_str(), failed[0].error.as_str()),
        ("[1/1] COPY . /", text)
    );
}

#[tokio::test]
async fn reports_a_missing_dockerfile() {
    let maker = Maker::new(Task::Succeed);
    let user = User::connect(&maker, &[("dockerfile", "other", ""), ("context", "a", "")]).await;
    let (result, _) = user.build(Flags::default()).await;
    let text = "failed to read dockerfile: open Dockerfile: no such file or directory";
    assert_eq!(result.unwrap_err(), Status::failed(text));
}

#[tokio::test]
async fn cancels_the_build_of_an_absent_client() {
    let maker = Maker::new(Task::Wait);
    let user = User::connect(&maker, &FILES).await;
    let building = tokio::spawn(async move { user.build(Flags::default()).await });
    maker.started().await;
    building.abort();
    maker.cancelled().await;
}

#[tokio::test]
async fn answers_a_build_without_work() {
    let maker = Maker::new(Task::Succeed);
    let user = User::connect(&maker, &[]).await;
    let (result, events) = user.ask_for_capabilities().await;
    assert!(result.unwrap().exporter_response.is_empty());
    assert!(events.is_empty());
}

#[tokio::test]
async fn names_what_it_does_not_serve() {
    let maker = Maker::new(Task::Succeed);
    let user = User::connect(&maker, &FILES).await;
    let flags = Flags {
        frontend: "gateway.v0",
        ..Flags::default()
    };
    let (result, _) = user.build(flags).await;
    let message = result.unwrap_err().message;
    assert!(message.contains("frontend \"gateway.v0\""), "{message}");
    let flags = Flags {
        output: "cache",
        ..Flags::default()
    };
    let (result, _) = user.build(flags).await;
    let message = result.unwrap_err().message;
    assert!(message.contains("output \"cache\""), "{message}");
    let history = "/moby.buildkit.v1.Control/ListenBuildHistory";
    let error = user.ask::<Empty>(history).await.unwrap_err();
    assert_eq!(error.code, Code::UNIMPLEMENTED);
}

#[tokio::test]
async fn sends_files_to_the_client() {
    let maker = Maker::new(Task::Succeed);
    let user = User::connect(&maker, &FILES).await;
    for (output, expected) in [
        ("local", &["bin", "bin/app = code", "link -> bin/app"][..]),
        ("tar", &["bin/", "bin/app", "link"]),
    ] {
        let flags = Flags {
            output,
            ..Flags::default()
        };
        let (result, events) = user.build(flags).await;
        assert!(result.unwrap().exporter_response.is_empty());
        assert_eq!(names(&events).last(), Some(&"exporting to client"));
        assert_eq!(user.received(), expected, "{output}");
    }
}

#[tokio::test]
async fn closes_shared_sessions_with_their_client() {
    let maker = Maker::new(Task::Succeed);
    let user = User::connect(&maker, &[]).await;
    assert_eq!(user.share_session().await, Ok(()));
}

#[tokio::test]
async fn builds_with_a_frontend_in_the_first_call() {
    let maker = Maker::new(Task::Succeed);
    let user = User::connect(&maker, &FILES).await;
    let request = SolveRequest {
        build: "direct".into(),
        session: user.session.clone(),
        frontend: "dockerfile.v0".into(),
        ..SolveRequest::default()
    };
    let built = user.solve(&request).await.unwrap();
    let digest = &built.exporter_response["containerimage.digest"];
    assert_eq!(digest, "sha256:image");
}

#[tokio::test]
async fn builds_from_a_git_repository() {
    let maker = Maker::new(Task::Succeed);
    let user = User::connect(&maker, &[]).await;
    let address = "https://example.org/site.git#v1:web";
    let request = SolveRequest {
        build: "remote".into(),
        session: user.session.clone(),
        frontend: "dockerfile.v0".into(),
        frontend_options: BTreeMap::from([("context".into(), address.into())]),
        ..SolveRequest::default()
    };
    user.solve(&request).await.unwrap();
    let seen = maker.seen();
    assert_eq!(seen.dockerfile, "FROM repository\n");
    assert_eq!(seen.files[1], ("url".to_owned(), address.to_owned()));
}

#[tokio::test]
async fn describes_itself_like_an_old_daemon() {
    let maker = Maker::new(Task::Succeed);
    let user = User::connect(&maker, &[]).await;
    let workers = user.ask::<ListWorkersResponse>("/moby.buildkit.v1.Control/ListWorkers");
    let worker = workers.await.unwrap().record.remove(0);
    let platforms = worker.platforms.iter();
    let platforms: Vec<_> = platforms
        .map(|platform| (platform.os.as_str(), platform.architecture.as_str()))
        .collect();
    assert_eq!(platforms, [("linux", "amd64"), ("wasi", "wasm")]);
    // Without this label clients would refuse to build for several platforms.
    let label = "org.mobyproject.buildkit.worker.snapshotter";
    assert!(worker.labels.contains_key(label));
    let gateway = "org.mobyproject.buildkit.worker.moby.host-gateway-ip";
    assert_eq!(worker.labels[gateway], "172.17.0.1");
    let usage = user.ask::<DiskUsageResponse>("/moby.buildkit.v1.Control/DiskUsage");
    assert_eq!(usage.await.unwrap().record[0].size, 7);
    let pong = user.ask::<PongResponse>("/moby.buildkit.v1.frontend.LLBBridge/Ping");
    let enabled = pong.await.unwrap().frontend;
    assert!(enabled.iter().any(|one| one.id == "return" && one.enabled));
}
