//! The loop of one receiver: reads the logs of its tasks in rounds, sends, and confirms positions.
//!
//! Invariant: a batch stays in memory until it is confirmed, and is sent again over each new
//! connection. Nothing more is read while the receiver is away.

use crate::connection::Connection;
use crate::format::{Batch, Encoder};
use crate::shipment::Shipment;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wsw_api::log::Receiver;
use wsw_api::{TaskId, Time};

/// Pause after a round without lines.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause before a new connection.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time for which a connection has to stay intact after a batch that the receiver does not
/// acknowledge: one that exits loses what it has not read. Also the interval at which positions are
/// stored.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);
/// Bytes after which a round ends.
const BATCH_BYTES: usize = 512 << 10;
/// Bytes of all batches that are not confirmed.
const UNCONFIRMED_BYTES: usize = 32 << 20;
/// Limits of the logs of removed tasks that wait for one receiver. The oldest ones are dropped first.
const UNSENT_LIFETIME: Duration = Duration::from_secs(86_400);
const MAX_UNSENT_BYTES: u64 = 1 << 30;
const MAX_UNSENT_LOGS: usize = 10_000;
/// Interval at which these limits are checked.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// A batch that is not confirmed.
struct Pending {
    batch: Batch,
    positions: Vec<(TaskId, Time)>,
    /// Time at which the current connection has taken it.
    sent_at: Option<Instant>,
}

/// What the senders share with those who give them work.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub tasks: BTreeMap<TaskId, Receiver>,
    /// Tasks whose receiver is being replaced.
    pub cancelled: BTreeSet<TaskId>,
    /// For each running sender, the shipments that it has not taken yet.
    pub new: BTreeMap<Receiver, Vec<Shipment>>,
    pub problems: BTreeMap<Receiver, String>,
}

pub(crate) struct Sender {
    state: Arc<Mutex<State>>,
    hostname: Arc<str>,
    receiver: Receiver,
    /// In the order of their turns.
    shipments: VecDeque<Shipment>,
    pending: VecDeque<Pending>,
    connection: Option<Connection>,
    confirmed_at: Instant,
    expired_at: Instant,
}

impl Sender {
    pub fn new(state: Arc<Mutex<State>>, hostname: Arc<str>, receiver: Receiver) -> Self {
        Self {
            state,
            hostname,
            receiver,
            shipments: VecDeque::new(),
            pending: VecDeque::new(),
            connection: None,
            confirmed_at: Instant::now(),
            expired_at: Instant::now(),
        }
    }

