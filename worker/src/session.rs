//! Worker side of one session with the leader, without I/O: chooses the next frame to send and
//! interprets received frames.
//!
//! ```text
//! hello → (welcome) → statuses, descriptions, heartbeats …  → goodbye
//! ```
//! Owns: the sequence numbers, the batch of statuses in flight, and the frames of an incomplete set
//! of assignments.
//! Invariants: a status counts as delivered only when `Committed` names its batch. One batch is in
//! flight at a time; later statuses form the next one. Only the hello is sent before the welcome. A
//! missing frame of assignments closes the session.
//! Never: reads a channel or a clock. A new session is a new value, so [`crate::agent`] cannot
//! process frames of the old one.

use crate::board::Board;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::TaskStatus;
use wsw_api::automation::Load;
use wsw_api::feature::Feature;
use wsw_api::object::NodeDescription;
use wsw_api::session::chunks::HeldChunks;
use wsw_api::session::{Assignments, MAX_STATUSES, ManagerFrame, WorkerFrame};
use wsw_api::volume::{AnonymousVolume, StrayCopy, Survey, VolumeReport};
use wsw_api::{NodeId, ServiceId, SessionId, TaskId, Time};

/// Maximum number of tasks in a set of assignments that is split over several frames.
const MAX_SET: usize = 250_000;
/// Accepted range of the heartbeat period requested by the leader.
const HEARTBEAT_PERIOD: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(60));

/// Smallest limit of a batch, and its growth with each confirmed one. With texts of maximum length
/// such a batch takes two seconds at 128 kbit/s; the leader waits three for a frame.
const MIN_BATCH: usize = 16;
/// Divisor of the limit after a batch that was not confirmed.
const SHRINK: usize = 8;

/// Tasks of a batch, each with the time of the status that was sent.
pub type SentStatuses = Vec<(TaskId, Time)>;

/// Effect of a received frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionEvent {
    Nothing,
    /// The leader accepted the session.
    Opened,
    /// A complete set of assignments or an incremental change.
    Set(Box<Assignments>),
    /// The leader committed these statuses.
    Committed(SentStatuses),
    /// The session is over, for this reason.
    Closed(String),
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Session {
    node: NodeId,
    boot: SessionId,
    greeted: bool,
    period: Option<Duration>,
    /// Feature level of the leader; zero before the welcome.
    level: u32,
    /// Reports about volumes that are not sent yet.
    volumes: Vec<VolumeReport>,
    strays: Option<Vec<StrayCopy>>,
    /// Statuses that follow the report of their tasks' volumes.
    postponed: Option<WorkerFrame>,
    /// Index of the challenges that the gateway has, if the leader has not heard of it.
    confirmed: Option<u64>,
    describe: bool,
    heartbeat: bool,
    next_seq: u64,
    in_flight: Option<(u64, SentStatuses)>,
    /// Maximum number of statuses in the next batch.
    batch: usize,
    assembling: Option<Assignments>,
    /// The tables as the hello has named them, until the first set is complete.
    pub held: HeldChunks,
    /// Number of the last frame of assignments.
    last_assignments: u64,
}

impl Session {
    /// Creates a session in which nothing was sent yet. `batch` is [`Self::next_batch`] of the
    /// previous one.
    pub fn new(node: NodeId, boot: SessionId, batch: usize) -> Self {
        Self {
            node,
            boot,
            batch,
            greeted: false,
            period: None,
            level: 0,
            volumes: Vec::new(),
            strays: None,
            postponed: None,
            confirmed: None,
            describe: false,
            heartbeat: false,
            next_seq: 1,
            in_flight: None,
            assembling: None,
            held: HeldChunks::default(),
            last_assignments: 0,
        }
    }

    /// Returns the interval after which a heartbeat is due; none before the welcome. It is half the
    /// period: the leader measures from the last frame, and a longer interval would shorten the
    /// time in which a restarted node can return.
    pub fn heartbeat_interval(&self) -> Option<Duration> {
        self.period.map(|period| period / 2)
    }

    /// True if the leader reads the frames of a feature.
    pub fn knows(&self, feature: Feature) -> bool {
        self.level >= feature.level()
    }

    /// Schedules a frame with the node's new description.
    pub fn describe(&mut self) {
        self.describe = self.greeted;
    }

    /// Schedules a frame with reports about volumes, in place of earlier ones.
    pub fn report_volumes(&mut self, survey: Survey) {
        if self.knows(Feature::VolumeClaims) {
            self.volumes = survey.reports;
        }
        if self.knows(Feature::StrayCopies) {
            self.strays = survey.strays.or(self.strays.take());
        }
    }

    /// Schedules the confirmation of the gateway's challenges.
    pub fn confirm(&mut self, index: Option<u64>) {
        self.confirmed = index.filter(|_| self.knows(Feature::Gateway));
    }

