//! `service create`: from an image or a Wasm file.

use serde_json::{Value, json};
use wsw_api::payload::PayloadKind;

use super::{
    options,
    progress::{self, WaitUntil},
};
use crate::{
    Session,
    args::Matches,
    errors::Error,
    format::reference::normalize,
    output, pack,
    payload::reference::{self, Reference},
    registry,
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let (first, args) = matches
        .args
        .split_first()
        .ok_or_else(|| Error::plain("an image is required"))?;
    let mut spec = build(&session, &matches, first, args).await?;
    let headers = registry::registry_auth(&matches, first);
    let warning = if matches.on("no-resolve-image") {
        None
    } else {
        registry::pin_image(&session, &mut spec["TaskTemplate"], &headers).await?
    };
    let answer = session
        .client
        .post_with("/services/create", &[], &spec, &headers)
        .await?;
    output::warnings(&answer);
    registry::warn(warning);
    let id = answer["ID"].as_str().unwrap_or_default();
    output::line(id)?;
    if matches.on("detach") {
        return Ok(());
    }
    progress::wait(
        &session.client,
        id,
        matches.on("quiet"),
        wait_until(&matches),
    )
    .await
}

/// Monitors the tasks of a service only if the user sets a period. docker always does, which takes
/// five seconds; the daemon monitors updates in any case.
pub fn wait_until(matches: &Matches) -> WaitUntil {
    if matches.changed("update-monitor") {
        WaitUntil::Stable
    } else {
        WaitUntil::Running
    }
}

async fn build(
    session: &Session,
    matches: &Matches,
    image: &str,
    args: &[String],
) -> Result<Value, Error> {
    // Validate all flags before a file is read or loaded.
    let mut spec = options::spec(matches, image, args)?;
    if spec["TaskTemplate"]["Networks"].is_array() {
        registry::resolve_networks(session, &mut spec["TaskTemplate"]["Networks"]).await?;
    }
    let secrets = reference::parsed(PayloadKind::Secret, matches.list("secret"))?;
    let secrets = reference::resolve(session, PayloadKind::Secret, secrets).await?;
    let mut configs = reference::parsed(PayloadKind::Config, matches.list("config"))?;
    let credential =
        spec["TaskTemplate"]["ContainerSpec"]["Privileges"]["CredentialSpec"]["Config"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
    if !credential.is_empty() {
        configs.push(Reference::for_runtime(credential.clone()));
    }
    let configs = reference::resolve(session, PayloadKind::Config, configs).await?;
    let container = &mut spec["TaskTemplate"]["ContainerSpec"];
    if let Some(config) = configs
        .iter()
        .find(|config| !credential.is_empty() && config["ConfigName"] == json!(credential))
    {
        container["Privileges"]["CredentialSpec"]["Config"] = config["ConfigID"].clone();
    }
    if !secrets.is_empty() {
        container["Secrets"] = json!(secrets);
    }
    if !configs.is_empty() {
        container["Configs"] = json!(configs);
    }
    let image = if pack::is_path(image) {
        pack::load(session, image).await?
    } else {
        normalize(image)
    };
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!(image);
    Ok(spec)
}
