//! Serves one HTTP request: gets a permit, creates an instance and returns the guest's response.
//!
//! Owns: the responses for failed requests (503 no capacity, 504 timeout, 500 trap or incomplete
//! response), and the lifetime of an instance.
//! Invariants:
//! - An instance serves one request, unless its component is shared. Its store is dropped when
//!   the guest has returned or was killed, at the deadline, or when the client disconnects,
//!   whichever comes first.
//! - The permit of the instance is held as long, or until the response was sent if the task has no
//!   memory left for it.
//! - The request counts as in flight until its response body was sent.
//! - Requests get permits in order of arrival.

use super::{
    instances::{self, Job, Position, Server, SharedResponse},
    queue::Admission,
    replica::{InFlight, Replica},
    response_body::{self, Exchange, RequestBody, ResponseBody, SharedInstance},
    reuse::RequestEnd,
    watch::ActiveRequest,
};
use crate::{command::explain, guest::MAX_QUEUED};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};
use wasmtime_wasi_http::{
    WasiHttpView,
    p2::{
        bindings::http::types::{ErrorCode, Scheme},
        body::HyperOutgoingBody,
    },
};

/// `Retry-After` for clients that were rejected for lack of capacity.
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");
/// Longest time that the start of a service's first replica waits for an instance. Creating one
/// takes a few milliseconds, but a guest may compute in its start function.
const WARM_UP_TIMEOUT: Duration = Duration::from_millis(100);

type GuestResponse = Result<Response<HyperOutgoingBody>, ErrorCode>;

/// Error that closes the connection because the replica was killed.
#[derive(Debug, thiserror::Error)]
#[error("the task was killed")]
pub struct TaskKilled;

/// Serves a request with the chosen replica and component.
pub async fn serve(
    in_flight: InFlight,
    component: usize,
    request: Request<Incoming>,
    busy: ActiveRequest,
) -> Result<Response<ResponseBody>, TaskKilled> {
    let replica = in_flight.replica().clone();
    let deadline = Instant::now() + replica.task.spec.request_timeout;
    busy.assign(Arc::as_ptr(&replica).addr());
    let permit = match replica
        .queue
        .admit(
            deadline,
            &replica.cut,
            || busy.watch_disconnect(),
            || busy.displace(),
        )
        .await
    {
        Admission::Granted(permit) => permit,
        Admission::QueueFull => {
            return Ok(unavailable("too many requests wait for this task\n", busy));
        }
        Admission::TimedOut => return Ok(timeout_response(busy)),
        Admission::Cancelled => return Err(TaskKilled),
    };
    let exchange = Exchange::new(in_flight, permit);
    let reply = Reply {
        exchange: exchange.clone(),
        head: response_body::is_head(request.method()),
        busy,
    };
    let position = Position {
        component,
        depth: 0,
    };
    if replica.components[component].is_shared {
        return serve_shared(&replica, position, request, reply, deadline).await;
    }
    let (send, mut response) = oneshot::channel();
    let mut guest = replica.metered(run(exchange.clone(), position, request, send));
    // Polls the guest first: most guests respond and return on the first poll, and then neither a
    // timer nor a task is needed.
    let early = tokio::select! {
        biased;
        result = &mut guest => {
            note(&replica, &result);
            return Ok(match response.try_recv() {
                Ok(response) => reply.answer(response.map_err(as_text), true),
                Err(_) => reply.none(),
            });
        }
        early = &mut response => early,
        () = replica.cut.cancelled() => return Err(TaskKilled),
        () = tokio::time::sleep_until(deadline) => return Ok(timed_out(&replica, reply.busy)),
        () = watch_disconnect(&reply.busy) => return Err(TaskKilled),
    };
    match early {
        // The head has arrived; the guest is still writing the body.
        Ok(response) => {
            exchange.running.store(true, Ordering::SeqCst);
            reply.busy.watch_disconnect();
            tokio::spawn(async move {
                let _ = poll_to_end(&exchange, guest, deadline).await;
                exchange.running.store(false, Ordering::SeqCst);
                exchange.guest_exited(MAX_QUEUED);
            });
            Ok(reply.answer(response.map_err(as_text), false))
        }
        // The guest dropped its response parameter and continues to run.
        Err(_) => match poll_to_end(&exchange, guest, deadline).await {
            Outcome::Finished => Ok(reply.none()),
            Outcome::TimedOut => Ok(timed_out(&replica, reply.busy)),
            Outcome::Killed | Outcome::ClientGone => Err(TaskKilled),
        },
    }
}

