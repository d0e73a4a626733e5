//! HTTP/1.1 server for the address of `--metrics-addr`.
//!
//! Owns: its limits. Anyone may reach the address, so a connection gets one response within a short
//! time, and there are few at a time.
//! Never: serves a route of the API.

use crate::backend::Backend;
use crate::poll_limit::PollLimit;
use crate::router::monitoring_router;
use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// Connections at a time: more than scrapers and load balancers need. Others wait in the backlog.
const CONNECTIONS: usize = 32;
/// Time limit of a connection, which is Prometheus' default limit of a scrape.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves `/metrics`, `/healthz` and `/readyz` until `shutdown` completes.
pub async fn serve_metrics(
    listener: TcpListener,
    backend: Arc<dyn Backend>,
    shutdown: impl Future<Output = ()>,
) {
    let router = monitoring_router(backend);
    let limit = PollLimit::shared();
    let start = |stream| limit.limit(connection(stream, router.clone()));
    let name = "the address of the metrics";
    let mut connections = wsw_listener::serve(listener, name, CONNECTIONS, shutdown, start).await;
    connections.shutdown().await;
}

async fn connection(stream: TcpStream, router: Router) {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).keep_alive(false);
    let service = TowerToHyperService::new(router);
    let serving = builder.serve_connection(TokioIo::new(stream), service);
    match tokio::time::timeout(CONNECTION_TIMEOUT, serving).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "connection for metrics failed"),
        Err(_) => tracing::debug!("connection for metrics took too long"),
    }
}
