//! The leader's calls of users' jobs (`wsw_planner::job_call`), and those among them that move floating
//! addresses.
//!
//! Invariant: a job is never stopped for being slow. Its caller reports that, and calls again to wait on.

use crate::Manager;
use futures_util::future::join_all;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use wsw_api::control::Write;
use wsw_api::floating::Holder;
use wsw_planner::floating::moves;
use wsw_planner::job_call::{Call, Step};

/// Time after which a call reports that its job has not ended.
const PATIENCE: Duration = Duration::from_secs(15);
/// First and longest pause before a job moves an address again.
const MOVE_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// Least time between two looks at the state, which may change thousands of times a second, and the most.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Why a call has not completed.
#[derive(Debug)]
pub struct Incomplete {
    pub reason: String,
    /// Its job may still do so.
    pub is_running: bool,
}

/// Runs a call until it has completed.
pub async fn run(manager: &Manager, call: &Call) -> Result<(), Incomplete> {
    let incomplete = |reason, is_running| Incomplete { reason, is_running };
    let (mut applied, end) = (manager.applied(), Instant::now() + PATIENCE);
    let failed = |error: wsw_api::Error| {
        incomplete(format!("the job {} cannot run: {error}", call.job), false)
    };
    let (mut view, mut has_started) = (manager.read().await.map_err(failed)?, false);
    loop {
        let step = call.step(&view, has_started);
        has_started |= matches!(step, Step::Start(_) | Step::Wait(_));
        match step {
            Step::Clear(write) | Step::Start(write) => {
                manager.write(write).await.map_err(failed)?;
                view = manager.read().await.map_err(failed)?;
            }
            Step::Wait(why) => {
                let news = timeout_at(end, applied.changed()).await;
                if !matches!(news, Ok(Ok(()))) || Instant::now() > end {
                    return Err(incomplete(why, true));
                }
                sleep(MIN_PAUSE).await;
                view = manager.store();
            }
            Step::Done(removal) => {
                // Otherwise the next call removes it.
                let _ = manager.write(removal).await;
                return Ok(());
            }
            Step::Failed(why) => return Err(incomplete(why, false)),
        }
    }
}

/// Has jobs move the floating addresses whenever this manager leads. Runs until it is dropped.
pub async fn move_addresses(manager: Manager) {
    let due = || {
        let view = manager.store();
        let all = manager.leads().then(|| moves(&view)).into_iter().flatten();
        Vec::from_iter(all.map(|(address, holder, call)| (address, holder.node, call)))
    };
    let mut applied = manager.applied();
    loop {
        let begun = due();
        let work = join_all(
            begun
                .iter()
                .map(|(address, node, call)| move_address(&manager, *address, *node, call)),
        );
        // A call that is dropped and begun again goes on with the same copy.
        let outdated = async {
            // This manager may begin to lead after the last change.
            while let Ok(Ok(())) | Err(_) = timeout(MAX_PAUSE, applied.changed()).await {
                sleep(MIN_PAUSE).await;
                if due() != begun {
                    return;
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            _ = work, if !begun.is_empty() => sleep(MIN_PAUSE).await,
            () = outdated => {}
        }
    }
}

async fn move_address(manager: &Manager, address: IpAddr, node: wsw_api::NodeId, call: &Call) {
    let mut pause = MOVE_BACKOFF.0;
    while manager.leads() {
        let failure = run(manager, call).await.err().map(|it| it.reason);
        let is_known = |holder: &Holder| failure.is_some() && holder.failure == failure;
        if !manager
            .store()
            .holders()
            .get(&address)
            .is_some_and(is_known)
        {
            match &failure {
                Some(reason) => {
                    tracing::warn!(%address, %node, reason, "floating address not moved")
                }
                None => tracing::info!(%address, %node, "floating address moved"),
            }
            let is_moved = failure.is_none();
            let write = Write::EndAddressMove {
                address,
                node,
                failure,
            };
            if manager.write(write).await.is_ok() && is_moved {
                return;
            }
        }
        sleep(pause).await;
        pause = (pause * 2).min(MOVE_BACKOFF.1);
    }
}
