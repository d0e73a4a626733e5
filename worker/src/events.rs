//! Recent events of this node's tasks, for `docker events` and for callers that wait until a task
//! has exited.
//!
//! Owns: a ring of the latest events and their broadcast.
//! Invariants: adding an event costs a few copies and never waits; a receiver that falls behind
//! loses the oldest events.
//! Never: formats an event (crate `dockerapi` does).

use parking_lot::Mutex;
use std::collections::VecDeque;
use tokio::sync::broadcast;
use wsw_api::event::MAX_BACKLOG;

/// Ring buffer of the latest [`MAX_BACKLOG`] events, with a subscription to later ones.
#[derive(Debug)]
pub struct Ring<T> {
    kept: Mutex<VecDeque<T>>,
    sender: broadcast::Sender<T>,
}

impl<T: Clone> Default for Ring<T> {
    fn default() -> Self {
        Self {
            kept: Mutex::default(),
            sender: broadcast::Sender::new(MAX_BACKLOG),
        }
    }
}

impl<T: Clone> Ring<T> {
    /// Adds an event and returns the number of subscribers.
    pub fn send(&self, event: T) -> usize {
        let mut kept = self.kept.lock();
        if kept.len() == MAX_BACKLOG {
            kept.pop_front();
        }
        kept.push_back(event.clone());
        self.sender.send(event).unwrap_or(0)
    }

    /// Returns the buffered events and a receiver of all later ones, without a gap or an overlap.
    pub fn subscribe(&self) -> (Vec<T>, broadcast::Receiver<T>) {
        let kept = self.kept.lock();
        (kept.iter().cloned().collect(), self.sender.subscribe())
    }

    /// Subscribes to later events only.
    pub fn follow(&self) -> broadcast::Receiver<T> {
        self.sender.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribes_without_losing_events() {
        let ring = Ring::default();
        (0..MAX_BACKLOG + 5).for_each(|n| {
            ring.send(n);
        });
        let (past, mut next) = ring.subscribe();
        assert_eq!((past.len(), past[0]), (MAX_BACKLOG, 5));
        assert_eq!(ring.send(7), 1);
        assert_eq!(next.try_recv().unwrap(), 7);
    }
}
