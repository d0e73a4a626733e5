//! `wsw-bench`: runs a large swarm on one machine and measures it.
//!
//! ```text
//! wsw-bench swarm ─┬─ wsw daemon × managers         Engine API over Unix sockets
//!                  └─ wsw-bench nodes × processes   orders and reports over pipes
//!                       └─ member × nodes           identity, store, session and worker of its own
//! ```
//! Owns: the choice of the subcommand.
//! Invariants: all addresses are on loopback, and root is not needed. Every process that the benchmark
//! starts exits with it, also after an error, SIGINT, SIGTERM or SIGHUP.
//! Never: contacts a registry or another machine.

mod address;
mod api;
mod args;
mod assignments;
mod bars;
mod bench;
mod client;
mod directory;
mod events;
mod figures;
mod images;
mod limits;
mod log_size;
mod managers;
mod member;
mod meter;
mod node_process;
mod nodes;
mod noop;
mod orders;
mod phases;
mod plot;
mod progress;
mod session;
mod signals;
mod swarm;
mod usage;

use anyhow::{Context, Result};
use args::{Cli, Command};
use clap::Parser;
use std::process::ExitCode;

fn main() -> ExitCode {
    let done = match Cli::parse().command {
        Command::Swarm(options) => block_on(swarm::run(*options)),
        Command::Plot { files, output } => plot::run(&files, &output),
        Command::Bars { file, output } => bars::run(&file, &output),
        Command::Manager { command } => session::become_manager(&command),
        Command::Nodes => {
            session::begin();
            // Hundreds of nodes share the process: an arena for each thread would only add memory.
            wsw_runtime::heap::one_arena();
            block_on(nodes::run())
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            progress::say(&format!("wsw-bench: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn block_on(work: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start threads")?;
    let done = runtime.block_on(work);
    // A thread may still wait for standard input.
    runtime.shutdown_background();
    done
}
