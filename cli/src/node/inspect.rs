//! `node inspect`, as JSON or as text (`--pretty`).

use std::collections::BTreeMap;

use wsw_engine_types::{
    Map,
    node::{Node, Plugin, TlsInfo},
};

use super::reference;
use crate::{
    Session,
    args::Matches,
    client::escape,
    errors::Error,
    format::{
        inspect::{Inspection, Inspector},
        pretty, shape, time, units,
    },
    output,
    template::Val,
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    if matches.on("pretty") || matches.text("format") == Some("pretty") {
        let mut shown = String::new();
        for node in &matches.args {
            let node = session
                .client
                .get(&path(&session, node).await?, &[])
                .await?;
            shown += &format!("{}\n", describe(&node));
        }
        return output::print(&shown);
    }
    if matches.text_or("format", "").starts_with("pretty") {
        return Err(Error::plain(
            "cannot supply extra formatting options to the pretty template",
        ));
    }
    let mut inspector = Inspector::new(matches.text("format"))?;
    for node in &matches.args {
        let found = match path(&session, node).await {
            Ok(path) => session
                .client
                .get_text(&path, &[])
                .await
                .and_then(|text| typed(&text)),
            Err(error) => Err(error),
        };
        inspector.add(found);
    }
    inspector.finish()
}

/// Fetches the node for the generic `inspect`, which prints the daemon's JSON.
pub async fn get(session: &Session, node: &str) -> Result<Inspection, Error> {
    session
        .client
        .get_text(&format!("/nodes/{}", escape(node)), &[])
        .await
        .map(Inspection::Raw)
}

async fn path(session: &Session, node: &str) -> Result<String, Error> {
    Ok(format!(
        "/nodes/{}",
        escape(&reference(&session.client, node).await?)
    ))
}

fn typed(text: &str) -> Result<Inspection, Error> {
    let value: Val = serde_json::from_str(text).map_err(|error| Error::Plain(error.to_string()))?;
    Ok(Inspection::Typed(shape::typed::<Node>(&value)))
}

/// Formats the node as text.
fn describe(node: &Node) -> String {
    let description = node.description();
    let mut lines = vec![format!("ID:\t\t\t{}", node.id())];
    let name = node.spec().name();
    if !name.is_empty() {
        lines.push(format!("Name:\t\t\t{name}"));
    }
    labels(&mut lines, "Labels:", node.spec().labels());
    lines.push(format!(
        "Hostname:              \t{}",
        description.hostname()
    ));
    lines.push(format!(
        "Joined at:             \t{}",
        pretty(&time::go_string(node.created_at()))
    ));
    lines.push(format!(
        "Status:\n State:\t\t\t{}",
        pretty(node.status().state())
    ));
    let message = node.status().message();
    if !message.is_empty() {
        lines.push(format!(" Message:              \t{}", pretty(message)));
    }
    lines.push(format!(
        " Availability:         \t{}",
        pretty(node.spec().availability())
    ));
    let address = node.status().addr();
    if !address.is_empty() {
        lines.push(format!(" Address:\t\t{address}"));
    }
    if let Some(manager) = &node.manager {
        let leader = if manager.leader() { "Yes" } else { "No" };
        let reachability = pretty(manager.reachability());
        lines.push(format!("Manager Status:\n Address:\t\t{}\n Raft Status:\t\t{reachability}\n Leader:\t\t{leader}", manager.addr()));
    }
    let platform = description.platform();
    lines.push(format!(
        "Platform:\n Operating System:\t{}\n Architecture:\t\t{}",
        platform.os(),
        platform.architecture()
    ));
    let resources = description.resources();
    let memory = match resources.memory_bytes() {
        0 => String::new(),
        bytes => units::bytes_size(bytes as f64),
    };
    lines.push(format!(
        "Resources:\n CPUs:\t\t\t{}\n Memory:\t\t{memory}",
        resources.nano_cpus() / 1_000_000_000
    ));
    plugins(&mut lines, description.engine().plugins());
    lines.push(format!(
        "Engine Version:\t\t{}",
        description.engine().version()
    ));
    labels(&mut lines, "Engine Labels:", description.engine().labels());
    let tls = description.tls();
    if *tls != TlsInfo::default() {
        let (root, subject, key) = (
            tls.trust_root(),
            tls.issuer_subject(),
            tls.issuer_public_key(),
        );
        lines.push(format!("TLS Info:\n TrustRoot:\n{root}\n Issuer Subject:\t{subject}\n Issuer Public Key:\t{key}"));
    }
    lines.join("\n")
}

fn labels(lines: &mut Vec<String>, title: &str, labels: &Map) {
    if labels.is_empty() {
        return;
    }
    lines.push(title.to_owned());
    lines.extend(labels.iter().map(|(key, value)| match value.as_str() {
        "" => format!(" - {key}"),
        value => format!(" - {key}={value}"),
    }));
}

fn plugins(lines: &mut Vec<String>, plugins: &[Plugin]) {
    let mut by_type: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for plugin in plugins {
        by_type
            .entry(plugin.kind())
            .or_default()
            .push(plugin.name());
    }
    if by_type.is_empty() {
        return;
    }
    lines.push("Plugins:".into());
    lines.extend(
        by_type
            .into_iter()
            .map(|(kind, names)| format!(" {kind}:\t\t{}", names.join(", "))),
    );
}
