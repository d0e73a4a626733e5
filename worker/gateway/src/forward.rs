//! Sends a request to a task of a service.
//!
//! Invariants: a request of which no byte was written is offered until a task takes it, or its time is
//! up. After that only one with a safe method and no body is sent again: once, before any response.
//! `PUT` and `DELETE` are idempotent, but they are writes, so they are not repeated.

use crate::balance::{Service, Task, WAKE_INTERVAL};
use crate::body::{Payload, Refusal};
use crate::outcomes::Outcome;
use crate::pool::{Connection, InUse, Sender};
use crate::shared::Shared;
use http::uri::{Scheme, Uri};
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::body::{Body, Incoming};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use wsw_api::TaskId;
use wsw_api::gateway::requests::describe;
use wsw_api::gateway::route::Target;
use wsw_api::gateway::shim::Wake;
use wsw_api::gateway::table::ServiceState;

/// Longest wait for a task that takes the request: of a service that runs, and of one that sleeps.
const RUNNING_TIMEOUT: Duration = Duration::from_secs(3);
const WAKING_TIMEOUT: Duration = Duration::from_secs(30);
/// First and longest pause before tasks are tried again: their programs may not listen yet.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));
/// Tasks that are tried between two pauses.
const MAX_TRIED: usize = 8;

pub const NO_TASK: Refusal = Refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "the service has no running task",
);
const BUSY: Refusal = Refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "too many requests wait for the service",
);
const NO_CONNECTION: Refusal = Refusal(
    StatusCode::BAD_GATEWAY,
    "no task of the service accepts connections on the port of this route",
);
pub const NO_RESPONSE: Refusal =
    Refusal(StatusCode::BAD_GATEWAY, "the task gave no valid response");

/// Counts a request at its task, and returns its connection to the pool when it is dropped.
pub struct Assignment {
    pub task: Arc<Task>,
    connection: Option<Connection>,
    _in_use: Option<InUse>,
}

impl Assignment {
    fn new(task: &Arc<Task>) -> Self {
        task.in_flight.fetch_add(1, Relaxed);
        Self {
            task: task.clone(),
            connection: None,
            _in_use: None,
        }
    }

    /// Sends the request; the error has it back if none of it was written.
    async fn send(
        &mut self,
        mut connection: Connection,
        request: Request<Payload>,
    ) -> Result<Response<Incoming>, Option<Box<Request<Payload>>>> {
        let sent = match &mut connection.sender {
            Sender::Http2(shared, _) => {
                let mut sender = shared.clone();
                self._in_use = Some(connection.in_use.clone());
                self.task.pool.put(connection, Instant::now());
                sender.try_send_request(request).await
            }
            Sender::Http1(sender) => {
                let body = request.body();
                connection.is_doubtful = !body.is_end_stream() && !matches!(body, Payload::Text(_));
                let sent = sender.try_send_request(request).await;
                self.connection = Some(connection);
                sent
            }
        };
        sent.map_err(|mut error| error.take_message().map(Box::new))
    }
}

impl Drop for Assignment {
    fn drop(&mut self) {
        self.task.in_flight.fetch_sub(1, Relaxed);
        if let Some(connection) = self.connection.take() {
            self.task.pool.put(connection, Instant::now());
        }
    }
}

