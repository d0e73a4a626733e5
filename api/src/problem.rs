//! The words for problems: what can have one, its kinds, and those that nodes report.
//!
//! `wsw_planner::problems` finds them. Alerts store these values, so a new one needs a feature level.

use crate::gateway;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Something that can have one problem at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Object {
    Managers,
    /// Many nodes at once.
    Nodes,
    /// The connection to a node.
    Node,
    /// What a node reports about itself.
    Machine,
    Volume,
    Service,
    /// The routes of a service.
    Route,
    Certificate,
    /// The last release of a stack.
    Release,
    /// The backups of a volume; without a key, those of the swarm's state.
    Backup,
    /// The checks of the swarm's repository.
    Repository,
    Receiver,
    /// No problem: news for the receivers that ask for it.
    Notice,
    /// The source of a stack.
    Source,
    /// The tag that a service follows.
    Image,
    /// A floating address.
    Address,
    /// The standby of a volume.
    Standby,
    /// The last restore of the swarm.
    Restore,
}

impl Object {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Managers => "managers",
            Self::Nodes => "nodes",
            Self::Node => "node",
            Self::Machine => "machine",
            Self::Volume => "volume",
            Self::Service => "service",
            Self::Route => "route",
            Self::Certificate => "certificate",
            Self::Release => "release",
            Self::Backup => "backup",
            Self::Repository => "repository",
            Self::Receiver => "receiver",
            Self::Notice => "notice",
            Self::Source => "source",
            Self::Image => "image",
            Self::Address => "address",
            Self::Standby => "standby",
            Self::Restore => "restore",
        }
    }

    /// The one of these that has this name; for a node, this id.
    pub fn with(self, key: impl ToString) -> Subject {
        Subject {
            object: self,
            key: key.to_string(),
        }
    }
}

/// Identity of a problem. Its kind and reason may change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    pub object: Object,
    pub key: String,
}

macro_rules! kinds {
    ($($kind:ident $word:literal $sentence:literal,)+) => {
        /// Kinds of problems. Of several that one service has, the first is reported.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Kind {
            $($kind,)+
        }

        impl Kind {
            pub const ALL: &[Self] = &[$(Self::$kind,)+];

            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $word,)+
                }
            }

            /// Says in a sentence that the object of this name has the problem.
            pub fn sentence(self, name: &str) -> String {
                let sentence = match self {
                    $(Self::$kind => $sentence,)+
                };
                sentence.replace("{}", name)
            }
        }
    };
}

kinds! {
    NoLeader "no leader" "the swarm has no leader",
    NodesDown "nodes down" "many nodes are down",
    NodeDown "node down" "node {} is down",
    ManagerUnreachable "manager unreachable" "manager {} is unreachable",
    VolumeLost "volume lost" "volume {} is lost",
    OutOfMemory "out of memory" "{} is out of memory",
    Unhealthy "unhealthy" "{} is unhealthy",
    Crashing "crashing" "{} is crashing",
    JobFailed "job failed" "job {} has failed",
    NoImage "no image" "{} cannot get its image",
    CannotStart "cannot start" "{} cannot start",
    NoVolume "no volume" "{} waits for its volume",
    CutOff "cut off" "{} has tasks on a node that does not answer",
    NoNode "no node" "no node can run {}",
    UpdatePaused "update paused" "the update of {} is paused",
    NotRunning "not running" "{} does not run, for no known cause",
    Degraded "degraded" "{} runs with an error",
    Waiting "waiting" "{} waits for another service",
    Starting "starting" "{} is still starting",
    RouteDisabled "route disabled" "a route of {} is disabled",
    RouteFailing "route failing" "a tenth of the requests to {} fail",
    NoHolder "no holder" "no node has the address {}",
    AddressInUse "address in use" "another machine has the address {}",
    NoCertificate "no certificate" "{} gets no certificate",
    CertificateExpires "certificate expires" "the certificate of {} expires",
    ReleaseFailed "release failed" "the last release of {} has failed",
    SourceFailed "source failed" "the source of {} is not deployed",
    FollowFailed "follow failed" "{} cannot follow its image",
    NewImage "new image" "there is a new image for {}",
    FailedOver "failed over" "volume {} has failed over",
    NoStandby "no standby" "volume {} has no standby",
    StandbyBehind "standby behind" "the standby of {} is behind",
    Unprotected "unprotected" "volume {} would not fail over",
    BackupOverdue "backup overdue" "the backup of {} is overdue",
    BackupFailed "backup failed" "the backup of {} has failed",
    CheckFailed "check failed" "the swarm's backup cannot be read back",
    DiskFull "disk full" "a disk of {} is nearly full",
    NodeWarning "node warning" "node {} reports a problem",
    ReceiverFailing "receiver failing" "messages to {} fail",
    Suspended "suspended" "the restored swarm waits for an administrator",
}

