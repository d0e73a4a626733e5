//! Connections that the shim holds for a guest: to databases, and those of `wasi:tls`.
//!
//! Invariant: each counts as a socket of its task for as long as it exists.

use super::TaskNet;
use crate::quota::Permit;
use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use wasmtime_wasi_tls::TlsTransport;

/// Bytes that a stream may still read. A client library buffers a whole message before its caller
/// could check the size.
#[derive(Clone)]
pub struct ReadBudget(Arc<AtomicI64>);

impl ReadBudget {
    #[cfg(feature = "databases")]
    pub fn set(&self, bytes: i64) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    pub fn is_exceeded(&self) -> bool {
        self.0.load(Ordering::Relaxed) < 0
    }
}

/// See the module's documentation.
pub struct HostStream {
    inner: Box<dyn TlsTransport>,
    /// Unlimited at first.
    pub budget: ReadBudget,
    /// Hash of the server's certificate, by which a login can prove that nobody relays it.
    #[cfg_attr(not(feature = "databases"), allow(dead_code))]
    pub binding: Option<Vec<u8>>,
    net: Arc<TaskNet>,
    _permit: Permit,
}

impl HostStream {
    pub fn new(net: Arc<TaskNet>, inner: Box<dyn TlsTransport>) -> io::Result<Self> {
        let permit = net.socket();
        Ok(Self {
            inner,
            binding: None,
            budget: ReadBudget(Arc::new(i64::MAX.into())),
            _permit: permit.ok_or_else(|| io::Error::other("the task has too many sockets"))?,
            net,
        })
    }

    /// Connects to a host that the task may reach.
    #[cfg(feature = "databases")]
    pub async fn connect(net: Arc<TaskNet>, host: &str, port: u16) -> io::Result<Self> {
        let connect = super::http::connect(&net, host, port);
        let connected = tokio::time::timeout(super::http::CONNECT_TIMEOUT.0, connect).await?;
        let stream = connected.map_err(|error| match error {
            wasmtime_wasi_http::Error::HttpRequestDenied => io::ErrorKind::PermissionDenied.into(),
            other => io::Error::other(format!("{other:?}")),
        })?;
        Self::new(net, Box::new(stream))
    }

    /// Continues with TLS. The certificate of `host` has to lead to `root` (PEM), or to a root of the
    /// machine.
    pub async fn encrypt(mut self, host: String, root: Option<String>) -> io::Result<Self> {
        let tls = &self.net.shared.tls;
        let stream = tls.wrap(host, root.as_deref(), self.inner).await?;
        let certificate = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(<[_]>::first);
        self.binding = certificate.and_then(|der| wsw_x509::channel_binding(der));
        self.inner = Box::new(stream);
        Ok(self)
    }
}

impl AsyncRead for HostStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.budget.is_exceeded() {
            return Poll::Ready(Err(io::ErrorKind::QuotaExceeded.into()));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
        let read = i64::try_from(buffer.filled().len() - before).unwrap_or(i64::MAX);
        self.budget.0.fetch_sub(read, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for HostStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// Provider of `wasi:tls`, which encrypts a connection that the guest has already.
pub struct GuestTls(pub Arc<TaskNet>);

impl wasmtime_wasi_tls::TlsStream for HostStream {}

impl wasmtime_wasi_tls::TlsProvider for GuestTls {
    fn connect(&self, host: String, transport: Box<dyn TlsTransport>) -> Handshake {
        let stream = HostStream::new(self.0.clone(), transport);
        Box::pin(async move { Ok(Box::new(stream?.encrypt(host, None).await?) as _) })
    }
}

type Handshake = futures_util::future::BoxFuture<
    'static,
    Result<Box<dyn wasmtime_wasi_tls::TlsStream>, wasmtime_wasi_tls::Error>,
>;
