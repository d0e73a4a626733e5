//! The signals that end the daemon, and what each means for its tasks.

use super::systemd;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::info;

/// Way in which the daemon ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exit {
    /// Tasks keep running.
    Alone,
    /// Tasks are stopped first.
    WithMachine,
}

/// Caught before the first listener exists.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    power: Signal,
}

impl Signals {
    pub(super) fn install() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            power: signal(SignalKind::from_raw(
                rustix::process::Signal::POWER.as_raw(),
            ))?,
        })
    }

    pub(super) async fn wait(mut self) -> Exit {
        let (name, is_shutdown) = tokio::select! {
            _ = self.power.recv() => ("SIGPWR", true),
            _ = self.terminate.recv() => ("SIGTERM", systemd::is_stopping().await),
            _ = self.interrupt.recv() => ("SIGINT", false),
        };
        if is_shutdown {
            info!("stopping on {name}; the machine powers off, so tasks are stopped first");
            Exit::WithMachine
        } else {
            info!("stopping on {name}; tasks keep running");
            Exit::Alone
        }
    }
}
