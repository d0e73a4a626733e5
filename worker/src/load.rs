//! Load of the services with a scaling rule on this node: requests, connections and CPU time of
//! their tasks, measured at intervals.
//!
//! ```text
//! shims ── Stats (CPU time, requests of Wasm tasks) ────────┐
//! gateway ── its requests to tasks of all nodes ────────────┤
//! kernel ── connections to containers without port or route ┤
//! net shim ── connections to containers ────────────────────┴─► Meter ──► LoadReports ──► session
//! ```
//! Owns: the previous measurement of each task.
//! Invariants: a service is reported only with measurements of two moments, so neither a restart of
//! the daemon nor the start of a task looks like load. Only the requests of a new replica count from
//! its start: the others have that many fewer. Without such services nothing is measured.
//! Never: decides about replicas.

use crate::board::Board;
use crate::board::loads::rounded;
use crate::controllers;
use crate::direct_calls::Calls;
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use wsw_api::automation::Load;
use wsw_api::gateway::{labels::has_routes, traefik};
use wsw_api::time::Nanos;
use wsw_api::usage::{ServedCount, Usage};
use wsw_api::{ServiceId, TaskId};
use wsw_ingress::Handover;
use wsw_ingress::gateway::Gateway;
use wsw_ingress::relay::Relay;

/// Interval between two measurements. Ten times the load has to have an effect within three seconds.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Least ratio of a pause to the measurement before it, which takes longer with many tasks: it may
/// use a twentieth of the time.
const REST: u32 = 20;
/// Longest pause. The leader ignores a report after 20 s, and a shim that hangs uses no CPU time.
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// Tasks measured at a time: each is a call to a shim.
const MAX_CALLS: usize = 16;
/// Time limits of a call and of a measurement: a shim that hangs must not delay the report of the
/// other tasks. Those without an answer are left out.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Packets that a container without clients receives at most between two measurements: neighbours are
/// looked up now and then.
const QUIET_PACKETS: u64 = 4;

/// Counters of a service at one moment, or their growth since an earlier one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub served: ServedCount,
    pub cpu: Nanos,
    /// Containers receive packets, which may be calls of other containers.
    has_traffic: bool,
    /// Connections that containers have accepted in the period, and those that are open at its end.
    calls: Calls,
}

impl Totals {
    fn load(self, elapsed: Nanos) -> Load {
        // Neither a health check nor an idle pool of connections is load.
        let calls = if self.has_traffic {
            self.calls
        } else {
            Calls::default()
        };
        Load {
            in_flight: rounded(self.served.busy.into(), elapsed)
                .max(calls.open.try_into().unwrap_or(u32::MAX)),
            // Not zero, or a service that only other containers use would be put to sleep.
            begun: (self.served.begun.max(calls.accepted)).max(self.has_traffic.into()),
            cpu: self.cpu,
            elapsed,
        }
    }
}

/// Measures the load until the future of [`Meter::run`] is dropped.
#[derive(Clone)]
pub struct Meter {
    pub board: Arc<Board>,
    pub relay: Arc<Relay>,
    pub gateway: Arc<Gateway>,
    pub handover: Arc<dyn Handover>,
}

/// Measurements of one moment.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// Tasks that ran, including those whose measurement has failed.
    running: BTreeSet<TaskId>,
    pub tasks: BTreeMap<TaskId, (ServiceId, Usage)>,
    /// Connections to containers.
    served: BTreeMap<ServiceId, ServedCount>,
    /// Of the containers that only other tasks call.
    calls: BTreeMap<TaskId, Calls>,
    /// Requests through the gateway.
    routed: BTreeMap<ServiceId, ServedCount>,
}

impl Sample {
    /// Growth of each service's counters since an earlier sample. A service without a task that is in
    /// both has none, unless the gateway had requests for it.
    pub(crate) fn since(&self, earlier: &Self) -> BTreeMap<ServiceId, Totals> {
        let mut grown = BTreeMap::<ServiceId, Totals>::new();
        for (task, (service, usage)) in &self.tasks {
            let Some((_, before)) = earlier.tasks.get(task) else {
                continue;
            };
            let totals = grown.entry(*service).or_default();
            // A task that was started again counts from zero.
            let cpu = usage.cpu_nanos.checked_sub(before.cpu_nanos);
            totals.cpu = totals.cpu.saturating_add(cpu.unwrap_or(usage.cpu_nanos));
            totals.served = totals.served.plus(usage.served.since(before.served));
            let received =
                |usage: &Usage| usage.traffic.map_or(0, |traffic| traffic.received.packets);
            let packets = received(usage).saturating_sub(received(before));
            totals.has_traffic |= packets > QUIET_PACKETS;
            if let Some((now, before)) = self.calls.get(task).zip(earlier.calls.get(task)) {
                totals.calls.accepted += now.accepted.saturating_sub(before.accepted);
                totals.calls.open += now.open;
            }
        }
        for (task, (service, usage)) in &self.tasks {
            let is_new = !earlier.running.contains(task);
            if let Some(totals) = grown.get_mut(service).filter(|_| is_new) {
                totals.served = totals.served.plus(usage.served);
            }
        }
        for (service, served) in &self.served {
            let before = earlier.served.get(service);
            if let (Some(before), Some(totals)) = (before, grown.get_mut(service)) {
                totals.served = totals.served.plus(served.since(*before));
            }
        }
        for (service, routed) in &self.routed {
            let growth = earlier.routed.get(service).map(|it| routed.since(*it));
            if let Some(growth) = growth.filter(|it| *it != ServedCount::default()) {
                let totals = grown.entry(*service).or_default();
                totals.served = totals.served.plus(growth);
            }
        }
        grown
    }
}

