//! `wsw plugin`.

pub mod commands;

use crate::{
    Session,
    args::Matches,
    client::{escape, filter_query},
    confirm, credentials,
    errors::Error,
    format::{
        ellipsis,
        inspect::{Inspection, Inspector},
        natural, short_id, table,
    },
    image::progress,
    json::text,
    output,
    template::Val,
    upload,
};
use http::Method;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use wsw_api::plugin::Privilege;

const COLUMNS: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.Name}}\t{{.Description}}\t{{.Enabled}}",
    titles: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Description", "DESCRIPTION"),
        ("Enabled", "ENABLED"),
        ("PluginReference", "IMAGE"),
    ],
    raw: "plugin_id: {{.ID}}\nname: {{.Name}}\ndescription: {{.Description}}\nenabled: {{.Enabled}}\n",
};
/// Width of a description in a list.
const DESCRIPTION_WIDTH: usize = 45;

fn path(name: &str) -> String {
    format!("/plugins/{}", escape(name))
}

/// Splits the arguments into the plugin and the rest.
fn arguments(matches: &Matches) -> (&str, &[String]) {
    let split = matches.args.split_first();
    split.map_or(("", &[]), |(name, rest)| (name, rest))
}

fn decode<T: serde::de::DeserializeOwned + Default>(answer: Value) -> Result<T, Error> {
    let decoded = serde_json::from_value::<Option<T>>(answer);
    let decoded = decoded.map_err(|error| Error::Plain(format!("the daemon's answer: {error}")))?;
    Ok(decoded.unwrap_or_default())
}

fn pack(directory: &Path, out: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(out);
    archive.append_path_with_name(directory.join("config.json"), "config.json")?;
    archive.follow_symlinks(false);
    archive.append_dir_all("rootfs", directory.join("rootfs"))?;
    archive.finish()
}

pub async fn create(session: Session, matches: Matches) -> Result<(), Error> {
    let (name, rest) = arguments(&matches);
    let (directory, compress): (PathBuf, _) = (rest.iter().collect(), matches.on("compress"));
    for part in ["config.json", "rootfs"].map(|part| directory.join(part)) {
        part.metadata()
            .map_err(|error| Error::Plain(format!("open {}: {error}", part.display())))?;
    }
    let (packing, body) = upload::written(move |out| match compress {
        true => pack(
            &directory,
            flate2::write::GzEncoder::new(out, Default::default()),
        ),
        false => pack(&directory, out),
    });
    let query = [("name", name.to_owned())];
    let sent = session
        .client
        .upload(Method::POST, "/plugins/create", &query, upload::TAR, body)
        .await;
    match packing.await {
        Ok(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => sent.and_then(|_| output::line(name)),
    }
}

pub async fn install(session: Session, matches: Matches) -> Result<(), Error> {
    let (remote, settings) = arguments(&matches);
    let (name, headers) = (
        matches.text_or("alias", remote),
        [credentials::header(remote)],
    );
    let query = [("remote", remote.to_owned()), ("name", name.to_owned())];
    let asked: Value = session
        .client
        .get_with("/plugins/privileges", &query, &headers)
        .await?;
    let privileges: Vec<Privilege> = decode(asked.clone())?;
    if !privileges.is_empty() && !matches.on("grant-all-permissions") {
        output::line(&format!(
            "Plugin {remote:?} is requesting the following privileges:"
        ))?;
        for Privilege { name, value, .. } in &privileges {
            output::line(&format!(" - {name}: [{}]", value.join(" ")))?;
        }
        confirm::ask("Do you grant the above permissions?").map_err(|_| {
            Error::Plain(format!(
                "permission denied while installing plugin {remote}"
            ))
        })?;
    }
    let granted = Some(("application/json", asked.to_string().into()));
    let answer = session
        .client
        .stream_with(Method::POST, "/plugins/pull", &query, &headers, granted)
        .await?;
    progress::show(answer, false).await?;
    session
        .client
        .post(&(path(name) + "/set"), &[], Some(&json!(settings)))
        .await?;
    if !matches.on("disable") {
        session
            .client
            .post(&(path(name) + "/enable"), &[("timeout", "0".into())], None)
            .await?;
    }
    output::line(&format!("Installed plugin {remote}"))
}

pub async fn set(session: Session, matches: Matches) -> Result<(), Error> {
    let (name, settings) = arguments(&matches);
    let answer = session
        .client
        .post(&(path(name) + "/set"), &[], Some(&json!(settings)))
        .await;
    answer.map(drop)
}

pub async fn enable(session: Session, matches: Matches) -> Result<(), Error> {
    let (name, _) = arguments(&matches);
    let query = [("timeout", matches.text_or("timeout", "30").to_owned())];
    session
        .client
        .post(&(path(name) + "/enable"), &query, None)
        .await?;
    output::line(name)
}

pub async fn disable(session: Session, matches: Matches) -> Result<(), Error> {
    let (name, _) = arguments(&matches);
    let query = [("force", matches.on("force").to_string())];
    session
        .client
        .post(&(path(name) + "/disable"), &query, None)
        .await?;
    output::line(name)
}

pub async fn rm(session: Session, matches: Matches) -> Result<(), Error> {
    let (query, mut errors) = ([("force", matches.on("force").to_string())], Vec::new());
    for name in &matches.args {
        match session.client.delete(&path(name), &query).await {
            Ok(_) => output::line(name)?,
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}

pub async fn inspect(session: Session, matches: Matches) -> Result<(), Error> {
    let mut inspector = Inspector::new(matches.text("format"))?;
    for name in &matches.args {
        let answer = session.client.get_text(&(path(name) + "/json"), &[]).await;
        inspector.add(answer.map(Inspection::Raw));
    }
    inspector.finish()
}

pub async fn ls(session: Session, matches: Matches) -> Result<(), Error> {
    let query = filter_query(&matches.filters());
    let mut plugins: Vec<Value> = decode(session.client.get("/plugins", &query).await?)?;
    plugins.sort_by(|a, b| natural::compare(text(&a["Name"]), text(&b["Name"])));
    let row = |plugin: &Value| {
        let description = text(&plugin["Config"]["Description"]).replace(['\n', '\r'], "");
        let (id, description) = match (text(&plugin["Id"]), matches.on("no-trunc")) {
            (id, true) => (id, description),
            (id, false) => (short_id(id), ellipsis(&description, DESCRIPTION_WIDTH)),
        };
        let fields = [
            ("Description", Val::from(description)),
            ("Enabled", Val::from(plugin["Enabled"] == true)),
            ("ID", Val::from(id)),
            ("Name", Val::from(text(&plugin["Name"]))),
            (
                "PluginReference",
                Val::from(text(&plugin["PluginReference"])),
            ),
        ];
        Val::row("*formatter.pluginContext", fields)
    };
    let format = table::choose(matches.text("format"), matches.on("quiet"), &COLUMNS);
    output::print(&table::render(
        &format,
        &COLUMNS,
        &plugins.iter().map(row).collect::<Vec<_>>(),
    )?)
}