impl Kind {
    /// True if tasks still run, or will without a person's help.
    pub const fn is_mild(self) -> bool {
        matches!(
            self,
            Self::Degraded
                | Self::Waiting
                | Self::Starting
                | Self::CertificateExpires
                | Self::ReleaseFailed
                | Self::SourceFailed
                | Self::FollowFailed
                | Self::NewImage
                | Self::FailedOver
                | Self::DiskFull
                | Self::NodeWarning
        )
    }
}

/// A problem of one node, with its fix. It is one text in the API and in a node's description, as earlier
/// versions read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    pub problem: String,
    pub fix: String,
}

impl Warning {
    const PREFIX: &str = "WARNING: ";
    const FIX: &str = ". Fix: ";

    pub fn new(problem: impl fmt::Display, fix: impl fmt::Display) -> Self {
        let (problem, fix) = (problem.to_string(), fix.to_string());
        Self { problem, fix }
    }

    /// Formats it for the warnings of `info`.
    pub fn for_info(&self) -> String {
        format!("{}{self}", Self::PREFIX)
    }

    /// Reads either form. The fix is empty for a text without one.
    pub fn parse(text: &str) -> Self {
        let text = text.trim_start_matches(Self::PREFIX);
        let (problem, fix) = text.split_once(Self::FIX).unwrap_or((text, ""));
        Self::new(problem, fix)
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.problem, Self::FIX, self.fix)
    }
}

/// Beginning of the text about a disk.
pub const FILE_SYSTEM: &str = "the file system of ";
/// Beginning of the text about routes with errors. The name of their service follows.
pub const FAILING_ROUTES: &str = "requests fail for service ";
/// Part of the text of a gateway that may not bind its port, and has taken another one.
pub const OTHER_PORT: &str = "permission denied; it listens on";

/// Meaning of one of the [problems that a node reports](crate::object::NodeDescription::problems).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report<'a> {
    /// Expected, and no problem.
    Remark,
    /// With the name of the service.
    FailingRoutes(&'a str),
    /// Result of one of the machine's checks, which has its fix.
    Checked(Kind),
    /// With the fix.
    OfWorker(&'static str),
}

impl<'a> Report<'a> {
    pub fn of(text: &'a str) -> Self {
        let of_gateway = text.strip_prefix(gateway::PROBLEM);
        match text.strip_prefix(FAILING_ROUTES) {
            Some(service) => Self::FailingRoutes(service),
            None if text.starts_with(FILE_SYSTEM) => Self::Checked(Kind::DiskFull),
            None if text.contains(Warning::FIX) => Self::Checked(Kind::NodeWarning),
            None if text.contains(OTHER_PORT) => Self::Remark,
            None => Self::OfWorker(match of_gateway {
                Some(text) if text.starts_with("port ") => {
                    "free the port (ss -tulp), or move the gateway in the config wsw-gateway"
                }
                Some(_) => "remove this cause; the daemon's log has the details",
                None if text.starts_with("port ") => {
                    "free the port (ss -tulp), or publish another one"
                }
                None => "check the disk of the data root",
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_report_of_a_node_has_its_own_fix() {
        let fix = |text| match Report::of(text) {
            Report::OfWorker(fix) => fix,
            other => panic!("{other:?}"),
        };
        assert!(fix("gateway: port 80/tcp: address already in use").contains("wsw-gateway"));
        assert!(fix("port 80/tcp (service web): address already in use").contains("publish"));
        assert!(fix("assignments cannot be written: no space").contains("disk"));
        let moved = "gateway: port 80/tcp: permission denied; it listens on 8080";
        assert_eq!(Report::of(moved), Report::Remark);
    }
}
