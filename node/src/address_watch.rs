//! Follows this machine's address, if nobody named the one that is advertised.
//!
//! Owns: when the address is checked, and who receives the new one. Open connections continue (QUIC
//! identifies them by connection ids, not by addresses); other nodes need the new address to open
//! new ones.
//! Never: replaces an address that this machine still has, takes a floating address for its own.

use crate::member::Record;
use crate::seams::LocalWorker;
use std::time::Duration;
use wsw_manager::{AsyncRuntime, Manager};
use wsw_settings::address;

/// Interval of the check: shorter than the time after which a silent connection is closed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs as long as the membership; never completes.
pub async fn watch<RT: AsyncRuntime>(
    worker: &dyn LocalWorker,
    manager: Option<&Manager<RT>>,
    record: &Record,
) {
    // An address that somebody has named stays so.
    if !record.get().chosen {
        std::future::pending::<()>().await;
    }
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let membership = record.get();
        let before = membership.advertise;
        if !membership.chosen || address::is_here(before.ip()) {
            continue;
        }
        let remote = record.managers().first().copied();
        let now = remote.map_or_else(
            || address::choose(membership.listen),
            |remote| address::towards(membership.listen, remote),
        );
        let loses_network = now.ip().is_loopback() && !before.ip().is_loopback();
        let is_floating = || wsw_runtime::floating::present().contains(&now.ip());
        if now == before || !address::is_here(now.ip()) || loses_network || is_floating() {
            continue;
        }
        tracing::info!(%before, %now, "this node's address has changed; reporting the new one");
        if let Err(error) = record.set_advertise(now) {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot write the new address to the membership record"
            );
        }
        if let Some(manager) = manager {
            manager.moved(now);
        }
        worker.announce(now.to_string()).await;
    }
}
