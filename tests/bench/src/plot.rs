//! Plot of latency and cost against the size of the swarm, as an SVG picture.
//!
//! Owns: the choice of figures, the scales, and the drawing. Both scales are logarithmic: what grows in
//! proportion to the swarm is a straight line.
//! Never: measures anything.

use anyhow::{Context, Result};
use serde_json::Value;
use std::path::{Path, PathBuf};

/// Width of the picture, and of its margins at the left and right.
pub const WIDTH: f64 = 720.0;
const LEFT: f64 = 60.0;
const RIGHT: f64 = 20.0;
/// Height of a diagram, of the title above it, and of the numbers below it.
const HEIGHT: f64 = 220.0;
const TITLE: f64 = 40.0;
const NUMBERS: f64 = 40.0;
/// Height of a line of the legend.
const LINE: f64 = 18.0;
/// Colours that people with any colour vision can tell apart.
pub const COLOURS: [&str; 5] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00"];

/// Figure that is drawn: its name, which of its values, and the text of the legend.
type Series = (&'static str, &'static str, &'static str);

const LATENCY: [Series; 4] = [
    (
        "one.running",
        "p50",
        "one more service: created → running, median",
    ),
    ("one.running", "p99", "the same, 99th percentile"),
    (
        "reads.loaded.services",
        "p99",
        "service ls, 99th percentile",
    ),
    ("reads.loaded.nodes", "p99", "node ls, 99th percentile"),
];
const COST: [Series; 5] = [
    ("join.cpu", "value", "processor time to join a node, ms"),
    ("join.memory", "value", "memory for a node, KiB"),
    (
        "scale.cpu",
        "value",
        "processor time to start 1,000 tasks, s",
    ),
    ("scale.memory", "value", "memory for 1,000 tasks, KiB"),
    (
        "idle.loaded.cpu",
        "value",
        "processor time while nothing happens, % of a core",
    ),
];

/// Draws the figures of several runs.
pub fn run(files: &[PathBuf], output: &Path) -> Result<()> {
    let runs = files.iter().map(|file| Run::read(file));
    let runs: Vec<Run> = runs.collect::<Result<_>>()?;
    std::fs::write(output, picture(runs)).with_context(|| format!("--output {}", output.display()))
}

/// Figures of one run.
#[derive(Debug)]
struct Run {
    nodes: f64,
    figures: Vec<Value>,
}

impl Run {
    fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read(path);
        let text = text.with_context(|| format!("cannot read {}", path.display()))?;
        let run = Self::parse(&text);
        run.with_context(|| format!("{}: not a file of `swarm --json`", path.display()))
    }

    fn parse(text: &[u8]) -> Result<Self> {
        let run: Value = serde_json::from_slice(text)?;
        let nodes = run.pointer("/options/nodes").and_then(Value::as_f64);
        let figures = run.get("figures").and_then(Value::as_array);
        Ok(Self {
            nodes: nodes.context("it has no number of nodes")?,
            figures: figures.context("it has no figures")?.clone(),
        })
    }

    /// Value of a figure; none if it was not measured or is zero, which has no position on the scale.
    fn value(&self, name: &str, value: &str) -> Option<f64> {
        let is_named = |figure: &&Value| figure.get("name").and_then(Value::as_str) == Some(name);
        let figure = self.figures.iter().find(is_named)?;
        figure.get(value)?.as_f64().filter(|value| *value > 0.0)
    }
}

/// Logarithmic scale between two powers of ten.
#[derive(Debug)]
struct Scale {
    first: i32,
    last: i32,
    /// Position of the first power, and the distance to the last one.
    start: f64,
    length: f64,
}

impl Scale {
    fn over(values: &[f64], start: f64, length: f64) -> Self {
        let smallest = values.iter().copied().fold(f64::MAX, f64::min);
        let largest = values.iter().copied().fold(0.0, f64::max);
        let (first, last) = if largest > 0.0 {
            (smallest.log10().floor(), largest.log10().ceil())
        } else {
            (0.0, 1.0)
        };
        let first = first as i32;
        Self {
            first,
            last: (last as i32).max(first + 1),
            start,
            length,
        }
    }

    fn position(&self, value: f64) -> f64 {
        let powers = f64::from(self.last - self.first);
        self.start + self.length * (value.log10() - f64::from(self.first)) / powers
    }

    /// Numbers of the scale with their positions.
    fn marks(&self) -> impl Iterator<Item = (String, f64)> {
        (self.first..=self.last).map(move |power| {
            let value = 10_f64.powi(power);
            let digits = power.min(0).unsigned_abs() as usize;
            (format!("{value:.digits$}"), self.position(value))
        })
    }
}

