//! Sends the request for a new container, with the image: a local Wasm file is loaded, and a
//! missing image is pulled.

use wsw_engine_types::{
    Decode,
    container::ContainerCreated,
    create::{Config, HostConfig},
};

use super::id_file::IdFile;
use crate::{
    Session, args::Matches, errors::Error, format::reference, image, output, pack, request::part,
};

/// Value of `--pull` by default: only an image that the node does not have.
const MISSING: &str = "missing";

pub fn check_pull(matches: &Matches) -> Result<(), String> {
    match matches.text_or("pull", MISSING) {
        "" | "always" | MISSING | "never" => Ok(()),
        other => Err(format!(
            "invalid pull option: '{other}': must be one of \"always\", \"missing\" or \"never\""
        )),
    }
}

/// Creates the container and returns its id.
pub async fn send(session: &Session, matches: &Matches, request: Config) -> Result<String, Error> {
    let given = matches.args.first().map(String::as_str).unwrap_or_default();
    warn(request.host());
    let id_file = IdFile::create(matches.text_or("cidfile", ""))?;
    let is_file = pack::is_path(given);
    let image = if is_file {
        let loaded = pack::load(session, given).await?;
        reference::without_digest(&loaded.image)
    } else if let Err(why) = reference::validate_name_or_id(given) {
        return Err(Error::Plain(why));
    } else {
        given.to_owned()
    };
    let id = send_image(session, matches, request, &image, !is_file).await?;
    id_file.write(&id)?;
    Ok(id)
}

/// Creates the container of an image, which is pulled as the flags say if it `may_pull`.
pub async fn send_image(
    session: &Session,
    matches: &Matches,
    request: Config,
    image: &str,
    may_pull: bool,
) -> Result<String, Error> {
    let pull = matches.text_or("pull", MISSING);
    let (platform, quiet) = (matches.text_or("platform", ""), matches.on("quiet"));
    if pull == "always" && may_pull {
        image::fetch(session, image, platform, quiet, false).await?;
    }
    let mut query = Vec::new();
    for flag in ["name", "platform"] {
        if let Some(value) = matches.text(flag).filter(|value| !value.is_empty()) {
            query.push((flag, value.to_owned()));
        }
    }
    let body = part(&Config {
        image: Some(image.to_owned()),
        ..request
    });
    let create = || {
        session
            .client
            .post("/containers/create", &query, Some(&body))
    };
    let pulls_missing = pull == MISSING && may_pull && !reference::is_id(image);
    let created = match create().await {
        Err(error) if error.is_not_found() && pulls_missing => {
            if !quiet {
                let name = reference::normalize(image);
                output::warn(&format!("Unable to find image '{name}' locally"));
            }
            image::fetch(session, image, platform, quiet, true).await?;
            create().await?
        }
        other => other?,
    };
    let created = ContainerCreated::decode(created);
    for warning in created.warnings() {
        output::warn(&format!("WARNING: {warning}"));
    }
    Ok(created.id().to_owned())
}

/// Prints docker's warnings about settings that often are mistakes.
fn warn(host: &HostConfig) {
    if host.oom_kill_disable() && host.memory() == 0 {
        output::warn(
            "WARNING: Disabling the OOM killer on containers without setting a '-m/--memory' limit may be dangerous.",
        );
    }
    for server in host.dns() {
        if server.starts_with("127.") || server == "::1" {
            output::warn(&format!(
                "WARNING: Localhost DNS setting (--dns={server}) may fail in containers."
            ));
        }
    }
}
