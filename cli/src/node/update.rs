//! `node update`, `node promote`, `node demote`: reads a node's spec, changes it, and writes it
//! back with the version that was read.

use serde_json::{Value, json};
use wsw_api::labels::{ALERT, GATEWAY};
use wsw_engine_types::node::Node;

use super::install::SSH_LABEL;
use crate::{
    Session,
    args::{Matches, values::pairs},
    client::escape,
    errors::Error,
    json::{Editable, until_current},
    label_help::warn_of_mistakes,
    output,
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let name = &matches.args[0];
    warn_of_mistakes(
        matches.list("label-add"),
        "node",
        &[ALERT, GATEWAY, SSH_LABEL],
    );
    rewrite(&session, name, |node| {
        change(&mut node.spec, &matches).map(|()| true)
    })
    .await?;
    output::line(name)
}

pub async fn promote(session: Session, matches: Matches) -> Result<(), Error> {
    set_role(
        &session,
        &matches,
        "manager",
        |id| format!("Node {id} is already a manager."),
        |name| format!("Node {name} promoted to a manager in the swarm."),
    )
    .await
}

pub async fn demote(session: Session, matches: Matches) -> Result<(), Error> {
    set_role(
        &session,
        &matches,
        "worker",
        |id| format!("Node {id} is already a worker."),
        |name| format!("Manager {name} demoted in the swarm."),
    )
    .await
}

async fn set_role(
    session: &Session,
    matches: &Matches,
    role: &str,
    already: fn(&str) -> String,
    done: fn(&str) -> String,
) -> Result<(), Error> {
    for name in &matches.args {
        let node = rewrite(session, name, |node| {
            let is_new = node.current.spec().role() != role;
            node.spec["Role"] = json!(role);
            Ok(is_new)
        });
        output::line(&match node.await? {
            RewriteResult::Changed => done(name),
            RewriteResult::Unchanged(id) => already(&id),
        })?;
    }
    Ok(())
}

/// Result of [`rewrite`].
pub(super) enum RewriteResult {
    Changed,
    /// Nothing was to be changed in the node with this id.
    Unchanged(String),
}

/// Reads a node, changes it and writes it back. `change` returns false if there is nothing to write.
pub(super) async fn rewrite(
    session: &Session,
    name: &str,
    change: impl Fn(&mut Editable<Node>) -> Result<bool, Error>,
) -> Result<RewriteResult, Error> {
    until_current(|| async {
        let mut node = read(session, name).await?;
        if !change(&mut node)? {
            return Ok(RewriteResult::Unchanged(node.current.id().to_owned()));
        }
        write(session, &node).await.map(|()| RewriteResult::Changed)
    })
    .await
}

async fn read(session: &Session, name: &str) -> Result<Editable<Node>, Error> {
    session
        .client
        .get(&format!("/nodes/{}", escape(name)), &[])
        .await
}

async fn write(session: &Session, node: &Editable<Node>) -> Result<(), Error> {
    let version = node.current.version().index().to_string();
    session
        .client
        .post(
            &format!("/nodes/{}/update", node.current.id()),
            &[("version", version)],
            Some(&node.spec),
        )
        .await
        .map(drop)
}

fn change(spec: &mut Value, matches: &Matches) -> Result<(), Error> {
    if let Some(role) = matches.text("role") {
        spec["Role"] = json!(role);
    }
    if let Some(availability) = matches.text("availability") {
        spec["Availability"] = json!(availability);
    }
    if !spec["Labels"].is_object() {
        spec["Labels"] = json!({});
    }
    let Some(labels) = spec["Labels"].as_object_mut() else {
        return Ok(());
    };
    let added = pairs(matches.list("label-add")).into_iter();
    labels.extend(added.map(|(name, value)| (name, Value::from(value))));
    for key in matches.list("label-rm") {
        if labels.remove(key).is_none() {
            return Err(Error::Plain(format!(
                "key {key} doesn't exist in node's labels"
            )));
        }
    }
    Ok(())
}
