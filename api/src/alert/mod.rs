//! Alerts: problems that have lasted, as the managers store them, and the settings for their messages.
//!
//! Invariants: an alert has wsw's own words and the names of objects, never a task's text. Its times are
//! those of the leader's wall clock.

mod address;
pub mod settings;
pub mod template;

pub use address::Address;

use crate::error::Result;
use crate::labels::{self, ALERT, Labels};
use crate::problem::{Object, Subject};
use crate::time::{DAY, Nanos, Time};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Alerts of a swarm. Further ones are counted.
pub const MAX_ALERTS: usize = 1_000;
pub const MAX_MUTES: usize = 1_000;
/// Longest mute, in days.
pub const MAX_MUTE_DAYS: u64 = 30;
pub const MAX_MUTE: Nanos = MAX_MUTE_DAYS * DAY;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub subject: Subject,
    /// Of the object, for people.
    pub name: String,
    /// What is wrong.
    pub summary: String,
    /// Numbers, and the services that it keeps from running. May be empty.
    pub detail: String,
    /// What to do, with the command.
    pub advice: String,
    /// Stacks that it concerns.
    pub stacks: BTreeSet<String>,
    /// Time at which the problem was first seen.
    pub since: Time,
    /// Time at which it was last seen, once the alert has ended.
    pub ended: Option<Time>,
    /// The last message about it that each receiver has taken.
    pub told: BTreeMap<String, Told>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Told {
    Open(Time),
    End,
}

impl Alert {
    pub fn is_notice(&self) -> bool {
        self.subject.object == Object::Notice
    }
}

/// Reads [`ALERT`]: none without it, and `Some(None)` for `off`.
pub fn delay(labels: &Labels) -> Result<Option<Option<Nanos>>> {
    labels::read(labels, ALERT, |value| match value {
        "off" => Some(None),
        _ => crate::values::duration(value).map(Some),
    })
}
