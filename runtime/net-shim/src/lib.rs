//! Net shim: the process that carries containers' traffic. It outlives the daemon, so names, VIPs,
//! packets between nodes and published connections go on while the daemon restarts.
//!
//! ```text
//! daemon ── control ──► table, keys, descriptors
//! TUN device ◄── tunnel ──► UDP port of the node          packets between nodes
//! containers ── dns ──► table, upstream DNS servers       127.0.0.11 in each container
//! daemon ── forward ──► containers                        published connections, as descriptors
//!              └── bypass ──► net shims of other nodes    the same, to their containers
//! gateway ── forward ──► a socket to a container          lent, so that no byte passes here
//! ```
//! Never: decides where an address is (the daemon's table does), opens a device or enters a
//! container's namespace (the daemon passes descriptors).

mod args;
mod control;
mod dns;
mod forward;
mod router;
mod shared;
#[cfg(test)]
mod tests;
mod tunnel;

use args::Args;
use control::Control;
use forward::Services;
use router::RouterSockets;
use shared::Shared;
use std::io;
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::sync::Arc;
use wsw_api::overlay::shim::SOCKET;
pub use wsw_api::overlay::shim::SUBCOMMAND;
use wsw_api::shim::HANDOVER_SUFFIX;
use wsw_shim_common::confine::{self, Needs};
use wsw_shim_common::listener;

/// Runs the shim until it is asked to exit; `arguments` are those after the subcommand's name.
pub fn main(arguments: &[String]) -> ExitCode {
    let args = match args::parse(arguments) {
        Ok(args) => args,
        Err(error) => {
            eprintln!("{SUBCOMMAND}: {error}");
            return ExitCode::from(2);
        }
    };
    tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_max_level(tracing::Level::INFO)
        .init();
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Opens what needs rights, gives them up, then serves.
fn run(args: &Args) -> io::Result<()> {
    let control = listener::bind(&args.directory.join(SOCKET))?;
    let handovers = listener::bind(&args.directory.join(format!("{SOCKET}{HANDOVER_SUFFIX}")))?;
    let router = args.router.as_deref().map(RouterSockets::enter);
    let router = router.transpose()?;
    let user = args.user;
    if let Some(router) = &router {
        router.run(move || confine::thread(user, Needs::Connections))?;
    }
    confine::process(user, Needs::Connections)?;
    // One thread: its memory stays small, and DNS and handovers need little time.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(serve(control, handovers, router))
}

async fn serve(
    control: OwnedFd,
    handovers: OwnedFd,
    router: Option<RouterSockets>,
) -> io::Result<()> {
    let services = Services::new(router);
    let daemon = Control::new(Arc::new(Shared::default()), services.clone());
    let ways = daemon.clone();
    tokio::select! {
        result = daemon.serve(control) => result,
        result = services.serve(handovers, Arc::new(move |node| ways.bypass_to(node))) => result,
    }
}
