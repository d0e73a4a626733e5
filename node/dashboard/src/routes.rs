//! Requests of the page, and the requests of the Engine API that answer them.
//!
//! Owns: this translation. Ids and numbers are checked before they become part of a path.
//!
//! | request | Engine API |
//! |---|---|
//! | `GET /api/picture` | `GET /wsw/picture` |
//! | `GET /api/events?since=TIME` | `GET /events` up to now, for objects of the cluster |
//! | `GET /api/tasks/ID` | `GET /tasks/ID` |
//! | `GET /api/tasks/ID/logs` | `GET /tasks/ID/logs`, followed |
//! | `POST /api/services/ID/replicas/NUMBER` | reads and updates the service |

use crate::answer::{Body, Failure, forward, full, read};
use crate::engine::{Dial, send};
use crate::scale::scale;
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
const CLUSTER_EVENTS: &str = "%7B%22type%22%3A%5B%22service%22%2C%22node%22%2C%22network%22%2C%22secret%22%2C%22config%22%5D%7D";

/// Answers a request of a page that is logged in.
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
    let route = match (method, words.as_slice()) {
        (&Method::GET, ["picture"]) => "/wsw/picture".to_owned(),
        (&Method::GET, ["events"]) => events(query)?,
        (&Method::GET, ["tasks", id]) if is_id(id) => format!("/tasks/{id}"),
        (&Method::GET, ["tasks", id, "logs"]) if is_id(id) => {
            format!("/tasks/{id}/logs?stdout=1&stderr=1&follow=1&tail={LOG_LINES}")
        }
        (&Method::POST, ["services", id, "replicas", number]) if is_id(id) => {
            let replicas = number.parse().map_err(|_| Failure {
                status: StatusCode::BAD_REQUEST,
                message: format!("{number:?} is not a number of replicas."),
            })?;
            scale(dial, id, replicas).await?;
            let mut done = Response::new(full(Bytes::new()));
            *done.status_mut() = StatusCode::NO_CONTENT;
            return Ok(done);
        }
        _ => {
            return Err(Failure {
                status: StatusCode::NOT_FOUND,
                message: "The dashboard has no such page.".into(),
            });
        }
    };
    let answer = send(dial, Method::GET, &route, None).await?;
    if answer.status().is_success() {
        return Ok(forward(answer));
    }
    read(answer).await.map(|body| Response::new(full(body)))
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
    }
}
