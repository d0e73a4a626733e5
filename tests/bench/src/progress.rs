//! Progress on standard error, and the limit of waits without progress.
//!
//! Invariant: a wait fails only when nothing has changed for [`STALL_TIMEOUT`], however long it takes in all:
//! the size of the swarm and the speed of the machine are unknown.

use anyhow::{Result, bail};
use std::io::Write;
use std::time::{Duration, Instant};

/// Longest period without any progress: longer than a lost node or leader delays anything.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between two lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Shortest and longest pause between two checks of an awaited state. Figures that are measured by
/// waiting have this resolution.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Ratio of a pause to the check before it: a list of all nodes takes managers so long that they would
/// do little else.
const REST: u32 = 10;

/// A wait for a number.
pub struct Progress {
    what: String,
    begun: Instant,
    seen: u64,
    changed: Instant,
    shown: Instant,
    /// End of the last pause.
    resumed: Option<Instant>,
}

impl Progress {
    /// Begins a wait; `what` says what is counted.
    pub fn new(what: impl Into<String>) -> Self {
        let now = Instant::now();
        Self {
            what: what.into(),
            begun: now,
            seen: 0,
            changed: now,
            shown: now,
            resumed: None,
        }
    }

    /// Notes the current number, shows it from time to time, and fails when it has not changed for
    /// too long.
    pub fn note(&mut self, seen: u64, wanted: u64) -> Result<()> {
        let now = Instant::now();
        if seen != self.seen {
            (self.seen, self.changed) = (seen, now);
        }
        if now.duration_since(self.changed) > STALL_TIMEOUT {
            bail!(
                "{}: {seen} of {wanted}, and nothing has changed for {} s",
                self.what,
                STALL_TIMEOUT.as_secs()
            );
        }
        if now.duration_since(self.shown) >= REPORT_INTERVAL {
            self.shown = now;
            say(&format!("  {}: {seen} of {wanted}", self.what));
        }
        Ok(())
    }

    /// Waits before the next check.
    pub async fn pause(&mut self) {
        let check = self.resumed.map(|at| at.elapsed());
        tokio::time::sleep(pause_after(check.unwrap_or_default())).await;
        self.resumed = Some(Instant::now());
    }

    /// Time since the wait began.
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }
}

/// Pause after a check that took so long.
fn pause_after(check: Duration) -> Duration {
    check
        .saturating_mul(REST)
        .clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
}

/// Waits for a message, which must arrive within [`STALL_TIMEOUT`].
pub async fn within<T>(what: &str, message: impl Future<Output = Result<T>>) -> Result<T> {
    let arrived = tokio::time::timeout(STALL_TIMEOUT, message).await;
    arrived.unwrap_or_else(|_| {
        let seconds = STALL_TIMEOUT.as_secs();
        bail!("{what}: nothing has changed for {seconds} s")
    })
}

/// Announces a part of the run.
pub fn step(text: &str) {
    say(&format!("== {text}"));
}

/// Writes a line to standard error. `eprintln` would end the run if nobody reads it any more.
pub fn say(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_checks_are_repeated_less_often() {
        let pause = |millis| pause_after(Duration::from_millis(millis)).as_millis();
        assert_eq!([1, 20, 300].map(pause), [50, 200, 500]);
    }

    #[test]
    fn a_stalled_wait_names_both_numbers() {
        let mut progress = Progress::new("nodes joined");
        progress.note(3, 10).unwrap();
        progress.changed = Instant::now()
            .checked_sub(STALL_TIMEOUT + REPORT_INTERVAL)
            .unwrap();
        let error = progress.note(3, 10).unwrap_err().to_string();
        assert!(error.starts_with("nodes joined: 3 of 10"), "{error}");
        progress.note(4, 10).unwrap();
    }
}
