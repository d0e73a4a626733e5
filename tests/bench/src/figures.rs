//! The figures of a run, as a table and as JSON.
//!
//! Owns: percentiles, and the form of both outputs.
//! Invariants: the names in the JSON do not change, so that runs of different versions can be compared.
//! Each figure is shown as soon as it is measured.

use crate::progress::say;
use parking_lot::Mutex;
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// One measured figure.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Figure {
    pub name: &'static str,
    /// Description for the table.
    pub what: String,
    pub unit: &'static str,
    /// `value` alone, or percentiles with `count` and `max`.
    #[serde(flatten)]
    pub values: BTreeMap<&'static str, f64>,
}

/// Figures in the order in which they were measured. Clones share them: an interrupted run still has
/// those that it measured.
#[derive(Debug, Clone, Default)]
pub struct Figures(Arc<Mutex<Vec<Figure>>>);

impl Figures {
    /// Returns the figures that were measured until now.
    pub fn all(&self) -> Vec<Figure> {
        let measured = self.0.lock();
        measured.clone()
    }

    /// Adds a single value.
    pub fn add(
        &mut self,
        name: &'static str,
        what: impl Into<String>,
        unit: &'static str,
        value: f64,
    ) {
        self.push(name, what.into(), unit, BTreeMap::from([("value", value)]));
    }

    /// Adds the distribution of several values; nothing if there are none.
    pub fn distribution(
        &mut self,
        name: &'static str,
        what: impl Into<String>,
        unit: &'static str,
        mut samples: Vec<f64>,
    ) {
        samples.sort_by(f64::total_cmp);
        let Some(largest) = samples.last().copied() else {
            return;
        };
        let values = BTreeMap::from([
            ("count", samples.len() as f64),
            ("p50", percentile(&samples, 50)),
            ("p90", percentile(&samples, 90)),
            ("p99", percentile(&samples, 99)),
            ("max", largest),
        ]);
        self.push(name, what.into(), unit, values);
    }

    fn push(
        &mut self,
        name: &'static str,
        what: String,
        unit: &'static str,
        values: BTreeMap<&'static str, f64>,
    ) {
        let figure = Figure {
            name,
            what,
            unit,
            values,
        };
        say(&format!("  {}: {}", figure.what, shown(&figure)));
        let mut measured = self.0.lock();
        measured.push(figure);
    }
}

impl Serialize for Figures {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.all().serialize(serializer)
    }
}

/// Smallest sample that so many percent of all do not exceed. The samples are sorted.
fn percentile(sorted: &[f64], percent: usize) -> f64 {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted
        .get(rank.saturating_sub(1))
        .copied()
        .unwrap_or_default()
}

impl fmt::Display for Figures {
    /// Writes one line for each figure, with the values in one column.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.all();
        let lengths = all.iter().map(|figure| figure.what.chars().count());
        let width = lengths.max().unwrap_or(0);
        for figure in &all {
            writeln!(f, "{:width$}  {}", figure.what, shown(figure))?;
        }
        Ok(())
    }
}

fn shown(figure: &Figure) -> String {
    let unit = figure.unit;
    let value = |name: &str| number(figure.values.get(name).copied().unwrap_or_default());
    let text = if figure.values.contains_key("p50") {
        format!(
            "p50 {}, p90 {}, p99 {}, max {} {unit}",
            value("p50"),
            value("p90"),
            value("p99"),
            value("max")
        )
    } else {
        format!("{} {unit}", value("value"))
    };
    text.trim_end().to_owned()
}

/// Three digits are enough to compare two runs.
pub fn number(value: f64) -> String {
    let is_whole = value.fract() == 0.0;
    match value.abs() {
        size if is_whole || size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_samples() {
        let samples: Vec<f64> = (1..=200).map(f64::from).collect();
        assert_eq!(percentile(&samples, 50), 100.0);
        assert_eq!(percentile(&samples, 99), 198.0);
        assert_eq!(percentile(&[7.0], 1), 7.0);
        assert_eq!(percentile(&[], 50), 0.0);
    }

    #[test]
    fn prints_an_aligned_table() {
        let mut figures = Figures::default();
        figures.add("a", "nodes joined", "s", 4.256);
        figures.distribution("b", "reads", "ms", vec![2.0, 1.0, 30.5]);
        figures.distribution("c", "nothing", "ms", Vec::new());
        assert_eq!(
            figures.to_string(),
            "nodes joined  4.26 s\nreads         p50 2, p90 30.5, p99 30.5, max 30.5 ms\n"
        );
    }

    #[test]
    fn json_has_values_beside_names() {
        let mut figures = Figures::default();
        figures.add("join.time", "nodes joined", "s", 1.5);
        assert_eq!(
            serde_json::to_value(&figures).unwrap(),
            serde_json::json!([{"name": "join.time", "what": "nodes joined", "unit": "s", "value": 1.5}])
        );
    }
}
