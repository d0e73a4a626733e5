//! Socket to which shims publish events.
//!
//! Owns: the service. Events are accepted and ignored: `State` and `Wait` are reliable, events are
//! not. Without a listener a shim's queue would fill up and block its calls.
//! Invariant: the socket's name exists for as long as a shim may run. A missing one costs a shim
//! five seconds per event, a refused connection nothing, so a new socket replaces the old one by
//! rename.

use async_trait::async_trait;
use containerd_shim_protos::api;
use containerd_shim_protos::shim_async::{Events, create_events};
use std::path::Path;
use std::sync::Arc;
use ttrpc::asynchronous::{Server, TtrpcContext};
use wsw_api::runtime::{Error, Result};

struct Sink;

#[async_trait]
impl Events for Sink {
    async fn forward(&self, _: &TtrpcContext, _: api::ForwardRequest) -> ttrpc::Result<api::Empty> {
        Ok(api::Empty::default())
    }
}

/// Serves events at this path until the returned server is dropped.
pub(crate) async fn serve(path: &Path) -> Result<Server> {
    let temp = wsw_archive::files::temporary(path.parent().unwrap_or(Path::new("/")));
    let failed = |error: ttrpc::Error| {
        Error::Temporary(format!("events socket {}: {error}", path.display()))
    };
    let mut server = Server::new()
        .bind(&format!("unix://{}", temp.display()))
        .map_err(failed)?
        .register_service(create_events(Arc::new(Sink)));
    server.start().await.map_err(failed)?;
    std::fs::rename(&temp, path).map_err(|e| {
        Error::io(
            format_args!("name the events socket {}", path.display()),
            &e,
        )
    })?;
    Ok(server)
}
