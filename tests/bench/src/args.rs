//! Command line.
//!
//! Owns: flags, their defaults and ranges. Never: starts anything.

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, Subcommand, ValueEnum};
use rustix::process::{Resource, getrlimit};
use serde::Serialize;
use std::ffi::OsString;
use std::path::PathBuf;

/// Largest number of nodes: a swarm has at most 12,000, managers included.
const MAX_NODES: i64 = 11_990;
/// Open files of a process of nodes, without and with each node: sockets, assignments, published port.
const DESCRIPTORS: u64 = 512;
const DESCRIPTORS_OF_NODE: u64 = 8;

#[derive(Debug, Parser)]
#[command(
    name = "wsw-bench",
    version,
    about = "Run a large swarm on this machine and measure it"
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start managers and nodes on loopback addresses, measure them, and remove them again
    Swarm(Box<Options>),
    /// Draw latency and cost against the number of nodes
    Plot {
        /// Files that `wsw-bench swarm --json` has written, one for each size
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// File for the SVG picture
        #[arg(long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Draw the figures of wsw beside those of other programs
    Bars {
        /// Rows that `scripts/bench` has recorded
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// File for the SVG picture
        #[arg(long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Become a manager of `wsw-bench swarm`
    #[command(hide = true)]
    Manager {
        /// Program of the daemon and its arguments
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        command: Vec<OsString>,
    },
    /// Run nodes for `wsw-bench swarm`, which sends the order on standard input
    #[command(hide = true)]
    Nodes,
}

/// Executor of the nodes' tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Executor {
    /// Runs a WebAssembly guest for each task, in shims that all nodes of a process share
    Wasm,
    /// Runs nothing: tasks only change their state
    Noop,
}

/// Options of `wsw-bench swarm`.
#[derive(Debug, Clone, Args, Serialize)]
pub struct Options {
    /// Number of managers, each a process of its own
    #[arg(long, value_name = "NUMBER", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub managers: u8,
    /// Number of worker nodes; one of them is killed in the course of the run
    #[arg(long, value_name = "NUMBER", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(2..=MAX_NODES))]
    pub nodes: u32,
    /// Number of tasks
    #[arg(long, value_name = "NUMBER", default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub tasks: u32,
    /// Executor of the tasks
    #[arg(long, value_enum, default_value = "wasm")]
    pub executor: Executor,
    /// WebAssembly module or component for the tasks [default: a module that sleeps]
    #[arg(long, value_name = "FILE")]
    pub guest: Option<PathBuf>,
    /// Number of nodes that share a process
    #[arg(long, value_name = "NUMBER", default_value_t = 250, value_parser = clap::value_parser!(u32).range(1..=5_000))]
    pub nodes_per_process: u32,
    /// Length of the period in which the idle swarm's processor time is measured; 0 leaves it out
    #[arg(long, value_name = "SECONDS", default_value_t = 5)]
    pub idle_seconds: u64,
    /// Largest number of tasks behind the published port, one on each node
    #[arg(long, value_name = "NUMBER", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub port_tasks: u32,
    /// Largest number of tasks in the network with names, one on each node; 0 leaves it out
    #[arg(long, value_name = "NUMBER", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    pub network_tasks: u32,
    /// Measure only the joins, the start of the tasks, and the loss of a node and of the leader
    #[arg(long)]
    pub failures_only: bool,
    /// Timing of the managers' elections: lan or wan, as for `wsw daemon`
    #[arg(long, value_name = "PROFILE", value_parser = ["lan", "wan"], default_value = "lan")]
    pub raft_timing: String,
    /// Write the figures to this file as JSON, too
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub json: Option<PathBuf>,
    /// Program of the managers and shims [default: `wsw` in the directory of this program]
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub wsw: Option<PathBuf>,
    /// Directory for the managers' data, removed at the end [default: a new one in $TMPDIR]
    #[arg(long = "folder", value_name = "DIR")]
    #[serde(skip)]
    pub directory: Option<PathBuf>,
}

impl Options {
    /// Checks what the parser cannot: files, and options that do not go together.
    pub fn check(&self) -> Result<()> {
        if let Some(guest) = &self.guest {
            ensure!(
                self.executor == Executor::Wasm,
                "--guest: the executor noop runs no guest; leave it out, or use --executor wasm"
            );
            ensure!(
                guest.is_file(),
                "--guest {}: there is no such file",
                guest.display()
            );
        }
        let binary = self.binary()?;
        ensure!(
            binary.is_file(),
            "--wsw {}: there is no such program; build it with `cargo build -p wsw`",
            binary.display()
        );
        let descriptors = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        let largest = most_nodes(descriptors);
        ensure!(
            u64::from(self.nodes_per_process.min(self.nodes)) <= largest,
            "--nodes-per-process: a process may open {descriptors} files (`ulimit -Hn`), which is enough for {largest} nodes"
        );
        Ok(())
    }

    /// Binary of the managers and shims.
    pub fn binary(&self) -> Result<PathBuf> {
        if let Some(binary) = &self.wsw {
            return std::path::absolute(binary).context("--wsw");
        }
        let own = std::env::current_exe().context("cannot find this program's own file")?;
        Ok(own.with_file_name("wsw"))
    }
}

/// Number of nodes for which a process may open enough files.
fn most_nodes(descriptors: u64) -> u64 {
    descriptors.saturating_sub(DESCRIPTORS) / DESCRIPTORS_OF_NODE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_files_limit_the_nodes_of_a_process() {
        assert_eq!(most_nodes(4_096), 448);
        assert_eq!(most_nodes(100), 0);
    }

    fn parse(words: &str) -> Result<Options, String> {
        let words = ["wsw-bench", "swarm"]
            .into_iter()
            .chain(words.split_whitespace());
        match Cli::try_parse_from(words) {
            Ok(Cli {
                command: Command::Swarm(options),
            }) => Ok(*options),
            Ok(other) => Err(format!("{other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn defaults_are_the_large_swarm() {
        let options = parse("").unwrap();
        assert_eq!(
            (options.managers, options.nodes, options.tasks),
            (3, 1_000, 50_000)
        );
        assert_eq!(options.executor, Executor::Wasm);
    }

    #[test]
    fn refusals_name_the_flag() {
        for (words, flag) in [
            ("--managers 8", "--managers"),
            ("--nodes 1", "--nodes"),
            ("--nodes 12000", "--nodes"),
            ("--tasks 0", "--tasks"),
            ("--executor docker", "--executor"),
            ("--nodes-per-process 0", "--nodes-per-process"),
            ("--raft-timing slow", "--raft-timing"),
        ] {
            let message = parse(words).unwrap_err();
            assert!(message.contains(flag), "{words}: {message}");
        }
    }

    #[test]
    fn a_guest_needs_the_wasm_executor() {
        let options = parse("--executor noop --guest tick.wasm").unwrap();
        let message = options.check().unwrap_err().to_string();
        assert!(message.contains("--guest"), "{message}");
    }

    #[test]
    fn missing_programs_are_refused() {
        let options = parse("--executor noop --wsw /no/such/program").unwrap();
        let message = options.check().unwrap_err().to_string();
        assert!(message.contains("--wsw /no/such/program"), "{message}");
    }
}
