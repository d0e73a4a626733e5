//! Changes of services and nodes.
//!
//! Owns: the edit of the object's own specification. The specification does not pass through the
//! browser, which must not see its environment.

use crate::answer::{Failure, read};
use crate::engine::{Dial, send};
use bytes::Bytes;
use http::{Method, StatusCode};
use serde_json::{Value, json};

/// Attempts while others change the object at the same time.
const ATTEMPTS: usize = 3;
/// Part of Docker's error for an object that was changed after it was read.
const OUTDATED: &str = "out of sequence";
/// Label of a service that `wsw service stop` has stopped.
const STOPPED: &str = "wsw.stopped";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Scale(u64),
    Restart,
    Rollback,
    Availability(&'static str),
}

/// Changes the object at a path of the Engine API.
pub async fn apply(dial: &Dial, path: &str, change: Change) -> Result<(), Failure> {
    let mut attempt = 1;
    loop {
        match write(dial, path, change).await {
            // A rollback of somebody else's change is not what the user has confirmed.
            Err(failure)
                if attempt < ATTEMPTS
                    && change != Change::Rollback
                    && failure.message.contains(OUTDATED) =>
            {
                attempt += 1;
            }
            result => return result,
        }
    }
}

async fn write(dial: &Dial, path: &str, change: Change) -> Result<(), Failure> {
    let answer = read(send(dial, Method::GET, path, None).await?).await?;
    let mut found: Value = serde_json::from_slice(&answer).map_err(std::io::Error::other)?;
    let version = found["Version"]["Index"].as_u64().unwrap_or_default();
    let mut spec = found.get_mut("Spec").map(Value::take).unwrap_or_default();
    edit(&mut spec, change)?;
    let rollback = if change == Change::Rollback {
        "&rollback=previous"
    } else {
        ""
    };
    let path = format!("{path}/update?version={version}{rollback}");
    read(
        send(
            dial,
            Method::POST,
            &path,
            Some(Bytes::from(spec.to_string())),
        )
        .await?,
    )
    .await?;
    Ok(())
}

fn edit(spec: &mut Value, change: Change) -> Result<(), Failure> {
    match change {
        Change::Scale(replicas) => {
            let Some(Value::Object(mode)) = spec.pointer_mut("/Mode/Replicated") else {
                return Err((
                    StatusCode::BAD_REQUEST,
                    "Only replicated services can be scaled.",
                )
                    .into());
            };
            mode.insert("Replicas".into(), json!(replicas));
        }
        Change::Restart => {
            let count = &mut spec["TaskTemplate"]["ForceUpdate"];
            *count = json!(count.as_u64().unwrap_or_default().wrapping_add(1));
            if let Some(Value::Object(labels)) = spec.get_mut("Labels") {
                labels.remove(STOPPED);
            }
        }
        Change::Rollback => {}
        Change::Availability(value) => spec["Availability"] = json!(value),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scales_replicated_services_only() {
        let mut web = json!({"Name": "web", "Mode": {"Replicated": {"Replicas": 2}}});
        edit(&mut web, Change::Scale(5)).unwrap();
        assert_eq!(
            web,
            json!({"Name": "web", "Mode": {"Replicated": {"Replicas": 5}}})
        );
        let mut agent = json!({"Mode": {"Global": {}}});
        let before = agent.clone();
        assert!(edit(&mut agent, Change::Scale(5)).is_err());
        assert_eq!(agent, before);
    }
}
