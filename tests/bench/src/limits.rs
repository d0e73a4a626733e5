//! Limits of the figures, for a swarm of 1,000 nodes with 50,000 tasks on two CPUs.
//!
//! Never: stops a run. A missed limit is a result.

use crate::args::Executor;
use crate::figures::{Figures, number};
use serde::Serialize;

/// Heading of the table.
pub const HEADING: &str = "Limits for 1,000 nodes with 50,000 tasks";
/// Value of a figure that is no distribution.
const SINGLE: &str = "value";

/// A figure beside its limit.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Comparison {
    name: &'static str,
    what: String,
    unit: &'static str,
    limit: f64,
    measured: f64,
}

/// Names of the figures, which of their values counts, and its largest permitted size.
fn limits(executor: Executor) -> [(&'static str, &'static str, f64); 18] {
    let scale = match executor {
        Executor::Wasm => 15.0,
        Executor::Noop => 12.0,
    };
    [
        ("join.time", SINGLE, 20.0),
        ("scale.time", SINGLE, scale),
        ("update.time", SINGLE, 15.0),
        ("network.time", SINGLE, 5.0),
        ("network.traffic", SINGLE, 40.0),
        ("run.elections", SINGLE, 0.0),
        ("run.lost_nodes", SINGLE, 0.0),
        ("run.failed_tasks", SINGLE, 0.0),
        ("one.running", "p50", 100.0),
        ("one.running", "p99", 400.0),
        ("reads.loaded.services", "p99", 50.0),
        ("reads.loaded.nodes", "p99", 200.0),
        ("node_killed.time", SINGLE, 5.0),
        ("leader_killed.time", SINGLE, 2_000.0),
        ("leader_killed.replaced", SINGLE, 0.0),
        ("leader.memory", SINGLE, 500.0),
        ("idle.leader", SINGLE, 5.0),
        ("idle.loaded.leader", SINGLE, 5.0),
    ]
}

/// Compares the figures that were measured with their limits.
pub fn compare(figures: &Figures, executor: Executor) -> Vec<Comparison> {
    let all = figures.all();
    let compared = limits(executor)
        .into_iter()
        .filter_map(|(name, value, limit)| {
            let figure = all.iter().find(|figure| figure.name == name)?;
            let measured = *figure.values.get(value)?;
            let what = if value == SINGLE {
                figure.what.clone()
            } else {
                format!("{}, {value}", figure.what)
            };
            Some(Comparison {
                name,
                what,
                unit: figure.unit,
                limit,
                measured,
            })
        });
    compared.collect()
}

/// Writes one line for each comparison.
pub fn table(compared: &[Comparison]) -> String {
    let lengths = compared.iter().map(|row| row.what.chars().count());
    let width = lengths.max().unwrap_or(0);
    let line = |row: &Comparison| {
        let measured = with_unit(row.measured, row.unit);
        let limit = with_unit(row.limit, row.unit);
        let result = if row.measured > row.limit {
            ", missed"
        } else {
            ""
        };
        format!("{:width$}  {measured} (limit {limit}{result})\n", row.what)
    };
    compared.iter().map(line).collect()
}

fn with_unit(value: f64, unit: &str) -> String {
    format!("{} {unit}", number(value)).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measured_figures_are_compared() {
        let mut figures = Figures::default();
        figures.add("scale.time", "50000 running tasks", "s", 13.5);
        figures.add("run.elections", "elections", "", 0.0);
        figures.distribution("one.running", "one more", "ms", vec![90.0, 500.0]);
        figures.add("join.cpu", "no limit", "ms", 1.0);
        let expected = "\
50000 running tasks  13.5 s (limit 12 s, missed)
elections            0 (limit 0)
one more, p50        90 ms (limit 100 ms)
one more, p99        500 ms (limit 400 ms, missed)
";
        assert_eq!(table(&compare(&figures, Executor::Noop)), expected);
        let wasm = table(&compare(&figures, Executor::Wasm));
        assert!(wasm.contains("13.5 s (limit 15 s)\n"), "{wasm}");
    }
}
