//! Rate limit on the log of one task: a token bucket that counts bytes.
//!
//! Owns: the decision and the number of dropped lines.
//! Invariants: nothing is dropped below the rate. Dropped lines are counted and reported in one
//! line as soon as the task may write again, or when it exits.
//! Never: waits or slows a guest down.

use std::sync::atomic::{AtomicU64, Ordering};
use wsw_shim_common::log::count_lines;

/// Bytes per second, including the timestamps of records: Swarm's executor forwards at most as
/// much.
pub const BYTES_A_SECOND: u64 = 10_000_000;
/// Burst in nanoseconds: one second's worth of records is accepted at once.
const BURST: u64 = 1_000_000_000;

/// Token bucket of one task. Times are those of `cpu::since_start`.
#[derive(Debug, Default)]
pub struct LogRate {
    /// Time at which the bucket is full again.
    full_at: AtomicU64,
    dropped: AtomicU64,
}

impl LogRate {
    /// Returns true when these records may be written; otherwise counts them as dropped.
    pub fn admit(&self, records: &[u8], now: u64) -> bool {
        let bytes = u64::try_from(records.len()).unwrap_or(u64::MAX);
        let cost = bytes.saturating_mul(1_000_000_000) / BYTES_A_SECOND;
        let next = |full_at: u64| {
            (full_at <= now.saturating_add(BURST)).then(|| full_at.max(now).saturating_add(cost))
        };
        let taken = self
            .full_at
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, next)
            .is_ok();
        if !taken {
            self.count_dropped(records);
        }
        taken
    }

    /// Counts records that are not written.
    pub fn count_dropped(&self, records: &[u8]) {
        self.dropped
            .fetch_add(count_lines(records), Ordering::Relaxed);
    }

    /// Returns a line that reports the records dropped since the last call.
    pub fn take_message(&self) -> Option<String> {
        if self.dropped.load(Ordering::Relaxed) == 0 {
            return None;
        }
        match self.dropped.swap(0, Ordering::Relaxed) {
            0 => None,
            1 => Some("wsw: 1 line dropped (log rate)".to_owned()),
            lines => Some(format!("wsw: {lines} lines dropped (log rate)")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn drops_nothing_below_the_rate() {
        let rate = LogRate::default();
        let line = [b'\n'; 100];
        for n in 0..300_000 {
            assert!(rate.admit(&line, n * SECOND / 100_000), "{n}");
        }
        assert_eq!(rate.take_message(), None);
    }

    #[test]
    fn limits_and_counts_a_flood() {
        let (rate, mut taken) = (LogRate::default(), 0);
        let line = [
            &b"2026-01-01T00:00:00.000000000Z stdout F "[..],
            &[b'x'; 359],
            b"\n",
        ]
        .concat();
        for n in 0..1_000_000_u64 {
            taken += u64::from(rate.admit(&line, n * 10 * SECOND / 1_000_000));
        }
        // Ten seconds' worth, plus the burst.
        assert!(
            (11 * BYTES_A_SECOND..11 * BYTES_A_SECOND + 1_000).contains(&(400 * taken)),
            "{taken}"
        );
        let dropped = 1_000_000 - taken;
        assert_eq!(
            rate.take_message(),
            Some(format!("wsw: {dropped} lines dropped (log rate)"))
        );
        assert_eq!(rate.take_message(), None);
    }
}
