//! The gateway: the process that serves HTTP and HTTPS for the routes of the swarm.
//!
//! ```text
//! daemon ── control ──► table, channels, listening sockets
//! client ── accept ──► connection ──► proxy ──► request ──► middleware ──► forward ──► task
//!           │          tls            visit                 auth, rate     balance, pool, channels
//!           │          proxy_header   access_log            compress, error_pages
//!           └──► dns (the challenges of certificates)
//! ```
//! Invariants: it keeps serving while the daemon is away. Bodies are streamed, and never timed
//! out. Keys are in memory only.
//! Never: binds a port, opens a connection or reads a file; it gets sockets from the daemon and shims.

mod accept;
mod access_log;
mod auth;
mod balance;
mod body;
mod channels;
mod compress;
mod connection;
mod control;
mod dns;
mod error_pages;
mod forward;
mod headers;
mod middleware;
mod outcomes;
mod peer;
mod pool;
mod proxy;
mod proxy_header;
mod rate;
mod request;
mod shared;
mod socket;
mod table;
mod tls;
mod visit;

use shared::Shared;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use tokio::net::UnixListener;
use wsw_api::NodeId;
use wsw_api::gateway::shim::SUBCOMMAND;
use wsw_shim_common::confine::{self, Needs};
use wsw_shim_common::listener;
use wsw_shim_common::users::User;

/// Threads that serve requests, on a machine with enough CPUs.
const MAX_THREADS: usize = 16;

/// Runs the gateway until it is retired; `arguments` are those after the subcommand's name.
pub fn main(arguments: &[String]) -> ExitCode {
    tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_max_level(tracing::Level::INFO)
        .init();
    match run(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Opens what needs rights, gives them up, then serves.
fn run(arguments: &[String]) -> io::Result<()> {
    let usage = || io::Error::other(format!("use {SUBCOMMAND} SOCKET LOGS NODE BUILD [UID:GID]"));
    let [socket, logs, node, build, user @ ..] = arguments else {
        return Err(usage());
    };
    let node = node.parse().map_err(|_| usage())?;
    let user = user.first().map(|it| User::parse(it).ok_or_else(usage));
    let (user, threads) = (user.transpose()?, std::thread::available_parallelism());
    let control = listener::bind(Path::new(socket))?;
    // The new user cannot pass the directories above it.
    std::env::set_current_dir(logs)?;
    confine::process(user, Needs::Directory(Path::new(".")))?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads.map_or(1, usize::from).min(MAX_THREADS))
        .thread_name("wsw-gateway")
        .enable_all()
        .build()?;
    runtime.block_on(serve(control, node, build.clone()))
}

async fn serve(socket: OwnedFd, node: NodeId, build: String) -> io::Result<()> {
    let shared = Arc::new(Shared::new(node));
    let control = Arc::new(control::Control::new(shared.clone(), build)?);
    let commands = listener::serve(
        UnixListener::from_std(socket.into())?,
        "control",
        |daemon| control.clone().serve(daemon),
    );
    tokio::select! {
        () = commands => {}
        () = shared.log.write_continually() => {}
        () = shared.open.wait() => {}
    }
    shared.log.flush().await;
    Ok(())
}
