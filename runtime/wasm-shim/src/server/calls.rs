//! Requests from one component of an application to another, which stay in the process.
//!
//! `http://ID.spin.internal` names a component, also one without a route; `http://self.alt` takes the
//! application's routes, as does a relative URL, for which Spin's SDKs send a port without a host.
//! Invariants: a call needs no permit of the replica, because its caller has one. It counts as a socket of
//! the task, and ends with its caller. Each depth has instances of its own, so an instance knows its depth.

use super::{
    instances::{Job, Occupant, Position},
    replica::Replica,
    reuse::RequestEnd,
    routing::{self, INTERNAL_DOMAIN, Origin},
};
use crate::{
    guest::{ResponseFuture, Siblings},
    quota::Permit,
};
use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use std::{
    net::Ipv4Addr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::sync::oneshot;
use wasmtime_wasi_http::{Error, WasiBody};

/// Calls that a request may pass through. It stops a component that calls itself.
pub const MAX_CALL_DEPTH: usize = 8;
const OWN_HOST: &str = "self.alt";

/// An instance as the origin of calls.
pub struct Caller {
    pub replica: Arc<Replica>,
    pub depth: usize,
}

impl Siblings for Caller {
    fn serves(&self, host: &str) -> bool {
        host.is_empty() || host == OWN_HOST || host.ends_with(INTERNAL_DOMAIN)
    }

    fn call(&self, request: Request<WasiBody>) -> ResponseFuture {
        let response = call(self.replica.clone(), self.depth + 1, request);
        Box::new(async { Ok((response.await?, Box::new(async { Ok(()) }) as _)) })
    }
}

async fn call(
    replica: Arc<Replica>,
    depth: usize,
    mut request: Request<WasiBody>,
) -> Result<Response<WasiBody>, Error> {
    let task = &replica.task;
    let application = task.spec.application.as_ref();
    let manifest = &application.ok_or(Error::DestinationNotFound)?.manifest;
    if depth > MAX_CALL_DEPTH {
        let note = || {
            format!(
                "wsw: a call was refused: components call each other {MAX_CALL_DEPTH} deep at most"
            )
        };
        task.net.note("depth", note);
        return Err(Error::LoopDetected);
    }
    let origin = Origin {
        address: (Ipv4Addr::LOCALHOST, 0).into(),
        is_secure: false,
    };
    let named = request
        .uri()
        .host()
        .and_then(|it| it.strip_suffix(INTERNAL_DOMAIN));
    let component = match named.map(|id| manifest.components.iter().position(|it| it.id == id)) {
        Some(found) => {
            routing::describe_direct(&mut request, origin);
            found.ok_or(Error::DestinationNotFound)?
        }
        None => match routing::route(manifest, &mut request, origin) {
            Ok(component) => component,
            Err(response) => {
                return Ok(response.map(|it| it.map_err(|never| match never {}).boxed_unsync()));
            }
        },
    };
    let _permit = task.net.socket().ok_or(Error::ConnectionLimitReached)?;
    let (send, response) = oneshot::channel();
    let occupant = replica.assign(Position { component, depth }, Job { request, send });
    let response = response.await.map_err(|_| Error::HttpResponseIncomplete)?;
    let response = response.map_err(|code| Error::InternalError(Some(code)))?;
    occupant.end(RequestEnd::Answered);
    Ok(response.map(|body| {
        CalleeBody {
            body,
            occupant,
            _permit,
        }
        .boxed_unsync()
    }))
}

/// Body of a call's response, which keeps the place in the instance that writes it.
struct CalleeBody {
    body: WasiBody,
    occupant: Occupant,
    _permit: Permit,
}

impl Body for CalleeBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        Poll::Ready(match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            None if self.occupant.has_failed() => Some(Err(Error::HttpResponseIncomplete)),
            frame => frame,
        })
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
