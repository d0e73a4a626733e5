//! Counter of the connections to a service's containers.
//!
//! Owns: the clock of the counter. It outlives single containers, so that nothing is missing from a
//! service's numbers when one closes.

use parking_lot::Mutex;
use std::time::Instant;
use wsw_api::time::Nanos;
use wsw_api::usage::{Activity, ServedCount};

pub(super) struct Counter {
    created: Instant,
    activity: Mutex<Activity>,
}

impl Default for Counter {
    fn default() -> Self {
        Self {
            created: Instant::now(),
            activity: Mutex::default(),
        }
    }
}

impl Counter {
    pub(super) fn begin(&self) {
        self.update(Activity::begin);
    }

    pub(super) fn end(&self) {
        self.update(Activity::end);
    }

    pub(super) fn served(&self) -> ServedCount {
        self.update(Activity::served)
    }

    fn update<T>(&self, action: impl FnOnce(&mut Activity, Nanos) -> T) -> T {
        let now = Nanos::try_from(self.created.elapsed().as_nanos()).unwrap_or(Nanos::MAX);
        let mut activity = self.activity.lock();
        action(&mut activity, now)
    }
}
