//! A manager's work for alerts: it looks at the problems, sends the messages that are due, and stores both.
//!
//! ```text
//! state ──► problems ──► Alerter ──► delivery ─┬─► web (formats) ──► receiver
//!   ▲                      │  ▲                └─► mail
//!   └──────── Raft ◄───────┘  └── result
//! ```
//! Invariants: the leader sends for the swarm. A manager without a leader sends only that it has none, and
//! stores nothing. No error has a receiver's address.
//! Never: decides what is due (`wsw_planner::alerts`).

mod delivery;
mod formats;
mod mail;
mod refusals;
mod web;

use delivery::Delivery;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_api::outside::Outside;
use wsw_api::{Error, Result, Time};
use wsw_manager::Manager;
use wsw_planner::Store;
use wsw_planner::alerts::{Alerter, Clock, Message, Refusal};
use wsw_planner::problems::{Facts, Problems};

/// Interval of the decisions.
const TICK: Duration = Duration::from_secs(2);
/// Age up to which the problems of an unchanged state are reused. Some depend on the time.
const MAX_AGE: Duration = Duration::from_secs(30);
/// Least ratio of the pause after a look at the state to its duration.
const REST: u32 = 20;

/// Returns what a manager knows beside the state.
pub fn facts(manager: &Manager) -> Facts {
    Facts {
        now: wall(),
        has_leader: manager.leader().is_some(),
        unreachable: manager.unreachable(),
        failing: None,
        read_certificate: wsw_x509::Served::describe,
    }
}

fn wall() -> Time {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    Time(since.as_nanos().try_into().unwrap_or(u64::MAX))
}

/// Factor by which delays and pauses are shorter. Only debug builds have another one than 1, for tests.
pub fn speed() -> u32 {
    let asked = std::env::var("WSW_ALERT_SPEED").ok();
    let speed = asked.and_then(|it| it.parse().ok());
    speed
        .filter(|it| cfg!(debug_assertions) && *it > 0)
        .unwrap_or(1)
}

/// The clock of delays and pauses.
#[derive(Clone, Copy)]
struct Stopwatch {
    begun: Instant,
    speed: u32,
}

impl Stopwatch {
    fn start() -> Self {
        Self {
            begun: Instant::now(),
            speed: speed(),
        }
    }

    fn now(self) -> Clock {
        let nanos = (self.begun.elapsed() * self.speed).as_nanos();
        Clock {
            monotonic: Time(nanos.try_into().unwrap_or(u64::MAX)),
            wall: wall(),
        }
    }
}

/// An alerter, and its deliveries in progress.
struct Sender {
    alerter: Alerter,
    deliveries: JoinSet<(Message, Result<(), Refusal>)>,
}

impl Sender {
    fn new(view: &Store, clock: Clock) -> Self {
        Self {
            alerter: Alerter::new(view.alerts().clone(), clock),
            deliveries: JoinSet::new(),
        }
    }

    /// Takes the results of deliveries, and begins those that are due. A `leader` sends heartbeats, too.
    fn step(&mut self, view: &Store, problems: &Problems, clock: Clock, leader: Option<&Manager>) {
        while let Some(Ok((message, result))) = self.deliveries.try_join_next() {
            if let Err(Refusal { reason, .. }) = &result {
                tracing::warn!(
                    receiver = message.receiver,
                    reason,
                    "a message was not delivered"
                );
            }
            self.alerter.answered(&message, result, clock);
        }
        self.alerter.observe(view, problems, clock);
        let settings = view
            .alert_settings()
            .ok()
            .filter(|_| view.allows(Outside::Alerts));
        let settings = settings.unwrap_or_default();
        let mut messages = self.alerter.due(view, &settings, clock);
        messages.extend(leader.and_then(|_| self.alerter.heartbeat(&settings, clock)));
        for message in messages {
            let delivery = Delivery::new(view, &settings, message.clone());
            let confirmer = leader.filter(|_| message.alerts.is_empty()).cloned();
            self.deliveries.spawn(async move {
                if let Some(manager) = confirmer {
                    // Ends with this sender if the majority is gone.
                    while manager.read().await.is_err() || !manager.leads() {
                        tokio::time::sleep(TICK).await;
                    }
                }
                let result = async { delivery?.send().await };
                (message, result.await.map(drop))
            });
        }
    }
}

