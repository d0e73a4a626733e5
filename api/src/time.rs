//! Cluster time: nanoseconds since the Unix epoch, set by the leader.
//!
//! Owns: the type and its arithmetic (saturating). Never: reads a clock.

use serde::{Deserialize, Serialize};

/// A moment of cluster time. It never decreases within a cluster; wall time is for display only.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Time(pub u64);

/// Duration in nanoseconds (the Engine API's unit).
pub type Nanos = u64;

/// One second in nanoseconds.
pub const SECOND: Nanos = 1_000_000_000;
pub const MINUTE: Nanos = 60 * SECOND;
pub const HOUR: Nanos = 60 * MINUTE;
pub const DAY: Nanos = 24 * HOUR;
/// One millisecond in nanoseconds.
pub const MILLISECOND: Nanos = 1_000_000;

impl Time {
    /// The moment `nanos` later.
    #[must_use]
    pub const fn after(self, nanos: Nanos) -> Self {
        Self(self.0.saturating_add(nanos))
    }
    /// Nanoseconds from `earlier` to this moment; zero if `earlier` is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Nanos {
        self.0.saturating_sub(earlier.0)
    }

    /// Shows a time of a wall clock in UTC, to the second.
    pub fn utc(self) -> String {
        let time = jiff::Timestamp::from_nanosecond((self.0 - self.0 % SECOND).into());
        time.unwrap_or_default().to_string()
    }
}
