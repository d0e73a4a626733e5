//! `node ps`.

use wsw_engine_types::{node::Node, task::Task};

use super::reference;
use crate::{
    Session,
    args::Matches,
    client::{Client, escape, filters},
    errors::Error,
    settings,
    task::{self, Names},
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let own = [String::from("self")];
    let nodes = if matches.args.is_empty() {
        &own
    } else {
        matches.args.as_slice()
    };
    let (mut tasks, mut errors) = (Vec::new(), Vec::new());
    let given = matches.filters();
    for node in nodes {
        match of_node(&session.client, node, &given).await {
            Ok(found) => tasks.extend(found),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() || !tasks.is_empty() {
        let names = Names::new(session.client.clone(), !matches.on("no-resolve"));
        let format = settings::list_format(&matches, "tasksFormat");
        let view = task::View {
            format: format.as_deref(),
            quiet: matches.on("quiet"),
            truncate: !matches.on("no-trunc"),
        };
        task::print(&tasks, &names, view).await?;
    }
    Error::join(errors)
}

async fn of_node(
    client: &Client,
    node: &str,
    given: &[(String, String)],
) -> Result<Vec<Task>, Error> {
    let node: Node = client
        .get(
            &format!("/nodes/{}", escape(&reference(client, node).await?)),
            &[],
        )
        .await?;
    let pairs = given
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .chain([("node", node.id())]);
    client.get("/tasks", &[("filters", filters(pairs))]).await
}
