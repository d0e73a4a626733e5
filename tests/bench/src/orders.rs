//! Messages between `wsw-bench swarm` and its processes of nodes: one JSON value per line.
//!
//! Invariant: the order, which contains the join token, is sent on standard input and never as an
//! argument.

use crate::address::Addresses;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use wsw_api::{TaskId, Time};

/// First line of a process's standard input.
#[derive(Clone, Serialize, Deserialize)]
pub struct Order {
    pub token: String,
    pub managers: Vec<SocketAddr>,
    pub addresses: Addresses,
    /// Number of its first node.
    pub first: u32,
    /// Number of its nodes.
    pub count: u32,
    /// Number of its nodes that join at a time.
    pub joining: u32,
    /// Directory of its nodes' data.
    pub directory: PathBuf,
    /// Binary of the Wasm shims; none if tasks run nothing.
    pub shims: Option<PathBuf>,
}

impl std::fmt::Debug for Order {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Order")
            .field("first", &self.first)
            .field("count", &self.count)
            .finish_non_exhaustive()
    }
}

/// Further lines of its standard input. The process exits with its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Asks for the assignments since the previous request.
    Assignments,
}

/// Lines of its standard output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// Number of its nodes that have joined and have a session.
    Joined(u32),
    /// Tasks, and when their nodes received them.
    Assignments(Vec<(TaskId, Time)>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_fit_on_a_line() {
        let report = Report::Assignments(vec![(TaskId::from_bytes([7; 16]), Time(12))]);
        let line = serde_json::to_string(&report).unwrap();
        assert!(!line.contains('\n'));
        assert_eq!(serde_json::from_str::<Report>(&line).unwrap(), report);
    }

    #[test]
    fn debug_output_hides_the_token() {
        let order = Order {
            token: "SWMTKN-secret".into(),
            managers: Vec::new(),
            addresses: Addresses::choose().unwrap().0,
            first: 0,
            count: 1,
            joining: 1,
            directory: PathBuf::new(),
            shims: None,
        };
        assert!(!format!("{order:?}").contains("SWMTKN"));
    }
}