impl Meter {
    /// Measures and reports for ever.
    pub async fn run(self) {
        // Not in the same loop: an update must not wait for a shim that hangs.
        let requests = async {
            loop {
                tokio::time::sleep(MIN_INTERVAL).await;
                self.board.loads.set_requests(self.gateway.requests().await);
            }
        };
        tokio::join!(self.report_load(), requests);
    }

    async fn report_load(&self) {
        let (mut last, mut measured_at) = (Sample::default(), Instant::now());
        let mut pause = MIN_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let services = self.relay.routes().measured();
            let begun = Instant::now();
            let sample = if services.is_empty() {
                Sample::default()
            } else {
                self.measure(&services).await
            };
            let elapsed = begun.duration_since(measured_at).as_nanos();
            let elapsed = Nanos::try_from(elapsed).unwrap_or(Nanos::MAX);
            let grown = sample.since(&last).into_iter();
            let loads = grown.map(|(service, totals)| (service, totals.load(elapsed)));
            self.board.loads.add(loads.collect());
            (last, measured_at) = (sample, begun);
            pause = (begun.elapsed() * REST).clamp(MIN_INTERVAL, MAX_INTERVAL);
        }
    }

    async fn measure(&self, services: &BTreeSet<ServiceId>) -> Sample {
        let routed = self.gateway.served(services.iter().copied().collect());
        Sample {
            routed: routed.await.into_iter().collect(),
            ..self.measure_tasks(services).await
        }
    }

    /// Returns the process of a task that has neither a port nor a route. The connections of others would count twice.
    fn pid_if_internal(&self, task: TaskId) -> Option<u32> {
        let template = self.board.get(task)?.template?;
        let labels = &template.annotations.labels;
        let is_public = !template.endpoint.ports.is_empty()
            || has_routes(labels)
            || traefik::has_labels(labels);
        self.board
            .controllers
            .of(task)
            .ok()
            .filter(|_| !is_public)?
            .pid()
    }

    /// Measures the tasks of these services on this node, without the requests through the gateway.
    pub(crate) async fn measure_tasks(&self, services: &BTreeSet<ServiceId>) -> Sample {
        let running = self.board.running_of(services);
        if running.is_empty() {
            return Sample::default();
        }
        let here: BTreeSet<ServiceId> = running.iter().map(|(service, _)| *service).collect();
        let here: Vec<ServiceId> = here.into_iter().collect();
        let ids = running.iter().map(|(_, task)| *task).collect();
        let usages = stream::iter(running).map(|(service, task)| {
            let board = Arc::clone(&self.board);
            async move {
                // A task that has just exited has no usage.
                let usage = timeout(CALL_TIMEOUT, controllers::usage(&board, task)).await;
                Some((task, (service, usage.ok()?.ok()?)))
            }
        });
        let usages = usages.buffer_unordered(MAX_CALLS);
        let tasks = usages.take_until(tokio::time::sleep(MEASUREMENT_TIMEOUT));
        let tasks: BTreeMap<_, _> = tasks.filter_map(std::future::ready).collect().await;
        let has_network = tasks
            .iter()
            .filter(|(_, (_, usage))| usage.traffic.is_some());
        let pids = Vec::from_iter(
            has_network.filter_map(|(task, _)| Some((*task, self.pid_if_internal(*task)?))),
        );
        let calls = tokio::task::spawn_blocking(move || {
            let read = pids
                .into_iter()
                .filter_map(|(task, pid)| Some((task, Calls::of(pid)?)));
            read.collect()
        });
        Sample {
            running: ids,
            routed: BTreeMap::new(),
            calls: calls.await.unwrap_or_default(),
            tasks,
            served: self.handover.served(&here).await.into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake::{service_id, task_id};
    use wsw_api::time::SECOND;

    fn sample(rows: &[(u8, u64, u64)], connections: Option<u64>) -> Sample {
        let task = |(number, cpu, begun): &(u8, u64, u64)| {
            let usage = Usage {
                cpu_nanos: *cpu,
                served: ServedCount {
                    begun: *begun,
                    busy: begun * SECOND,
                },
                ..Usage::default()
            };
            (task_id(*number), (service_id(1), usage))
        };
        let served = connections.map(|begun| (service_id(1), ServedCount { begun, busy: 0 }));
        Sample {
            running: rows.iter().map(|(number, ..)| task_id(*number)).collect(),
            tasks: rows.iter().map(task).collect(),
            served: served.into_iter().collect(),
            ..Sample::default()
        }
    }

    #[test]
    fn tasks_count_from_their_second_measurement() {
        let mut first = sample(&[(1, 700, 90)], Some(1_000));
        assert_eq!(first.since(&Sample::default()), BTreeMap::new());
        // Its shim has not answered.
        first.running.insert(task_id(2));
        let second = sample(&[(1, 900, 94), (2, 5_000, 50)], Some(1_003));
        let grown = second.since(&first);
        let load = grown[&service_id(1)].load(2 * SECOND);
        let expected = Load {
            in_flight: 2,
            begun: 7,
            cpu: 200,
            elapsed: 2 * SECOND,
        };
        assert_eq!(load, expected);
    }

    #[test]
    fn requests_of_a_new_replica_count_at_once() {
        let first = sample(&[(1, 700, 90)], None);
        let second = sample(&[(1, 900, 94), (2, 5_000, 6)], None);
        let load = second.since(&first)[&service_id(1)].load(SECOND);
        assert_eq!((load.in_flight, load.begun, load.cpu), (10, 10, 200));
    }
}
