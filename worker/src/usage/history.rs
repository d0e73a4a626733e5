//! The last hour of each service's usage on this node, in memory of a fixed size.

use std::collections::BTreeMap;
use wsw_api::time::Nanos;
use wsw_api::usage::{HISTORY_POINTS, HISTORY_STEP, Rates};

/// Services with a history; each takes 3 KiB. Further ones have none until others have been gone for
/// an hour.
const MAX_HISTORIES: usize = 1_000;
const POINTS: u64 = HISTORY_POINTS as u64;

/// Rings with one entry for each step. Times are those of a monotonic clock.
pub struct History {
    /// Number of the newest step.
    newest: u64,
    /// Share of each step that was measured.
    measured: Vec<f32>,
    /// Sums of rates, each multiplied by the share that it lasted.
    services: BTreeMap<String, Vec<Rates>>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            newest: 0,
            measured: vec![0.0; HISTORY_POINTS],
            services: BTreeMap::new(),
        }
    }
}

const fn index(step: u64) -> usize {
    (step % POINTS) as usize
}

impl History {
    /// Records the rates of a period, which begins where the last one ended.
    pub fn add(&mut self, from: Nanos, to: Nanos, rates: &BTreeMap<String, Rates>) {
        let last = to / HISTORY_STEP;
        let oldest = last.saturating_sub(POINTS - 1);
        for step in (self.newest + 1).max(oldest)..=last {
            self.measured[index(step)] = 0.0;
            for ring in self.services.values_mut() {
                ring[index(step)] = Rates::default();
            }
        }
        self.newest = last;
        self.services
            .retain(|_, ring| ring.iter().any(|it| *it != Rates::default()));
        for name in rates.keys() {
            if self.services.len() < MAX_HISTORIES && !self.services.contains_key(name) {
                self.services
                    .insert(name.clone(), vec![Rates::default(); HISTORY_POINTS]);
            }
        }
        for step in (from / HISTORY_STEP).max(oldest)..=last {
            let overlap = to.min((step + 1) * HISTORY_STEP) - from.max(step * HISTORY_STEP);
            let share = overlap as f32 / HISTORY_STEP as f32;
            self.measured[index(step)] += share;
            for (name, rates) in rates {
                if let Some(ring) = self.services.get_mut(name) {
                    ring[index(step)].add(*rates, share);
                }
            }
        }
    }

    /// Returns the averages of a service in each step, the oldest first.
    pub fn of(&self, service: &str) -> Vec<Option<Rates>> {
        let ring = self.services.get(service);
        let average = |at: usize| {
            let measured = Some(self.measured[at]).filter(|share| *share > 0.0)?;
            let mut average = Rates::default();
            average.add(
                ring.map(|ring| ring[at]).unwrap_or_default(),
                1.0 / measured,
            );
            Some(average)
        };
        (1..=POINTS)
            .map(|age| average(index(self.newest + age)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::time::SECOND;

    fn add(history: &mut History, from: u64, to: u64, service: &str, cpu: f32) {
        let rates = [(
            service.to_owned(),
            Rates {
                cpu,
                ..Rates::default()
            },
        )];
        history.add(from * SECOND, to * SECOND, &rates.into());
    }

    fn last(history: &History, service: &str) -> Vec<Option<f32>> {
        let points = history.of(service).split_off(HISTORY_POINTS - 4);
        points.into_iter().map(|it| Some(it?.cpu)).collect()
    }

    #[test]
    fn periods_of_any_length_become_steps() {
        let mut history = History::default();
        add(&mut history, 0, 30, "web", 1.0);
        add(&mut history, 30, 45, "web", 3.0);
        assert_eq!(
            last(&history, "web"),
            [None, Some(1.0), Some(2.0), Some(3.0)]
        );
        assert_eq!(
            last(&history, "db"),
            [None, Some(0.0), Some(0.0), Some(0.0)]
        );
    }

    #[test]
    fn keeps_an_hour_of_a_limited_number_of_services() {
        let mut history = History::default();
        for number in 0..=MAX_HISTORIES as u64 {
            add(&mut history, number, number + 1, &number.to_string(), 1.0);
        }
        assert_eq!(history.services.len(), MAX_HISTORIES);
        add(&mut history, 1_001, 100_010, "web", 2.0);
        assert_eq!(history.services.len(), 1);
        assert!(
            history
                .of("web")
                .iter()
                .all(|it| it.is_some_and(|it| it.cpu == 2.0))
        );
    }
}
