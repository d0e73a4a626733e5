//! Metrics: families, the histogram of durations, and the text that Prometheus reads ([`Page`]).
//!
//! Owns: the rules of names and units. Which families exist is decided where they are collected.
//! Invariants: the values of a label come from a fixed set or from the routes of the swarm, never from requests.
//! An observation is two additions to atomic numbers, without a lock.
//! Never: reads a clock.

mod page;

pub use page::{Format, Page};

use crate::time::Nanos;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Units that a family's name can end with.
const UNITS: [&str; 2] = ["seconds", "bytes"];

/// Kind of a family, which decides the suffixes of its samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Number that only grows while the daemon runs.
    Counter,
    Gauge,
    Histogram,
    /// Number and sum of durations, without quantiles.
    Summary,
    /// Constant text in the label.
    Info,
}

impl Kind {
    /// Name in the OpenMetrics format.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::Summary => "summary",
            Self::Info => "info",
        }
    }
}

/// Samples with one name and meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Family {
    /// Name without the suffix that its kind adds (`_total`, `_info`).
    pub name: &'static str,
    pub kind: Kind,
    /// Several are separated by a comma and a space.
    pub label: Option<&'static str>,
    pub help: &'static str,
}

impl Family {
    /// Creates a family without a label.
    pub const fn new(kind: Kind, name: &'static str, help: &'static str) -> Self {
        Self {
            name,
            kind,
            label: None,
            help,
        }
    }

    /// Adds a label.
    #[must_use]
    pub const fn by(self, label: &'static str) -> Self {
        Self {
            label: Some(label),
            ..self
        }
    }

    /// Returns the unit that the name ends with.
    pub fn unit(&self) -> Option<&'static str> {
        let last = self.name.rsplit('_').next()?;
        UNITS.into_iter().find(|unit| *unit == last)
    }

    /// Returns the name that queries use. Histograms and summaries have several, which begin with it.
    pub fn query_name(&self) -> String {
        let suffix = match self.kind {
            Kind::Counter => "_total",
            Kind::Info => "_info",
            Kind::Gauge | Kind::Histogram | Kind::Summary => "",
        };
        format!("{}{suffix}", self.name)
    }
}

const MICROSECOND: Nanos = 1_000;
const MILLISECOND: Nanos = 1_000 * MICROSECOND;

/// Upper bounds of the buckets, each with its text in seconds: from a handover on an idle machine to
/// the longest wait for a service that sleeps.
const BOUNDS: [(Nanos, &str); 16] = [
    (100 * MICROSECOND, "0.0001"),
    (250 * MICROSECOND, "0.00025"),
    (500 * MICROSECOND, "0.0005"),
    (MILLISECOND, "0.001"),
    (2_500 * MICROSECOND, "0.0025"),
    (5 * MILLISECOND, "0.005"),
    (10 * MILLISECOND, "0.01"),
    (25 * MILLISECOND, "0.025"),
    (50 * MILLISECOND, "0.05"),
    (100 * MILLISECOND, "0.1"),
    (250 * MILLISECOND, "0.25"),
    (500 * MILLISECOND, "0.5"),
    (1_000 * MILLISECOND, "1.0"),
    (2_500 * MILLISECOND, "2.5"),
    (10_000 * MILLISECOND, "10.0"),
    (30_000 * MILLISECOND, "30.0"),
];

/// Distribution of durations.
#[derive(Debug, Default)]
pub struct Histogram {
    /// One number for each of the [`BOUNDS`], and one for longer durations.
    buckets: [AtomicU64; BOUNDS.len() + 1],
    nanos: AtomicU64,
}

impl Histogram {
    /// Counts one duration.
    pub fn observe(&self, duration: Duration) {
        let nanos = Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX);
        let index = BOUNDS.partition_point(|(bound, _)| *bound < nanos);
        if let Some(bucket) = self.buckets.get(index) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// Returns the number of durations up to each bound, the last one without a bound.
    fn cumulative(&self) -> Vec<(&'static str, u64)> {
        let bounds = BOUNDS.into_iter().map(|(_, text)| text).chain(["+Inf"]);
        let mut sum = 0_u64;
        let counts = self.buckets.iter().map(|bucket| {
            sum = sum.saturating_add(bucket.load(Ordering::Relaxed));
            sum
        });
        bounds.zip(counts).collect()
    }

    fn sum(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_inclusive_and_ordered() {
        assert!(BOUNDS.is_sorted());
        for (bound, text) in BOUNDS {
            let seconds: f64 = text.parse().unwrap();
            assert_eq!(
                Duration::from_secs_f64(seconds).as_nanos(),
                u128::from(bound)
            );
        }
        let histogram = Histogram::default();
        histogram.observe(Duration::from_millis(1));
        histogram.observe(Duration::from_nanos(1_000_001));
        histogram.observe(Duration::from_secs(31));
        let counts = histogram.cumulative();
        let at = |bound: &str| counts.iter().find(|row| row.0 == bound).unwrap().1;
        assert_eq!((at("0.0005"), at("0.001"), at("0.0025")), (0, 1, 2));
        assert_eq!((at("30.0"), at("+Inf")), (2, 3));
    }

    #[test]
    fn names_follow_kind_and_unit() {
        let family = |kind, name| Family::new(kind, name, "Help.");
        let spent = family(Kind::Counter, "process_cpu_seconds");
        assert_eq!(spent.query_name(), "process_cpu_seconds_total");
        assert_eq!(spent.unit(), Some("seconds"));
        let tasks = family(Kind::Gauge, "wsw_tasks").by("state");
        assert_eq!((tasks.unit(), tasks.label), (None, Some("state")));
        assert_eq!(
            family(Kind::Info, "wsw_build").query_name(),
            "wsw_build_info"
        );
    }
}
