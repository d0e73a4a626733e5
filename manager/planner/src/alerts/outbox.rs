//! The messages that each receiver is owed, and the time for the next one.
//!
//! Invariants: a receiver has one message under way, which has everything that it is owed. An alert stays
//! until all have its end, or for a day after that.

use super::{Alerter, Clock, Message};
use crate::Store;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use wsw_api::alert::settings::{Format, HEARTBEAT, Receiver, Settings};
use wsw_api::alert::{Alert, Told};
use wsw_api::id::PayloadId;
use wsw_api::payload::PayloadKind;
use wsw_api::problem::Object;
use wsw_api::time::{DAY, MINUTE, Nanos, SECOND, Time};

/// A message waits this long for further alerts.
const GROUP_PERIOD: Nanos = 30 * SECOND;
/// Messages to one receiver within [`RATE_PERIOD`]. The next one sums up what has happened meanwhile.
const MAX_MESSAGES: usize = 10;
const RATE_PERIOD: Nanos = 10 * MINUTE;
/// First and longest pause after a failure; it doubles.
const RETRY_DELAYS: (Nanos, Nanos) = (5 * SECOND, 15 * MINUTE);
/// Interval of heartbeats, and of the repetitions without which Alertmanager ends an alert.
const BEAT_INTERVAL: Nanos = MINUTE;
/// Heartbeats stop when deliveries have failed for this long.
const FAILING_PERIOD: Nanos = 5 * MINUTE;

/// Failure of a delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// In wsw's own words, without the address.
    pub reason: String,
    /// The pause that the receiver asks for.
    pub retry_after: Option<Nanos>,
}

/// State of one receiver.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Its settings and secret. With other ones, the next attempt is made at once.
    version: (Receiver, Option<PayloadId>),
    is_busy: bool,
    owed_since: Option<Time>,
    /// Times of the last messages.
    sent: VecDeque<Time>,
    failure: Option<Failure>,
}

#[derive(Debug)]
struct Failure {
    reason: String,
    since: Time,
    attempts: u32,
    retry_at: Time,
}

/// True if the settings of a receiver give it this alert.
pub fn wants(name: &str, receiver: &Receiver, alert: &Alert) -> bool {
    let is_of_stack = || receiver.stacks.iter().any(|it| alert.stacks.contains(it));
    (receiver.stacks.is_empty() || is_of_stack())
        && (receiver.notices || !alert.is_notice())
        && alert.subject != Object::Receiver.with(name)
}

/// True if a mute names the alert's object, or the only stack that it concerns, or nothing.
pub fn is_muted(view: &Store, alert: &Alert, wall: Time) -> bool {
    let is_of_node = matches!(alert.subject.object, Object::Node | Object::Nodes);
    let stack = (alert.stacks.first()).filter(|_| alert.stacks.len() == 1 && !is_of_node);
    let names = ["", &alert.name, &alert.subject.key].into_iter();
    (names.chain(stack.map(String::as_str)))
        .any(|name| view.mutes().get(name).is_some_and(|until| *until > wall))
}

fn is_owed(view: &Store, (name, receiver): (&str, &Receiver), alert: &Alert, wall: Time) -> bool {
    wants(name, receiver, alert)
        && match alert.told.get(name) {
            Some(Told::End) => false,
            Some(Told::Open(_)) if alert.ended.is_some() => true,
            _ if is_muted(view, alert, wall) => false,
            // The clock may have been set back.
            Some(Told::Open(at)) => at.0.abs_diff(wall.0) >= DAY,
            None => true,
        }
}

impl Queue {
    fn is_free(&self, now: Time) -> bool {
        !self.is_busy && (self.failure.as_ref()).is_none_or(|it| it.retry_at <= now)
    }

    fn is_beat_due(&self, now: Time) -> bool {
        (self.sent.back()).is_none_or(|last| now.since(*last) >= BEAT_INTERVAL)
    }

    fn has_room(&self, now: Time) -> bool {
        let recent = self.sent.iter().filter(|at| now.since(**at) < RATE_PERIOD);
        recent.count() < MAX_MESSAGES
    }
}

