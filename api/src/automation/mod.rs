//! Automation of services by labels of the service: replicas that follow the load, schedules of
//! jobs, dependencies between services, rebalancing.
//!
//! Owns: the meaning of the labels, and the stored result of scaling. The planner decides,
//! workers measure. A change of these labels replaces no task.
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

/// Settings from the labels of a service (`Automation::parse`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Automation {
    pub scale: Option<ScaleRule>,
    /// Times at which a job runs again.
    pub schedule: Option<Schedule>,
    /// Services that must be ready before the tasks of this one start.
    pub after: Vec<Dependency>,
    /// Tasks move when nodes return or join.
    pub rebalance: bool,
}
