//! State that all parts of the gateway share.

use crate::access_log::AccessLogs;
use crate::auth::Passwords;
use crate::channels::Channels;
use crate::rate::Limiter;
use crate::table::Table;
use parking_lot::{Mutex, RwLock};
use std::sync::atomic::{AtomicU16, AtomicU64};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wsw_api::NodeId;
use wsw_api::time::Nanos;

pub struct Shared {
    /// Locked for single look-ups only.
    pub table: RwLock<Table>,
    pub channels: Channels,
    pub passwords: Passwords,
    pub log: AccessLogs,
    pub rates: Limiter,
    /// The time of all DNS clients together, see [`crate::rate::spend`].
    pub long_answers: Mutex<Nanos>,
    /// Port to which plain requests are redirected.
    pub https_port: AtomicU16,
    pub retiring: CancellationToken,
    /// What a retiring process waits for.
    pub open: TaskTracker,
    pub retries: AtomicU64,
    pub unrouted: AtomicU64,
}

impl Shared {
    pub fn new(node: NodeId) -> Self {
        Self {
            table: RwLock::default(),
            channels: Channels::new(node),
            passwords: Passwords::default(),
            log: AccessLogs::default(),
            rates: Limiter::default(),
            long_answers: Mutex::default(),
            https_port: AtomicU16::new(443),
            retiring: CancellationToken::new(),
            open: TaskTracker::new(),
            retries: AtomicU64::new(0),
            unrouted: AtomicU64::new(0),
        }
    }
}
