//! CPU time of a task, for all its instances together, and the limit on it.
//!
//! Owns: the token bucket. CPU time is measured around each poll of a
//! guest (`metered`), so waiting costs nothing. The bucket holds the quota of one period. A poll may overdraw
//! it by at most one epoch per thread; the task then waits until the deficit is refilled.
//! Never: reads a clock; the caller passes the time.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::Notify;

/// Default period of runc.
pub const DEFAULT_PERIOD: Duration = Duration::from_millis(100);

/// CPU time per period (`linux.resources.cpu.quota` and `period`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CpuLimit {
    pub quota: Duration,
    pub period: Duration,
}

/// Returns the nanoseconds since the first call in this process.
pub fn since_start(at: Instant) -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    nanos(at.saturating_duration_since(*START))
}

/// Converts a duration to nanoseconds; 64 bits are enough for 584 years.
pub fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// CPU time of one task.
#[derive(Debug, Default)]
pub struct TaskCpu {
    spent: AtomicU64,
    limit: Option<CpuLimit>,
    /// Time at which the bucket is full again, on the scale of [`since_start`]. A single number
    /// needs no lock.
    full_at: AtomicU64,
    /// Number of guests that exist.
    guests: AtomicUsize,
    gone: Notify,
    /// The guests pause without it, too.
    pub lease: crate::lease::Lease,
}

impl TaskCpu {
    pub fn new(limit: Option<CpuLimit>) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    /// Returns the nanoseconds of CPU time that the task's guests have used.
    pub fn spent(&self) -> u64 {
        self.spent.load(Ordering::Relaxed)
    }

    /// Charges CPU time in nanoseconds to the task.
    pub fn charge(&self, spent: u64, now: u64) {
        self.spent.fetch_add(spent, Ordering::Relaxed);
        if let Some(limit) = &self.limit {
            let refill =
                u128::from(spent) * limit.period.as_nanos() / limit.quota.as_nanos().max(1);
            let refill = u64::try_from(refill).unwrap_or(u64::MAX);
            let later = |full_at: u64| Some(full_at.max(now).saturating_add(refill));
            let _ = self
                .full_at
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, later);
        }
    }

    /// Returns the time for which the task's guests must pause; `None` while there are tokens.
    pub fn pause(&self, now: u64) -> Option<Duration> {
        let limit = self.limit.as_ref()?;
        let empty_until = self
            .full_at
            .load(Ordering::Relaxed)
            .saturating_sub(nanos(limit.period));
        (empty_until > now).then(|| Duration::from_nanos(empty_until - now))
    }

    pub const fn is_limited(&self) -> bool {
        self.limit.is_some()
    }

    pub fn add_guest(&self) {
        self.guests.fetch_add(1, Ordering::SeqCst);
    }

    pub fn remove_guest(&self) {
        if self.guests.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.gone.notify_waiters();
        }
    }

    /// Completes when none of the task's guests exists any more.
    pub async fn all_gone(&self) {
        loop {
            let notified = self.gone.notified();
            if self.guests.load(Ordering::SeqCst) == 0 {
                return;
            }
            notified.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn fifth() -> TaskCpu {
        TaskCpu::new(Some(CpuLimit {
            quota: Duration::from_millis(20),
            period: Duration::from_millis(100),
        }))
    }

    #[test]
    fn enforces_the_quota_for_any_slice_length() {
        for slice in [MS / 10, 2 * MS, 50 * MS] {
            let (cpu, mut now) = (fifth(), 0);
            while now < 100_000 * MS {
                match cpu.pause(now) {
                    Some(pause) => now += nanos(pause),
                    None => {
                        now += slice;
                        cpu.charge(slice, now);
                    }
                }
            }
            let part = cpu.spent() * 1_000 / now;
            assert!((195..=205).contains(&part), "{slice}: {part}");
        }
    }

    #[test]
    fn unused_quota_lasts_one_period() {
        let cpu = fifth();
        let now = 1_000_000 * MS;
        assert_eq!(cpu.pause(now), None);
        cpu.charge(20 * MS, now);
        assert_eq!(cpu.pause(now), None);
        cpu.charge(MS, now);
        assert_eq!(cpu.pause(now), Some(Duration::from_millis(5)));
        assert_eq!(cpu.pause(now + 5 * MS), None);
    }

    #[test]
    fn never_pauses_without_a_limit() {
        let cpu = TaskCpu::new(None);
        cpu.charge(u64::MAX / 2, 0);
        assert_eq!((cpu.pause(0), cpu.spent()), (None, u64::MAX / 2));
    }
}
