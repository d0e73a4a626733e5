//! Liveness checks of a shim; kills one that is deadlocked.
//!
//! Owns: the checks. They call `Connect`, which takes the lock that creating a container holds, so a
//! late answer is usual on a busy machine. [`liveness`] decides whether one can still come.
//! Invariants: a slow shim only gets no new tasks; a shim is killed first, then all its calls fail
//! like those of a dead one.
//! Never: decides what that means for a task.

use crate::oci::shim::client::Shim;
use crate::oci::shim::process::Process;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;
use wsw_shim_common::liveness;

/// Pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time without an answer after which new tasks go to other shims.
const SLOW_ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

/// Checks the shim until the handle is dropped or the shim is dead.
pub(crate) fn watch(
    shim: Arc<Shim>,
    process: Option<Process>,
    group: String,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        while !shim.is_dead() {
            if !shim.is_suspect() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            tokio::select! {
                biased;
                () = shim.ping() => shim.set_suspect(false),
                () = deadlocked(&shim, process) => {
                    tracing::error!(group, pid = shim.pid(), "killing a deadlocked shim");
                    return kill(&shim, process, "it was deadlocked".into()).await;
                }
            }
        }
    }))
}

async fn deadlocked(shim: &Shim, process: Option<Process>) {
    tokio::time::sleep(SLOW_ANSWER_TIMEOUT).await;
    shim.set_suspect(true);
    match process {
        Some(process) => liveness::hung(process.pid).await,
        None => std::future::pending().await,
    }
}

/// Kills the shim's process and fails its calls.
pub(crate) async fn kill(shim: &Shim, process: Option<Process>, reason: String) {
    shim.set_reason(reason);
    let gone = match process {
        Some(process) => process.end().await,
        None => false,
    };
    if !gone {
        tracing::error!(pid = shim.pid(), "cannot kill unresponsive shim");
    }
    shim.disconnect();
}
