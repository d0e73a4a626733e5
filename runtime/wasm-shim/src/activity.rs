//! Counter of a task's requests and connections.
//!
//! Owns: the clock of the counter. Invariant: the lock is held for a few additions only; each request
//! takes it twice.

use crate::cpu;
use parking_lot::Mutex;
use std::{sync::Arc, time::Instant};
use wsw_api::usage::{Activity, ServedCount};

/// Requests of an HTTP server, connections of a guest that listens itself.
#[derive(Debug, Default)]
pub struct TaskActivity(Mutex<Activity>);

/// One request or connection, counted until dropped.
pub struct Active(Arc<TaskActivity>);

impl Drop for Active {
    fn drop(&mut self) {
        self.0.update(Activity::end);
    }
}

impl TaskActivity {
    pub fn begin(self: &Arc<Self>) -> Active {
        self.update(Activity::begin);
        Active(self.clone())
    }

    pub fn served(&self) -> ServedCount {
        self.update(Activity::served)
    }

    fn update<T>(&self, action: impl FnOnce(&mut Activity, u64) -> T) -> T {
        let now = cpu::since_start(Instant::now());
        let mut activity = self.0.lock();
        action(&mut activity, now)
    }
}
