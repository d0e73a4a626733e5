//! Feature levels: how managers of different versions work in one swarm during an upgrade.
//!
//! The Raft log and its snapshots are read by every manager, and a manager stops at an entry that it
//! cannot decode. So a version may write something new only when all managers can read it.
//!
//! ```text
//!   table (Feature::level) ──> LATEST_LEVEL ──> label `wsw.feature-level` of the node's description
//!                                                          │ (Raft: every manager's announcement)
//!   store.knows(Feature::X) <── Cluster::feature_level <───┘ lowest of all managers, never lowered
//! ```
//!
//! - **Level**: a number that counts up. Each level stands for a set of features: new log entries,
//!   new fields or variants of stored objects, frames that earlier versions reject. Level 1 is what
//!   the first release reads and writes.
//! - **Announcement**: every node reports the highest level of its version as an engine label of its
//!   description. The first release stores and forwards labels without looking at them, so this
//!   works beside it. A node without the label knows level 1, and level 1 is not announced: the
//!   label appears with the first version that has more.
//! - **Level of the swarm**: `Cluster::feature_level`. The leader raises it when the lowest
//!   announcement of all managers is higher (`wsw_planner::feature_level`). A manager that is down
//!   counts with its last announcement, so it delays the upgrade until it is back with the new
//!   version, or is demoted.
//! - **Never lowered**: the log may contain entries of the level from then on. A node that knows less
//!   is refused as a manager, when it joins, when it is promoted and when it starts.
//!
//! To add a feature:
//!
//! 1. Add a variant to [`Feature`] and its level to [`Feature::level`]: the level after that of the
//!    last release, shared by everything that the next release brings. Set [`LATEST_LEVEL`] to it.
//! 2. Before it is written, check `store.knows(Feature::X)`: in the planner on the state that the
//!    decision is made on, elsewhere on `manager.store()`. If a user asked for it, return the error
//!    of `store.require(Feature::X)`, which names the managers that have to be upgraded.
//! 3. Always accept it when reading: an entry of the new level may arrive before the own state shows
//!    that the level was raised.
//!
//! A new *field* of a stored object goes last in its struct, since its position is its number, and
//! has `#[serde(default, skip_serializing_if = "…")]`: with its default it is left out, and every
//! version reads the object. Only another value needs the level.
//!
//! A new field of a frame between nodes needs no level: receivers ignore unknown fields. A new
//! *variant* of such a frame does, and for a frame to a worker the level of that worker counts
//! ([`announced`]).

use crate::object::NodeDescription;

/// Level of the first release.
pub const FIRST_LEVEL: u32 = 1;
/// Highest level that this version reads and writes.
pub const LATEST_LEVEL: u32 = 13;

/// Engine label that announces a node's level.
const LABEL: &str = "wsw.feature-level";

/// Everything that is written only from a level above the first on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Counters of an update, and the time at which a task began to run.
    UpdateProgress,
    /// Secrets and configs.
    Payloads,
    /// Addresses of networks, services and tasks; services on the network of their nodes.
    Networks,
    /// Standalone containers in networks of the swarm.
    AttachedContainers,
    /// Replicas that follow the load.
    Scaling,
    /// Changes of published services, nodes and networks in a form that is encoded once for all
    /// workers.
    SharedTables,
    /// `ServiceSpec::sent`.
    SentParts,
    /// Removal of a secret, config or network that only earlier versions of a service refer to.
    PayloadRotation,
    /// Networks of the swarm that each node sets up on its own (macvlan).
    NodeNetworks,
    /// Bind mounts of services with another propagation than `rprivate`.
    BindPropagation,
    /// Entries and snapshots with numbered fields, any of which can be left out.
    FieldNumbers,
    /// Claims of volumes, and their moves.
    VolumeClaims,
    /// The goodbye of a worker whose machine powers off.
    Shutdown,
    /// Key-value stores of the swarm.
    KeyValues,
    /// Routes of the gateway, and their certificates.
    Gateway,
    /// Releases of stacks, and builds on other nodes.
    Releases,
    /// The labels that have this feature in [`crate::labels::ALL`], and log drivers with a
    /// receiver.
    ServiceOptions,
    /// Requests of the Engine API between nodes.
    PeerApi,
    /// Rows of nodes and of tasks in networks as records of a fixed size, for workers.
    PackedRows,
    /// One claimed volume for several replicas, and the question of a release about a node's data.
    KeptData,
    /// Copies of volumes that nodes have beside the claimed ones.
    StrayCopies,
    /// Requests between managers for the checksum of the state, and for the state itself.
    Checksums,
    /// `ResourceRequirements::swap`.
    Swap,
    /// Alerts and their mutes.
    Alerts,
    /// Backups of the whole swarm to one repository.
    SwarmBackups,
    /// Services that join others, hooks, one-off tasks, and releases that replace services and networks.
    Compose,
    /// Labels of containers with the sizes, durations and booleans of flags, such as `1.5g`.
    Spellings,
    /// Users, grants, and the audit log.
    Access,
    /// Stages of updates, their judgement by requests, sources, and services that follow a tag.
    Delivery,
    /// Floating addresses, DNS-01, the PROXY protocol, and the labels for logins, rate limits, TLS to tasks
    /// and error pages.
    FrontDoor,
    /// Standbys of volumes, and failover.
    Standbys,
    /// Owners that are recorded by identity, and the grants that only 0.5.0 has.
    Owners,
    /// Credentials that are bound to their server, or taken from secrets.
    BoundCredentials,
    /// Users that a restore suspends.
    Suspensions,
    /// Keys of repositories, which workers get in place of the password of the swarm's backups.
    RepositoryKeys,
    /// Goodbyes in the statuses of nodes, and between a home and its standby.
    Goodbyes,
    /// Pauses that grow, backups of the state after a change of claims, and old copies that a restore keeps.
    SafeBackups,
    /// The time at which a service has got its images.
    ImageTimes,
    /// The label with the versions of the secrets and configs that routes name.
    RouteVersions,
    /// Images that nodes fetch before tasks stop, and updates of nodes that were offline.
    FetchAhead,
    /// Volumes whose files follow a project.
    ProjectFiles,
    /// Single variables of sources, and the logs of their releases.
    SourceVariables,
    /// Claims of anonymous volumes, the local data in the descriptions of nodes, and homes that are chosen after a restore.
    UnnamedData,
    /// For tests: no version announces its level, unless a debug build is started with
    /// `WSW_FEATURE_LEVEL`.
    Test,
}

