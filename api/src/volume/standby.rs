//! Standbys: nodes that keep a recent copy of a volume, and can become its home.
//!
//! Owns: the shapes. The volumes of one task have one standby, and are in the same snapshots.
//! Invariant: a claim changes when a state does, not with each snapshot.

use super::cut;
use super::lease::{Phase, Protection, Request};
use crate::id::{JobId, NodeId};
use crate::time::{Nanos, Time};
use serde::{Deserialize, Serialize};

/// Volumes of a swarm that have a standby: those of each task take a thread on both nodes.
pub const MAX_STANDBYS: usize = 500;

/// The standby of some volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    /// Another node, or other volumes, get another one.
    pub id: JobId,
    pub node: NodeId,
    /// Sorted.
    pub volumes: Vec<String>,
    pub interval: Nanos,
    /// Longest pause of the tasks for a snapshot.
    pub pause: Nanos,
    /// Time whose writes a failover may lose; none if only a person promotes.
    pub window: Option<Nanos>,
    /// Changes with the tasks' templates, so that the standby hears of new images.
    pub templates: u64,
    /// Both nodes and all managers know [`Feature::Goodbyes`](crate::feature::Feature::Goodbyes).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub knows_partings: bool,
}

/// State of a standby's copy, as the home reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StandbyProgress {
    /// It is not complete yet.
    #[default]
    Copying,
    Current,
    /// It is current, but the home cannot be fenced or gets no lease.
    Unfenced(String),
    Behind(String),
}

/// A change of the home that did not wait for the last writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    pub from: NodeId,
    /// Of the copy that has stayed there.
    pub epoch: u64,
    /// By the wall clock.
    pub at: Time,
    /// Later writes are lost; none if the standby has got all of them.
    pub snapshot: Option<Time>,
}

/// What a claim records about its standby.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Replication {
    pub standby: Option<Standby>,
    pub progress: StandbyProgress,
    /// Reason why it lacks the standby or the failover that its labels ask for.
    pub obstacle: Option<String>,
    /// Its rounds go on when the standby changes.
    pub protection: Protection,
    /// It was protected when the promotion in progress began.
    pub was_protected: bool,
    /// The standby whose copy has become the current one.
    pub source: Option<JobId>,
    /// An earlier standby, until it has deleted its copy.
    pub dismissed: Option<(JobId, NodeId)>,
    pub promotion: Option<Promotion>,
    /// The standby of the promotion in progress has all changes of the home.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_last_changes: bool,
}

impl Replication {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Node of the standby.
    pub fn node(&self) -> Option<NodeId> {
        self.standby.as_ref().map(|standby| standby.node)
    }

    pub fn id(&self) -> Option<JobId> {
        self.standby.as_ref().map(|standby| standby.id)
    }

    /// Sets the standby. Another one, or another window, ends the protection.
    pub fn assign(&mut self, standby: Option<Standby>) {
        let terms = |own: &Option<Standby>| own.as_ref().map(|it| (it.id, it.window));
        if terms(&self.standby) != terms(&standby) {
            self.protection = self.protection.enter(Phase::Unprotected);
        }
        if self.id() != standby.as_ref().map(|it| it.id) {
            self.progress = StandbyProgress::Copying;
        }
        self.standby = standby;
    }

    /// Ends the standby, because the volume has another current copy: that of `source`, if any.
    pub fn restart(&mut self, source: Option<JobId>) {
        self.assign(None);
        (self.source, self.obstacle) = (source, None);
    }

    pub(super) fn ask(&mut self, round: u64, request: Request) {
        let has_window = (self.standby.as_ref()).is_some_and(|it| it.window.is_some());
        let next = self.protection.after(round, request);
        if request == Request::Decline && next != self.protection {
            self.progress = StandbyProgress::Copying;
        }
        if next != self.protection {
            self.has_last_changes = matches!(request, Request::Inherit(_));
        }
        if request != Request::Protect || has_window {
            self.protection = next;
        }
    }

    pub(super) fn report(&mut self, id: JobId, progress: &StandbyProgress) {
        if self.id() == Some(id) {
            self.progress = progress.cut();
        }
    }
}

impl StandbyProgress {
    /// Cuts its reason to [`super::MAX_REASON`].
    #[must_use]
    pub fn cut(&self) -> Self {
        match self {
            Self::Unfenced(reason) => Self::Unfenced(cut(reason)),
            Self::Behind(reason) => Self::Behind(cut(reason)),
            Self::Copying | Self::Current => self.clone(),
        }
    }
}