impl Alerter {
    /// Returns the messages that are due, by their receivers. Each needs a call of [`Self::answered`].
    pub fn due(&mut self, view: &Store, settings: &Settings, clock: Clock) -> Vec<Message> {
        let (now, wall) = (clock.monotonic, clock.wall);
        self.follow(view, settings);
        let is_settled = |alert: &&Arc<Alert>| {
            let mut receivers = settings.receivers.iter();
            alert.ended.is_some_and(|ended| {
                ended.0.abs_diff(wall.0) >= DAY
                    || !receivers.any(|(name, it)| is_owed(view, (name, it), alert, wall))
            })
        };
        for settled in self.alerts.clone().values().filter(is_settled) {
            self.alerts.remove(&settled.subject);
        }
        let mut messages = Vec::new();
        for (name, receiver) in &settings.receivers {
            let queue = self.queues.entry(name.clone()).or_default();
            let is_owed = |alert: &Alert| is_owed(view, (name, receiver), alert, wall);
            let repeats = receiver.format == Format::Alertmanager;
            let is_repeated = |alert: &Alert| {
                repeats
                    && alert.ended.is_none()
                    && alert.told.contains_key(name)
                    && !is_muted(view, alert, wall)
            };
            let alerts = self.alerts.values();
            let alerts: Vec<_> = alerts.filter(|it| is_owed(it) || is_repeated(it)).collect();
            let has_news = alerts.iter().any(|it| is_owed(it));
            queue.owed_since = has_news.then(|| queue.owed_since.unwrap_or(now));
            if alerts.is_empty() {
                queue.failure = None;
                continue;
            }
            let is_due = match queue.owed_since {
                Some(since) => now.since(since) >= GROUP_PERIOD && (repeats || queue.has_room(now)),
                None => queue.is_beat_due(now),
            };
            if is_due && queue.is_free(now) {
                queue.is_busy = true;
                messages.push(Message {
                    alerts: alerts.into_iter().cloned().collect(),
                    uncounted: self.watch.uncounted,
                    ..Message::empty(settings, name, wall)
                });
            }
        }
        messages
    }

    /// Returns the heartbeat if one is due. The caller has to confirm first that it still leads.
    pub fn heartbeat(&mut self, settings: &Settings, clock: Clock) -> Option<Message> {
        let now = clock.monotonic;
        let has_failed = |(name, queue): (&String, &Queue)| {
            let since = queue.failure.as_ref().map(|it| it.since);
            name != HEARTBEAT && since.is_some_and(|since| now.since(since) >= FAILING_PERIOD)
        };
        let deliveries_work = !self.queues.iter().any(has_failed);
        let queue = self.queues.get_mut(HEARTBEAT)?;
        (deliveries_work && queue.is_free(now) && queue.is_beat_due(now)).then(|| {
            queue.is_busy = true;
            Message::empty(settings, HEARTBEAT, clock.wall)
        })
    }

    /// Keeps a queue for each receiver of the settings.
    fn follow(&mut self, view: &Store, settings: &Settings) {
        let mut known = std::mem::take(&mut self.queues);
        for (name, receiver) in settings.all() {
            let secret = view.payload_by_name(PayloadKind::Secret, &receiver.secret);
            let (version, mut queue) = (
                (receiver, secret.map(|it| it.id)),
                known.remove(name).unwrap_or_default(),
            );
            if let Some(failure) = queue.failure.as_mut().filter(|_| queue.version != version) {
                (failure.attempts, failure.retry_at) = (0, Time(0));
            }
            queue.version = version;
            self.queues.insert(name.to_owned(), queue);
        }
    }

    /// Records the result of a delivery.
    pub fn answered(&mut self, message: &Message, result: Result<(), Refusal>, clock: Clock) {
        let (name, now) = (&message.receiver, clock.monotonic);
        let Some(queue) = self.queues.get_mut(name) else {
            return;
        };
        queue.is_busy = false;
        let earlier = queue.failure.take();
        if let Err(refusal) = result {
            let (since, attempts) = earlier.map_or((now, 0), |it| (it.since, it.attempts));
            let longest = if name == HEARTBEAT {
                BEAT_INTERVAL
            } else {
                RETRY_DELAYS.1
            };
            let own = (RETRY_DELAYS.0 << attempts.min(16)).min(longest);
            queue.failure = Some(Failure {
                reason: refusal.reason,
                since,
                attempts: attempts.saturating_add(1),
                retry_at: now.after(own.max(refusal.retry_after.unwrap_or(0).min(DAY))),
            });
            return;
        }
        queue.owed_since = None;
        queue.sent.push_back(now);
        queue
            .sent
            .drain(..queue.sent.len().saturating_sub(MAX_MESSAGES));
        for sent in &message.alerts {
            let told = match (sent.ended, sent.told.get(name)) {
                (Some(_), _) => Told::End,
                // A repetition for Alertmanager is not worth a write.
                (None, Some(Told::Open(at))) if at.0.abs_diff(clock.wall.0) < DAY => continue,
                (None, _) => Told::Open(clock.wall),
            };
            let own = self.alerts.get_mut(&sent.subject);
            if let Some(own) = own.filter(|own| own.since == sent.since) {
                Arc::make_mut(own).told.insert(name.clone(), told);
            }
        }
    }

    /// Receivers whose last delivery has failed, with the reasons.
    pub fn failing(&self) -> BTreeMap<String, String> {
        let reason = |queue: &Queue| Some(queue.failure.as_ref()?.reason.clone());
        let all = self.queues.iter();
        all.filter_map(|(name, queue)| Some((name.clone(), reason(queue)?)))
            .collect()
    }
}
