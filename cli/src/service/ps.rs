//! `service ps`.

use wsw_engine_types::{service::Service, task::Task};

use crate::{
    Session,
    args::Matches,
    client::{Client, filters},
    errors::Error,
    node, settings,
    task::{self, Names},
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let client = &session.client;
    let mut filter = matches.filters();
    let missing = add_services(client, &matches.args, &mut filter).await?;
    for (name, value) in &mut filter {
        if name == "node" {
            *value = node::reference(client, value).await?;
        }
    }
    let text = filters(
        filter
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );
    let tasks: Vec<Task> = client.get("/tasks", &[("filters", text)]).await?;
    let names = Names::new(session.client.clone(), !matches.on("no-resolve"));
    let format = settings::list_format(&matches, "tasksFormat");
    let view = task::View {
        format: format.as_deref(),
        quiet: matches.on("quiet"),
        truncate: !matches.on("no-trunc") && !matches.on("quiet"),
    };
    task::print(&tasks, &names, view).await?;
    Error::join(missing)
}

/// Adds a filter for each requested service, matched by full ID, name, or prefix of the ID. Returns
/// an error for each missing one.
async fn add_services(
    client: &Client,
    wanted: &[String],
    filter: &mut Vec<(String, String)>,
) -> Result<Vec<Error>, Error> {
    let list =
        |key: &'static str| filters(wanted.iter().map(move |service| (key, service.as_str())));
    let by_id: Vec<Service> = client.get("/services", &[("filters", list("id"))]).await?;
    let by_name: Vec<Service> = client
        .get("/services", &[("filters", list("name"))])
        .await?;

    let mut missing = Vec::new();
    let before = filter.len();
    for service in wanted {
        let exact = by_id
            .iter()
            .find(|found| found.id() == service)
            .or_else(|| by_name.iter().find(|found| found.spec().name() == service));
        let mut prefixed = by_id
            .iter()
            .filter(|found| found.id().starts_with(service.as_str()));
        let found = match exact {
            Some(found) => Some(found),
            None => {
                let first = prefixed.next();
                if prefixed.next().is_some() {
                    return Err(Error::Plain(format!(
                        "multiple services found with provided prefix: {service}"
                    )));
                }
                first
            }
        };
        match found {
            Some(found) => filter.push(("service".into(), found.id().to_owned())),
            None => missing.push(Error::Plain(format!("no such service: {service}"))),
        }
    }
    if filter.len() == before {
        Error::join(std::mem::take(&mut missing))?;
    }
    Ok(missing)
}
