//! Common parts of all `prune` commands: confirmation, list of removed objects, summary.
//!
//! Owns: their texts. The daemon decides what is unused.

use serde_json::Value;
use wsw_engine_types::{
    Decode,
    container::PruneResponse,
    image::{CachePruneReport, PruneReport, RemovalLine},
    network::NetworksPruned,
    volume::Pruned,
};

use super::{confirm, errors::Error, format::units, output};

/// Result of a prune: lines to print, and the number of bytes freed.
pub struct Report {
    lines: String,
    bytes: u64,
}

impl Report {
    /// Lists names below a title.
    fn listed(title: &str, names: &[String], bytes: u64) -> Report {
        let lines = if names.is_empty() {
            String::new()
        } else {
            format!("{title}\n{}\n", names.join("\n"))
        };
        Report { lines, bytes }
    }

    pub fn containers(report: Value) -> Report {
        let report = PruneResponse::decode(report);
        Report::listed("Deleted Containers:", report.deleted(), report.reclaimed())
    }

    pub fn networks(report: Value) -> Report {
        let report = NetworksPruned::decode(report);
        Report::listed("Deleted Networks:", report.deleted(), 0)
    }

    pub fn volumes(report: Value) -> Report {
        let report = Pruned::decode(report);
        Report::listed("Deleted Volumes:", report.deleted(), report.reclaimed())
    }

    pub fn cache(report: Value) -> Report {
        let report = CachePruneReport::decode(report);
        Report::listed(
            "Deleted build cache objects:",
            report.deleted(),
            report.reclaimed(),
        )
    }

    /// Lists one line per removed tag and per removed image.
    pub fn images(report: Value) -> Report {
        let report = PruneReport::decode(report);
        let line = |gone: &RemovalLine| match gone.untagged() {
            "" => format!("deleted: {}\n", gone.deleted()),
            untagged => format!("untagged: {untagged}\n"),
        };
        let lines: String = report.deleted().iter().map(line).collect();
        let lines = if lines.is_empty() {
            lines
        } else {
            format!("Deleted Images:\n{lines}")
        };
        Report {
            lines,
            bytes: report.freed(),
        }
    }

    /// Prints the removed objects, if any; returns the number of bytes freed.
    pub fn print(self) -> Result<u64, Error> {
        if !self.lines.is_empty() {
            output::line(&self.lines)?;
        }
        Ok(self.bytes)
    }
}

/// Asks for confirmation unless `--force` is set.
pub fn ask(forced: bool, warning: &str) -> Result<(), Error> {
    if forced {
        Ok(())
    } else {
        confirm::ask(&format!("{warning}\nAre you sure you want to continue?"))
    }
}

/// Prints the last line.
pub fn reclaimed(bytes: u64) -> Result<(), Error> {
    output::line(&format!(
        "Total reclaimed space: {}",
        units::human_size(bytes as f64)
    ))
}
