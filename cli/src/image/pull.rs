//! `pull` and `push`.

use http::Method;
use wsw_api::reference::{DEFAULT_TAG, Parts};

use super::progress;
use crate::{
    Session, args::Matches, credentials, errors::Error, format::reference, output, registry,
};

/// Splits an image name; prints a notice when the tag defaults to `latest`.
fn named<'a>(given: &'a str, matches: &Matches) -> Result<(&'a str, Option<String>), Error> {
    let Parts {
        repository,
        tag,
        digest,
    } = reference::validate(given).map_err(Error::Plain)?;
    let (all, quiet) = (matches.on("all-tags"), matches.on("quiet"));
    if all && (tag.is_some() || digest.is_some()) {
        return Err(Error::plain("tag can't be used with --all-tags/-a"));
    }
    let tag = match (tag, digest) {
        (_, Some(digest)) => Some(digest.to_owned()),
        (Some(tag), None) => Some(tag.to_owned()),
        (None, None) if all => None,
        (None, None) => {
            if !quiet {
                output::line("Using default tag: latest")?;
            }
            Some(DEFAULT_TAG.to_owned())
        }
    };
    Ok((repository, tag))
}

pub async fn pull(session: Session, matches: Matches) -> Result<(), Error> {
    let given = matches.args.first().map(String::as_str).unwrap_or_default();
    let quiet = matches.on("quiet");
    let (repository, tag) = named(given, &matches)?;
    let mut query = vec![("fromImage", repository.to_owned())];
    query.extend(tag.clone().map(|tag| ("tag", tag)));
    if let Some(platform) = matches
        .text("platform")
        .filter(|platform| !platform.is_empty())
    {
        query.push(("platform", platform.to_lowercase()));
    }
    let headers = [credentials::header(repository)];
    let answer = session
        .client
        .stream_with(Method::POST, "/images/create", &query, &headers, None)
        .await?;
    progress::show(answer, quiet).await?;
    let mark = if tag.as_deref().is_some_and(|tag| tag.starts_with("sha256:")) {
        "@"
    } else {
        ":"
    };
    let name = Parts::split(repository).full_name();
    let tag = tag.map(|tag| format!("{mark}{tag}"));
    output::line(&(name + &tag.unwrap_or_default()))
}

/// Pulls the image of a container that is about to be created. Shows the progress on standard
/// error, because standard output belongs to the container. `or_copy` allows a copy from another node.
pub async fn fetch(
    session: &Session,
    image: &str,
    platform: &str,
    quiet: bool,
    or_copy: bool,
) -> Result<(), Error> {
    let parsed = reference::validate(image).map_err(Error::Plain)?;
    let tag = parsed.digest.or(parsed.tag).unwrap_or(DEFAULT_TAG);
    let mut query = vec![
        ("fromImage", parsed.repository.to_owned()),
        ("tag", tag.to_owned()),
    ];
    if !platform.is_empty() {
        query.push(("platform", platform.to_lowercase()));
    }
    if or_copy {
        query.push(("wsw-nodes", "1".to_owned()));
    }
    let headers = [credentials::header(parsed.repository)];
    let answer = session
        .client
        .stream_with(Method::POST, "/images/create", &query, &headers, None)
        .await?;
    progress::show_at(answer, quiet, progress::Destination::Errors, |_| {}).await
}

pub async fn push(session: Session, matches: Matches) -> Result<(), Error> {
    let given = matches.args.first().map(String::as_str).unwrap_or_default();
    let quiet = matches.on("quiet");
    let (repository, tag) = named(given, &matches)?;
    let query: Vec<_> = tag.clone().map(|tag| ("tag", tag)).into_iter().collect();
    let headers = [credentials::header(repository)];
    let path = format!("/images/{}/push", registry::escape_path(repository));
    let answer = session
        .client
        .stream_with(Method::POST, &path, &query, &headers, None)
        .await?;
    progress::show(answer, quiet).await?;
    if quiet {
        let name = Parts::split(repository).full_name();
        let tag = tag.map(|tag| format!(":{tag}"));
        output::line(&(name + &tag.unwrap_or_default()))?;
    }
    Ok(())
}
