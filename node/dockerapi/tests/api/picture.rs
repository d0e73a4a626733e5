//! Tests of `/wsw/picture`.

use crate::client::{send, service_body, text, with_service};
use crate::fixture::Fixture;
use axum::body::{Body, BodyDataStream};
use futures_util::StreamExt;
use serde_json::Value;

const RESET: u8 = 1;
const NAMES: u8 = 2;
const TASKS: u8 = 3;
const DONE: u8 = 4;
const RECORD: usize = 36;
const RUNNING: u8 = 8;
const DELETED: u8 = 255;

type Frame = (u8, Vec<u8>);

/// Returns the frames that are sent together.
async fn next(body: &mut BodyDataStream) -> Vec<Frame> {
    let bytes = body.next().await.unwrap().unwrap();
    let mut rest = &bytes[..];
    let mut frames = Vec::new();
    while !rest.is_empty() {
        let length = u32::from_le_bytes(rest[4..8].try_into().unwrap()) as usize;
        frames.push((rest[0], rest[8..8 + length].to_vec()));
        rest = &rest[8 + length..];
    }
    assert_eq!(frames.last().unwrap().0, DONE);
    frames
}

/// Returns number, slot and state of each task record.
fn tasks(frames: &[Frame]) -> Vec<(u32, u32, u8)> {
    let records = frames.iter().filter(|(kind, _)| *kind == TASKS);
    records
        .flat_map(|(_, content)| content.chunks_exact(RECORD))
        .map(|record| {
            let number = |at: usize| u32::from_le_bytes(record[at..at + 4].try_into().unwrap());
            (number(0), number(12), record[32])
        })
        .collect()
}

fn names(frames: &[Frame]) -> Value {
    let found = frames.iter().find(|(kind, _)| *kind == NAMES).unwrap();
    serde_json::from_slice(&found.1).unwrap()
}

#[tokio::test]
async fn sends_whole_picture_then_differences() {
    let (fixture, id) = with_service().await;
    let response = send(&fixture, "GET /v1.50/wsw/picture", Body::empty()).await;
    let mut body = response.into_body().into_data_stream();
    let whole = next(&mut body).await;
    let kinds: Vec<u8> = whole.iter().map(|(kind, _)| *kind).collect();
    assert_eq!(kinds, [RESET, NAMES, TASKS, DONE]);
    let web = &names(&whole)["services"][0];
    assert_eq!((&web["name"], &web["id"]), (&"web".into(), &id.into()));
    assert_eq!(web["replicas"], 2);
    assert_eq!(web["asleep"], false);
    let mut running: Vec<_> = tasks(&whole)
        .into_iter()
        .map(|(_, slot, state)| (slot, state))
        .collect();
    running.sort_unstable();
    assert_eq!(running, [(1, RUNNING), (2, RUNNING)]);

    text(&fixture, "DELETE /services/web", "").await;
    let change = next(&mut body).await;
    assert_eq!(names(&change)["gone"]["services"], serde_json::json!([0]));
    let mut deleted: Vec<_> = tasks(&change)
        .into_iter()
        .map(|(number, _, state)| (number, state))
        .collect();
    deleted.sort_unstable();
    assert_eq!(deleted, [(0, DELETED), (1, DELETED)]);

    text(&fixture, "POST /services/create", service_body("api", 1)).await;
    let change = next(&mut body).await;
    assert_eq!(names(&change)["services"][0]["name"], "api");
}

#[tokio::test(start_paused = true)]
async fn sends_empty_differences_while_nothing_changes() {
    let response = send(&Fixture::swarm(), "GET /wsw/picture", Body::empty()).await;
    let mut body = response.into_body().into_data_stream();
    assert_eq!(next(&mut body).await.first().unwrap().0, RESET);
    for _ in 0..2 {
        assert_eq!(next(&mut body).await, [(DONE, Vec::<u8>::new())]);
    }
}

#[tokio::test]
async fn refuses_picture_outside_swarm() {
    let answer = text(&Fixture::inactive(), "GET /wsw/picture", "").await;
    assert!(answer.starts_with("503 {\"message\":"), "{answer}");
}
