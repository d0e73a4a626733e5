//! `pull` and `push`.

use http::Method;

use super::progress;
use crate::{
    Session, args::Matches, credentials, errors::Error, format::reference, output, registry,
};

/// Returns docker's error for an invalid image name.
fn bad(image: &str) -> Error {
    let name = image.split('@').next().unwrap_or(image);
    let path = name
        .split_once('/')
        .filter(|(host, _)| host.contains(['.', ':']) || *host == "localhost")
        .map_or(name, |(_, path)| path);
    if path.chars().any(|c| c.is_ascii_uppercase()) {
        return Error::Plain(format!(
            "invalid reference format: repository name ({path}) must be lowercase"
        ));
    }
    Error::plain("invalid reference format")
}

/// Splits an image name; prints a notice when the tag defaults to `latest`.
fn named<'a>(given: &'a str, matches: &Matches) -> Result<(&'a str, Option<String>), Error> {
    let reference::Reference {
        familiar,
        tag,
        digest,
    } = reference::parse(given).ok_or_else(|| bad(given))?;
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
            Some("latest".to_owned())
        }
    };
    Ok((familiar, tag))
}

pub async fn pull(session: Session, matches: Matches) -> Result<(), Error> {
    let given = matches.args.first().map(String::as_str).unwrap_or_default();
    let quiet = matches.on("quiet");
    let (familiar, tag) = named(given, &matches)?;
    let mut query = vec![("fromImage", familiar.to_owned())];
    query.extend(tag.clone().map(|tag| ("tag", tag)));
    if let Some(platform) = matches
        .text("platform")
        .filter(|platform| !platform.is_empty())
    {
        query.push(("platform", platform.to_lowercase()));
    }
    let headers = [credentials::header(familiar)];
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
    output::line(&reference::full(&tag.map_or_else(
        || familiar.to_owned(),
        |tag| format!("{familiar}{mark}{tag}"),
    )))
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
    let parsed = reference::parse(image).ok_or_else(|| bad(image))?;
    let tag = parsed.digest.or(parsed.tag).unwrap_or("latest");
    let mut query = vec![
        ("fromImage", parsed.familiar.to_owned()),
        ("tag", tag.to_owned()),
    ];
    if !platform.is_empty() {
        query.push(("platform", platform.to_lowercase()));
    }
    if or_copy {
        query.push(("wsw-nodes", "1".to_owned()));
    }
    let headers = [credentials::header(parsed.familiar)];
    let answer = session
        .client
        .stream_with(Method::POST, "/images/create", &query, &headers, None)
        .await?;
    progress::show_at(answer, quiet, progress::Place::Errors, |_| {}).await
}

pub async fn push(session: Session, matches: Matches) -> Result<(), Error> {
    let given = matches.args.first().map(String::as_str).unwrap_or_default();
    let quiet = matches.on("quiet");
    let (familiar, tag) = named(given, &matches)?;
    let query: Vec<_> = tag.clone().map(|tag| ("tag", tag)).into_iter().collect();
    let headers = [credentials::header(familiar)];
    let path = format!("/images/{}/push", registry::escape_path(familiar));
    let answer = session
        .client
        .stream_with(Method::POST, &path, &query, &headers, None)
        .await?;
    progress::show(answer, quiet).await?;
    if quiet {
        output::line(&reference::full(&tag.map_or_else(
            || familiar.to_owned(),
            |tag| format!("{familiar}:{tag}"),
        )))?;
    }
    Ok(())
}
