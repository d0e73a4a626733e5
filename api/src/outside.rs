//! What a swarm does to the world outside of it. One that was restored as a copy does only what a person has allowed.
//!
//! Invariant: a word that this version does not know allows nothing.

use crate::error::Result;
use crate::labels::{self, COPY_ALLOW, Labels};

/// Value of [`COPY_ALLOW`] with which a copy begins.
pub const NONE: &str = "none";
const ALL: &str = "all";

/// See the module's documentation. Backups need a new place instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outside {
    /// Floating addresses, and the jobs that move them.
    Addresses,
    Alerts,
    /// Orders from a public authority, and their DNS records.
    Certificates,
    /// Receivers of the tasks' logs and of the audit log.
    Logs,
    /// Macvlan networks, in which a task has an address of the LAN.
    Macvlan,
    /// Connections that tasks open to anything but the swarm's networks.
    Outbound,
    Schedules,
    Sources,
    /// Volumes on a server or device, or of a plugin, that a task writes to.
    Storage,
    /// Services that follow a tag.
    Tags,
}

impl Outside {
    const EACH: [Self; 10] = [
        Self::Addresses,
        Self::Alerts,
        Self::Certificates,
        Self::Logs,
        Self::Macvlan,
        Self::Outbound,
        Self::Schedules,
        Self::Sources,
        Self::Storage,
        Self::Tags,
    ];

    /// Its word in the label.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Addresses => "addresses",
            Self::Alerts => "alerts",
            Self::Certificates => "certificates",
            Self::Logs => "logs",
            Self::Macvlan => "macvlan",
            Self::Outbound => "outbound",
            Self::Schedules => "schedules",
            Self::Sources => "sources",
            Self::Storage => "storage",
            Self::Tags => "tags",
        }
    }

    /// Lists all words, for messages.
    pub fn words() -> String {
        Self::EACH.map(Self::word).join(", ")
    }

    /// Reads the labels of a swarm, or those of a template as a node gets it.
    pub fn is_allowed(self, swarm: &Labels) -> bool {
        let list = swarm.get(COPY_ALLOW);
        list.is_none_or(|list| words(list).any(|it| it == ALL || it == self.word()))
    }
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

/// Refuses an unknown word in the labels of a swarm.
pub fn check(swarm: &Labels) -> Result<()> {
    let is_known = |word: &str| {
        [NONE, ALL].contains(&word) || Outside::EACH.iter().any(|it| it.word() == word)
    };
    let mut given = swarm
        .get(COPY_ALLOW)
        .into_iter()
        .flat_map(|list| words(list));
    match given.find(|word| !is_known(word)) {
        Some(word) => Err(labels::refused(
            COPY_ALLOW,
            format!(
                "{word:?} is unknown; use {NONE}, {ALL}, or some of {}",
                Outside::words()
            ),
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_does_only_what_is_listed() {
        let allowed = |list: Option<&str>| {
            let labels = Labels::from_iter(list.map(|it| (COPY_ALLOW.to_owned(), it.to_owned())));
            let count = Outside::EACH
                .iter()
                .filter(|it| it.is_allowed(&labels))
                .count();
            (count, check(&labels).is_ok())
        };
        assert_eq!(
            [None, Some(ALL)].map(allowed),
            [(Outside::EACH.len(), true); 2]
        );
        assert_eq!(allowed(Some("logs, tags")), (2, true));
        assert_eq!(
            [Some(NONE), Some("log")].map(allowed),
            [(0, true), (0, false)]
        );
    }
}
