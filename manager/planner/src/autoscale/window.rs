//! Highest need of the last [`WINDOW`].
//!
//! Owns: the past needs. Invariant: each one is lower than those before it; another could never be
//! the highest again.

use super::WINDOW;
use super::demand::Demand;
use std::collections::VecDeque;
use wsw_api::time::Time;

/// Replicas that a service needs at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Need {
    pub(super) replicas: u64,
    pub(super) demand: Demand,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Window {
    needs: VecDeque<(Time, Need)>,
}

impl Window {
    pub(super) fn add(&mut self, now: Time, need: Need) {
        while let Some((_, last)) = self.needs.back()
            && last.replicas <= need.replicas
        {
            self.needs.pop_back();
        }
        self.needs.push_back((now, need));
    }

    pub(super) fn highest(&mut self, now: Time) -> Option<Need> {
        while let Some((at, _)) = self.needs.front()
            && now.since(*at) > WINDOW
        {
            self.needs.pop_front();
        }
        self.needs.front().map(|(_, need)| *need)
    }
}