/// Returns the head of the response. The request has a `Host`, and a path for its URI.
pub async fn send(
    shared: &Shared,
    (service, target): (&Service, &Target),
    (host, cookie): (&str, Option<u64>),
    mut request: Request<Payload>,
) -> Result<(Response<Incoming>, Assignment), Refusal> {
    frame(&mut request, target.is_h2c);
    let mut is_repeatable = request.method().is_safe() && request.body().is_end_stream();
    let (method, uri) = (request.method().clone(), request.uri().clone());
    // A client that breaks off its upload ends the attempt in the same way as a task that closes.
    let is_sent_whole =
        matches!(request.body(), Payload::Text(_)) || request.body().is_end_stream();
    let count = |task: &Arc<Task>, outcome: Outcome| {
        if outcome == Outcome::NoResponse && !is_sent_whole {
            return;
        }
        let description = || describe(method.as_str(), host, uri.path(), outcome.status());
        service.count(task, outcome, description);
    };
    let (mut tried, mut waiter) = (Vec::<TaskId>::new(), None);
    loop {
        let chosen = (service.backends.borrow().choose(cookie, &tried)).map(Assignment::new);
        let Some(mut assignment) = chosen.filter(|_| tried.len() < MAX_TRIED) else {
            let waiter = waiter.get_or_insert_with(Waiter::new);
            Box::pin(waiter.wait(shared, service)).await?;
            tried.clear();
            continue;
        };
        let task = &assignment.task;
        let idle = (task.pool).take(
            (target.port, target.is_tls),
            target.is_h2c,
            is_repeatable,
            Instant::now(),
        );
        let is_new = idle.is_none();
        let connection = match idle {
            None => Box::pin(shared.channels.connect(target, task)).await,
            idle => idle,
        };
        let Some(connection) = connection else {
            task.avoid();
            count(task, Outcome::NoConnection);
            tried.push(task.id);
            continue;
        };
        let copy = is_repeatable.then(|| copy(&request));
        match (assignment.send(connection, request).await, copy) {
            (Ok(response), _) => {
                count(&assignment.task, Outcome::Response(response.status()));
                return Ok((response, assignment));
            }
            (Err(Some(unsent)), _) => {
                request = *unsent;
                tried.extend(is_new.then_some(assignment.task.id));
            }
            (Err(None), Some(copy)) if service.may_retry() => {
                shared.retries.fetch_add(1, Relaxed);
                if is_new {
                    count(&assignment.task, Outcome::NoResponse);
                }
                // The other idle connections are probably as stale.
                assignment.task.pool.flush();
                (request, is_repeatable) = (copy, false);
                tried.push(assignment.task.id);
            }
            (Err(None), _) => {
                count(&assignment.task, Outcome::NoResponse);
                return Err(NO_RESPONSE);
            }
        }
    }
}

/// Adapts a request to the protocol of its task.
fn frame(request: &mut Request<Payload>, is_h2c: bool) {
    if is_h2c {
        let host = request.headers_mut().remove(header::HOST);
        let mut parts = std::mem::take(request.uri_mut()).into_parts();
        parts.scheme = Some(Scheme::HTTP);
        parts.authority = host.and_then(|host| host.as_bytes().try_into().ok());
        *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    } else if request.body().size_hint().exact().is_none() {
        // Otherwise hyper would drop the body of a GET.
        let chunked = HeaderValue::from_static("chunked");
        request.headers_mut().remove(header::CONTENT_LENGTH);
        request
            .headers_mut()
            .insert(header::TRANSFER_ENCODING, chunked);
    }
    *request.version_mut() = if is_h2c {
        Version::HTTP_2
    } else {
        Version::HTTP_11
    };
}

fn copy(request: &Request<Payload>) -> Request<Payload> {
    let mut copy = Request::new(Payload::default());
    copy.method_mut().clone_from(request.method());
    copy.uri_mut().clone_from(request.uri());
    copy.headers_mut().clone_from(request.headers());
    // They have the spelling of the headers.
    copy.extensions_mut().clone_from(request.extensions());
    *copy.version_mut() = request.version();
    copy
}

/// A request that no task has taken so far.
struct Waiter {
    since: Instant,
    limit: Duration,
    pause: Duration,
}

impl Waiter {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            limit: RUNNING_TIMEOUT,
            pause: BACKOFF.0,
        }
    }

    /// Waits until another attempt makes sense.
    async fn wait(&mut self, shared: &Shared, service: &Service) -> Result<(), Refusal> {
        let _place = service.waiting.try_acquire().map_err(|_| BUSY)?;
        let mut changes = service.backends.subscribe();
        let (state, has_tasks) = {
            let backends = changes.borrow();
            (backends.state, !backends.all.is_empty())
        };
        if state == ServiceState::Asleep {
            self.limit = WAKING_TIMEOUT;
            if service.should_wake() {
                shared.channels.notify(&Wake(service.id)).await;
            }
        }
        let left = self.limit.saturating_sub(self.since.elapsed());
        if left.is_zero() || state == ServiceState::Stopped {
            return Err(if has_tasks { NO_CONNECTION } else { NO_TASK });
        }
        let pause = if has_tasks { self.pause } else { WAKE_INTERVAL };
        self.pause = (self.pause * 2).min(BACKOFF.1);
        let _ = tokio::time::timeout(pause.min(left), changes.changed()).await;
        Ok(())
    }
}
