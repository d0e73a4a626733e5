//! Pace of the leader loop in a large swarm: the rest between two entries, and the rate of frames.
//!
//! Owns: both limits. Neither delays anything in a small swarm.
//! Invariant: workers alone cannot keep the leader busy. An entry costs every manager much more than a
//! row in it, and the API shares its threads with the frames of all sessions.
//! Never: reads a clock, delays a write of the API.

use std::time::Duration;
use wsw_api::session::Assignments;
use wsw_api::time::{MILLISECOND, Nanos, Time};

/// Part of the rest for each session: a thousand workers share forty entries in a second.
const SESSION_REST_PERIOD: Duration = Duration::from_micros(25);
/// Ratio of the rest to the time that the plan before it took.
const REST_OF_PLAN: u32 = 2;
/// Shortest rest, which is the resolution of timers, and the longest one.
const MIN_REST_PERIOD: Duration = Duration::from_millis(1);
const MAX_REST_PERIOD: Duration = Duration::from_millis(100);

/// Time for which a byte of a frame counts: 100 MB in a second, as on a link of 1 Gbit/s.
const BYTE: Nanos = 10;
/// Time for which each frame counts besides its bytes: about what it costs to send.
const FRAME: Nanos = 80_000;
/// Frames that may be sent at once, in the same unit: a small part of an election's timeout.
const BURST_WINDOW: Nanos = 10 * MILLISECOND;

/// Returns the time after an entry in which changes of workers only gather for the next one.
pub fn rest(sessions: usize, planning: Duration) -> Option<Duration> {
    let sessions = u32::try_from(sessions).unwrap_or(u32::MAX);
    let rest = SESSION_REST_PERIOD.saturating_mul(sessions) + planning.saturating_mul(REST_OF_PLAN);
    (rest >= MIN_REST_PERIOD).then(|| rest.min(MAX_REST_PERIOD))
}

/// Limit of the rate at which frames of assignments are created.
#[derive(Debug, Default)]
pub struct FrameRate {
    /// Time at which all frames so far would be sent at this rate.
    sent_at: Time,
}

impl FrameRate {
    /// Reports whether another worker may get its frames now.
    pub fn has_room(&self, now: Time) -> bool {
        self.sent_at < now.after(BURST_WINDOW)
    }

    /// Counts a frame. Only the shared tables can be large for many workers at once.
    pub fn count(&mut self, frame: &Assignments, now: Time) {
        let bytes: usize = frame.tables.iter().map(|rows| rows.as_bytes().len()).sum();
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let cost = bytes.saturating_mul(BYTE).saturating_add(FRAME);
        self.sent_at = self.sent_at.max(now).after(cost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::NodeId;
    use wsw_api::session::tables::{EncodedRows, TableRows};
    use wsw_api::time::SECOND;

    #[test]
    fn rest_grows_with_sessions_and_plans() {
        let micros = Duration::from_micros;
        assert_eq!(rest(10, micros(100)), None);
        assert_eq!(rest(1_000, micros(500)), Some(micros(26_000)));
        assert_eq!(rest(10, Duration::from_secs(5)), Some(MAX_REST_PERIOD));
    }

    /// Sends as many copies of the frame as the limit permits now.
    fn send(rate: &mut FrameRate, frame: &Assignments, now: Time) -> u64 {
        let mut frames = 0;
        while rate.has_room(now) {
            rate.count(frame, now);
            frames += 1;
        }
        frames
    }

    #[test]
    fn frames_leave_in_bursts() {
        let (mut rate, small) = (FrameRate::default(), Assignments::default());
        let now = Time(SECOND);
        assert_eq!(send(&mut rate, &small, now), 125);
        assert_eq!(send(&mut rate, &small, now.after(2 * MILLISECOND)), 25);
        let later = now.after(60 * SECOND);
        assert_eq!(send(&mut rate, &small, later), 125, "nothing is saved up");

        let rows = TableRows {
            removed_peers: vec![NodeId::default(); 20_000],
            ..TableRows::default()
        };
        let large = Assignments {
            tables: vec![EncodedRows::new(&rows).unwrap()],
            ..Assignments::default()
        };
        assert_eq!(send(&mut rate, &large, later.after(SECOND)), 3);
    }
}
