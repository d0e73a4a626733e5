//! `node upgrade`: installs a newer version on one node after the other, by `ssh`.
//!
//! Invariant: all nodes are checked before the first one is changed.

use super::{
    install::{SSH_LABEL, check_quorum, choose, member, wait_ready},
    machine::Machine,
};
use crate::{Session, args::Matches, client::escape, errors::Error, output};
use wsw_engine_types::node::Node;

pub async fn upgrade(session: Session, matches: Matches) -> Result<(), Error> {
    let mut nodes: Vec<Node> = Vec::new();
    for name in &matches.args {
        nodes.push(
            session
                .client
                .get(&format!("/nodes/{}", escape(name)), &[])
                .await?,
        );
    }
    if nodes.is_empty() {
        nodes = session.client.get("/nodes", &[]).await?;
    }
    // Workers first, where a bad version does the least harm; the leader last, for a single election.
    nodes.sort_by_key(|node| {
        (
            node.manager.is_some(),
            node.manager().leader(),
            node.created_at().to_owned(),
        )
    });
    let (mut due, mut skipped) = (Vec::new(), 0);
    let count = nodes.len();
    for node in nodes {
        let name = format!("node {} ({})", node.description().hostname(), node.id());
        match node.spec().labels().get(SSH_LABEL) {
            _ if node.status().state() != "ready" => {
                skipped += 1;
                output::warn(&format!("{name} is skipped: it is not ready"))
            }
            None => {
                skipped += 1;
                output::warn(&format!(
                    "{name} is skipped: give it an address with `wsw node update --label-add {SSH_LABEL}=ssh://…`"
                ))
            }
            Some(url) => {
                let machine = Machine::parse(url)?;
                let facts = machine.check().await?;
                let package = choose(&machine, &facts, &matches)?;
                if facts.version.is_some()
                    && member(&session, &machine).await?.as_deref() != Some(node.id())
                {
                    return Err(machine.error(format_args!(
                        "it is not {name}; correct its label {SSH_LABEL}"
                    )));
                }
                due.extend(facts.needs(&package).then_some((node, machine, package)));
            }
        }
    }
    if skipped == count {
        return Err(Error::plain("no node was upgraded: all were skipped"));
    }
    for (node, machine, package) in due {
        // Versions 0.1.0 and 0.2.0 both report this one.
        if node.description().engine().version() == "0.1.0" {
            output::warn(&format!(
                "WARNING: on {}, published ports of containers will bypass the firewall's input rules; `wsw doctor` there says how to change that",
                node.description().hostname()
            ));
        }
        check_quorum(&session, node.id()).await?;
        machine.install(&package).await?;
        wait_ready(&session, &matches, &machine, (node.id(), &package)).await?;
        output::line(node.id())?;
    }
    Ok(())
}
