//! Executor whose tasks run nothing: they start at once and end on request.
//!
//! Invariant: everything but the guest is real: assignment, store, states and reports are the
//! worker's.

use async_trait::async_trait;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use tokio::sync::watch;
use wsw_api::usage::Usage;
use wsw_api::{ServiceId, TaskId};
use wsw_ingress::Handover;
use wsw_node::host::now;
use wsw_runtime::{
    AdoptedTask, Capabilities, Controller, Error, Executor, Exit, HandoverOutcome, ProcessStart,
    Result, TaskRequest,
};

/// Signal of [`Controller::terminate`].
const SIGKILL: u32 = 9;
/// Exit code of a process that a signal killed is this number more than the signal's.
const SIGNALLED: u32 = 128;

/// See the module's documentation.
pub struct Noop;

#[async_trait]
impl Executor for Noop {
    fn describe(&self) -> Capabilities {
        Capabilities::default()
    }

    fn controller(&self, _task: TaskRequest) -> Arc<dyn Controller> {
        Arc::new(NoopTask {
            exit: watch::Sender::new(None),
        })
    }

    async fn adopt(&self, _exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask> {
        Vec::new()
    }
}

/// Tasks that run nothing accept no connections.
#[async_trait]
impl Handover for Noop {
    async fn handover(
        &self,
        _service: ServiceId,
        _port: u16,
        _client: SocketAddr,
        _connection: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        Ok(HandoverOutcome::None)
    }

    async fn flow(
        &self,
        _service: ServiceId,
        _port: u16,
        _client: SocketAddr,
        _socket: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        Ok(HandoverOutcome::None)
    }
}

struct NoopTask {
    exit: watch::Sender<Option<Exit>>,
}

impl NoopTask {
    fn end(&self, signal: u32) {
        let exit = Exit {
            code: SIGNALLED + signal,
            reason: None,
            ran: true,
            at: now(),
        };
        self.exit.send_if_modified(|known| {
            let is_first = known.is_none();
            if is_first {
                *known = Some(exit);
            }
            is_first
        });
    }
}

#[async_trait]
impl Controller for NoopTask {
    async fn prepare(&self) -> Result<()> {
        Ok(())
    }

    async fn start(&self) -> Result<ProcessStart> {
        Ok(ProcessStart {
            pid: std::process::id(),
            at: now(),
        })
    }

    async fn wait(&self) -> Result<Exit> {
        let mut exit = self.exit.subscribe();
        let exited = exit.wait_for(Option::is_some).await;
        let exited = exited.ok().and_then(|exit| exit.clone());
        exited.ok_or_else(|| Error::ShimDied("the task is gone".into()))
    }

    async fn shutdown(&self) -> Result<()> {
        self.end(self.stop_signal());
        Ok(())
    }

    async fn terminate(&self) -> Result<()> {
        self.end(SIGKILL);
        Ok(())
    }

    async fn kill(&self, signal: u32) -> Result<()> {
        self.end(signal);
        Ok(())
    }

    async fn usage(&self) -> Result<Usage> {
        Ok(Usage::default())
    }

    async fn remove(&self, _keep_files: bool) -> Result<()> {
        Ok(())
    }

    fn pid(&self) -> Option<u32> {
        Some(std::process::id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_signal_decides_the_exit_code() {
        let task = NoopTask {
            exit: watch::Sender::new(None),
        };
        task.prepare().await.unwrap();
        task.start().await.unwrap();
        task.shutdown().await.unwrap();
        task.terminate().await.unwrap();
        for _ in 0..2 {
            assert_eq!(task.wait().await.unwrap().code, 143);
        }
    }
}
