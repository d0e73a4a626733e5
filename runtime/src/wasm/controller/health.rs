//! Health check of a Wasm task: an HTTP request on a connection that its shim gets like a client's.
//!
//! Invariant: a task of a service gets clients only after its first successful probe.

use super::TaskController;
use crate::executor::TaskRequest;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use wsw_api::health::{Check, HealthConfig, HttpTarget, MAX_OUTPUT};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::HandoverOutcome;

/// Port of a guest that listens itself, if neither its check nor a published port names one.
const DEFAULT_PORT: u16 = 80;

/// Complete settings of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HttpCheck {
    pub check: Check,
    /// The task gets no clients before a probe has succeeded. A standalone container always has its ports.
    pub is_gate: bool,
    port: u16,
    path: String,
}

impl HttpCheck {
    pub(crate) fn of(request: &TaskRequest) -> Result<Option<Self>> {
        let config = request.spec.container.healthcheck.as_ref();
        let target = config.map_or(Ok(None), HealthConfig::http_target);
        let target = target.map_err(Error::Unsupported)?;
        let published = request.ports.first().map(|port| port.target);
        let both = HealthConfig::check(config, None, &[]).zip(target);
        Ok(both.map(|(check, HttpTarget { port, path })| Self {
            check,
            is_gate: request.standalone.is_none(),
            port: port.or(published).unwrap_or(DEFAULT_PORT),
            path,
        }))
    }

    /// Returns the status line and the beginning of the body; as an error unless the status is 2xx or 3xx.
    async fn request(&self, mut stream: UnixStream) -> io::Result<String> {
        let head = "HTTP/1.1\r\nHost: localhost\r\nUser-Agent: wsw-health\r\nConnection: close";
        let request = format!("GET {} {head}\r\n\r\n", self.path);
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        let read = stream
            .take(MAX_OUTPUT as u64)
            .read_to_end(&mut answer)
            .await;
        let answer = String::from_utf8_lossy(&answer);
        let status = answer.lines().next().and_then(|line| line.split_once(' '));
        let Some((_, status)) = status.filter(|(version, _)| version.starts_with("HTTP/")) else {
            return Err(read
                .err()
                .unwrap_or_else(|| io::Error::other("no HTTP answer")));
        };
        let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
        let output = format!("{status}\n{body}");
        match status.starts_with(['2', '3']) {
            true => Ok(output),
            false => Err(io::Error::other(output)),
        }
    }
}

impl TaskController {
    /// Runs the check once; an error is the output of a failed probe.
    pub(super) async fn probe_once(&self, check: &HttpCheck) -> io::Result<String> {
        let shim = self.shim().ok_or(io::ErrorKind::NotConnected)?;
        let (ours, theirs) = UnixStream::pair()?;
        let handovers = shim.handovers().map_err(io::Error::other)?;
        let offer = handovers.offer_probe(self.service, self.task, check.port, theirs.as_fd());
        if offer.await.map_err(io::Error::other)? != Some(HandoverOutcome::Taken) {
            let port = check.port;
            return Err(io::Error::other(format!("port {port} takes no connection")));
        }
        drop(theirs);
        // The timeout begins only now: the handover depends on the node and not on the task.
        let timeout = Duration::from_nanos(check.check.timeout);
        let late = |_| io::Error::other(format!("Health check exceeded timeout ({timeout:?})"));
        let answer = tokio::time::timeout(timeout, check.request(ours)).await;
        let output = answer.map_err(late)??;
        if self.lock().ready.is_none() {
            let resumed = shim.resume(&self.task.to_string()).await;
            resumed.map_err(|refusal| io::Error::other(Error::from(refusal)))?;
        }
        Ok(output)
    }
}