fn picture(mut runs: Vec<Run>) -> String {
    runs.sort_by(|one, other| one.nodes.total_cmp(&other.nodes));
    let latency = diagram(0.0, "Latency at full load, ms", &LATENCY, &runs);
    let below = height(&LATENCY);
    let cost = diagram(below, "Cost for all managers together", &COST, &runs);
    svg(below + height(&COST), &(latency + &cost))
}

/// Whole picture around its elements.
pub fn svg(height: f64, elements: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{elements}</svg>\n"
    )
}

/// Height of a diagram with title, numbers and legend.
fn height(series: &[Series]) -> f64 {
    TITLE + HEIGHT + NUMBERS + LINE * series.len() as f64
}

fn diagram(top: f64, title: &str, series: &[Series], runs: &[Run]) -> String {
    let sizes: Vec<f64> = runs.iter().map(|run| run.nodes).collect();
    let mut values = Vec::new();
    for (name, value, _) in series {
        values.extend(runs.iter().filter_map(|run| run.value(name, value)));
    }
    let bottom = top + TITLE + HEIGHT;
    let right = WIDTH - RIGHT;
    let across = Scale::over(&sizes, LEFT, right - LEFT);
    let up = Scale::over(&values, bottom, -HEIGHT);
    let mut parts = vec![text(LEFT, top + TITLE - 14.0, "start", title)];
    for (number, x) in across.marks() {
        parts.push(line((x, bottom), (x, bottom - HEIGHT)));
        parts.push(text(x, bottom + 16.0, "middle", &number));
    }
    for (number, y) in up.marks() {
        parts.push(line((LEFT, y), (right, y)));
        parts.push(text(LEFT - 6.0, y + 4.0, "end", &number));
    }
    parts.push(text(right, bottom + 30.0, "end", "nodes"));
    for (row, ((name, value, label), colour)) in series.iter().zip(COLOURS).enumerate() {
        let points = runs.iter().filter_map(|run| {
            let measured = run.value(name, value)?;
            Some((across.position(run.nodes), up.position(measured)))
        });
        let points: Vec<(f64, f64)> = points.collect();
        let y = bottom + NUMBERS + LINE * row as f64;
        parts.push(curve(&points, colour));
        parts.push(curve(&[(LEFT, y - 4.0), (LEFT + 20.0, y - 4.0)], colour));
        parts.push(text(LEFT + 28.0, y, "start", label));
    }
    parts.concat()
}

pub fn text(x: f64, y: f64, anchor: &str, text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>\n")
}

fn line((x1, y1): (f64, f64), (x2, y2): (f64, f64)) -> String {
    format!(
        "<line x1=\"{x1:.1}\" y1=\"{y1:.1}\" x2=\"{x2:.1}\" y2=\"{y2:.1}\" stroke=\"#dddddd\"/>\n"
    )
}

/// Line through all points, with a dot at each: a single run has no line.
fn curve(points: &[(f64, f64)], colour: &str) -> String {
    let coordinates = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}"));
    let coordinates: Vec<String> = coordinates.collect();
    let coordinates = coordinates.join(" ");
    let dot = |(x, y): &(f64, f64)| {
        format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" fill=\"{colour}\"/>\n")
    };
    let dots: String = points.iter().map(dot).collect();
    format!(
        "<polyline points=\"{coordinates}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>\n{dots}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(nodes: u32, p99: f64) -> Run {
        let run = serde_json::json!({
            "options": {"nodes": nodes},
            "figures": [{"name": "reads.loaded.nodes", "what": "", "unit": "ms", "p99": p99}],
        });
        Run::parse(run.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn scales_end_at_powers_of_ten() {
        let scale = Scale::over(&[20.0, 500.0], 0.0, 200.0);
        let marks: Vec<(String, f64)> = scale.marks().collect();
        let expected = [("10", 0.0), ("100", 100.0), ("1000", 200.0)];
        assert_eq!(marks, expected.map(|(number, x)| (number.to_owned(), x)));
        let small = Scale::over(&[0.01], 0.0, 1.0);
        assert_eq!(small.marks().next().unwrap().0, "0.01");
    }

    #[test]
    fn draws_runs_by_their_size() {
        let drawn = picture(vec![run(1_000, 100.0), run(10, 1.0)]);
        // From the lower left to the upper right corner of the first diagram.
        assert!(
            drawn.contains("<polyline points=\"60.0,260.0 700.0,40.0\""),
            "{drawn}"
        );
    }

    #[test]
    fn other_files_are_refused() {
        let message = Run::parse(b"{\"figures\": []}").unwrap_err().to_string();
        assert_eq!(message, "it has no number of nodes");
    }
}
