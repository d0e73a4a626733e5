//! Encoder of the text formats: OpenMetrics 1.0, and the older one of Prometheus.
//!
//! Owns: the syntax: header lines, suffixes, escapes, the end marker.
//! Invariant: all samples of a family follow its header, so each family is written by one call.

use super::{Family, Histogram, Kind};
use crate::usage::ServedCount;
use std::fmt::Display;
use std::time::Duration;

/// Text format of a [`Page`]. The samples are the same in both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    OpenMetrics,
    /// Prometheus' format 0.0.4, the only one that many other scrapers read.
    Prometheus,
}

impl Format {
    /// Returns the media type of the text.
    pub const fn media_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// Text with the metrics of a node.
#[derive(Debug, Default)]
pub struct Page {
    format: Format,
    text: String,
}

impl Page {
    /// Creates an empty page.
    pub const fn new(format: Format) -> Self {
        Self {
            format,
            text: String::new(),
        }
    }

    /// Writes a family without a label.
    pub fn value(&mut self, family: &Family, value: impl Display) {
        self.header(family);
        self.sample(&family.query_name(), None, value);
    }

    /// Writes a family with one sample for each value of its label.
    pub fn values<'a, V: Display>(
        &mut self,
        family: &Family,
        rows: impl IntoIterator<Item = (&'a str, V)>,
    ) {
        self.table(
            family,
            rows.into_iter().map(|(text, value)| ([text], value)),
        );
    }

    /// Writes a family whose samples have several labels.
    pub fn table<'a, const N: usize, V: Display>(
        &mut self,
        family: &Family,
        rows: impl IntoIterator<Item = ([&'a str; N], V)>,
    ) {
        self.header(family);
        let (name, labels) = (family.query_name(), family.label.unwrap_or_default());
        for (texts, value) in rows {
            self.sample(&name, labels.split(", ").zip(texts), value);
        }
    }

    /// Writes the constant text of a family of the kind [`super::Kind::Info`].
    pub fn info(&mut self, family: &Family, text: &str) {
        self.values(family, [(text, 1)]);
    }

    /// Writes a histogram.
    pub fn histogram(&mut self, family: &Family, histogram: &Histogram) {
        self.header(family);
        let bucket = format!("{}_bucket", family.name);
        let counts = histogram.cumulative();
        for (bound, count) in &counts {
            self.sample(&bucket, Some(("le", *bound)), count);
        }
        let all = counts.last().map_or(0, |(_, count)| *count);
        self.totals(family, all, histogram.sum());
    }

    /// Writes the number and the durations of requests.
    pub fn summary(&mut self, family: &Family, served: ServedCount) {
        self.header(family);
        self.totals(family, served.begun, Duration::from_nanos(served.busy));
    }

    /// Returns the complete text.
    pub fn finish(mut self) -> String {
        if self.format == Format::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
        self.text
    }

    fn totals(&mut self, family: &Family, count: u64, sum: Duration) {
        self.sample(&format!("{}_count", family.name), None, count);
        self.sample(&format!("{}_sum", family.name), None, sum.as_secs_f64());
    }

    /// Writes a family that has no samples on this node.
    pub fn header(&mut self, family: &Family) {
        match self.format {
            Format::OpenMetrics => {
                let Family { name, kind, .. } = family;
                self.line(&format!("# TYPE {name} {}", kind.as_str()));
                if let Some(unit) = family.unit() {
                    self.line(&format!("# UNIT {name} {unit}"));
                }
                self.line(&format!("# HELP {name} {}", escaped(family.help)));
            }
            Format::Prometheus => {
                // The samples' name, and no type of its own for constant text.
                let name = family.query_name();
                let kind = match family.kind {
                    Kind::Info => Kind::Gauge,
                    kind => kind,
                };
                self.line(&format!("# TYPE {name} {}", kind.as_str()));
                self.line(&format!("# HELP {name} {}", on_one_line(family.help)));
            }
        }
    }

    fn sample<'a>(
        &mut self,
        name: &str,
        labels: impl IntoIterator<Item = (&'a str, &'a str)>,
        value: impl Display,
    ) {
        let pair = |(label, text)| format!("{label}=\"{}\"", escaped(text));
        match labels.into_iter().map(pair).collect::<Vec<_>>().join(",") {
            none if none.is_empty() => self.line(&format!("{name} {value}")),
            labels => self.line(&format!("{name}{{{labels}}} {value}")),
        }
    }