/// The problems of a state.
struct Look {
    problems: Problems,
    of: (u64, Facts),
    at: Instant,
    took: Duration,
}

impl Look {
    /// Looks at the whole state, so that people and alerts have the same list. That happens outside the
    /// leader's loop, and for a twentieth of the time at most.
    async fn next(last: Option<Self>, view: &Store, facts: Facts, speed: u32) -> Option<Self> {
        let is_good = |it: &Self| {
            let (index, known) = &it.of;
            let is_same = (*index, &known.unreachable, &known.failing)
                == (view.index(), &facts.unreachable, &facts.failing);
            it.at.elapsed()
                < if is_same {
                    MAX_AGE / speed
                } else {
                    Duration::ZERO
                }
                .max(it.took * REST)
        };
        if let Some(last) = last.filter(is_good) {
            return Some(last);
        }
        let view = view.clone();
        let look = move || {
            let at = Instant::now();
            Self {
                problems: Problems::of(&view, &facts),
                of: (view.index(), facts),
                took: at.elapsed(),
                at,
            }
        };
        tokio::task::spawn_blocking(look).await.ok()
    }
}

/// Sends for the swarm as long as this manager leads.
async fn lead(manager: &Manager, stopwatch: Stopwatch) {
    let Ok(view) = manager.read().await else {
        return;
    };
    let (mut sender, mut look) = (Sender::new(&view, stopwatch.now()), None);
    drop(view);
    while manager.leads() {
        let (view, failing) = (manager.store(), Some(sender.alerter.failing()));
        let facts = Facts {
            failing,
            ..facts(manager)
        };
        look = Look::next(look, &view, facts, stopwatch.speed).await;
        let Some(Look { problems, .. }) = &look else {
            return;
        };
        sender.alerter.notice(&view, stopwatch.now());
        sender.step(&view, problems, stopwatch.now(), Some(manager));
        let rows = sender.alerter.unstored(&view);
        drop(view);
        if !rows.is_empty()
            && let Err(error) = manager.write(Write::SetAlerts(rows)).await
        {
            tracing::debug!(%error, "cannot store alerts");
        }
        tokio::time::sleep(TICK / stopwatch.speed).await;
    }
}

/// Reports the lack of a leader, and its end, for the manager that a node has at each time:
/// `--force-new-cluster` replaces it. Runs until the node is gone.
pub async fn watch_leader(mut managers: watch::Receiver<Option<Manager>>) {
    let (stopwatch, mut sender) = (Stopwatch::start(), None);
    loop {
        tokio::time::sleep(TICK / stopwatch.speed).await;
        let current = managers.wait_for(Option::is_some).await;
        let Some(manager) = current.ok().and_then(|it| it.clone()) else {
            return;
        };
        let problems = match manager.leader() {
            Some(_) if sender.is_none() => continue,
            Some(_) => Problems::default(),
            None => Problems::without_leader(),
        };
        let clock = stopwatch.now();
        let own = sender.get_or_insert_with(|| Sender::new(&Store::default(), clock));
        own.step(&manager.store(), &problems, clock, None);
        sender.take_if(|own| own.alerter.is_idle());
    }
}

/// Sends for the swarm whenever this manager leads. Runs until it is dropped.
pub async fn keep(manager: Manager) {
    let stopwatch = Stopwatch::start();
    loop {
        if manager.leads() && manager.store().knows(Feature::Alerts) {
            lead(&manager, stopwatch).await;
        }
        tokio::time::sleep(TICK / stopwatch.speed).await;
    }
}

/// Sends a test message from this manager, and returns the receiver's answer.
pub async fn test(view: &Store, receiver: &str) -> Result<String> {
    let settings = view.alert_settings()?;
    if !settings.all().any(|(name, _)| name == receiver) {
        return Err(Error::not_found(format!(
            "the config wsw-alerts has no receiver {receiver}"
        )));
    }
    let delivery = Delivery::new(view, &settings, Message::test(&settings, receiver, wall()));
    let refused = |why: Refusal| Error::conflict(format!("receiver {receiver}: {}", why.reason));
    async { delivery?.send().await }.await.map_err(refused)
}
