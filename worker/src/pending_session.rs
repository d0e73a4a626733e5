//! Handover of a new session's channels to the agent.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Notify, mpsc};
use wsw_api::session::{ManagerFrame, WorkerFrame};

/// Slot for the channels of the next session; a newer session replaces one that was not taken yet.
#[derive(Debug, Default)]
pub struct PendingSession {
    next: Mutex<Option<SessionChannels>>,
    arrived: Notify,
    /// The agent has stopped: channels of later sessions are dropped at once.
    closed: AtomicBool,
}

/// Channels of a session: frames to the leader and frames from it.
pub type SessionChannels = (mpsc::Sender<WorkerFrame>, mpsc::Receiver<ManagerFrame>);

impl PendingSession {
    /// Stores the channels of a new session.
    pub fn put(&self, channels: SessionChannels) {
        let mut next = self.next.lock();
        *next = (!self.closed.load(Ordering::SeqCst)).then_some(channels);
        drop(next);
        self.arrived.notify_one();
    }

    pub fn close(&self) {
        let mut next = self.next.lock();
        self.closed.store(true, Ordering::SeqCst);
        *next = None;
    }

    pub async fn next(&self) -> SessionChannels {
        loop {
            let channels = self.next.lock().take();
            if let Some(channels) = channels {
                return channels;
            }
            self.arrived.notified().await;
        }
    }
}