    fn line(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
    }
}

fn escaped(text: &str) -> String {
    on_one_line(text).replace('"', "\\\"")
}

/// Escapes backslashes and line breaks. Prometheus' format has no escaped quotes in help texts.
fn on_one_line(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    /// Returns a page with a family of each kind except histograms.
    fn sample(format: Format) -> String {
        let mut page = Page::new(format);
        let family = |kind, name| Family::new(kind, name, "Some \"help\".");
        page.info(&family(Kind::Info, "a_build").by("version"), "1\\2\n\"3\"");
        page.value(&family(Kind::Counter, "a_cpu_seconds"), 0.5);
        let tasks = family(Kind::Gauge, "a_tasks").by("state");
        page.values(&tasks, [("running", 3), ("failed", 0)]);
        let served = ServedCount {
            begun: 4,
            busy: 1_500_000_000,
        };
        page.summary(&family(Kind::Summary, "a_wait_seconds"), served);
        page.finish()
    }

    #[test]
    fn writes_all_kinds_of_families() {
        expect![[r##"
            # TYPE a_build info
            # HELP a_build Some \"help\".
            a_build_info{version="1\\2\n\"3\""} 1
            # TYPE a_cpu_seconds counter
            # UNIT a_cpu_seconds seconds
            # HELP a_cpu_seconds Some \"help\".
            a_cpu_seconds_total 0.5
            # TYPE a_tasks gauge
            # HELP a_tasks Some \"help\".
            a_tasks{state="running"} 3
            a_tasks{state="failed"} 0
            # TYPE a_wait_seconds summary
            # UNIT a_wait_seconds seconds
            # HELP a_wait_seconds Some \"help\".
            a_wait_seconds_count 4
            a_wait_seconds_sum 1.5
            # EOF
        "##]]
        .assert_eq(&sample(Format::OpenMetrics));
    }

    #[test]
    fn writes_the_older_format() {
        expect![[r##"
            # TYPE a_build_info gauge
            # HELP a_build_info Some "help".
            a_build_info{version="1\\2\n\"3\""} 1
            # TYPE a_cpu_seconds_total counter
            # HELP a_cpu_seconds_total Some "help".
            a_cpu_seconds_total 0.5
            # TYPE a_tasks gauge
            # HELP a_tasks Some "help".
            a_tasks{state="running"} 3
            a_tasks{state="failed"} 0
            # TYPE a_wait_seconds summary
            # HELP a_wait_seconds Some "help".
            a_wait_seconds_count 4
            a_wait_seconds_sum 1.5
        "##]]
        .assert_eq(&sample(Format::Prometheus));
    }

    #[test]
    fn histogram_ends_with_all_observations() {
        let histogram = Histogram::default();
        histogram.observe(Duration::from_millis(2));
        histogram.observe(Duration::from_secs(60));
        let mut page = Page::default();
        let family = Family::new(Kind::Histogram, "a_wait_seconds", "Help.");
        page.histogram(&family, &histogram);
        let text = page.finish();
        for line in [
            "a_wait_seconds_bucket{le=\"0.001\"} 0",
            "a_wait_seconds_bucket{le=\"0.0025\"} 1",
            "a_wait_seconds_bucket{le=\"+Inf\"} 2",
            "a_wait_seconds_count 2",
            "a_wait_seconds_sum 60.002",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
    }
}
