//! `service create`: from an image or a Wasm file.

use wsw_api::payload::PayloadKind;
use wsw_engine_types::{Created, Decode, service::ServiceSpec, task::CredentialSpec};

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
    request::{body, set},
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
        registry::pin_image(&session, spec.task.get_or_insert_default(), None, &headers).await?
    };
    let answer: Created = session
        .client
        .post_with("/services/create", &[], &body(&spec), &headers)
        .await?;
    output::warnings(answer.warnings());
    registry::warn(warning);
    let id = answer.id();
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
) -> Result<ServiceSpec, Error> {
    // Validate all flags before a file is read or loaded.
    let mut spec = options::spec(matches, image, args)?;
    let task = spec.task.get_or_insert_default();
    if let Some(networks) = &mut task.networks {
        registry::resolve_networks(session, networks).await?;
    }
    let container = task.container.get_or_insert_default();
    let secrets = reference::parsed(PayloadKind::Secret, matches.list("secret"))?;
    let secrets = reference::resolve(session, PayloadKind::Secret, secrets).await?;
    let mut configs = reference::parsed(PayloadKind::Config, matches.list("config"))?;
    let credential = CredentialSpec::decode(container.privileges().credential_spec().clone());
    configs.extend(credential.config.and_then(set).map(Reference::for_runtime));
    let configs = reference::resolve(session, PayloadKind::Config, configs).await?;
    reference::attach(container, secrets, configs);
    let image = if pack::is_path(image) {
        pack::for_service(session, image, matches.text_or("name", "")).await?
    } else {
        normalize(image)
    };
    container.image = Some(image);
    Ok(spec)
}
