//! One connection of a client: its handshake, its protocol, and its end.
//!
//! Invariants: a connection with a request in flight is never closed for being slow. A retiring process
//! announces the end (`Connection: close`, GOAWAY), and closes only connections that stay idle.

use crate::peer::Peer;
use crate::{proxy, tls};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;
use wsw_shim_common::linger::Lingering;

/// Size of a request's head, and of the buffers for bodies.
const MAX_HEAD: u32 = 64 << 10;
/// Concurrent streams of one HTTP/2 connection.
const MAX_STREAMS: u32 = 250;
/// Time limit for a PROXY header, for the handshake, and for the head of the first request.
pub const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Least time limit for the head of a further request, above the minute of common load balancers. A
/// connection is checked at this interval, so it gets up to twice as long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// The same in a retiring process: time for a request that is on its way.
const RETIRING_IDLE_TIMEOUT: Duration = Duration::from_secs(1);

static HTTP: LazyLock<auto::Builder<TokioExecutor>> = LazyLock::new(|| {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    (builder.http1())
        .max_buf_size(MAX_HEAD as usize)
        .preserve_header_case(true)
        .header_read_timeout(None);
    (builder.http2())
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(MAX_HEAD)
        .max_send_buf_size(MAX_HEAD as usize);
    builder
});

pub async fn serve(stream: TcpStream, tls: Option<TlsAcceptor>, peer: Arc<Peer>) {
    let Some(tls) = tls else {
        return Box::pin(serve_http(stream, peer)).await;
    };
    let handshake = Box::pin(timeout(FIRST_REQUEST_TIMEOUT, tls.accept(stream)));
    if let Ok(Ok(stream)) = handshake.await
        && stream.get_ref().1.alpn_protocol() != Some(tls::ACME)
    {
        Box::pin(serve_http(Box::new(stream), peer)).await;
    }
}

async fn serve_http(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, peer: Arc<Peer>) {
    let own = peer.clone();
    let stream = Lingering::new(stream, move || own.has_body.load(Relaxed));
    let own = peer.clone();
    let service = service_fn(move |request| proxy::handle(own.clone(), request));
    let mut connection = pin!(HTTP.serve_connection_with_upgrades(TokioIo::new(stream), service));
    // A token of its own: all connections would contend for the lock of a shared one.
    let mut retiring = pin!(peer.shared.retiring.child_token().cancelled_owned());
    let mut misbehaved = pin!(peer.misbehaved.notified());
    let mut timer = pin!(sleep(FIRST_REQUEST_TIMEOUT));
    let (mut seen, mut is_retiring, mut is_shut_down) = (0, false, false);
    loop {
        tokio::select! {
            biased;
            () = &mut misbehaved => return,
            _ = &mut connection => return,
            () = &mut retiring, if !is_retiring => {
                is_retiring = true;
                peer.is_closing.store(true, Relaxed);
                if let (begun @ 1.., _) = peer.requests() {
                    seen = begun;
                    timer.as_mut().reset(Instant::now() + RETIRING_IDLE_TIMEOUT);
                }
                continue;
            }
            () = &mut timer => {}
        }
        let (begun, ended) = peer.requests();
        let is_idle = begun == ended && ended == std::mem::replace(&mut seen, ended);
        if is_idle && (begun == 0 || is_shut_down) {
            return;
        }
        if !is_shut_down && (is_idle || (is_retiring && peer.is_http2.load(Relaxed))) {
            // The end of the last response may still be on its way.
            connection.as_mut().graceful_shutdown();
            is_shut_down = true;
        }
        let patience = match is_retiring && !is_shut_down {
            true => RETIRING_IDLE_TIMEOUT,
            false => IDLE_TIMEOUT,
        };
        timer.as_mut().reset(Instant::now() + patience);
    }
}
