//! Signals that end a run early.
//!
//! Invariant: a run that was started with `nohup` survives the end of its terminal.

use anyhow::Result;
use std::task::Poll;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Mask of ignored signals in `/proc/self/status`, and SIGHUP in it.
const IGNORED: &str = "SigIgn:";
const HANGUP: u64 = 1;

/// Signals with their names.
pub struct Signals(Vec<(&'static str, Signal)>);

impl Signals {
    /// Begins to receive the signals, which do not end the process from now on.
    pub fn listen() -> Result<Self> {
        let mut signals = vec![
            ("SIGTERM", signal(SignalKind::terminate())?),
            ("SIGINT", signal(SignalKind::interrupt())?),
        ];
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        if !ignores_hangup(&status) {
            signals.push(("SIGHUP", signal(SignalKind::hangup())?));
        }
        Ok(Self(signals))
    }

    /// Waits for one of them and returns its name.
    pub async fn wait(&mut self) -> &'static str {
        std::future::poll_fn(|context| {
            for (name, signal) in &mut self.0 {
                if signal.poll_recv(context).is_ready() {
                    return Poll::Ready(*name);
                }
            }
            Poll::Pending
        })
        .await
    }
}

fn ignores_hangup(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix(IGNORED));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & HANGUP != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_nohup() {
        assert!(ignores_hangup("SigBlk:\t01\nSigIgn:\t0000000000001001\n"));
        assert!(!ignores_hangup("SigBlk:\t01\nSigIgn:\t0000000000001000\n"));
        assert!(!ignores_hangup(""));
    }
}
