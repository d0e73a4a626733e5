//! Detection of a peer that has stopped answering, for connections that are quiet most of the time.
//!
//! QUIC's idle timeout has to be longer than the pauses between packets, and is fixed with the
//! handshake. This looks at what was sent instead: each packet with data is acknowledged at once.

use std::time::Duration;

/// Interval between two looks at the connection's counters.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time for an acknowledgement.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);
/// The same in round trips, on slow paths: enough for three retransmissions.
const ROUND_TRIPS: u32 = 8;

/// Counters of a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    /// Sent frames that ask for an acknowledgement.
    pub asked: u64,
    /// Received packets.
    pub received: u64,
}

/// See the module's documentation. It counts looks, so a pause of this process is no silence.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    last: Traffic,
    /// Time since the look that found the first unanswered frame.
    waited: Option<Duration>,
}

impl Silence {
    /// Takes the counters of one look. Returns true if the peer counts as gone.
    pub(crate) fn look(&mut self, now: Traffic, round_trip: Duration) -> bool {
        let last = std::mem::replace(&mut self.last, now);
        self.waited = match self.waited {
            _ if now.received != last.received => None,
            Some(waited) => Some(waited + POLL_INTERVAL),
            None => (now.asked != last.asked).then_some(Duration::ZERO),
        };
        let limit = ACK_TIMEOUT.max(round_trip.saturating_mul(ROUND_TRIPS));
        self.waited.is_some_and(|waited| waited >= limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first look that finds the peer gone. Of the events between two looks, `a` asks, `r`
    /// receives, `b` does both.
    fn gone_at(events: &str, round_trip: Duration) -> Option<usize> {
        let (mut silence, mut traffic) = (Silence::default(), Traffic::default());
        events.chars().position(|event| {
            traffic.asked += u64::from("ab".contains(event));
            traffic.received += u64::from("rb".contains(event));
            silence.look(traffic, round_trip)
        })
    }

    #[test]
    fn only_unanswered_frames_count() {
        let fast = Duration::from_millis(1);
        assert_eq!(gone_at("b....................b", fast), None);
        assert_eq!(gone_at("b......a......", fast), Some(11));
        assert_eq!(gone_at("aaaaraaaaraaaa", fast), None);
        assert_eq!(
            gone_at("aaaaaaaaaaaaaa", Duration::from_millis(500)),
            Some(8)
        );
    }
}
