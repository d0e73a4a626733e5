//! Choice of the sessions that get frames, and of the next time to look.
//!
//! Owns: the times before which nothing has to be sent, so that a heartbeat needs no look at all
//! sessions. What a frame contains is decided in `assignments`.

use super::{NEVER, Sessions};
use crate::Store;
use std::sync::Arc;
use wsw_api::fetch::Fetch;
use wsw_api::id::NodeId;
use wsw_api::session::Assignments;
use wsw_api::time::Time;

impl Sessions {
    /// Takes over [`crate::Agenda::take_fetches`].
    pub fn set_fetches(&mut self, changed: Vec<(NodeId, Vec<Arc<Fetch>>)>) {
        for (node, rows) in changed {
            match rows.is_empty() {
                true => self.fetches.remove(&node),
                false => self.fetches.insert(node, rows),
            };
            if let Some(session) = self.live.get_mut(&node) {
                session.sent.lacks_fetches = true;
                self.unsent.insert(node);
                self.quiet_until = Time(0);
            }
        }
    }

    /// Nodes with frames to send now.
    pub fn pending(&mut self, now: Time) -> Vec<NodeId> {
        if now < self.quiet_until {
            return Vec::new();
        }
        if now < self.tables_quiet_until {
            if self.unsent.is_empty() {
                self.quiet_until = self.tables_quiet_until;
            }
            return self.unsent.iter().copied().collect();
        }
        let waits = self
            .live
            .iter()
            .filter(|(_, session)| session.sent.is_pending(&self.tables, now));
        let waits: Vec<NodeId> = waits.map(|(node, _)| *node).collect();
        // Changes of the tables that are due are sent together with marked tasks.
        if waits.iter().all(|node| self.unsent.contains(node)) {
            self.tables_quiet_until = self.next_flush(now).unwrap_or(NEVER);
        }
        if waits.is_empty() {
            self.quiet_until = self.tables_quiet_until;
        }
        waits
    }

    /// First time after `now` at which a session may get changes of the tables.
    fn next_flush(&self, now: Time) -> Option<Time> {
        let sessions = self.live.values();
        let moments = sessions.filter_map(|session| session.sent.flush_at(&self.tables));
        moments.filter(|at| *at > now).min()
    }

    /// Frames for a node: its complete set at first, then differences.
    pub fn frames(&mut self, view: &Store, node: NodeId, now: Time) -> Vec<Assignments> {
        self.now = self.now.max(now);
        self.quiet_until = Time(0);
        let is_new = self.needs_complete_set(&node);
        let Some(session) = self.live.get_mut(&node) else {
            return Vec::new();
        };
        self.unsent.remove(&node);
        let flush_at = session.sent.flush_at(&self.tables).filter(|_| !is_new);
        let fetches = self.fetches.get(&node).map_or(&[][..], Vec::as_slice);
        let frames = session
            .sent
            .frames(view, (node, fetches), &mut self.tables, now);
        if session.sent.flush_at(&self.tables) != flush_at {
            self.tables_quiet_until = Time(0);
        }
        frames
    }

    /// Next time at which [`Sessions::expire`] or [`Sessions::pending`] has something new. Frames
    /// that are already pending (the worker is slow, or its connection broke) cause no wake-up.
    pub fn next_wake(&self) -> Option<Time> {
        let quiet_until = self.quiet_until.max(self.tables_quiet_until);
        let flush = if quiet_until > self.now {
            Some(quiet_until).filter(|at| *at != NEVER)
        } else {
            self.next_flush(self.now)
        };
        self.deadlines.first().into_iter().chain(flush).min()
    }
}