    /// Schedules a heartbeat: nothing was sent for [`Self::heartbeat_interval`].
    pub fn schedule_heartbeat(&mut self) {
        self.heartbeat = true;
    }

    /// Returns true when [`Self::next`] has a frame. While the sender is `paused`, statuses alone
    /// do not count.
    pub fn has_frame(&self, board: &Board, paused: bool) -> bool {
        !self.greeted
            || (self.period.is_some()
                && (self.describe
                    || self.heartbeat
                    || self.confirmed.is_some()
                    || !self.volumes.is_empty()
                    || self.strays.is_some()
                    || self.postponed.is_some()
                    || (!paused && self.has_statuses(board))
                    || (self.knows(Feature::FetchAhead) && board.fetches.has_answers())
                    || (self.knows(Feature::Delivery)
                        && (board.waking.has_webhooks() || board.loads.has_requests()))
                    || (self.knows(Feature::Scaling)
                        && (board.waking.has_requests() || board.loads.has_report()))))
    }

    /// Returns true when there are statuses that may be sent.
    pub fn has_statuses(&self, board: &Board) -> bool {
        self.period.is_some() && self.in_flight.is_none() && board.has_pending()
    }

    /// Returns the next frame. One on which the leader starts tasks waits for a report of the anonymous volumes
    /// that `unclaimed` finds for some statuses.
    pub fn next_with_volumes(
        &mut self,
        board: &Board,
        description: &Arc<NodeDescription>,
        unclaimed: impl FnOnce(&[(TaskId, TaskStatus)]) -> Vec<AnonymousVolume>,
    ) -> Option<WorkerFrame> {
        if let Some(frame) = self.postponed.take() {
            return Some(frame);
        }
        let frame = self.next(board, description)?;
        let volumes = match &frame {
            WorkerFrame::Statuses { rows, .. } if self.knows(Feature::UnnamedData) => {
                unclaimed(rows)
            }
            // It ends the wait of a restored swarm for this node.
            WorkerFrame::Strays(_) if self.knows(Feature::UnnamedData) => {
                let rows = board.tasks().into_iter().map(|row| (row.id, row.status));
                unclaimed(&Vec::from_iter(rows))
            }
            _ => Vec::new(),
        };
        if volumes.is_empty() {
            return Some(frame);
        }

        self.postponed = Some(frame);
        Some(WorkerFrame::Anonymous(volumes))
    }

    /// Returns the next frame of the session itself.
    pub fn next(
        &mut self,
        board: &Board,
        description: &Arc<NodeDescription>,
    ) -> Option<WorkerFrame> {
        if !self.greeted {
            self.greeted = true;
            return Some(WorkerFrame::Hello {
                node: self.node,
                boot: self.boot,
                description: Arc::clone(description),
                held: self.held.digests(),
            });
        }
        self.period?;
        // A client waits for the first one.
        let frame = if let Some(service) = self.wake(board) {
            Some(WorkerFrame::Wake(service))
        } else if let Some(index) = self.confirmed.take() {
            Some(WorkerFrame::Confirm(index))
        } else if std::mem::take(&mut self.describe) {
            Some(WorkerFrame::Describe(Arc::clone(description)))
        } else if let Some(rows) = self.strays.take() {
            // First, so that a volume is not taken for lost while the node has a copy.
            Some(WorkerFrame::Strays(rows))
        } else if !self.volumes.is_empty() {
            Some(WorkerFrame::Volumes(std::mem::take(&mut self.volumes)))
        } else if let Some(frame) = self.statuses(board) {
            Some(frame)
        } else if self.knows(Feature::FetchAhead) && board.fetches.has_answers() {
            Some(WorkerFrame::Fetches(board.fetches.take_answers()))
        } else if let Some(loads) = self.loads(board) {
            Some(WorkerFrame::Load(loads))
        } else if let Some(frame) = self.delivery(board) {
            Some(frame)
        } else {
            self.heartbeat.then_some(WorkerFrame::Heartbeat)
        };
        self.heartbeat = false;
        frame
    }

    fn wake(&self, board: &Board) -> Option<ServiceId> {
        self.knows(Feature::Scaling)
            .then(|| board.waking.take_request())?
    }

    fn loads(&self, board: &Board) -> Option<Vec<(ServiceId, Load)>> {
        let loads = self.knows(Feature::Scaling).then(|| board.loads.take())?;
        (!loads.is_empty()).then_some(loads)
    }

    fn delivery(&self, board: &Board) -> Option<WorkerFrame> {
        self.knows(Feature::Delivery).then_some(())?;
        let reports = Some(board.loads.take_requests()).filter(|it| !it.is_empty());
        (reports.map(WorkerFrame::Requests))
            .or_else(|| board.waking.take_webhook().map(WorkerFrame::Webhook))
    }

