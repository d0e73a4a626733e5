//! The record of one request, which is counted and logged when its response has ended.

use crate::balance::Service;
use crate::body::Payload;
use crate::forward::Assignment;
use crate::peer::Peer;
use crate::request::Checked;
use crate::table::Entry;
use bytes::Bytes;
use http::HeaderName;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, StatusCode};
use http_body::{Body, Frame, SizeHint};
use std::io::Write;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use wsw_api::gateway::route::Logs;
use wsw_api::gateway::settings::AccessLog;
use wsw_api::gateway::{host, log_id};

/// Status that stands for a client that left before the response, as in nginx.
const CANCELLED: u16 = 499;
/// Bytes of a path that are logged.
const MAX_LOGGED_TARGET: usize = 2_048;

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// Reads `VERSION-TRACE-PARENT-FLAGS` of W3C's Trace Context.
fn trace_id(value: &HeaderValue) -> Option<u128> {
    let id = value.to_str().ok()?.split('-').nth(1)?;
    u128::from_str_radix(id, 16).ok().filter(|_| id.len() == 32)
}

pub struct Visit {
    peer: Arc<Peer>,
    begun: Instant,
    method: Method,
    client: IpAddr,
    /// Scheme, authority and target; none for a malformed request.
    url: Option<(&'static str, HeaderValue, PathAndQuery)>,
    /// With the id of its host's log.
    route: Option<(Arc<Entry>, Logs)>,
    service: Option<Arc<Service>>,
    trace: Option<u128>,
    pub log: AccessLog,
    pub assignment: Option<Assignment>,
    /// The source whose webhook it calls.
    pub webhook: Option<wsw_api::id::SourceId>,
    pub status: Option<StatusCode>,
    /// Of the response's body.
    pub bytes: u64,
}

impl Visit {
    pub fn begin<B>(peer: Arc<Peer>, request: &Request<B>) -> Self {
        peer.begin();
        Self {
            begun: Instant::now(),
            method: request.method().clone(),
            client: peer.address,
            url: None,
            route: None,
            service: None,
            trace: None,
            log: AccessLog::Off,
            assignment: None,
            webhook: None,
            status: None,
            bytes: 0,
            peer,
        }
    }

    pub fn describe(&mut self, request: &Checked) {
        if self.log != AccessLog::Off {
            self.client = request.client;
            self.trace = request.head.headers.get(TRACEPARENT).and_then(trace_id);
            self.url = Some((
                request.scheme(),
                request.authority.clone(),
                request.target(),
            ));
        }
    }

    pub fn route(&mut self, host: &str, entry: &Arc<Entry>) {
        self.route = Some((entry.clone(), entry.route.logs(host)));
    }

    pub fn error_page(&self) -> Option<wsw_api::id::PayloadId> {
        self.route.as_ref()?.0.route.error_page
    }

    /// Counts it as a request in flight at this service.
    pub fn load(&mut self, service: &Arc<Service>) {
        service.begin(self.begun);
        self.service = Some(service.clone());
    }

    /// Writes `CLIENT METHOD URL STATUS BYTES SECONDS TASK [TRACE]`. No field can contain a space or a control
    /// character. Writes to a vector cannot fail.
    fn write(&self, line: &mut Vec<u8>, status: u16, took: Duration) {
        let _ = write!(line, "{} {} ", self.client, self.method);
        match &self.url {
            Some((scheme, authority, target)) => {
                let shown = if self.log == AccessLog::WithQueries {
                    target.as_str()
                } else {
                    target.path()
                };
                for part in [scheme.as_bytes(), b"://", authority.as_bytes()] {
                    line.extend_from_slice(part);
                }
                let shown = shown.bytes().take(MAX_LOGGED_TARGET);
                line.extend(shown.map(|byte| if byte.is_ascii_graphic() { byte } else { b'?' }));
            }
            None => line.push(b'-'),
        }
        let _ = write!(
            line,
            " {status} {} {}.{:03} ",
            self.bytes,
            took.as_secs(),
            took.subsec_millis()
        );
        match self.service.as_ref().zip(self.assignment.as_ref()) {
            Some((service, Assignment { task, .. })) => {
                line.extend_from_slice(service.backends.borrow().name.as_bytes());
                let _ = match task.row.slot {
                    0 => write!(line, ".{}", task.row.node),
                    slot => write!(line, ".{slot}"),
                };
            }
            None => line.push(b'-'),
        }
        if let Some(trace) = self.trace {
            let _ = write!(line, " {trace:032x}");
        }
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        let (shared, now) = (&self.peer.shared, Instant::now());
        let (took, status) = (now - self.begun, self.status.map_or(CANCELLED, Into::into));
        self.peer.end(self.status.is_none());
        self.service.iter().for_each(|service| service.end(now));
        match &self.route {
            Some((entry, _)) => {
                let class = usize::from(status / 100).clamp(1, 5) - 1;
                entry.counters.statuses[class].fetch_add(1, Relaxed);
                let nanos = took.as_nanos().try_into().unwrap_or(0);
                entry.counters.nanos.fetch_add(nanos, Relaxed);
            }
            None => drop(shared.unrouted.fetch_add((status >= 400).into(), Relaxed)),
        }
        if self.log != AccessLog::Off {
            let (of_host, of_stack) = match &self.route {
                Some((_, logs)) => (logs.of_host, logs.of_stack),
                None => (log_id(host::ANY), None),
            };
            for id in std::iter::once(of_host).chain(of_stack) {
                shared.log.push(id, |line| self.write(line, status, took));
            }
        }
    }
}

/// Body of a response, with which its request ends.
pub struct Reply {
    // Dropped first, so that the connection to the task is free when it returns to its pool.
    body: Payload,
    visit: Option<Visit>,
}

impl Reply {
    pub fn new(body: Payload, visit: Option<Visit>) -> Self {
        Self { body, visit }
    }
}

impl Body for Reply {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let (Some(Ok(frame)), Some(visit)) = (&frame, &mut self.visit) {
            visit.bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
