//! Load report that waits to be sent to the leader.
//!
//! Invariant: a newer report replaces it and covers both periods.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use tokio::sync::Notify;
use wsw_api::ServiceId;
use wsw_api::automation::Load;
use wsw_api::gateway::requests::Requests;
use wsw_api::session::MAX_LOADS;
use wsw_api::time::Nanos;

/// Report of the node's load that was not sent yet.
#[derive(Debug, Default)]
pub struct LoadReports {
    next: Mutex<BTreeMap<ServiceId, Load>>,
    /// Totals of the gateway, so a newer report only replaces them.
    requests: Mutex<Vec<(ServiceId, Requests)>>,
    /// Notified when there is a report.
    pub ready: Notify,
}

impl LoadReports {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServiceId, Load>> {
        self.next.lock()
    }

    /// Adds measurements to the next report.
    pub fn add(&self, loads: BTreeMap<ServiceId, Load>) {
        if loads.is_empty() {
            return;
        }
        let mut next = self.lock();
        next.retain(|service, _| loads.contains_key(service));
        for (service, load) in loads {
            let whole = next
                .get(&service)
                .map_or(load, |earlier| merged(earlier, &load));
            next.insert(service, whole);
        }
        drop(next);
        self.ready.notify_one();
    }

    pub fn set_requests(&self, reports: Vec<(ServiceId, Requests)>) {
        let is_news = !reports.is_empty();
        *self.requests.lock() = reports;
        if is_news {
            self.ready.notify_one();
        }
    }

    pub fn has_requests(&self) -> bool {
        !self.requests.lock().is_empty()
    }

    pub fn take_requests(&self) -> Vec<(ServiceId, Requests)> {
        std::mem::take(&mut self.requests.lock())
    }

    /// Reports whether there is something to send.
    pub fn has_report(&self) -> bool {
        !self.lock().is_empty()
    }

    /// Removes and returns the next rows to send.
    pub fn take(&self) -> Vec<(ServiceId, Load)> {
        let mut next = self.lock();
        let count = next.len().min(MAX_LOADS);
        (0..count).filter_map(|_| next.pop_first()).collect()
    }
}

/// Load of two successive periods.
fn merged(earlier: &Load, later: &Load) -> Load {
    let elapsed = earlier.elapsed.saturating_add(later.elapsed);
    let busy = |load: &Load| u128::from(load.in_flight) * u128::from(load.elapsed);
    Load {
        in_flight: rounded(busy(earlier) + busy(later), elapsed),
        begun: earlier.begun.saturating_add(later.begun),
        cpu: earlier.cpu.saturating_add(later.cpu),
        elapsed,
    }
}

/// Quotient, rounded to the nearest number.
pub fn rounded(sum: u128, count: Nanos) -> u32 {
    let count = u128::from(count.max(1));
    u32::try_from((sum + count / 2) / count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake::service_id;
    use wsw_api::time::SECOND;

    #[test]
    fn unsent_report_covers_both_periods() {
        let reports = LoadReports::default();
        let load = |in_flight, seconds| Load {
            in_flight,
            begun: 10,
            cpu: 5,
            elapsed: seconds * SECOND,
        };
        reports.add([(service_id(1), load(8, 1)), (service_id(2), load(1, 1))].into());
        reports.add([(service_id(1), load(2, 2))].into());
        let expected = Load {
            in_flight: 4,
            begun: 20,
            cpu: 10,
            elapsed: 3 * SECOND,
        };
        assert_eq!(reports.take(), [(service_id(1), expected)]);
        assert!(!reports.has_report());
    }
}
