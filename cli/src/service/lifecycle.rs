//! `service restart`, `stop` and `start`.

use std::time::Duration;

use serde_json::json;
use wsw_api::labels::STOPPED;
use wsw_engine_types::{node::Node, service::Service, task::Task};

use super::{
    progress::{self, WaitUntil},
    scale,
};
use crate::{
    Session,
    args::Matches,
    client::{escape, filters},
    errors::Error,
    json::Editable,
    output,
};

/// States in which a task can have its volumes mounted.
const LIVE_STATES: [&str; 6] = [
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
];
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Replaces all tasks, by the service's settings for updates.
pub async fn restart(session: Session, matches: Matches) -> Result<(), Error> {
    change(&session, &matches, |service| {
        start_again(service);
        service.spec["TaskTemplate"]["ForceUpdate"] =
            json!(service.current.spec().task().force_update() + 1);
    })
    .await
}

/// Returns when the tasks have exited, since the next command may be about their files.
pub async fn stop(session: Session, matches: Matches) -> Result<(), Error> {
    change(&session, &matches, |service| {
        service.spec["Labels"][STOPPED] = "true".into()
    })
    .await?;
    for name in matches.args.iter().filter(|_| !matches.on("detach")) {
        while is_stopping(&session, name).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// A task on a node that is down does not count: nothing will be heard of it.
async fn is_stopping(session: &Session, service: &str) -> Result<bool, Error> {
    let query = [("filters", filters([("service", service)]))];
    let mut tasks: Vec<Task> = session.client.get("/tasks", &query).await?;
    tasks.retain(|it| LIVE_STATES.contains(&it.status().state()) && it.desired() != "running");
    let nodes: Vec<Node> = match tasks.is_empty() {
        true => Vec::new(),
        false => session.client.get("/nodes", &[]).await?,
    };
    let mut ready = nodes.iter().filter(|it| it.status().state() == "ready");
    Ok(ready.any(|node| tasks.iter().any(|task| task.node() == node.id())))
}

pub async fn start(session: Session, matches: Matches) -> Result<(), Error> {
    change(&session, &matches, start_again).await
}

fn start_again(service: &mut Editable<Service>) {
    if let Some(labels) = service.spec["Labels"].as_object_mut() {
        labels.remove(STOPPED);
    }
}

async fn change(
    session: &Session,
    matches: &Matches,
    edit: impl Fn(&mut Editable<Service>),
) -> Result<(), Error> {
    let (mut errors, mut changed) = (Vec::new(), Vec::new());
    for name in &matches.args {
        let sent = async {
            let mut service = session
                .client
                .get(&format!("/services/{}", escape(name)), &[])
                .await?;
            edit(&mut service);
            scale::send(session, &service, &[]).await
        };
        match sent.await {
            Ok(()) => {
                output::line(name)?;
                changed.push(name);
            }
            Err(error) => errors.push(Error::Plain(format!("{name}: {error}"))),
        }
    }
    for name in changed.into_iter().filter(|_| !matches.on("detach")) {
        let waited = progress::wait(
            &session.client,
            name,
            matches.on("quiet"),
            WaitUntil::Running,
        );
        errors.extend(
            waited
                .await
                .err()
                .map(|error| Error::Plain(format!("{name}: {error}"))),
        );
    }
    Error::join(errors)
}
