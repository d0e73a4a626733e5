//! What this node and its services use, for the dashboard.
//!
//! Owns: when they are measured: rarely by itself, and whenever a manager asks.
//! Invariant: nothing leaves the node unless a manager asks.

mod history;
mod machine;

use crate::load::{Meter, Sample};
use history::History;
use machine::Machine;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use wsw_api::ServiceId;
use wsw_api::time::{Nanos, SECOND};
use wsw_api::usage::{NodeUsage, Rates};

/// Shortest and longest pause between two measurements that nobody has asked for.
const PAUSES: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(600));
/// Pause for each task that has a process: its shim reads some thirty files of its cgroups.
const PAUSE_PER_TASK: Duration = Duration::from_secs(20);
/// Age up to which a measurement answers further requests.
const FRESH: Duration = Duration::from_secs(2);
/// Longest period whose average counts as the current rate. After a longer one, a period of
/// [`SHORT_PERIOD`] is measured.
const CURRENT: Duration = Duration::from_secs(15);
const SHORT_PERIOD: Duration = Duration::from_millis(500);

/// Counters of one moment.
#[derive(Default)]
struct Reading {
    /// Since the recorder's start.
    at: Duration,
    tasks: Sample,
    names: BTreeMap<ServiceId, String>,
    /// Requests and errors of this node's gateway, by the names of services.
    routed: BTreeMap<String, [u64; 2]>,
    machine: Machine,
}

#[derive(Default)]
struct State {
    /// The last two readings, the later one last.
    readings: [Option<Reading>; 2],
    history: History,
}

pub struct Recorder {
    meter: Meter,
    data_root: PathBuf,
    start: Instant,
    state: Mutex<State>,
}

fn nanos(duration: Duration) -> Nanos {
    duration.as_nanos().try_into().unwrap_or(Nanos::MAX)
}

impl Reading {
    fn seconds_since(&self, earlier: &Self) -> f32 {
        (self.at - earlier.at).as_secs_f32().max(f32::EPSILON)
    }

    fn of_services(&self, earlier: &Self) -> BTreeMap<String, Rates> {
        let seconds = self.seconds_since(earlier);
        let mut by_id = BTreeMap::<ServiceId, Rates>::new();
        for (service, usage) in self.tasks.tasks.values() {
            by_id.entry(*service).or_default().memory += usage.memory_bytes as f32;
        }
        for (service, grown) in self.tasks.since(&earlier.tasks) {
            let rates = by_id.entry(service).or_default();
            rates.cpu = grown.cpu as f32 / SECOND as f32 / seconds;
            rates.requests = grown.served.begun as f32 / seconds;
        }
        let named = |(id, rates)| Some((self.names.get(&id)?.clone(), rates));
        let mut all: BTreeMap<String, Rates> = by_id.into_iter().filter_map(named).collect();
        for (name, counts) in &self.routed {
            let before = earlier.routed.get(name).copied().unwrap_or_default();
            // A new process of the gateway counts from zero.
            let grown = |at: usize| counts[at].checked_sub(before[at]).unwrap_or(counts[at]);
            let rates = all.entry(name.clone()).or_default();
            rates.requests += grown(0) as f32 / seconds;
            rates.errors += grown(1) as f32 / seconds;
        }
        all
    }

    fn of_tasks(&self, earlier: &Self, name: &str) -> BTreeMap<String, Rates> {
        let tasks = self.tasks.tasks.iter();
        let own =
            tasks.filter(|(_, (service, _))| self.names.get(service).is_some_and(|it| it == name));
        own.map(|(task, (_, usage))| {
            let before = earlier
                .tasks
                .tasks
                .get(task)
                .map_or(usage, |(_, before)| before);
            let cpu = usage.cpu_nanos.saturating_sub(before.cpu_nanos) as f32 / SECOND as f32;
            let rates = Rates {
                cpu: cpu / self.seconds_since(earlier),
                memory: usage.memory_bytes as f32,
                ..Rates::default()
            };
            (task.to_string(), rates)
        })
        .collect()
    }
}

impl Recorder {
    pub fn new(meter: Meter, data_root: PathBuf) -> Self {
        Self {
            meter,
            data_root,
            start: Instant::now(),
            state: Mutex::default(),
        }
    }

    /// Measures now and then, for ever.
    pub async fn run(self: Arc<Self>) {
        let mut pause = PAUSES.0;
        loop {
            sleep(pause).await;
            let tasks = self.measure(&mut *self.state.lock().await).await;
            let tasks = u32::try_from(tasks).unwrap_or(u32::MAX);
            pause = PAUSE_PER_TASK
                .saturating_mul(tasks)
                .clamp(PAUSES.0, PAUSES.1);
        }
    }

    /// Adds a reading, and returns the number of its tasks.
    async fn measure(&self, state: &mut State) -> usize {
        let (at, names) = (self.start.elapsed(), self.meter.board.running_services());
        let mut routed = BTreeMap::<String, [u64; 2]>::new();
        for route in self.meter.gateway.counts().await.unwrap_or_default().routes {
            let [requests, errors] = routed.entry(route.service).or_default();
            *requests += route.statuses.iter().sum::<u64>();
            *errors += route.statuses[4];
        }
        let data_root = self.data_root.clone();
        let machine = tokio::task::spawn_blocking(move || Machine::read(&data_root));
        let tasks = self
            .meter
            .measure_tasks(&names.keys().copied().collect())
            .await;
        let count = tasks.tasks.len();
        let reading = Reading {
            at,
            tasks,
            names,
            routed,
            machine: machine.await.unwrap_or_default(),
        };
        if let Some(earlier) = &state.readings[1] {
            state
                .history
                .add(nanos(earlier.at), nanos(at), &reading.of_services(earlier));
        }
        state.readings = [state.readings[1].take(), Some(reading)];
        count
    }

    /// Returns the current usage, with the tasks and the history of one service.
    pub async fn report(&self, service: Option<&str>) -> NodeUsage {
        let mut state = self.state.lock().await;
        let is_within = |reading: &Option<Reading>, age| {
            reading
                .as_ref()
                .is_some_and(|it| self.start.elapsed() - it.at < age)
        };
        if !is_within(&state.readings[1], FRESH) {
            self.measure(&mut state).await;
        }
        if !is_within(&state.readings[0], CURRENT) {
            sleep(SHORT_PERIOD).await;
            self.measure(&mut state).await;
        }
        let [Some(earlier), Some(now)] = &state.readings else {
            return NodeUsage::default();
        };
        NodeUsage {
            machine: now.machine.since(&earlier.machine),
            services: now.of_services(earlier),
            tasks: service
                .map(|name| now.of_tasks(earlier, name))
                .unwrap_or_default(),
            history: service
                .map(|name| state.history.of(name))
                .unwrap_or_default(),
        }
    }
}
