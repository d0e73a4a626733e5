//! Releases: changes of a whole stack, which the planner carries out or takes back.
//!
//! ```text
//! staged ──> deploying ──> complete
//!               ├─ a service fails, or time runs out ──> rolling back ──> rolled back
//!               └─ a user changes one of its services ──> paused <──┘ (the old version fails, too)
//! ```
//! Owns: the stored shapes. A release may be larger than an entry of the log, so its parts are
//! stored first, and one small entry begins it.

use crate::fetch::Fetching;
use crate::id::{NetworkId, TaskId};
use crate::network::NetworkSpec;
use crate::registry::RegistryAuth;
use crate::source::Variables;
use crate::spec::ServiceSpec;
use crate::time::{Nanos, SECOND, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Releases that a stack keeps.
pub const KEPT_RELEASES: usize = 10;
/// Services of one release: each decision about it looks at all of them.
pub const MAX_RELEASE_SERVICES: usize = 1_000;
/// Time without progress after which a release fails, unless its user sets another one. The total time
/// has no limit, because a slow pull or migration is no failure.
pub const DEFAULT_TIMEOUT: Nanos = 600 * SECOND;

/// [`Failure::message`] of a release that a user has ended.
pub const CANCELLED: &str = "cancelled by a user";

/// One release of a stack, without its services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub stack: String,
    /// Counts up from 1 within the stack.
    pub number: u64,
    /// Random: tells two clients apart that stage the same number.
    pub id: u64,
    pub state: State,
    pub created_at: Time,
    /// Beginning of the state.
    pub since: Time,
    /// Author and git commit, as the client names them.
    pub user: String,
    pub commit: String,
    pub timeout: Nanos,
    /// Earlier release whose services this one brings back. It runs no job.
    pub restores: Option<u64>,
    pub failure: Option<Failure>,
    /// Networks that it replaces, once it has removed their services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<NetworkSwap>,
    /// The services whose images it waits for, before it writes the first one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fetching: BTreeMap<String, Fetching>,
    /// It stays staged, and its images are being fetched (`deploy --prepare`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_preparing: bool,
    /// The single variables that the stack's source had for it. A rollback gives them back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: Variables,
    /// Log of the attempt of a source that has made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<TaskId>,
    /// The nodes for which it was still waiting when the next release began, as a sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreached: Option<String>,
}

/// A network, and one that cannot exist beside it because of its name or its subnet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSwap {
    pub old: (NetworkId, NetworkSpec),
    pub new: (NetworkId, NetworkSpec),
}

impl Release {
    /// True if it has ended without success, and no user has asked for that.
    pub fn has_failed(&self) -> bool {
        match self.state {
            State::RolledBack => !self.is_cancelled(),
            state => state == State::Paused,
        }
    }

    pub fn is_cancelled(&self) -> bool {
        (self.failure.as_ref()).is_some_and(|it| it.message == CANCELLED)
    }
}

/// State of a release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// Its parts are being stored. Users do not see it.
    #[default]
    Staged,
    Deploying,
    Complete,
    RollingBack,
    RolledBack,
    /// Neither wholly new nor wholly old. The next release starts from the services as they are.
    Paused,
}

impl State {
    pub const fn is_in_progress(self) -> bool {
        matches!(self, Self::Deploying | Self::RollingBack)
    }

    /// The word in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Staged => "staged",
            Self::Deploying => "deploying",
            Self::Complete => "complete",
            Self::RollingBack => "rolling back",
            Self::RolledBack => "rolled back",
            Self::Paused => "paused",
        }
    }
}

/// Reason why a release did not complete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Empty if no service is the cause.
    pub service: String,
    pub task: Option<TaskId>,
    pub message: String,
}

/// One service of a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub name: String,
    /// None for a service that the release removes.
    pub spec: Option<Arc<ServiceSpec>>,
    pub auth: Option<RegistryAuth>,
    pub step: Step,
    /// The spec that the release has replaced; none if it has created the service. `apply` sets it.
    pub before: Option<Arc<ServiceSpec>>,
    /// The service is removed before anything else is written, in the release and in its rollback: no
    /// update leads from one spec to the other, or it trades a port or an address with another service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replaced: bool,
}

/// Progress of a release with one service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The service has this spec already.
    Unchanged,
    Waiting,
    Applied(Time),
    Reverted(Time),
    /// A service that is replaced has been removed, and is still to be created.
    Cleared,
}
