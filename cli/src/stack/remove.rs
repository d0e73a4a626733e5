//! `stack rm`, and the removal of services that a new deployment lacks.

use std::time::Duration;

use wsw_api::labels::ONE_OFF;
use wsw_engine_types::{network::Network, payload::Secret, service::Service, task::Task};

use super::{check_name, list::owned_services, of_stack, of_stack_if_known};
use crate::{
    Session,
    args::Matches,
    client::{escape, filters},
    errors::Error,
    output,
};

/// Final states of a task.
const TERMINAL_STATES: [&str; 6] = [
    "complete", "shutdown", "failed", "rejected", "remove", "orphaned",
];
/// Polling interval. docker polls without a pause.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    matches
        .args
        .iter()
        .try_for_each(|stack| check_name(stack))?;
    let mut errors = Vec::new();
    for stack in &matches.args {
        if let Err(error) = remove(
            &session,
            stack,
            !matches.changed("detach") || matches.on("detach"),
        )
        .await?
        {
            errors.push(error);
        }
    }
    Error::join(errors)
}

/// Removes a stack. The outer error aborts the command; the inner one is reported after all stacks.
async fn remove(session: &Session, stack: &str, detach: bool) -> Result<Result<(), Error>, Error> {
    let client = &session.client;
    let mut services = owned_services(session, stack).await?;
    // The tasks of `service run` use its networks and secrets.
    let is_one_off = |it: &Service| {
        let origin = it.spec().task().container().labels().get(ONE_OFF);
        let origin = origin.or(it.spec().labels().get(ONE_OFF));
        origin.is_some_and(|name| services.iter().any(|own| own.spec().name() == name))
    };
    let mut one_offs: Vec<Service> = client
        .get("/services", &[("filters", filters([("name", stack)]))])
        .await?;
    one_offs.retain(is_one_off);
    services.append(&mut one_offs);
    let networks: Vec<Network> = of_stack(client, "/networks", stack).await?;
    let secrets: Vec<Secret> = of_stack_if_known(client, "/secrets", stack).await?;
    let configs: Vec<Secret> = of_stack_if_known(client, "/configs", stack).await?;
    if services.len() + networks.len() + secrets.len() + configs.len() == 0 {
        output::warn(&format!("Nothing found in stack: {stack}"));
        return Ok(Ok(()));
    }
    let mut failed = remove_services(session, services).await?;
    for (kind, objects) in [("secret", secrets), ("config", configs)] {
        for object in objects {
            failed |= remove_one(session, kind, object.id(), object.spec().name()).await?;
        }
    }
    for network in networks {
        failed |= remove_one(session, "network", network.id(), network.name()).await?;
    }
    if failed {
        return Ok(Err(Error::Plain(format!(
            "failed to remove some resources from stack: {stack}"
        ))));
    }
    if !detach {
        wait_for_tasks(session, stack).await?;
    }
    Ok(Ok(()))
}

/// Removes services by name; returns true if one could not be removed.
pub async fn remove_services(session: &Session, mut services: Vec<Service>) -> Result<bool, Error> {
    services.sort_by(|a, b| a.spec().name().cmp(b.spec().name()));
    let mut failed = false;
    for service in &services {
        failed |= remove_one(session, "service", service.id(), service.spec().name()).await?;
    }
    Ok(failed)
}

async fn remove_one(session: &Session, kind: &str, id: &str, name: &str) -> Result<bool, Error> {
    output::line(&format!("Removing {kind} {name}"))?;
    match session
        .client
        .delete(&format!("/{kind}s/{}", escape(id)), &[])
        .await
    {
        Ok(_) => Ok(false),
        // The leader removes the secrets and configs of earlier releases by itself.
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => {
            output::warn(&format!("Failed to remove {kind} {id}: {error}"));
            Ok(true)
        }
    }
}

async fn wait_for_tasks(session: &Session, stack: &str) -> Result<(), Error> {
    loop {
        let tasks: Vec<Task> = of_stack(&session.client, "/tasks", stack).await?;
        if tasks
            .iter()
            .all(|task| TERMINAL_STATES.contains(&task.status().state()))
        {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