    fn statuses(&mut self, board: &Board) -> Option<WorkerFrame> {
        if self.in_flight.is_some() {
            return None;
        }
        let rows = board.take(self.batch);
        if rows.is_empty() {
            return None;
        }
        let seq = self.next_seq;
        self.next_seq += 1;
        self.in_flight = Some((
            seq,
            rows.iter().map(|(id, status)| (*id, status.at)).collect(),
        ));
        Some(WorkerFrame::Statuses { seq, rows })
    }

    /// Processes a received frame.
    pub fn receive(&mut self, frame: ManagerFrame) -> SessionEvent {
        match frame {
            ManagerFrame::Welcome {
                heartbeat_ns,
                feature_level,
                ..
            } => {
                self.level = feature_level;
                self.period = Some(
                    Duration::from_nanos(heartbeat_ns)
                        .clamp(HEARTBEAT_PERIOD.0, HEARTBEAT_PERIOD.1),
                );
                SessionEvent::Opened
            }
            ManagerFrame::Heartbeat { heartbeat_ns } => {
                self.period = Some(
                    Duration::from_nanos(heartbeat_ns)
                        .clamp(HEARTBEAT_PERIOD.0, HEARTBEAT_PERIOD.1),
                );
                // Send one immediately: the next one at the old interval may be too late for the
                // new period.
                self.heartbeat = true;
                SessionEvent::Nothing
            }
            ManagerFrame::Assignments(part) => self.assemble(part),
            ManagerFrame::Committed { seq } => {
                match self.in_flight.take_if(|(sent, _)| *sent <= seq) {
                    Some((_, rows)) => {
                        self.batch = (self.batch + MIN_BATCH).min(MAX_STATUSES);
                        SessionEvent::Committed(rows)
                    }
                    None => SessionEvent::Nothing,
                }
            }
            ManagerFrame::Refused { reason } => SessionEvent::Closed(reason),
            // Handled by the transport.
            ManagerFrame::Managers(_) => SessionEvent::Nothing,
        }
    }

    fn assemble(&mut self, mut part: Assignments) -> SessionEvent {
        self.last_assignments += 1;
        let expected = self.last_assignments;
        // Differences only fit the state that the earlier ones lead to.
        if part.number.is_some_and(|number| number != expected) {
            return SessionEvent::Closed(format!("frame {expected} of the assignments is missing"));
        }
        if let Err(error) = self.held.fill(&mut part).and_then(|()| part.unpack()) {
            return SessionEvent::Closed(error.message);
        }
        let more = part.more;
        let mut whole = match self.assembling.take() {
            None => part,
            Some(mut set) => {
                set.templates.extend(part.templates);
                set.tasks.extend(part.tasks);
                set.removed.extend(part.removed);
                set.endpoints.extend(part.endpoints);
                set.auths.extend(part.auths);
                set.payloads.extend(part.payloads);
                set.endpoint_changes.extend(part.endpoint_changes);
                set.removed_endpoints.extend(part.removed_endpoints);
                set.peers.extend(part.peers);
                set.removed_peers.extend(part.removed_peers);
                set.volumes.extend(part.volumes);
                set.removed_volumes.extend(part.removed_volumes);
                set.volume_secrets.extend(part.volume_secrets);
                set.volume_images.extend(part.volume_images);
                set.superseded = part.superseded.or(set.superseded);
                set.exposed_paths.extend(part.exposed_paths);
                set.fetches = part.fetches.or(set.fetches);
                set.serving.extend(part.serving);
                set.gateway.extend(part.gateway);
                set.networks.extend(*part.networks);
                set
            }
        };
        if whole.tasks.len() + whole.removed.len() > MAX_SET {
            return SessionEvent::Closed(format!("a set of more than {MAX_SET} tasks"));
        }
        if more {
            self.assembling = Some(whole);
            return SessionEvent::Nothing;
        }
        self.held = HeldChunks::default();
        whole.networks.complete = whole.complete;
        SessionEvent::Set(Box::new(whole))
    }

    /// Returns the limit of the first batch in the next session. It is smaller when this one closed
    /// with a batch in flight: on a slow link a large frame takes longer than the leader waits, and
    /// every session would end with the same frame.
    pub fn next_batch(&self) -> usize {
        if self.in_flight.is_some() {
            (self.batch / SHRINK).max(MIN_BATCH)
        } else {
            self.batch
        }
    }

    /// Returns the tasks whose statuses were sent but not confirmed when the session closed.
    pub fn unconfirmed(self) -> impl Iterator<Item = TaskId> {
        self.in_flight
            .into_iter()
            .flat_map(|(_, rows)| rows)
            .map(|(id, _)| id)
    }
}

#[cfg(test)]
mod tests;
