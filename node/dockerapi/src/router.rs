//! The processing that all requests share.
//!
//! Owns: the choice of the node that answers, and the common parts of responses: headers, JSON
//! errors, caught panics.
//! Invariant: the same order of checks as in moby: first an unknown path (404), then the version,
//! then the route.

use crate::access::{self, Client};
use crate::backend::Backend;
use crate::call::{Call, Query};
use crate::drain;
use crate::error::{Answer, ApiError};
use crate::picture::feed::Feed;
use crate::route_table::{Action, find};
use crate::routes::{buildkit, containers, volume_transfers};
use crate::stream_limit::StreamLimit;
use crate::{forward, negotiate, redact, resolve};
use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use parking_lot::Mutex;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use wsw_api::peer_api::Purpose;
use wsw_api::{Error, NodeId};

/// Paths that show nothing but numbers.
const MONITORING: [&str; 3] = ["/metrics", "/healthz", "/readyz"];

/// Parts that all requests share.
#[derive(Clone)]
pub(crate) struct Shared {
    backend: Arc<dyn Backend>,
    client: Client,
    streams: StreamLimit,
    picture: Arc<Feed>,
}

impl Shared {
    pub(crate) fn new(backend: Arc<dyn Backend>) -> Self {
        Self {
            backend,
            client: Client::Operator,
            streams: StreamLimit::default(),
            picture: Arc::default(),
        }
    }

    /// Creates the routes that a client may use.
    pub(crate) fn router(&self, client: Client) -> Router {
        let shared = Self {
            client,
            ..self.clone()
        };
        Router::new().fallback(move |request: Request| answer(shared.clone(), request))
    }
}

/// Creates the routes for monitoring alone.
pub fn monitoring_router(backend: Arc<dyn Backend>) -> Router {
    let shared = Shared::new(backend);
    Router::new().fallback(move |request: Request| {
        let shared = shared.clone();
        async move {
            if MONITORING.contains(&request.uri().path()) {
                answer(shared, request).await
            } else {
                ApiError::not_found("page not found").into_response()
            }
        }
    })
}

/// Creates the API for a backend.
pub fn router(backend: Arc<dyn Backend>) -> Router {
    Shared::new(backend).router(Client::Operator)
}

/// Creates the read-only API of the socket for tools.
pub fn discovery_router(backend: Arc<dyn Backend>) -> Router {
    Shared::new(backend).router(Client::Tool)
}

/// Processes a request. Every response has the common headers, a panic becomes an error, and the
/// request's body is read or discarded before the response.
async fn answer(shared: Shared, request: Request) -> Response {
    if buildkit::is_call(&request) && shared.client.may(request.method(), "/grpc") {
        return buildkit::call(&*shared.backend, request)
            .await
            .into_response();
    }
    let (request, rest) = drain::track(request);
    let done = AssertUnwindSafe(dispatch(shared, request))
        .catch_unwind()
        .await;
    let result = done.unwrap_or_else(|_| {
        Err(Error::internal("a fault in the daemon ended this request; its log says more").into())
    });
    let mut response = result.unwrap_or_else(IntoResponse::into_response);
    negotiate::add_headers(response.headers_mut());
    if let Some(rest) = rest {
        rest.drain(&mut response).await;
    }
    response
}

async fn dispatch(shared: Shared, request: Request) -> Answer {
    let (mut parts, body) = request.into_parts();
    let (version, path) = negotiate::split(parts.uri.path());
    let Some((route, name)) = find(&parts.method, path) else {
        return Err(ApiError::not_found("page not found"));
    };
    let version = negotiate::check(version)?;
    if !shared.client.may(&parts.method, route.pattern) {
        let text = format!(
            "{} {path} is not allowed: this socket only reads services, tasks, networks, nodes and containers",
            parts.method
        );
        return Err(Error::forbidden(text).into());
    }
    match &route.action {
        Action::Missing(why) => Err(ApiError::missing(
            &format!("{} {}", parts.method, path),
            why,
        )),
        Action::Absent(part) => Err(part.error().into()),
        Action::Serve(handler) => {
            let query = axum::extract::Query::<Vec<(String, String)>>::try_from_uri(&parts.uri)
                .map_err(|error| ApiError::invalid(format!("query could not be read: {error}")))?;
            let query = Query(query.0);
            let permit = shared.streams.acquire(route.pattern, &query)?;
            let mut call = Call {
                backend: shared.backend,
                picture: shared.picture,
                client: shared.client,
                task: None,
                version,
                name,
                query,
                headers: Default::default(),
                body: Mutex::default(),
                upgrade: None,
            };
            if let Some((node, purpose)) = place(&mut call, route.pattern).await? {
                let request = Request::from_parts(parts, body);
                let answer = Box::pin(forward::send(&*call.backend, node, purpose, request));
                return Ok(permit.hold(answer.await?));
            }
            (call.upgrade, call.headers) = (parts.extensions.remove(), parts.headers);
            call.body = Mutex::new(body);
            let is_redacted = call.client.is_tool() && route.pattern != access::EVENTS;
            let response = handler(call).await?;
            match is_redacted {
                true => redact::response(response).await,
                false => Ok(permit.hold(response)),
            }
        }
    }
}

/// Returns the node that answers a request, if it is not this one; no node stands for any manager.
/// Otherwise it sets the task of the call, unless a container of this node has the name.
async fn place(
    call: &mut Call,
    pattern: &str,
) -> Result<Option<(Option<NodeId>, Purpose)>, ApiError> {
    let of_exec = pattern
        .starts_with("/exec/")
        .then(|| wsw_api::exec::task_of(&call.name));
    match call.client {
        Client::Tool => {
            let is_remote = access::OF_SWARM.contains(&pattern) && call.backend.applied().is_err();
            return Ok(is_remote.then_some((None, Purpose::Discovery)));
        }
        Client::Peer(Purpose::Task(id), _) => {
            let is_standalone = call
                .backend
                .task(id)
                .is_some_and(|it| it.standalone.is_some());
            if is_standalone || of_exec.is_some_and(|task| task != Some(id)) {
                return Err(
                    Error::forbidden("a manager reaches the tasks of services only").into(),
                );
            }
            call.task = Some(id);
        }
        Client::Operator if access::OF_TASKS.contains(&pattern) => {
            let is_unknown = |error: ApiError| error.status == http::StatusCode::NOT_FOUND;
            if of_exec.is_none() && !containers::find(call).await.is_err_and(is_unknown) {
                return Ok(None);
            }
            let Ok(store) = call.backend.known().await else {
                return Ok(None);
            };
            let task = match of_exec {
                Some(task) => task.and_then(|id| store.task(&id).cloned()),
                None => resolve::container(&store, &call.name),
            };
            if let Some(task) = task.filter(|task| task.is_placed()) {
                if task.node != call.backend.node_id() {
                    return Ok(Some((task.node, Purpose::Task(task.id))));
                }
                call.task = Some(task.id);
            }
        }
        Client::Operator if access::OF_VOLUMES.contains(&pattern) => {
            let node = volume_transfers::other_node(call).await?;
            return Ok(node.map(|node| (Some(node), Purpose::Data)));
        }
        Client::Operator | Client::Peer(..) => {}
    }
    Ok(None)
}
