//! Automation of services by labels of the service: replicas that follow the load, schedules of
//! jobs, dependencies between services, rebalancing.
//!
//! Owns: names and meaning of the labels, and the stored result of scaling. The planner decides,
//! workers measure. Labels of containers (`crate::labels`) are others: a change of these here
//! replaces no task.
//! Invariant: an unknown label of the prefix `wsw.` is no error, because services of earlier
//! versions may have one.

mod cron;
mod dependency;
mod parse;
mod scale;
mod schedule;

pub use dependency::{Condition, Dependency, MAX_DEPENDENCIES, STACK};
pub use scale::{Load, Scale, ScaleRule, Target};
pub use schedule::Schedule;

pub const SCALE_MIN: &str = "wsw.scale.min";
pub const SCALE_MAX: &str = "wsw.scale.max";
pub const SCALE_TARGET: &str = "wsw.scale.target";
pub const CRON: &str = "wsw.cron";
pub const CRON_ZONE: &str = "wsw.cron.zone";
pub const CRON_OVERLAP: &str = "wsw.cron.overlap";
pub const AFTER: &str = "wsw.after";
pub const REBALANCE: &str = "wsw.rebalance";

/// All labels of this module.
pub const LABELS: [&str; 8] = [
    SCALE_MIN,
    SCALE_MAX,
    SCALE_TARGET,
    CRON,
    CRON_ZONE,
    CRON_OVERLAP,
    AFTER,
    REBALANCE,
];

/// Settings from the labels of a service (`Automation::parse`). The default has no automation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Automation {
    pub scale: Option<ScaleRule>,
    /// Times at which a job runs again.
    pub schedule: Option<Schedule>,
    /// Services that must be ready before the tasks of this one start.
    pub after: Vec<Dependency>,
    /// Tasks move when nodes return or join.
    pub rebalance: bool,
}