    /// Runs until no task is left.
    pub async fn run(mut self) {
        while self.take_new() {
            let round = tokio::task::spawn_blocking(move || {
                let has_lines = self.round();
                (self, has_lines)
            });
            // An error means that the daemon is shutting down.
            let Ok((back, has_lines)) = round.await else {
                return;
            };
            self = back;
            match self.send().await {
                Ok(()) if has_lines => {}
                Ok(()) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(error) => {
                    self.fail(&error);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Takes the shipments that were added. Without any at all it signs off, and returns false.
    fn take_new(&mut self) -> bool {
        let mut state = self.state.lock();
        self.shipments.extend(
            state
                .new
                .get_mut(&self.receiver)
                .into_iter()
                .flat_map(std::mem::take),
        );
        if self.shipments.is_empty() {
            state.new.remove(&self.receiver);
            state.problems.remove(&self.receiver);
        }
        !self.shipments.is_empty()
    }

    async fn send(&mut self) -> io::Result<()> {
        if let Some(connection) = &mut self.connection
            && let Err(error) = connection.check().await
        {
            // A receiver may close a connection that is idle.
            self.connection = None;
            if !self.pending.is_empty() {
                return Err(error);
            }
        }
        for pending in self.pending.iter_mut().filter(|it| it.sent_at.is_none()) {
            let connection = match &mut self.connection {
                Some(connection) => connection,
                none => none.insert(Connection::open(&self.receiver).await?),
            };
            connection.send(&pending.batch).await?;
            pending.sent_at = Some(Instant::now());
        }
        Ok(())
    }

    fn fail(&mut self, error: &io::Error) {
        self.connection = None;
        if !crate::connection::acknowledges(&self.receiver) {
            self.pending.iter_mut().for_each(|it| it.sent_at = None);
        }
        let address = &self.receiver.address;
        let problem = format!("the log receiver {address} gets no lines: {error}");
        let problems = &mut self.state.lock().problems;
        if problems.insert(self.receiver.clone(), problem).is_none() {
            tracing::warn!(%address, %error, "cannot send logs; their lines wait in the local files");
        }
    }

    /// Does the work on files. Returns true if it has read lines. Blocking.
    fn round(&mut self) -> bool {
        if self.confirmed_at.elapsed() >= CONFIRMATION_DELAY {
            self.confirmed_at = Instant::now();
            self.confirm();
        }
        let cancelled = self.state.lock().cancelled.clone();
        if !cancelled.is_empty() {
            self.end(|it| cancelled.contains(&it.task));
        }
        if self.expired_at.elapsed() >= EXPIRY_INTERVAL {
            self.expired_at = Instant::now();
            self.expire();
        }
        let bytes: usize = self.pending.iter().map(|it| it.batch.data.len()).sum();
        let is_blocked = self.pending.iter().any(|it| it.sent_at.is_none());
        !is_blocked && bytes < UNCONFIRMED_BYTES && self.read()
    }

    fn read(&mut self) -> bool {
        let mut encoder = Encoder::new(&self.receiver, &self.hostname);
        let mut positions = Vec::new();
        for _ in 0..self.shipments.len() {
            let Some(shipment) = self
                .shipments
                .front_mut()
                .filter(|_| encoder.len() < BATCH_BYTES)
            else {
                break;
            };
            match shipment.read() {
                Ok((lines, _)) if lines.is_empty() => {}
                Ok((lines, position)) => {
                    encoder.add(shipment.origin(), &lines);
                    positions.push((shipment.task, position));
                }
                Err(error) => tracing::debug!(task = %shipment.task, %error, "cannot read a log"),
            }
            self.shipments.rotate_left(1);
        }
        if positions.is_empty() {
            return false;
        }
        let batch = encoder.finish();
        self.pending.push_back(Pending {
            batch,
            positions,
            sent_at: None,
        });
        true
    }

    /// Stores the positions of the batches that have arrived, and ends the shipments that are complete.
    fn confirm(&mut self) {
        let is_acknowledged = crate::connection::acknowledges(&self.receiver);
        let has_arrived = |it: &mut Pending| {
            it.sent_at
                .is_some_and(|at| is_acknowledged || at.elapsed() >= CONFIRMATION_DELAY)
        };
        let arrived = std::iter::from_fn(|| self.pending.pop_front_if(has_arrived));
        let positions: BTreeMap<TaskId, Time> = arrived.flat_map(|it| it.positions).collect();
        for shipment in &mut self.shipments {
            positions
                .get(&shipment.task)
                .into_iter()
                .for_each(|it| shipment.confirm(*it));
        }
        if !positions.is_empty() && self.state.lock().problems.remove(&self.receiver).is_some() {
            tracing::info!(address = %self.receiver.address, "the log receiver is back");
        }
        let waiting: Vec<TaskId> = self
            .pending
            .iter()
            .flat_map(|it| &it.positions)
            .map(|it| it.0)
            .collect();
        self.end(|it| it.is_read() && !waiting.contains(&it.task));
    }

    fn expire(&mut self) {
        let backlogs = self
            .shipments
            .iter()
            .filter_map(|it| Some((it.backlog()?, it.task)));
        let mut backlogs: Vec<_> = backlogs.collect();
        backlogs.sort_unstable();
        let mut sum = 0;
        let kept = backlogs
            .iter()
            .take(MAX_UNSENT_LOGS)
            .take_while(|((age, bytes), _)| {
                sum += bytes;
                *age < UNSENT_LIFETIME && sum <= MAX_UNSENT_BYTES
            });
        let dropped = backlogs.split_off(kept.count());
        if !dropped.is_empty() {
            tracing::warn!(address = %self.receiver.address, tasks = dropped.len(), "dropped unsent logs of removed tasks");
            self.end(|it| dropped.iter().any(|(_, task)| *task == it.task));
        }
    }

    fn end(&mut self, is_over: impl Fn(&Shipment) -> bool) {
        self.shipments.retain(|shipment| {
            if is_over(shipment) {
                shipment.remove();
                self.state.lock().tasks.remove(&shipment.task);
                return false;
            }
            true
        });
    }
}
