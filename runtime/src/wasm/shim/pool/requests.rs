//! Requests of all Wasm tasks of the node, for its metrics.
//!
//! Owns: the last counts of each shim.
//! Invariants: the sum never falls, neither when a shim exits nor when one does not answer. It begins
//! at zero with the first call: an earlier daemon process has reported the requests before.
//! Never: is part of a request; the shims count by themselves.

use super::Pool;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use wsw_api::shim::ALL_TASKS;
use wsw_api::usage::ServedCount;

/// Longest wait for the counts of a shim; they are part of a later sum then.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Sum of the shims' counts.
#[derive(Debug, Default)]
pub(super) struct RequestTotals {
    /// Last counts by the shim's number; none before the first call. A shim without a count was there
    /// at the first call, and has not answered yet.
    known: Option<BTreeMap<u32, Option<ServedCount>>>,
    sum: ServedCount,
}

impl RequestTotals {
    /// Adds the growth since the last call. `counts` has all shims, those without an answer, too.
    fn update(&mut self, counts: &[(u32, Option<ServedCount>)]) -> ServedCount {
        let before = self.known.take();
        let mut known = BTreeMap::new();
        for (number, answer) in counts {
            let earlier = match &before {
                // A new shim counts from its start.
                Some(before) => before
                    .get(number)
                    .copied()
                    .unwrap_or(Some(ServedCount::default())),
                None => None,
            };
            if let (Some(served), Some(earlier)) = (answer, earlier) {
                self.sum = self.sum.plus(served.since(earlier));
            }
            known.insert(*number, answer.or(earlier));
        }
        self.known = Some(known);
        self.sum
    }
}

impl Pool {
    /// Returns the requests since the first call.
    pub(crate) async fn requests(&self) -> ServedCount {
        let mut totals = self.requests.lock().await;
        let shims: Vec<_> = {
            let state = self.lock();
            let shims = state.shims.iter();
            shims
                .filter_map(|(number, entry)| Some((*number, entry.live()?.clone())))
                .collect()
        };
        let counts = shims.into_iter().map(|(number, shim)| async move {
            let answer = tokio::time::timeout(ANSWER_TIMEOUT, shim.usage(ALL_TASKS)).await;
            let usage = answer.ok().and_then(Result::ok);
            (number, usage.map(|usage| usage.served))
        });
        let counts = join_all(counts).await;
        totals.update(&counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn served(begun: u64) -> Option<ServedCount> {
        Some(ServedCount {
            begun,
            busy: begun * 10,
        })
    }

    #[test]
    fn sum_never_falls() {
        let mut totals = RequestTotals::default();
        assert_eq!(totals.update(&[(1, served(500))]), ServedCount::default());
        let sum = totals.update(&[(1, served(503)), (2, served(4))]);
        assert_eq!(Some(sum), served(7));
        assert_eq!(Some(totals.update(&[(1, None), (2, served(5))])), served(8));
        assert_eq!(Some(totals.update(&[(1, served(505))])), served(10));
        assert_eq!(Some(totals.update(&[])), served(10));
    }

    #[test]
    fn late_answers_add_no_earlier_requests() {
        let mut totals = RequestTotals::default();
        assert_eq!(totals.update(&[(1, None)]), ServedCount::default());
        assert_eq!(totals.update(&[(1, served(500))]), ServedCount::default());
        assert_eq!(Some(totals.update(&[(1, served(502))])), served(2));
    }
}
