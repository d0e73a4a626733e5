//! Net shim: the process that carries containers' traffic. It outlives the daemon, so names, VIPs,
//! packets between nodes and published connections go on while the daemon restarts.
//!
//! ```text
//! daemon ── control ──► table, keys, descriptors
//! TUN device ◄── tunnel ──► UDP port of the node          packets between nodes
//! containers ── dns ──► table, upstream DNS servers       127.0.0.11 in each container
//! daemon ── forward ──► containers                        published connections, as descriptors
//!              └── bypass ──► net shims of other nodes    the same, to their containers
//! ```
//! Never: decides where an address is (the daemon's table does), opens a device or enters a
//! container's namespace (the daemon passes descriptors).

mod args;
mod control;
mod dns;
mod forward;
mod router;
mod sandbox;
mod shared;
#[cfg(test)]
mod tests;
mod tunnel;

use args::Args;
use control::Control;
use forward::Services;
use router::RouterSockets;
use rustix::process::{Resource, Rlimit};
use shared::Shared;
use std::io;
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::sync::Arc;
use wsw_api::overlay::shim::SOCKET;
pub use wsw_api::overlay::shim::SUBCOMMAND;
use wsw_api::shim::HANDOVER_SUFFIX;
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
    raise_descriptor_limit()?;
    let control = listener::bind(&args.directory.join(SOCKET))?;
    let handovers = listener::bind(&args.directory.join(format!("{SOCKET}{HANDOVER_SUFFIX}")))?;
    let router = args.router.as_deref().map(RouterSockets::enter);
    let router = router.transpose()?;
    if !sandbox::enter(args.user, router.as_ref())? {
        tracing::warn!("the kernel has no Landlock: access to files is limited by the user only");
    }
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
    let shared = Arc::new(Shared::default());
    tokio::select! {
        result = Control::new(shared, services.clone()).serve(control) => result,
        result = services.serve(handovers) => result,
    }
}

/// Permits as many descriptors as the daemon's limit allows: each published connection has two,
/// each container two and each forwarded query one.
fn raise_descriptor_limit() -> io::Result<()> {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    Ok(rustix::process::setrlimit(Resource::Nofile, raised)?)
}
