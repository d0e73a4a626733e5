//! Connection of one worker, and the frames that it has not read yet.

use super::inbox::WorkerLink;
use crate::own_addr::OwnAddr;
use std::collections::VecDeque;
use tokio::sync::mpsc::error::TrySendError;
use wsw_api::id::{NodeId, SessionId};
use wsw_api::session::{Assignments, ManagerFrame};
use wsw_api::spec::NodeRole;
use wsw_api::time::{MILLISECOND, Nanos, SECOND, Time};

/// Time after which a complete set counts as taken: slow links do not delay other workers.
const COMPLETE_SET_TIMEOUT: Nanos = SECOND;
/// The same for a difference.
const DIFFERENCE_TIMEOUT: Nanos = 100 * MILLISECOND;

/// See the module's documentation.
pub struct Connection {
    pub link: WorkerLink,
    pub session: Option<(NodeId, SessionId)>,
    /// Number of the last list of managers that was sent to it, and the role in it.
    pub sent_managers: Option<(u64, NodeRole)>,
    /// Frames that the worker has not read yet.
    pub waiting: VecDeque<ManagerFrame>,
    /// Times at which its complete set and its last difference were created.
    pub complete_at: Option<Time>,
    pub difference_at: Option<Time>,
    /// Number of the last frame of assignments.
    last_assignments: u64,
}

impl Connection {
    pub fn new(link: WorkerLink) -> Self {
        Self {
            link,
            session: None,
            sent_managers: None,
            waiting: VecDeque::new(),
            complete_at: None,
            difference_at: None,
            last_assignments: 0,
        }
    }

    /// Returns the current source address of the worker's packets: a connection survives a change of the
    /// machine's address.
    pub fn seen_at(&self, own: &OwnAddr) -> String {
        let from = self.link.from.as_ref();
        from.map_or_else(|| own.get().ip(), |from| (from.addr)())
            .to_string()
    }

    /// Queues a frame of assignments.
    pub fn assign(&mut self, frame: Assignments) {
        self.last_assignments += 1;
        let number = Some(self.last_assignments);
        let frame = Assignments { number, ..frame };
        self.waiting.push_back(ManagerFrame::Assignments(frame));
    }

    /// True while a complete set that was created a short time ago is not taken.
    pub fn takes_set(&self, now: Time) -> bool {
        let is_recent = |at| now.since(at) < COMPLETE_SET_TIMEOUT;
        self.has_untaken() && self.complete_at.is_some_and(is_recent)
    }

    /// The same for a difference.
    pub fn takes_difference(&self, now: Time) -> bool {
        let is_recent = |at| now.since(at) < DIFFERENCE_TIMEOUT;
        self.has_untaken() && self.difference_at.is_some_and(is_recent)
    }

    fn has_untaken(&self) -> bool {
        let frames = &self.link.frames;
        !self.waiting.is_empty() || frames.capacity() < frames.max_capacity()
    }

    /// Sends as many frames as the channel accepts, and discards those for a worker that has
    /// disconnected. Its connection stays until [`Arrival::Closed`], because its last frames, such as
    /// a goodbye, may still be in the queue.
    pub fn flush(&mut self) {
        while let Some(frame) = self.waiting.pop_front() {
            match self.link.frames.try_send(frame) {
                Ok(()) => {}
                Err(TrySendError::Full(frame)) => {
                    self.waiting.push_front(frame);
                    return;
                }
                Err(TrySendError::Closed(_)) => self.waiting.clear(),
            }
        }
    }
}