fn as_text(code: ErrorCode) -> String {
    format!("{code:?}")
}

/// Serves a request with an instance that serves others, too. A guest cannot be interrupted for one
/// of them, so a request that ends early retires the instance instead.
async fn serve_shared(
    replica: &Arc<Replica>,
    position: Position,
    request: Request<Incoming>,
    reply: Reply,
    deadline: Instant,
) -> Result<Response<ResponseBody>, TaskKilled> {
    let exchange = reply.exchange.clone();
    let request = request.map(|body| RequestBody {
        body,
        exchange: Arc::downgrade(&exchange),
    });
    let request = request.map(BodyExt::boxed_unsync);
    let (send, mut response) = oneshot::channel::<SharedResponse>();
    let shared = exchange.shared.get_or_init(|| SharedInstance {
        occupant: replica.assign(position, Job { request, send }),
        deadline,
    });
    let response = tokio::select! {
        biased;
        response = &mut response => response,
        () = replica.cut.cancelled() => return Err(TaskKilled),
        () = tokio::time::sleep_until(deadline) => {
            shared.occupant.end(RequestEnd::TimedOut);
            return Ok(timed_out(replica, reply.busy));
        }
        () = watch_disconnect(&reply.busy) => return Err(TaskKilled),
    };
    shared.occupant.end(RequestEnd::Answered);
    Ok(match response {
        Ok(response) => {
            exchange.running.store(true, Ordering::SeqCst);
            reply.answer(response, false)
        }
        Err(_) => reply.none(),
    })
}

/// Never completes. The first poll, which happens only for a request that takes longer, starts
/// watching for the client to disconnect.
async fn watch_disconnect(busy: &ActiveRequest) {
    busy.watch_disconnect();
    std::future::pending().await
}

/// Runs the guest for one request.
async fn run(
    exchange: Arc<Exchange>,
    position: Position,
    request: Request<Incoming>,
    send: oneshot::Sender<GuestResponse>,
) -> wasmtime::Result<()> {
    let replica = exchange.in_flight.replica();
    let (mut store, server) = instances::create(replica, position).await?;
    let Server::Http(proxy) = server else {
        return Err(wasmtime::format_err!(
            "the component serves shared instances"
        ));
    };
    let request = request.map(|body| RequestBody {
        body,
        exchange: Arc::downgrade(&exchange),
    });
    let request = store
        .data_mut()
        .http()
        .new_incoming_request(Scheme::Http, request)?;
    let out = store.data_mut().http().new_response_outparam(send)?;
    let result = proxy
        .wasi_http_incoming_handler()
        .call_handle(&mut store, request, out)
        .await;
    exchange.broken.fetch_or(result.is_err(), Ordering::SeqCst);
    result
}

/// Creates and drops an instance, so that the one-time costs (loading pages of code, the memory
/// image) are paid before the first request. Errors are ignored, because they will occur again with
/// a request.
pub async fn warm(replica: Arc<Replica>) {
    let cut = replica.clone();
    let instance = async move {
        instances::create(&replica, Position::default())
            .await
            .map(drop)
    };
    tokio::select! {
        made = tokio::time::timeout(WARM_UP_TIMEOUT, cut.metered(instance)) => match made {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(task = cut.task.id, "first instance failed: {error:#}"),
            Err(_) => tracing::debug!(task = cut.task.id, "first instance timed out"),
        },
        () = cut.task.killed() => {}
    }
}

enum Outcome {
    Finished,
    TimedOut,
    Killed,
    ClientGone,
}

/// Polls a guest until it exits or has to be stopped.
async fn poll_to_end<F: Future<Output = wasmtime::Result<()>> + Unpin>(
    exchange: &Exchange,
    mut guest: F,
    deadline: Instant,
) -> Outcome {
    let replica = exchange.in_flight.replica();
    let outcome = tokio::select! {
        biased;
        result = &mut guest => {
            note(replica, &result);
            return Outcome::Finished;
        }
        () = replica.cut.cancelled() => Outcome::Killed,
        () = exchange.gone.notified() => Outcome::ClientGone,
        () = tokio::time::sleep_until(deadline) => {
            replica.task.sink.note("wsw: a request was cut: its time was up");
            Outcome::TimedOut
        }
    };
    exchange.broken.store(true, Ordering::SeqCst);
    outcome
}