impl Feature {
    /// Level that introduced the feature.
    pub const fn level(self) -> u32 {
        match self {
            Self::UpdateProgress | Self::Payloads => 2,
            Self::Networks => 3,
            Self::AttachedContainers | Self::Scaling | Self::SharedTables => 4,
            Self::SentParts
            | Self::PayloadRotation
            | Self::NodeNetworks
            | Self::BindPropagation => 5,
            Self::FieldNumbers => 6,
            Self::VolumeClaims | Self::Shutdown => 7,
            Self::KeyValues => 8,
            Self::Gateway => 9,
            Self::Releases | Self::ServiceOptions | Self::PeerApi => 10,
            Self::PackedRows => 11,
            Self::KeptData
            | Self::StrayCopies
            | Self::Checksums
            | Self::Swap
            | Self::Alerts
            | Self::SwarmBackups
            | Self::Compose
            | Self::Spellings
            | Self::Access
            | Self::Delivery
            | Self::FrontDoor
            | Self::Standbys => 12,
            Self::Owners
            | Self::Goodbyes
            | Self::SafeBackups
            | Self::ImageTimes
            | Self::RouteVersions
            | Self::FetchAhead
            | Self::ProjectFiles
            | Self::SourceVariables
            | Self::UnnamedData
            | Self::BoundCredentials
            | Self::RepositoryKeys
            | Self::Suspensions => 13,
            Self::Test => 1_000,
        }
    }
}

/// Adds the announcement of a level to a node's description.
pub fn announce(description: &mut NodeDescription, level: u32) {
    if level > FIRST_LEVEL {
        description
            .engine_labels
            .insert(LABEL.to_owned(), level.to_string());
    }
}

/// Highest level that the node knows, according to its description.
pub fn announced(description: &NodeDescription) -> u32 {
    description
        .engine_labels
        .get(LABEL)
        .and_then(|level| level.parse().ok())
        .unwrap_or(FIRST_LEVEL)
        .max(FIRST_LEVEL)
}

/// Level of a peer whose message has no such field.
pub(crate) fn first_level() -> u32 {
    FIRST_LEVEL
}

/// Condition for leaving such a field out.
#[allow(clippy::trivially_copy_pass_by_ref)] // Required by serde.
pub(crate) fn is_first_level(level: &u32) -> bool {
    *level == FIRST_LEVEL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcement_is_read_back() {
        let mut description = NodeDescription::default();
        assert_eq!(announced(&description), FIRST_LEVEL);
        announce(&mut description, 7);
        assert_eq!(announced(&description), 7);
    }

    #[test]
    fn first_level_adds_no_label() {
        let mut description = NodeDescription::default();
        announce(&mut description, FIRST_LEVEL);
        assert!(description.engine_labels.is_empty());
    }

    #[test]
    fn unreadable_announcement_counts_as_first_level() {
        for text in ["", "0", "-3", "new", "99999999999"] {
            let mut description = NodeDescription::default();
            description.engine_labels.insert(LABEL.into(), text.into());
            assert_eq!(announced(&description), FIRST_LEVEL, "{text:?}");
        }
    }
}
