//! Bars of wsw beside those of other programs, as an SVG picture.
//!
//! Owns: the reading of the rows that `scripts/bench` records, and their drawing. Each row has a scale
//! of its own, which starts at zero.
//! Never: measures anything.

use crate::figures::number;
use crate::plot::{COLOURS, WIDTH, svg, text};
use anyhow::{Context, Result, bail, ensure};
use std::path::Path;

const LEFT: f64 = 16.0;
/// Length of a row's longer bar, which leaves room for its label.
const LONGEST: f64 = WIDTH - 180.0;
/// Height of the title, of a row with its name, and of a bar.
const TITLE: f64 = 36.0;
const ROW: f64 = 58.0;
const BAR: f64 = 14.0;
const PEER_COLOUR: &str = "#b0b0b0";

/// Draws the rows of a file.
pub fn run(file: &Path, output: &Path) -> Result<()> {
    let lines = std::fs::read_to_string(file);
    let lines = lines.with_context(|| format!("cannot read {}", file.display()))?;
    let rows: Vec<Row<'_>> = lines.lines().map(Row::parse).collect::<Result<_>>()?;
    std::fs::write(output, picture(&rows)).with_context(|| format!("--output {}", output.display()))
}

/// One comparison, in which less is better.
#[derive(Debug)]
struct Row<'a> {
    what: &'a str,
    unit: &'a str,
    ours: f64,
    peer: &'a str,
    theirs: f64,
}

impl<'a> Row<'a> {
    /// Reads the fields in the order of the struct, separated by tabs. Further ones are ignored.
    fn parse(line: &'a str) -> Result<Self> {
        let fields: Vec<&str> = line.split('\t').collect();
        let [what, unit, ours, peer, theirs, ..] = fields[..] else {
            bail!("not a row of scripts/bench: {line}");
        };
        let value = |field: &str| {
            let value: f64 = field.parse().unwrap_or_default();
            ensure!(value > 0.0, "{what}: not a positive number: {field}");
            Ok(value)
        };
        Ok(Self {
            what,
            unit,
            ours: value(ours)?,
            peer,
            theirs: value(theirs)?,
        })
    }

    fn bar(&self, top: f64, name: &str, value: f64, colour: &str) -> String {
        let length = LONGEST * value / self.ours.max(self.theirs);
        let label = format!("{name}: {} {}", number(value), self.unit);
        let label = text(LEFT + length + 6.0, top + BAR - 3.0, "start", &label);
        format!(
            "<rect x=\"{LEFT}\" y=\"{top}\" width=\"{length:.1}\" height=\"{BAR}\" fill=\"{colour}\"/>\n{label}"
        )
    }
}

fn picture(rows: &[Row<'_>]) -> String {
    let title = "Medians of one run: shorter is better";
    let mut parts = vec![text(LEFT, 20.0, "start", title)];
    let mut top = TITLE;
    for row in rows {
        parts.push(text(LEFT, top + 12.0, "start", &row.what.replace('`', "")));
        parts.push(row.bar(top + 18.0, "wsw", row.ours, COLOURS[0]));
        parts.push(row.bar(top + 19.0 + BAR, row.peer, row.theirs, PEER_COLOUR));
        top += ROW;
    }
    svg(top, &parts.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_proportional() {
        let row = Row::parse("`run` <1>\ts\t0.5\tDocker 28.5\t2\t0.24 to 0.26").unwrap();
        let drawn = picture(&[row]);
        for part in [
            "run &lt;1>",
            "width=\"135.0\"",
            "wsw: 0.500 s",
            "width=\"540.0\"",
            "Docker 28.5: 2 s",
        ] {
            assert!(drawn.contains(part), "{part}: {drawn}");
        }
    }

    #[test]
    fn failed_rows_are_refused() {
        let error = Row::parse("run\ts\t1 of 6 failed\tDocker\t2").unwrap_err();
        assert_eq!(
            error.to_string(),
            "run: not a positive number: 1 of 6 failed"
        );
        assert!(Row::parse("run\ts").is_err());
    }
}
