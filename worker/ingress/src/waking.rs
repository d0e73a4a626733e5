//! Services without a running task whose clients wait: the connections held for them, and the
//! requests to the leader to wake them.
//!
//! ```text
//! connection ──► hold ──► request ──► agent ──► leader (`WorkerFrame::Wake`)
//!                  └── task_ready ◄── has_task ◄── a task of this node, or a row of the leader's table
//! ```
//! Owns: the numbers of held connections, and the notifications.
//! Invariants: at most [`MAX_HELD`] connections are held on the node and [`MAX_HELD_OF_A_SERVICE`] of
//! one service. A task that starts between `hold` and `task_ready` is not missed. A service without
//! waiting clients takes no memory here.
//! Never: touches a connection.

use crate::routes::RouteChange;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};
use wsw_api::id::{ServiceId, SourceId};

/// Connections held on the node: half of those that may be handed off at a time, so that other
/// services stay reachable. Each is a descriptor and a few hundred bytes.
const MAX_HELD: usize = 2_048;
/// Connections held for one service: more than clients open in the second in which it starts, and few
/// enough for its first replica.
const MAX_HELD_OF_A_SERVICE: usize = 512;
/// Interval at which the leader is asked again while clients wait: a request may be lost with the
/// leader that got it.
const WAKE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Shortest and longest pause between attempts once a task runs: its program may not listen yet, and
/// nothing reports when it does.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));

struct SleepingService {
    connections: usize,
    /// Changes when a task of the service runs.
    tasks: watch::Sender<()>,
    /// Time of the last request to the leader.
    asked: Instant,
}

#[derive(Default)]
struct State {
    waiting: BTreeMap<ServiceId, SleepingService>,
    connections: usize,
    /// Services that the leader is to be asked for.
    requests: BTreeSet<ServiceId>,
    /// Sources that it is to wake in the same way.
    webhooks: BTreeSet<SourceId>,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Waking {
    state: Mutex<State>,
    /// Notified when there is a request for the leader.
    pub requested: Notify,
}

impl std::fmt::Debug for Waking {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waking")
            .field("connections", &self.lock().connections)
            .finish_non_exhaustive()
    }
}

impl Waking {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Holds a connection and asks for a task; none if too many are held. Offer the connection once
    /// more before the first [`HeldConnection::task_ready`]: a task may have started before this call.
    pub fn hold(self: &Arc<Self>, service: ServiceId) -> Option<HeldConnection> {
        let mut state = self.lock();
        if state.connections >= MAX_HELD {
            return None;
        }
        let is_first = !state.waiting.contains_key(&service);
        let waiting = state
            .waiting
            .entry(service)
            .or_insert_with(|| SleepingService {
                connections: 0,
                tasks: watch::Sender::new(()),
                asked: Instant::now(),
            });
        if waiting.connections >= MAX_HELD_OF_A_SERVICE {
            return None;
        }
        waiting.connections += 1;
        let tasks = waiting.tasks.subscribe();
        state.connections += 1;
        if is_first {
            state.requests.insert(service);
        }
        drop(state);
        if is_first {
            self.requested.notify_one();
        }
        Some(HeldConnection {
            waking: Arc::clone(self),
            service,
            tasks,
            pause: None,
        })
    }

    /// Waits until a connection that no task took should be offered again; the first call holds it.
    /// Returns false after the time limit, or if too many connections are held.
    pub async fn next_offer(
        self: &Arc<Self>,
        held: &mut Option<HeldConnection>,
        service: ServiceId,
        until: Instant,
    ) -> bool {
        match held {
            Some(held) => timeout_at(until, held.task_ready()).await.is_ok(),
            None => {
                *held = self.hold(service);
                held.is_some()
            }
        }
    }

    /// Asks the leader again for a task of the service, unless it was asked a short time ago: however
    /// many clients wait, it gets as many requests as for one.
    fn ask_again(&self, service: ServiceId) {
        let mut state = self.lock();
        let Some(waiting) = state.waiting.get_mut(&service) else {
            return;
        };
        if waiting.asked.elapsed() < WAKE_RETRY_INTERVAL {
            return;
        }
        waiting.asked = Instant::now();
        state.requests.insert(service);
        drop(state);
        self.requested.notify_one();
    }

    /// Asks the leader for a task on behalf of the gateway, which holds its requests itself.
    pub fn request(&self, service: ServiceId) {
        let mut state = self.lock();
        if state.requests.len() < MAX_HELD {
            state.requests.insert(service);
        }
        drop(state);
        self.requested.notify_one();
    }

    /// Passes on the call of a source's webhook.
    pub fn call_webhook(&self, source: SourceId) {
        let mut state = self.lock();
        if state.webhooks.len() < MAX_HELD {
            state.webhooks.insert(source);
        }
        drop(state);
        self.requested.notify_one();
    }

