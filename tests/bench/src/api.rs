//! Objects of the Engine API, as far as they are measured, and the paths of lists.
//!
//! Never: sends a request.

use anyhow::{Context, Result};
use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use wsw_api::{TaskId, Time};

/// Version of an object: the index of the log entry that changed it last.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
pub struct Version {
    #[serde(rename = "Index", default)]
    pub index: u64,
}

/// A task.
#[derive(Debug, Clone, Deserialize)]
pub struct Task {
    #[serde(rename = "ID")]
    pub id: TaskId,
    #[serde(rename = "Version", default)]
    pub version: Version,
    #[serde(rename = "CreatedAt")]
    created_at: String,
    #[serde(rename = "UpdatedAt")]
    updated_at: String,
    #[serde(rename = "Status")]
    status: Status,
}

#[derive(Debug, Clone, Deserialize)]
struct Status {
    #[serde(rename = "State")]
    state: String,
    #[serde(rename = "Timestamp")]
    timestamp: String,
    #[serde(rename = "Err", default)]
    err: String,
}

impl Task {
    /// Time at which a manager created it.
    pub fn created(&self) -> Result<Time> {
        moment(&self.created_at)
    }

    /// Time at which its node reached the current state.
    pub fn since(&self) -> Result<Time> {
        moment(&self.status.timestamp)
    }

    /// Time at which the managers last changed it: for a running task, when they heard that it runs.
    pub fn updated(&self) -> Result<Time> {
        moment(&self.updated_at)
    }

    /// True while it runs.
    pub fn is_running(&self) -> bool {
        self.status.state == "running"
    }

    /// True if it ended without being asked to.
    pub fn has_failed(&self) -> bool {
        ["failed", "rejected", "complete"].contains(&self.status.state.as_str())
    }

    /// State and reason, for an error text.
    pub fn problem(&self) -> String {
        format!("{} {}", self.status.state, self.status.err)
    }
}

/// A node.
#[derive(Debug, Clone, Deserialize)]
pub struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "Description")]
    pub description: Description,
    #[serde(rename = "Status")]
    pub status: NodeStatus,
    #[serde(rename = "ManagerStatus")]
    pub manager: Option<ManagerStatus>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Description {
    #[serde(rename = "Hostname", default)]
    pub hostname: String,
}

#[derive(Debug, Clone, Deserialize)]
pub struct NodeStatus {
    #[serde(rename = "State")]
    pub state: String,
}

#[derive(Debug, Clone, Deserialize)]
pub struct ManagerStatus {
    #[serde(rename = "Leader", default)]
    pub leader: bool,
    #[serde(rename = "Reachability", default)]
    pub reachability: String,
}

/// A service with the counts of its tasks.
#[derive(Debug, Clone, Deserialize)]
pub struct Service {
    #[serde(rename = "Version")]
    pub version: Version,
    #[serde(rename = "Spec")]
    pub spec: serde_json::Value,
    #[serde(rename = "ServiceStatus")]
    pub status: Option<ServiceStatus>,
    #[serde(rename = "UpdateStatus")]
    pub update: Option<UpdateStatus>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub struct ServiceStatus {
    #[serde(rename = "RunningTasks")]
    pub running: u64,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub struct UpdateStatus {
    #[serde(rename = "State", default)]
    pub state: String,
    #[serde(rename = "Message", default)]
    pub message: String,
}

/// Path of a list with one filter. Name and value contain letters, digits, `.` and `-` only.
pub fn filtered(list: &str, filter: &str, value: &str) -> String {
    let start = if list.contains('?') { '&' } else { '?' };
    format!("{list}{start}filters=%7B%22{filter}%22%3A%7B%22{value}%22%3Atrue%7D%7D")
}

/// Parses a time of the API.
fn moment(text: &str) -> Result<Time> {
    let at = OffsetDateTime::parse(text, &Rfc3339).with_context(|| format!("time {text:?}"))?;
    let nanos = u64::try_from(at.unix_timestamp_nanos()).unwrap_or(0);
    Ok(Time(nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_times_of_a_task() {
        let task = serde_json::json!({
            "ID": TaskId::from_bytes([1; 16]), "Version": {"Index": 9},
            "CreatedAt": "2023-11-14T22:13:20Z", "UpdatedAt": "2023-11-14T22:13:20.2Z",
            "Spec": {}, "Status": {"State": "running", "Timestamp": "2023-11-14T22:13:20.12Z"},
        });
        let task: Task = serde_json::from_value(task).unwrap();
        assert_eq!(task.created().unwrap(), Time(1_700_000_000_000_000_000));
        assert_eq!(task.since().unwrap(), Time(1_700_000_000_120_000_000));
        assert!(task.is_running() && task.version.index == 9);
    }

    #[test]
    fn filters_are_escaped_json() {
        assert_eq!(
            filtered("/tasks", "service", "load"),
            "/tasks?filters=%7B%22service%22%3A%7B%22load%22%3Atrue%7D%7D"
        );
        assert!(filtered("/services?status=true", "name", "load").contains("true&filters="));
    }
}
