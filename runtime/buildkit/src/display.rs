//! Progress of one build on its way to the client.
//!
//! Owns: the queue between the build and `Control/Status`, and the lines that this crate adds itself
//! (transfers, the stored image).
//! Invariant: a client that reads slowly slows its build down; a client that does not read at all
//! loses events, and the build goes on.

use crate::messages::Timestamp;
use crate::messages::control::{StatusResponse, Vertex, VertexLog, VertexStatus, VertexWarning};
use bytes::Bytes;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;

/// Events that wait for the client. One holds at most the output that was read at once.
const QUEUE: usize = 256;

pub struct Display {
    /// Makes the digests of this build's lines different from those of all others.
    build: String,
    sender: Mutex<Option<mpsc::Sender<StatusResponse>>>,
    receiver: Mutex<Option<mpsc::Receiver<StatusResponse>>>,
    is_read: AtomicBool,
}

impl Display {
    pub fn new(build: &str) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE);
        Self {
            build: build.to_owned(),
            sender: Mutex::new(Some(sender)),
            receiver: Mutex::new(Some(receiver)),
            is_read: AtomicBool::new(false),
        }
    }

    /// Returns the events for the client; none if another call reads them already.
    pub fn read(&self) -> Option<mpsc::Receiver<StatusResponse>> {
        let receiver = self.receiver.lock().take()?;
        self.is_read.store(true, Ordering::Relaxed);
        Some(receiver)
    }

    /// Closes the stream of events after those that are queued.
    pub fn close(&self) {
        self.sender.lock().take();
    }

    pub async fn show(&self, event: StatusResponse) {
        let Some(sender) = self.sender.lock().clone() else {
            return;
        };
        // Both fail when the client has stopped reading, which does not concern the build.
        if self.is_read.load(Ordering::Relaxed) {
            let _ = sender.send(event).await;
        } else {
            let _ = sender.try_send(event);
        }
    }

    /// Returns the digest that identifies a line of this build.
    pub fn digest(&self, line: &str) -> String {
        let hash = Sha256::digest(format!("{}\n{line}", self.build));
        format!("sha256:{}", hex::encode(hash))
    }

    /// Shows a new line.
    pub async fn start(&self, name: &str) -> Line<'_> {
        let vertex = Vertex {
            digest: self.digest(name),
            name: name.to_owned(),
            started: Some(Timestamp::now()),
            ..Vertex::default()
        };
        self.show(of_vertex(vertex.clone())).await;
        Line {
            display: self,
            vertex,
        }
    }
}

pub fn of_vertex(vertex: Vertex) -> StatusResponse {
    StatusResponse {
        vertexes: vec![vertex],
        ..StatusResponse::default()
    }
}

pub fn of_log(log: VertexLog) -> StatusResponse {
    StatusResponse {
        logs: vec![log],
        ..StatusResponse::default()
    }
}

pub fn of_warning(vertex: &str, text: &str) -> StatusResponse {
    let warning = VertexWarning {
        vertex: vertex.to_owned(),
        level: 1,
        text: Bytes::copy_from_slice(text.as_bytes()),
    };
    StatusResponse {
        warnings: vec![warning],
        ..StatusResponse::default()
    }
}

/// Line of the display for work that this crate does itself.
pub struct Line<'a> {
    display: &'a Display,
    vertex: Vertex,
}

impl Line<'_> {
    pub async fn warn(&self, text: &str) {
        let warning = of_warning(&self.vertex.digest, text);
        self.display.show(warning).await;
    }

    /// Shows a completed part of the work below the line, with its size in bytes if it has one.
    pub async fn add(&self, text: &str, bytes: u64) {
        let now = Some(Timestamp::now());
        let status = VertexStatus {
            id: text.to_owned(),
            vertex: self.vertex.digest.clone(),
            current: i64::try_from(bytes).unwrap_or(i64::MAX),
            timestamp: now,
            started: self.vertex.started,
            completed: now,
        };
        let event = StatusResponse {
            statuses: vec![status],
            ..StatusResponse::default()
        };
        self.display.show(event).await;
    }

    /// Marks the line as completed, or as failed with the error.
    pub async fn end(mut self, error: Option<&str>) {
        self.vertex.completed = Some(Timestamp::now());
        self.vertex.error = error.unwrap_or_default().to_owned();
        self.display.show(of_vertex(self.vertex)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keeps_events_until_a_client_reads() {
        let display = Display::new("a");
        let line = display.start("load").await;
        line.add("transferring context:", 7).await;
        line.end(None).await;
        display.close();
        let mut events = display.read().unwrap();
        assert!(display.read().is_none(), "one reader at a time");
        let started = events.recv().await.unwrap();
        assert_eq!(started.vertexes[0].name, "load");
        assert_eq!(events.recv().await.unwrap().statuses[0].current, 7);
        let finished = events.recv().await.unwrap();
        assert_eq!(finished.vertexes[0].digest, started.vertexes[0].digest);
        assert!(finished.vertexes[0].completed.is_some());
        assert_eq!(events.recv().await, None);
    }

    #[tokio::test]
    async fn never_waits_for_an_absent_client() {
        let display = Display::new("a");
        for _ in 0..2 * QUEUE {
            display.show(StatusResponse::default()).await;
        }
        drop(display.read().unwrap());
        display.show(StatusResponse::default()).await;
    }
}
