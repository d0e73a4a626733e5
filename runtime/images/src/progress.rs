//! Progress messages of a pull or push.
//!
//! Invariant: byte counts are dropped if the receiver is too slow, other messages never; a missing
//! receiver does not stop the transfer.

use tokio::sync::mpsc;
use wsw_api::image::Progress;

/// Messages queued for a slow receiver.
pub const MAX_WAITING: usize = 256;

/// Sends progress messages. Discards them for pulls that a task started.
#[derive(Debug, Clone, Default)]
pub struct Sink(Option<mpsc::Sender<Progress>>);

impl Sink {
    /// Creates a connected sink and receiver.
    pub fn channel() -> (Self, mpsc::Receiver<Progress>) {
        let (sender, receiver) = mpsc::channel(MAX_WAITING);
        (Self(Some(sender)), receiver)
    }

    /// Sends a line of text.
    pub async fn message(&self, id: &str, status: impl Into<String>) {
        self.send(Progress {
            id: id.to_owned(),
            status: status.into(),
            figures: None,
            layer: false,
        })
        .await;
    }

    pub(crate) async fn layer(&self, id: &str, status: &str) {
        self.send(Progress {
            id: id.to_owned(),
            status: status.to_owned(),
            figures: None,
            layer: true,
        })
        .await;
    }

    pub(crate) fn figures(&self, id: &str, status: &str, current: u64, total: u64) {
        if let Some(sender) = &self.0 {
            let _ = sender.try_send(Progress {
                id: id.to_owned(),
                status: status.to_owned(),
                figures: Some((current, total)),
                layer: true,
            });
        }
    }

    async fn send(&self, progress: Progress) {
        if let Some(sender) = &self.0 {
            let _ = sender.send(progress).await;
        }
    }
}

/// Short layer id in docker's progress lines: twelve digits of the digest.
pub(crate) fn short(digest: &str) -> String {
    digest
        .trim_start_matches("sha256:")
        .chars()
        .take(12)
        .collect()
}
