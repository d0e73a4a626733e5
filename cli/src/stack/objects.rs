//! Creates the networks, secrets and configs of a stack before its services, and updates existing
//! secrets and configs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use wsw_api::payload::PayloadKind;
use wsw_engine_types::{
    network::{Network, NetworkCreate},
    payload::{Secret, SecretSpec},
};

use super::of_stack;
use crate::{
    Session,
    client::{escape, filters},
    compose::convert::{self, Namespace},
    errors::Error,
    output, payload,
    request::{body, part},
};

/// Driver of a network whose definition names none.
const DRIVER: &str = "overlay";

pub async fn networks(
    session: &Session,
    namespace: Namespace<'_>,
    config: &Value,
) -> Result<(), Error> {
    let (wanted, external) = convert::networks(namespace, config).map_err(Error::Plain)?;
    for name in external {
        check_external(session, &name).await?;
    }
    let known = of_stack(&session.client, "/networks", namespace.0).await?;
    for (name, body) in missing(wanted, &known) {
        output::line(&format!("Creating network {name}"))?;
        let made = session
            .client
            .post("/networks/create", &[], Some(&part(&body)))
            .await;
        made.map_err(|error| Error::Plain(format!("failed to create network {name}: {error}")))?;
    }
    Ok(())
}

/// Completes the requests for the networks that do not exist yet.
fn missing(
    wanted: BTreeMap<String, NetworkCreate>,
    known: &[Network],
) -> Vec<(String, NetworkCreate)> {
    let known: BTreeSet<&str> = known.iter().map(|network| network.name()).collect();
    let mut missing = Vec::new();
    for (name, mut body) in wanted {
        if known.contains(name.as_str()) {
            continue;
        }
        body.name = Some(name.clone());
        body.driver.get_or_insert_with(|| DRIVER.into());
        missing.push((name, body));
    }
    missing
}

async fn check_external(session: &Session, name: &str) -> Result<(), Error> {
    if ["default", "bridge", "host", "none"].contains(&name) {
        return Ok(());
    }
    match session
        .client
        .get::<Network>(&format!("/networks/{}", escape(name)), &[])
        .await
    {
        Ok(network) if network.scope() == "swarm" => Ok(()),
        Ok(network) => Err(Error::Plain(format!(
            "network {name:?} is declared as external, but it is not in the right scope: {:?} instead of \"swarm\"",
            network.scope()
        ))),
        Err(error) if error.is_not_found() => Err(Error::Plain(format!(
            "network {name:?} is declared as external, but could not be found. You need to create a swarm-scoped network before the stack is deployed"
        ))),
        Err(error) => Err(error),
    }
}

/// Creates or updates the stack's secrets or configs. A changed content becomes a new object under
/// the same name.
pub async fn payloads(
    session: &Session,
    kind: PayloadKind,
    specs: Vec<SecretSpec>,
) -> Result<(), Error> {
    let word = kind.as_str();
    for spec in specs {
        let name = spec.name.as_deref().unwrap_or_default();
        // By its path, the daemon would also find an object whose ID begins like the name.
        let query = [("filters", filters([("names", name)]))];
        let found: Vec<Secret> = session
            .client
            .get(&payload::list_path(kind), &query)
            .await?;
        let Some(known) = found.first() else {
            output::line(&format!("Creating {word} {name}"))?;
            let path = format!("{}/create", payload::list_path(kind));
            let made = session.client.post(&path, &[], Some(&body(&spec))).await;
            made.map_err(|error| failed("create", word, name, &error))?;
            continue;
        };
        let path = format!("{}/update", payload::path(kind, known.id()));
        let version = [("version", known.version().index().to_string())];
        let updated = session
            .client
            .post(&path, &version, Some(&body(&spec)))
            .await;
        updated.map_err(|error| failed("update", word, name, &error))?;
    }
    Ok(())
}

fn failed(verb: &str, word: &str, name: &str, error: &Error) -> Error {
    Error::Plain(format!("failed to {verb} {word} {name}: {error}"))
}
