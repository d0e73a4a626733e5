//! `import`: an image from an archive of files.

use http::Method;

use super::progress;
use crate::{
    Session,
    args::Matches,
    errors::{Error, os_text},
    format::reference,
    upload::{self, TAR},
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let source = matches.args.first().map(String::as_str).unwrap_or_default();
    let name = matches.args.get(1).map(String::as_str).unwrap_or_default();
    let is_url = source.starts_with("http://") || source.starts_with("https://");
    let body = if source == "-" {
        upload::read(tokio::io::stdin())
    } else if is_url {
        upload::read(tokio::io::empty())
    } else {
        let opened = tokio::fs::File::open(source).await;
        upload::read(
            opened.map_err(|error| Error::Plain(format!("open {source}: {}", os_text(&error))))?,
        )
    };
    if !name.is_empty() {
        reference::validate(name).map_err(Error::Plain)?;
    }
    let from = if is_url { source } else { "-" };
    let mut query = vec![("fromSrc", from.to_owned())];
    for (parameter, value) in [
        ("repo", name),
        ("message", matches.text_or("message", "")),
        ("platform", matches.text_or("platform", "")),
    ] {
        if !value.is_empty() {
            query.push((parameter, value.to_owned()));
        }
    }
    let changes = matches.list("change").iter();
    query.extend(changes.map(|change| ("changes", change.clone())));
    let answer = session
        .client
        .upload(Method::POST, "/images/create", &query, TAR, body)
        .await?;
    progress::show(answer, false).await
}
