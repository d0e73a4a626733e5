//! Services that follow the tag of their image: the labels `wsw.follow*`, and what the leader has seen.
//!
//! `wsw_planner::follow` decides with them. All times are those of the leader's wall clock.

use crate::automation::Schedule;
use crate::error::{Error, Result};
use crate::labels::{self, CRON, FOLLOW, FOLLOW_AGE, FOLLOW_MODE, FOLLOW_ZONE, Labels};
use crate::time::{Nanos, Time};
use crate::values;
use serde::{Deserialize, Serialize};

/// Author of the releases of new images.
pub const USER: &str = "wsw.follow";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Follow {
    pub schedule: Schedule,
    /// Time for which a digest must have been known.
    pub age: Nanos,
    /// A new image is reported, and not released.
    pub only_notifies: bool,
}

impl Follow {
    pub fn parse(labels: &Labels) -> Result<Option<Self>> {
        let get = |name| labels.get(name).map(String::as_str);
        let Some(times) = get(FOLLOW) else {
            let mut others =
                [FOLLOW_ZONE, FOLLOW_AGE, FOLLOW_MODE, labels::FOLLOW_SECRET].into_iter();
            let why = format!("needs the label {FOLLOW}, too, such as {FOLLOW}=@daily");
            let given = others.find(|name| get(name).is_some());
            return given.map_or(Ok(None), |name| Err(labels::refused(name, why)));
        };
        let schedule = Schedule::parse(times, get(FOLLOW_ZONE))
            .map_err(|error| Error::invalid(error.message.replacen(CRON, FOLLOW, 1)))?;
        if let Some(mode) = get(FOLLOW_MODE) {
            labels::check_value(FOLLOW_MODE, mode)?;
        }
        Ok(Some(Self {
            schedule,
            age: labels::read(labels, FOLLOW_AGE, values::duration)?.unwrap_or(0),
            only_notifies: get(FOLLOW_MODE) == Some("notify"),
        }))
    }

    /// Earlier versions stored any value, and one that is not valid counts as unset.
    pub fn of_stored(labels: &Labels) -> Option<Self> {
        labels.get(FOLLOW)?;
        Self::parse(labels).ok().flatten()
    }
}

/// What the leader knows about the tag that one service follows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Followed {
    /// Counts its changes, so that the write of a former leader is refused.
    pub version: u64,
    /// The image without its digest.
    pub name: String,
    /// Last request to the registry, or the time at which the service began to follow.
    pub asked_at: Time,
    /// A user wants the next request now.
    pub is_requested: bool,
    /// Requests in a row that have failed.
    pub failures: u32,
    /// The tag's digest, and the time at which it was first seen.
    pub found: Option<(String, Time)>,
    /// Digest of the last release. It is not released again.
    pub tried: String,
    /// Digest that the service had when the registry was last found to have it too.
    pub known: String,
    pub phase: Phase,
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Idle,
    /// The digest is released once the volumes have backups that began after this time.
    Due(Time),
    /// The update of a service without a stack, which is rolled back if it fails.
    Updating,
}
