//! The lease of a task whose volumes can fail over.
//!
//! Invariants: without a lease its guests do not run, and no response begins. Nothing is ended for that, so both
//! go on after a renewal. The daemon writes the file, and need not run for the lease to end.

use std::{fs::File, io, path::Path, time::Duration};
use wsw_api::shim::LEASE;
use wsw_shim_common::lease::{self, Terms};

/// Interval of the checks while the task waits for a lease or for the daemon.
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(50);

/// See the module's documentation. A task without volumes has no file.
#[derive(Debug, Default)]
pub struct Lease(Option<File>);

impl Lease {
    pub fn open(bundle: &Path) -> io::Result<Self> {
        match File::open(bundle.join(LEASE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self(None)),
            opened => opened.map(Some).map(Self),
        }
    }

    pub fn terms(&self) -> Terms {
        self.0.as_ref().map_or(Terms::OPEN, Terms::read)
    }

    pub fn is_over(&self) -> bool {
        let terms = self.terms();
        terms != Terms::OPEN && terms.until <= lease::now()
    }

    /// Completes at a moment at which the task has a lease.
    pub async fn held(&self) {
        while self.is_over() {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
        }
    }
}
