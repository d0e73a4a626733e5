//! Scaling of a service.
//!
//! Owns: the change of the number in the service's own specification. The specification does not pass
//! through the browser, whose numbers are less precise.

use crate::answer::{Failure, read};
use crate::engine::{Dial, send};
use bytes::Bytes;
use http::{Method, StatusCode};
use serde_json::{Value, json};

/// Attempts while others change the service at the same time.
const ATTEMPTS: usize = 3;
/// Part of Docker's error for a service that was changed after it was read.
const OUTDATED: &str = "out of sequence";

/// Sets the number of replicas of a replicated service.
pub async fn scale(dial: &Dial, service: &str, replicas: u64) -> Result<(), Failure> {
    let mut attempt = 1;
    loop {
        match write(dial, service, replicas).await {
            Err(failure) if attempt < ATTEMPTS && failure.message.contains(OUTDATED) => {
                attempt += 1;
            }
            result => return result,
        }
    }
}

async fn write(dial: &Dial, service: &str, replicas: u64) -> Result<(), Failure> {
    let path = format!("/services/{service}");
    let answer = read(send(dial, Method::GET, &path, None).await?).await?;
    let mut found: Value = serde_json::from_slice(&answer).map_err(std::io::Error::other)?;
    set_replicas(&mut found, replicas)?;
    let version = found
        .pointer("/Version/Index")
        .and_then(Value::as_u64)
        .unwrap_or_default();
    let spec = found.get("Spec").map(Value::to_string).unwrap_or_default();
    let path = format!("/services/{service}/update?version={version}");
    read(send(dial, Method::POST, &path, Some(Bytes::from(spec))).await?).await?;
    Ok(())
}

fn set_replicas(service: &mut Value, replicas: u64) -> Result<(), Failure> {
    let mode = service.pointer_mut("/Spec/Mode/Replicated");
    let Some(Value::Object(mode)) = mode else {
        return Err(Failure {
            status: StatusCode::BAD_REQUEST,
            message: "Only replicated services can be scaled.".into(),
        });
    };
    mode.insert("Replicas".into(), json!(replicas));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_replicated_services_only() {
        let mut web = json!({"Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 2}}}});
        set_replicas(&mut web, 5).unwrap();
        assert_eq!(
            web,
            json!({"Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 5}}}})
        );
        let mut agent = json!({"Spec": {"Mode": {"Global": {}}}});
        let before = agent.clone();
        assert!(set_replicas(&mut agent, 5).is_err());
        assert_eq!(agent, before);
    }
}
