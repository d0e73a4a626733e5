//! Serves a client connection received from the daemon: HTTP/1.1 with keep-alive, or HTTP/2 with
//! prior knowledge.
//!
//! Owns: the protocol and the closing of a connection.
//! Invariants: a replica is chosen for each request, so keep-alive does not pin a client to one,
//! unless it connected to the address of one in an overlay network.
//! When the service has no ready replica left, the connection closes after its next response
//! (`Connection: close`, GOAWAY), or when no request comes for a moment. There is no idle timeout:
//! TCP keep-alive detects dead peers, and `connections` closes connections that exceed its limits.

use super::{
    connections::ConnectionPermit,
    forwarded::ForwardedHeaders,
    replica::{InFlight, Service, ServiceConnection, Services},
    request::{self, TaskKilled},
    request_checks,
    response_body::ResponseBody,
    routing::{self, Origin},
    watch::{Watch, WatchedStream},
};
use crate::net::transport::Transport;
use http::{HeaderValue, Request, Response, Version, header};
use hyper::{
    body::{Body, Incoming},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use std::{
    os::fd::AsFd,
    pin::pin,
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};
use tokio::net::{TcpStream, UnixStream};
use wsw_api::id::ServiceId;
use wsw_shim_common::linger::Lingering;

/// Buffer for a request's head, and for body data to be read or sent.
const MAX_BUFFER: usize = 64 << 10;
/// Concurrent streams of one HTTP/2 connection.
const MAX_STREAMS: u32 = 128;
/// Flow control windows for clients of a slow guest: per stream, and for the whole connection.
const STREAM_WINDOW: u32 = 128 << 10;
const CONNECTION_WINDOW: u32 = 1 << 20;
/// Time for the first request on a connection whose service is closing: the client has just
/// connected and cannot know that.
pub const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a further request that is on its way when the service closes.
const NEXT_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// A quick response of a service with so many connections waits until the other requests that have arrived
/// are served. Guests and the kernel's network code then take turns less often in the CPU's caches, which
/// gives a fifth more requests a second. A single client would only wait longer.
const MIN_BATCHED_CONNECTIONS: usize = 8;
const QUICK_RESPONSE_WINDOW: Duration = Duration::from_micros(500);

static HTTP: LazyLock<auto::Builder<TokioExecutor>> = LazyLock::new(|| {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .half_close(true)
        .max_buf_size(MAX_BUFFER)
        .header_read_timeout(None);
    let header_list = u32::try_from(MAX_BUFFER).unwrap_or(u32::MAX);
    builder
        .http2()
        .max_concurrent_streams(MAX_STREAMS)
        .max_send_buf_size(MAX_BUFFER)
        .max_header_list_size(header_list);
    builder
        .http2()
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    builder
});

/// Context of a connection.
pub struct ConnectionContext {
    pub services: Arc<Services>,
    pub id: ServiceId,
    /// Counts as a connection of the service until dropped.
    pub connection: ServiceConnection,
    /// Id of the only task that may answer; none for any.
    pub task: Option<String>,
    /// False for a health check and for the gateway.
    pub is_load: bool,
    pub client: ForwardedHeaders,
}

impl ConnectionContext {
    fn pick(&self, service: &Service) -> Option<InFlight> {
        let own = self.task.as_ref().and_then(|task| service.pick_task(task));
        own.or_else(|| self.takes_any().then(|| service.pick())?)
    }

    fn pick_last(&self, service: &Service) -> Option<InFlight> {
        let last = service.pick_last()?;
        let fits = |task: &String| last.replica().task.id == *task;
        (self.takes_any() || self.task.as_ref().is_some_and(fits)).then_some(last)
    }

    /// The gateway learns a moment later that its task drains.
    fn takes_any(&self) -> bool {
        self.task.is_none() || self.client.is_gateway()
    }
}

/// Serves the connection until it closes. Must be called on the guest runtime.
pub async fn serve(transport: Transport, context: ConnectionContext, permit: ConnectionPermit) {
    let done = match transport {
        Transport::Tcp(stream) => match TcpStream::from_std(stream) {
            Ok(stream) => serve_http(stream, context, &permit.watch).await,
            Err(error) => Err(error.into()),
        },
        Transport::Unix(stream) => match UnixStream::from_std(stream) {
            Ok(stream) => serve_http(stream, context, &permit.watch).await,
            Err(error) => Err(error.into()),
        },
    };
    if let Err(error) = done {
        tracing::debug!("connection: {error}");
    }
}

async fn serve_http<S>(
    stream: S,
    context: ConnectionContext,
    watch: &Arc<Watch>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + AsFd + Send + Unpin + 'static,
{
    // A child token for each connection, because tokens are polled with the connection and a shared
    // one would make all connections of a service contend for one lock.
    let closing = context.connection.service().closing.child_token();
    let (context, own) = (Arc::new(context), watch.clone());
    let handler = service_fn(move |request| handle(context.clone(), own.clone(), request));
    let (stream, own) = (WatchedStream::new(stream, watch.clone()), watch.clone());
    let stream = Lingering::new(stream, move || own.expects_body());
    let mut connection = pin!(HTTP.serve_connection(TokioIo::new(stream), handler));
    tokio::select! {
        biased;
        done = connection.as_mut() => return done,
        () = closing.cancelled() => {}
        () = watch.close_requested() => return Ok(()),
    }
    // GOAWAY allows for requests that are on their way; HTTP/1 has nothing like it.
    while !watch.is_http2() {
        watch.end_with_next_response();
        let (was_idle, patience) = (watch.waits_since().is_some(), patience(watch));
        tokio::select! {
            biased;
            done = connection.as_mut() => return done,
            () = tokio::time::sleep(patience) => {}
            () = watch.close_requested() => return Ok(()),
        }
        if was_idle {
            break;
        }
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        biased;
        done = connection => done,
        () = watch.close_requested() => Ok(()),
    }
}

/// Returns the time for the next request on a connection that is about to close.
fn patience(watch: &Watch) -> Duration {
    if watch.has_sent_request() {
        NEXT_REQUEST_TIMEOUT
    } else {
        FIRST_REQUEST_TIMEOUT
    }
}

async fn handle(
    context: Arc<ConnectionContext>,
    watch: Arc<Watch>,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, TaskKilled> {
    let mut response = respond(&context, &watch, request).await?;
    if watch.ends_with_response() {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    Ok(response)
}

async fn respond(
    context: &ConnectionContext,
    watch: &Arc<Watch>,
    mut request: Request<Incoming>,
) -> Result<Response<ResponseBody>, TaskKilled> {
    let busy = watch.begin(request.version() >= Version::HTTP_2);
    watch.set_has_body(!request.body().is_end_stream());
    if let Err(rejection) = request_checks::check(&request) {
        return Ok(request::closing(rejection.status, rejection.text, busy));
    }
    request_checks::add_missing_host(&mut request);
    // The service may have stopped and started again since the connection was accepted.
    let service = context.connection.service();
    let in_flight = context
        .pick(service)
        .or_else(|| {
            let restarted = context.services.get(&context.id)?;
            context.pick(&restarted)
        })
        .or_else(|| context.pick_last(service));
    // Only possible between the exit of the last replica and the close of this connection.
    let Some(mut in_flight) = in_flight else {
        return Ok(request::closing_for_now(
            "no task of this service is ready here\n",
            busy,
        ));
    };
    if context.is_load {
        in_flight.count_as_load();
    }
    let spec = &in_flight.replica().task.spec;
    let origin = Origin {
        is_secure: context
            .client
            .apply(request.headers_mut(), &spec.trusted_proxies),
        address: context.client.origin(request.headers()),
    };
    let component = match &spec.application {
        Some(application) => routing::route_of_client(&application.manifest, &mut request, origin),
        None => Ok(0),
    };
    let (replica, begun) = (in_flight.replica().clone(), Instant::now());
    let response = match component {
        Ok(component) => request::serve(in_flight, component, request, busy).await?,
        Err(response) => response.map(|text| ResponseBody::text(text, busy)),
    };
    if service.connections() >= MIN_BATCHED_CONNECTIONS && begun.elapsed() < QUICK_RESPONSE_WINDOW {
        tokio::task::yield_now().await;
    }
    // The guest's last slice may have outlasted the lease.
    tokio::select! {
        biased;
        () = replica.task.cpu.lease.held() => Ok(response),
        () = replica.cut.cancelled() => Err(TaskKilled),
    }
}
