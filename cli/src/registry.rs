//! Resolves names in a spec before it is sent: networks to their IDs, the image to its digest.

use serde_json::{Value, json};

use super::{
    args::Matches, client::escape, credentials, errors::Error, json::text, output, session::Session,
};

/// Replaces the names of networks with their IDs, and sorts them as docker does.
pub async fn resolve_networks(session: &Session, networks: &mut Value) -> Result<(), Error> {
    let Some(list) = networks.as_array_mut() else {
        return Ok(());
    };
    for network in list.iter_mut() {
        network["Target"] = json!(network_id(session, text(&network["Target"])).await?);
    }
    list.sort_by(|a, b| text(&a["Target"]).cmp(text(&b["Target"])));
    Ok(())
}

pub async fn network_id(session: &Session, name: &str) -> Result<String, Error> {
    let network = session
        .client
        .get(
            &format!("/networks/{}", escape(name)),
            &[("scope", "swarm".into())],
        )
        .await?;
    Ok(text(&network["Id"]).to_owned())
}

/// Pins the image to its digest and records its platforms. Returns a warning if the daemon cannot
/// find the image.
pub async fn pin_image(
    session: &Session,
    task: &mut Value,
    headers: &[(&'static str, String)],
) -> Result<Option<String>, Error> {
    let image = text(&task["ContainerSpec"]["Image"]).to_owned();
    let path = format!("/distribution/{}/json", escape_path(&image));
    let found = match session.client.get_with(&path, &[], headers).await {
        Ok(found) => found,
        Err(error @ (Error::Connect(_) | Error::Silent(_))) => return Err(error),
        Err(_) => return Ok(Some(not_accessible(&image))),
    };
    let digest = text(&found["Descriptor"]["digest"]);
    if !image.contains('@') && !digest.is_empty() {
        task["ContainerSpec"]["Image"] = json!(format!("{image}@{digest}"));
    }
    let platforms: Vec<Value> = found["Platforms"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(platform)
        .collect();
    if !platforms.is_empty() {
        task["Placement"]["Platforms"] = json!(platforms);
    }
    Ok(None)
}

fn platform(platform: &Value) -> Option<Value> {
    let (os, architecture) = (text(&platform["os"]), text(&platform["architecture"]));
    if os == "unknown" || architecture == "unknown" {
        return None;
    }
    let mut shown = serde_json::Map::new();
    for (key, value) in [("Architecture", architecture), ("OS", os)] {
        if !value.is_empty() {
            shown.insert(key.into(), json!(value));
        }
    }
    Some(Value::Object(shown))
}

fn not_accessible(image: &str) -> String {
    format!(
        "image {image} could not be accessed on a registry to record\nits digest. Each node will access {image} independently,\n\
         possibly leading to different nodes running different\nversions of the image.\n"
    )
}

/// Escapes an image name for a path; slashes stay.
pub fn escape_path(image: &str) -> String {
    image
        .split('/')
        .map(escape)
        .collect::<Vec<_>>()
        .join("/")
        .replace("%3A", ":")
        .replace("%40", "@")
}

/// Builds the header of `--with-registry-auth` from docker's configuration.
pub fn registry_auth(matches: &Matches, image: &str) -> Vec<(&'static str, String)> {
    if matches.on("with-registry-auth") {
        vec![credentials::header(image)]
    } else {
        Vec::new()
    }
}

/// Prints a client-side warning below those of the daemon.
pub fn warn(warning: Option<String>) {
    if let Some(text) = warning {
        output::warn(&text);
    }
}
