//! Numbers of shims, requests and packets, for the metrics of the node.
//!
//! Never: changes the state of a shim, starts one.

use crate::runtime::Runtime;
use std::time::Duration;
use wsw_api::overlay::shim::Counters;
use wsw_api::usage::ServedCount;

/// Longest wait for the counters of the net shim. They are missing then, but a shim that hangs or is
/// being replaced must not make the whole scrape fail.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Numbers of shim processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShimCounts {
    pub wasm: u64,
    pub containers: u64,
    /// Shims of Wasm tasks that have died with tasks since the daemon started.
    pub lost: u64,
}

impl Runtime {
    /// Returns the numbers of shims.
    pub fn shim_counts(&self) -> ShimCounts {
        let (wasm, lost) = self.wasm().pool().shim_counts();
        let containers = self.containers();
        ShimCounts {
            wasm,
            containers: containers.map_or(0, |containers| containers.shims()),
            lost,
        }
    }

    /// Returns the requests and connections of Wasm tasks since the first call.
    pub async fn wasm_requests(&self) -> ServedCount {
        self.wasm().pool().requests().await
    }

    /// Returns the counters of packets between nodes; none while no container needs the net shim, or
    /// it does not answer in time.
    pub async fn traffic(&self) -> Option<Counters> {
        let counters = self.containers().ok()?.traffic();
        tokio::time::timeout(ANSWER_TIMEOUT, counters).await.ok()?
    }
}
