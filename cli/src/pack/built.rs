//! Gives a service the image of a local file. A user below `admin` cannot load an archive, which names its images
//! itself, so its daemon builds the image under the service's name.

use super::archive;
use crate::{
    Session,
    client::escape,
    errors::{Error, os_text},
    image::progress,
    upload::TAR,
};
use http::Method;
use wsw_engine_types::image::Distribution;

const DOCKERFILE: &str = "FROM scratch\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]\n";

/// Returns the image with its digest.
pub async fn for_service(session: &Session, path: &str, service: &str) -> Result<String, Error> {
    if path.ends_with(".toml") || session.restricted_user().await?.is_none() {
        return Ok(super::load(session, path).await?.image);
    }
    if service.is_empty() {
        return Err(Error::plain("--name: a user's service needs one"));
    }
    let content = std::fs::read(path)
        .map_err(|error| Error::Plain(format!("open {path}: {}", os_text(&error))))?;
    let files = [
        ("Dockerfile", DOCKERFILE.as_bytes()),
        ("app.wasm", &content),
    ];
    let context = archive(files.map(|(name, content)| (name.to_owned(), content)))?;
    let name = format!("{}:latest", service.to_lowercase());
    let query = [("t", name.clone()), ("platform", "wasi/wasm".to_owned())];
    let client = &session.client;
    let answer = client.stream(Method::POST, "/build", &query, Some((TAR, context.into())));
    progress::show(answer.await?, true).await?;
    let path = format!("/distribution/{}/json", escape(&name));
    let found: Distribution = client.get(&path, &[]).await?;
    Ok(format!("{name}@{}", found.descriptor().digest()))
}
