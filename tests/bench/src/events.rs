//! Nodes that the managers declare down in the course of a run, from their streams of events.
//!
//! Invariant: every manager sends the same events, so an event counts once, and one manager may die.

use crate::api::filtered;
use crate::client::Client;
use anyhow::Result;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;

/// Names of the nodes, and the times of the events.
type LossEvents = Arc<Mutex<BTreeSet<(String, u64)>>>;

/// See the module's documentation.
pub struct LostNodes {
    seen: LossEvents,
    _followers: Vec<AbortOnDropHandle<()>>,
}

impl LostNodes {
    /// Begins to follow the events of these managers.
    pub async fn follow(sockets: impl IntoIterator<Item = PathBuf>) -> Result<Self> {
        let seen = LossEvents::default();
        let mut followers = Vec::new();
        for socket in sockets {
            let path = filtered("/events", "type", "node");
            let events = Client::new(&socket).stream(&path).await?;
            let follower = tokio::spawn(read(events, seen.clone()));
            followers.push(AbortOnDropHandle::new(follower));
        }
        Ok(Self {
            seen,
            _followers: followers,
        })
    }

    /// Number of times that a node was declared down, except for those that were killed.
    pub fn count_without(&self, killed: &[String]) -> usize {
        let seen = self.seen.lock();
        seen.iter()
            .filter(|(name, _)| !killed.contains(name))
            .count()
    }
}

/// Reads one manager's events, a JSON object on each line, until the stream closes.
async fn read(mut events: Incoming, seen: LossEvents) {
    let mut text = Vec::new();
    while let Some(Ok(frame)) = events.frame().await {
        let Ok(data) = frame.into_data() else {
            continue;
        };
        text.extend_from_slice(&data);
        while let Some(end) = text.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = text.drain(..=end).collect();
            let event: Value = serde_json::from_slice(&line).unwrap_or_default();
            let mut seen = seen.lock();
            seen.extend(lost(&event));
        }
    }
}

/// Name of the node that an event declares down, and the event's time.
fn lost(event: &Value) -> Option<(String, u64)> {
    let attributes = event.pointer("/Actor/Attributes")?;
    let state = attributes.get("state.new")?.as_str()?;
    let name = attributes.get("name")?.as_str()?;
    let time = event.get("timeNano")?.as_u64()?;
    (state == "down").then(|| (name.to_owned(), time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_that_go_down_count() {
        let event = |state: &str| {
            serde_json::json!({
                "Type": "node", "Action": "update", "timeNano": 7,
                "Actor": {"ID": "x", "Attributes": {"name": "bench-1", "state.new": state}},
            })
        };
        assert_eq!(lost(&event("down")), Some(("bench-1".into(), 7)));
        assert_eq!(lost(&event("ready")), None);
        assert_eq!(lost(&serde_json::json!({"Type": "node"})), None);
    }
}