    pub fn has_webhooks(&self) -> bool {
        !self.lock().webhooks.is_empty()
    }

    pub fn take_webhook(&self) -> Option<SourceId> {
        self.lock().webhooks.pop_first()
    }

    /// Reports whether there is a request for the leader.
    pub fn has_requests(&self) -> bool {
        !self.lock().requests.is_empty()
    }

    /// Removes and returns the next request for the leader.
    pub fn take_request(&self) -> Option<ServiceId> {
        self.lock().requests.pop_first()
    }

    /// Notes the services that have running tasks by the leader's table.
    pub fn routes_changed(&self, change: &RouteChange) {
        for row in &change.endpoints {
            if row.nodes.iter().any(|(_, running)| *running > 0) {
                self.has_task(row.service);
            }
        }
        for row in &change.endpoint_changes {
            if row
                .nodes
                .iter()
                .any(|(_, running)| matches!(running, Some(1..)))
            {
                self.has_task(row.service);
            }
        }
    }

    /// Notes that a task of the service runs, here or on another node.
    pub fn has_task(&self, service: ServiceId) {
        if let Some(waiting) = self.lock().waiting.get(&service) {
            waiting.tasks.send_replace(());
        }
    }
}

/// Connection that waits for a task, until dropped.
pub struct HeldConnection {
    waking: Arc<Waking>,
    service: ServiceId,
    tasks: watch::Receiver<()>,
    /// Pause before the next attempt, once a task has been reported.
    pause: Option<Duration>,
}

impl HeldConnection {
    /// Waits until the next attempt to deliver the connection makes sense.
    pub async fn task_ready(&mut self) {
        let Some(pause) = self.pause else {
            while timeout(WAKE_RETRY_INTERVAL, self.tasks.changed())
                .await
                .is_err()
            {
                self.waking.ask_again(self.service);
            }
            self.pause = Some(RETRY_BACKOFF.0);
            return;
        };
        // Another task may be ready before this one.
        let _ = timeout(pause, self.tasks.changed()).await;
        self.pause = Some((pause * 2).min(RETRY_BACKOFF.1));
        // The task may have exited, and the service sleeps again.
        self.waking.ask_again(self.service);
    }
}

impl Drop for HeldConnection {
    fn drop(&mut self) {
        let mut state = self.waking.lock();
        state.connections = state.connections.saturating_sub(1);
        let Some(waiting) = state.waiting.get_mut(&self.service) else {
            return;
        };
        waiting.connections = waiting.connections.saturating_sub(1);
        if waiting.connections == 0 {
            state.waiting.remove(&self.service);
            state.requests.remove(&self.service);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::service_id;
    use tokio::task::JoinSet;

    #[tokio::test(start_paused = true)]
    async fn start_before_the_wait_is_not_missed() {
        let waking = Arc::<Waking>::default();
        let mut held = waking.hold(service_id(1)).unwrap();
        let _other = waking.hold(service_id(1)).unwrap();
        assert_eq!(waking.take_request(), Some(service_id(1)));
        assert_eq!(waking.take_request(), None, "asked once");
        waking.has_task(service_id(1));
        held.task_ready().await;
        // The program does not listen yet.
        held.task_ready().await;
    }

    #[test]
    fn flood_on_one_service_leaves_room_for_others() {
        let waking = Arc::<Waking>::default();
        let held: Vec<_> = (0..MAX_HELD)
            .map_while(|_| waking.hold(service_id(1)))
            .collect();
        assert_eq!(held.len(), MAX_HELD_OF_A_SERVICE);
        assert!(waking.hold(service_id(2)).is_some());
        drop(held);
        let state = waking.lock();
        assert!(state.waiting.is_empty() && state.connections == 0);
    }

    #[tokio::test(start_paused = true)]
    async fn asks_again_while_clients_wait() {
        let waking = Arc::<Waking>::default();
        let mut held = waking.hold(service_id(1)).unwrap();
        waking.take_request();
        let waiting = tokio::spawn(async move { held.task_ready().await });
        while !waking.has_requests() {
            tokio::time::sleep(WAKE_RETRY_INTERVAL / 2).await;
        }
        waiting.abort();
        assert!(waiting.await.is_err());
        assert!(!waking.has_requests(), "nobody waits any more");
    }

    #[tokio::test(start_paused = true)]
    async fn many_clients_cause_few_requests() {
        let waking = Arc::<Waking>::default();
        let (mut clients, mut requests) = (JoinSet::new(), 0);
        for moment in 0..20 {
            if moment < 10 {
                let mut held = waking.hold(service_id(1)).unwrap();
                clients.spawn(async move { held.task_ready().await });
            }
            tokio::time::sleep(WAKE_RETRY_INTERVAL / 10).await;
            requests += u32::from(waking.take_request().is_some());
        }
        assert!((2..=3).contains(&requests), "{requests} in two seconds");
    }
}