/// Logs a failure of the guest in the task's log. A trap ends only its request.
fn note(replica: &Replica, result: &wasmtime::Result<()>) {
    if let Err(error) = result {
        replica
            .task
            .sink
            .note(&format!("wsw: a request failed: {}", explain(error)));
    }
}

/// Data for creating a response.
struct Reply {
    exchange: Arc<Exchange>,
    head: bool,
    busy: ActiveRequest,
}

impl Reply {
    /// Returns the guest's response, or an error if it is invalid. `has_exited` means that the guest has
    /// exited, so the response is complete.
    fn answer(self, response: SharedResponse, has_exited: bool) -> Response<ResponseBody> {
        let task = &self.exchange.in_flight.replica().task;
        if self.exchange.malformed.load(Ordering::SeqCst) {
            return closing(StatusCode::BAD_REQUEST, MALFORMED, self.busy);
        }
        let response = match response {
            Ok(response) => response,
            Err(code) => {
                task.sink
                    .note(&format!("wsw: a request failed: the guest answered {code}"));
                return text(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    "the guest answered with an error\n",
                    self.busy,
                );
            }
        };
        if response.status().is_informational() {
            task.sink.note(&format!(
                "wsw: a request failed: the guest answered {}, which is not a final answer",
                response.status()
            ));
            return text(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the guest answered with a status that is not final\n",
                self.busy,
            );
        }
        let (parts, body) = response.into_parts();
        let discarded = response_body::has_no_body(self.head, parts.status);
        if has_exited {
            let no_body = body.is_end_stream();
            let frames = if self.exchange.broken.load(Ordering::SeqCst) {
                None
            } else {
                response_body::collect_output(body, discarded, &parts.headers)
            };
            return match frames {
                Some(frames) => Response::from_parts(
                    parts,
                    ResponseBody::complete(frames, no_body, self.exchange, self.busy),
                ),
                None => {
                    task.sink
                        .note("wsw: a request failed: the guest ended before its answer was whole");
                    text(
                        StatusCode::INTERNAL_SERVER_ERROR,
                        "the guest's answer is not whole\n",
                        self.busy,
                    )
                }
            };
        }
        let body = ResponseBody::guest(body, self.exchange, discarded, &parts.headers, self.busy);
        Response::from_parts(parts, body)
    }

    /// Returns the response for a guest that exited without one.
    fn none(self) -> Response<ResponseBody> {
        match self.exchange.malformed.load(Ordering::SeqCst) {
            true => closing(StatusCode::BAD_REQUEST, MALFORMED, self.busy),
            false => text(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the guest did not answer\n",
                self.busy,
            ),
        }
    }
}

const MALFORMED: &str = "the request's body is not valid HTTP\n";

fn timeout_response(busy: ActiveRequest) -> Response<ResponseBody> {
    text(
        StatusCode::GATEWAY_TIMEOUT,
        "the guest did not answer in time\n",
        busy,
    )
}

fn timed_out(replica: &Replica, busy: ActiveRequest) -> Response<ResponseBody> {
    replica
        .task
        .sink
        .note("wsw: a request failed: its time was up");
    timeout_response(busy)
}

/// Creates a plain-text response of the shim itself.
pub fn text(status: StatusCode, text: &'static str, busy: ActiveRequest) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::text(text, busy));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

/// Creates a response with status 503 and `Retry-After`.
pub fn unavailable(what: &'static str, busy: ActiveRequest) -> Response<ResponseBody> {
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, what, busy);
    response
        .headers_mut()
        .insert(header::RETRY_AFTER, RETRY_AFTER);
    response
}

/// Creates a response with status 503 and `Retry-After` that closes the connection.
pub fn closing_for_now(what: &'static str, busy: ActiveRequest) -> Response<ResponseBody> {
    let mut response = closing(StatusCode::SERVICE_UNAVAILABLE, what, busy);
    response
        .headers_mut()
        .insert(header::RETRY_AFTER, RETRY_AFTER);
    response
}

/// Creates a response that closes the connection, because the following data may not be a valid
/// request. HTTP/2 has separate frames per request and needs no such header.
pub fn closing(
    status: StatusCode,
    what: &'static str,
    busy: ActiveRequest,
) -> Response<ResponseBody> {
    let close = !busy.is_http2();
    let mut response = text(status, what, busy);
    if close {
        response
            .headers_mut()
            .insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
