//! Running tasks of a service, for the commands that reach into them.

use std::collections::BTreeMap;

use wsw_engine_types::{node::Node, service::Service, task::Task};

use crate::{
    Session,
    client::{escape, filters},
    errors::Error,
    format::{natural, text},
};

pub struct Running {
    /// `SERVICE.SLOT`, or `SERVICE.NODE` for a global service.
    pub name: String,
    pub container: String,
}

/// Returns the running tasks in the order of their names; fails if there is none. With `SERVICE.SLOT` or
/// `SERVICE.NODE` in place of a service, it returns that one.
pub async fn tasks(session: &Session, given: &str) -> Result<Vec<Running>, Error> {
    let client = &session.client;
    let (service, slot) = given.split_once('.').unwrap_or((given, ""));
    let service: Service = client
        .get(&format!("/services/{}", escape(service)), &[])
        .await?;
    let query = [(
        "filters",
        filters([("service", service.id()), ("desired-state", "running")]),
    )];
    let tasks: Vec<Task> = client.get("/tasks", &query).await?;
    let nodes: Vec<Node> = match service.spec().mode().global {
        Some(_) => client.get("/nodes", &[]).await?,
        None => Vec::new(),
    };
    let hosts: BTreeMap<_, _> = nodes
        .iter()
        .map(|it| (it.id(), it.description().hostname()))
        .collect();
    let name = service.spec().name();
    let mut running = Vec::new();
    for task in tasks
        .iter()
        .filter(|task| task.status().state() == "running")
    {
        let own = hosts
            .get(task.node())
            .map_or_else(|| task.slot().to_string(), |it| text::harmless(it));
        if slot.is_empty() || slot == own || slot == task.node() {
            let container = task.status().container().id().to_owned();
            running.push(Running {
                name: format!("{name}.{own}"),
                container,
            });
        }
    }
    running.sort_by(|a, b| natural::compare(&a.name, &b.name));
    if running.is_empty() {
        return Err(Error::Plain(format!(
            "no task of {given} runs; see: wsw service why {name}"
        )));
    }
    Ok(running)
}
