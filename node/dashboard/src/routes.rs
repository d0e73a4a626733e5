//! Requests of the page, and the requests of the Engine API that answer them.
//!
//! Owns: this translation. Ids and numbers are checked before they become part of a path.
//!
//! | request | Engine API |
//! |---|---|
//! | `GET /api/picture` | `GET /wsw/picture` |
//! | `GET /api/problems`, `/volumes`, `/routes`, `/releases`, `/sources` | the same below `/wsw` |
//! | `GET /api/backups` | `GET /wsw/swarm/backups` |
//! | `GET /api/events?since=TIME` | `GET /events` up to now, for objects of the cluster |
//! | `GET /api/usage?service=ID`, `?nodes=ID,ID` | `GET /wsw/usage` |
//! | `GET /api/services/ID/why`, `/overview` | `GET /wsw/services/ID/…` |
//! | `GET /api/stacks/NAME/releases` | `GET /wsw/stacks/NAME/releases` |
//! | `GET /api/services/ID/logs?tail=NUMBER`, `/api/tasks/ID/logs` | the log, followed |
//! | `POST /api/services/ID/replicas/NUMBER`, `/restart`, `/rollback` | reads and updates the service |
//! | `POST /api/nodes/ID/drain`, `/activate` | reads and updates the node |

use crate::answer::{Body, Failure, forward, full, read};
use crate::change::{self, Change};
use crate::engine::{Dial, send};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use std::time::{SystemTime, UNIX_EPOCH};

/// Length of ids in the Engine API.
const ID_LENGTH: usize = 25;
/// Digits of a time in seconds with nanoseconds.
const TIME_LENGTH: usize = 24;
/// Earlier lines of a task's log.
const LOG_LINES: u32 = 500;
/// Filter for events of the cluster. Those of containers belong to one node only.
const CLUSTER_EVENTS: &str = "%7B%22type%22%3A%5B%22service%22%2C%22node%22%2C%22network%22%2C%22secret%22%2C%22config%22%2C%22volume%22%5D%7D";

const NOT_FOUND: (StatusCode, &str) = (StatusCode::NOT_FOUND, "The dashboard has no such page.");

/// Answers a request of a page that is logged in, and may make it.
pub async fn answer(
    dial: &Dial,
    method: &Method,
    path: &str,
    query: &str,
) -> Result<Response<Body>, Failure> {
    let words: Vec<&str> = path
        .strip_prefix("/api/")
        .unwrap_or_default()
        .split('/')
        .collect();
    if method == Method::POST {
        let (object, change) = change(&words)?;
        change::apply(dial, &object, change).await?;
        let mut done = Response::new(full(Bytes::new()));
        *done.status_mut() = StatusCode::NO_CONTENT;
        return Ok(done);
    }
    let route = match words[..] {
        _ if method != Method::GET => return Err(NOT_FOUND.into()),
        ["picture"] => "/wsw/picture".to_owned(),
        [list @ ("problems" | "volumes" | "routes" | "releases" | "sources")] => {
            format!("/wsw/{list}")
        }
        ["backups"] => "/wsw/swarm/backups".to_owned(),
        ["events"] => events(query)?,
        ["usage"] if is_selection(query) => format!("/wsw/usage?{query}"),
        ["services", id, part @ ("why" | "overview")] if is_id(id) => {
            format!("/wsw/services/{id}/{part}")
        }
        ["stacks", name, "releases"] if is_name(name) => format!("/wsw/stacks/{name}/releases"),
        [kind @ ("services" | "tasks"), id, "logs"] if is_id(id) => {
            let tail = query.strip_prefix("tail=").and_then(|it| it.parse().ok());
            let tail = LOG_LINES.min(tail.unwrap_or(LOG_LINES));
            format!(
                "/{kind}/{id}/logs?stdout=1&stderr=1&follow=1&timestamps=1&details=1&tail={tail}"
            )
        }
        _ => return Err(NOT_FOUND.into()),
    };
    let answer = send(dial, Method::GET, &route, None).await?;
    if answer.status().is_success() {
        return Ok(forward(answer));
    }
    read(answer).await.map(|body| Response::new(full(body)))
}

/// Returns the path of the object that a request changes, and the change.
fn change(words: &[&str]) -> Result<(String, Change), Failure> {
    let [kind, id, action @ ..] = words else {
        return Err(NOT_FOUND.into());
    };
    let change = match (*kind, action) {
        _ if !is_id(id) => return Err(NOT_FOUND.into()),
        ("services", ["replicas", number]) => {
            Change::Scale(number.parse().map_err(|_| Failure {
                status: StatusCode::BAD_REQUEST,
                message: format!("{number:?} is not a number of replicas."),
            })?)
        }
        ("services", ["restart"]) => Change::Restart,
        ("services", ["rollback"]) => Change::Rollback,
        ("nodes", ["drain"]) => Change::Availability("drain"),
        ("nodes", ["activate"]) => Change::Availability("active"),
        _ => return Err(NOT_FOUND.into()),
    };
    Ok((format!("/{kind}/{id}"), change))
}

fn is_selection(query: &str) -> bool {
    match query.split_once('=') {
        Some(("service" | "nodes", ids)) => ids.split(',').all(is_id),
        _ => query.is_empty(),
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
}

/// Returns the route for past events. They end now, so that no connection stays open: a browser opens
/// only six to one server.
fn events(query: &str) -> Result<String, Failure> {
    let since = query.strip_prefix("since=").unwrap_or_default();
    let is_time = !since.is_empty()
        && since.len() <= TIME_LENGTH
        && since
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte == b'.');
    if !is_time {
        return Err(Failure {
            status: StatusCode::BAD_REQUEST,
            message: format!("since={since:?} is not a time in seconds."),
        });
    }
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let until = format!("{}.{:09}", now.as_secs(), now.subsec_nanos());
    Ok(format!(
        "/events?since={since}&until={until}&filters={CLUSTER_EVENTS}"
    ))
}

fn is_id(text: &str) -> bool {
    text.len() == ID_LENGTH
        && text
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_routes_from_checked_parts_only() {
        let route = events("since=1700000000.000000001").unwrap();
        assert!(route.starts_with("/events?since=1700000000.000000001&until="));
        for wrong in ["", "since=", "since=1&until=9", "since=x", "until=1"] {
            assert!(events(wrong).is_err(), "{wrong}");
        }
        assert!(is_id("0250za67mbtgh1tvq6ktn8q2p"));
        for wrong in [
            "",
            "web",
            "../../info?aaaaaaaaaaaaaaa",
            "0250ZA67MBTGH1TVQ6KTN8Q2P",
        ] {
            assert!(!is_id(wrong), "{wrong}");
        }
        assert!(is_name("my_shop-2") && !["", "..", "a?b", "a%2F"].into_iter().any(is_name));
        assert!(
            !["nodes=", "service=web", "x=1"]
                .into_iter()
                .any(is_selection)
        );
    }
}
