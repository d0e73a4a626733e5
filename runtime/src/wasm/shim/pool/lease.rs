//! Slot of one task in a shim: reserved while the shim starts, leased while the task exists.
//!
//! Invariant: every slot is returned when it is dropped.

use super::Pool;
use crate::wasm::shim::client::Shim;
use crate::wasm::shim::guests::Admission;
use std::sync::Arc;
use wsw_api::{ServiceId, TaskId};

/// Slot of one task in a shim; returned when dropped.
pub(crate) struct Lease {
    pub pool: Arc<Pool>,
    pub service: ServiceId,
    pub memory: Option<u64>,
    pub shim: Arc<Shim>,
    /// The shim may send requests for the task.
    pub admission: Option<Admission>,
}

impl Lease {
    /// Lets the task's guests use its overlay networks, and its storage.
    pub(crate) fn serve_guests(
        mut self,
        task: TaskId,
        storage: crate::wasm::shim::Storage,
    ) -> Self {
        self.admission = Some(self.shim.serve_guests(task, storage));
        self
    }

    /// Records that the shim refused the task for lack of room.
    pub(crate) fn refused(self) {
        let mut state = self.pool.lock();
        if let Some(entry) = state.shims.get_mut(&self.shim.number) {
            // Excludes this slot. At least one, otherwise a shim that refuses everything would be
            // replaced for ever.
            entry.room = entry.count().saturating_sub(1).max(1);
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.pool
            .give_back(self.shim.number, self.service, self.memory);
    }
}

/// Counted slot without a lease yet.
pub(super) struct Reservation<'a> {
    pub pool: &'a Arc<Pool>,
    pub number: u32,
    pub service: ServiceId,
    pub memory: Option<u64>,
    pub armed: bool,
}

impl Reservation<'_> {
    pub(super) fn into_lease(mut self, shim: Arc<Shim>) -> Lease {
        self.armed = false;
        Lease {
            pool: self.pool.clone(),
            service: self.service,
            memory: self.memory,
            shim,
            admission: None,
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if self.armed {
            self.pool.give_back(self.number, self.service, self.memory);
        }
    }
}
