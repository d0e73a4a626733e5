//! Estimate of a recurring delay, from which time-outs are derived.
//!
//! Invariants: a single delay is an outage and does not count, so the estimate is the second largest
//! recent sample. It is zero again at most two periods after the last one.

use wsw_api::time::{Nanos, SECOND, Time};

/// Shortest time for which a sample counts.
const PERIOD: Nanos = 20 * SECOND;

/// See the module's documentation.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delay {
    /// Number of the period of the last sample.
    period: u64,
    /// The two largest samples of that period and of the one before.
    largest: [[Nanos; 2]; 2],
}

impl Delay {
    /// Adds a sample.
    pub fn record(&mut self, delay: Nanos, now: Time) {
        let [[first, second], before] = self.recent(now);
        self.largest = [[first.max(delay), second.max(first.min(delay))], before];
        self.period = now.0 / PERIOD;
    }

    /// Returns the estimate.
    pub fn get(&self, now: Time) -> Nanos {
        let [[first, second], [third, fourth]] = self.recent(now);
        first.min(third).max(second).max(fourth)
    }

    fn recent(&self, now: Time) -> [[Nanos; 2]; 2] {
        match (now.0 / PERIOD).saturating_sub(self.period) {
            0 => self.largest,
            1 => [[0; 2], self.largest[0]],
            _ => [[0; 2]; 2],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_the_second_largest_recent_sample() {
        let mut delay = Delay::default();
        for (second, sample, estimate) in [
            (1, 900, 0),
            (2, 5, 5),
            (3, 70, 70),
            (25, 300, 300),
            (39, 1, 300),
            (41, 0, 1),
            (500, 800, 0),
        ] {
            let now = Time(second * SECOND);
            delay.record(sample, now);
            assert_eq!(delay.get(now), estimate, "at {second} s");
        }
    }
}
