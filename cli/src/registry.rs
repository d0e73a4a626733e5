//! Resolves names in a spec before it is sent: networks to their IDs, the image to its digest.

use wsw_engine_types::{
    Platform,
    image::{Distribution, OciPlatform},
    network::{Attachment, Network},
    task::TaskSpec,
};

use super::{
    args::Matches, client::escape, credentials, errors::Error, output, request::set,
    session::Session,
};

/// Replaces the names of networks with their IDs, and sorts them as docker does.
pub async fn resolve_networks(session: &Session, networks: &mut [Attachment]) -> Result<(), Error> {
    for network in networks.iter_mut() {
        network.target = Some(network_id(session, network.target()).await?);
    }
    networks.sort_by(|a, b| a.target().cmp(b.target()));
    Ok(())
}

pub async fn network_id(session: &Session, name: &str) -> Result<String, Error> {
    let network: Network = session
        .client
        .get(
            &format!("/networks/{}", escape(name)),
            &[("scope", "swarm".into())],
        )
        .await?;
    Ok(network.id().to_owned())
}

/// Pins the image to its digest and records its platforms. Returns a warning if the daemon cannot
/// find the image. Without a login in `headers`, the daemon uses the stored one of the existing `service`.
pub async fn pin_image(
    session: &Session,
    task: &mut TaskSpec,
    service: Option<&str>,
    headers: &[(&'static str, String)],
) -> Result<Option<String>, Error> {
    let image = task.container().image().to_owned();
    let path = format!("/distribution/{}/json", escape_path(&image));
    let query = Vec::from_iter(service.map(|id| ("wsw-service", id.to_owned())));
    let found: Distribution = match session.client.get_with(&path, &query, headers).await {
        Ok(found) => found,
        Err(error @ (Error::Connect(_) | Error::Silent(_))) => return Err(error),
        // The command goes on, so the cause must not read like its failure.
        Err(Error::Daemon { message, .. }) => return Ok(Some(not_accessible(&image, &message))),
        Err(error) => return Ok(Some(not_accessible(&image, &error.to_string()))),
    };
    let digest = found.descriptor().digest();
    if !image.contains('@') && !digest.is_empty() {
        task.container.get_or_insert_default().image = Some(format!("{image}@{digest}"));
    }
    let platforms: Vec<Platform> = found.platforms().iter().filter_map(platform).collect();
    if !platforms.is_empty() {
        task.placement.get_or_insert_default().platforms = Some(platforms);
    }
    Ok(None)
}

fn platform(platform: &OciPlatform) -> Option<Platform> {
    let (os, architecture) = (platform.os(), platform.architecture());
    if os == "unknown" || architecture == "unknown" {
        return None;
    }
    Some(Platform {
        architecture: set(architecture.to_owned()),
        os: set(os.to_owned()),
    })
}

fn not_accessible(image: &str, cause: &str) -> String {
    format!(
        "image {image} could not be accessed on a registry to record\nits digest. Each node will access {image} independently,\n\
         possibly leading to different nodes running different\nversions of the image.\n\
         The digest is unknown because: {cause}\n"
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
