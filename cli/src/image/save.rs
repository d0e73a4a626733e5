//! `save` and `tag`.

use http::Method;
use wsw_api::reference::{DEFAULT_TAG, Parts};

use crate::{
    Session, args::Matches, download::Target, errors::Error, format::reference,
    registry::escape_path,
};

pub async fn save(session: Session, matches: Matches) -> Result<(), Error> {
    let target = Target::new(&matches, "image")?;
    let mut query: Vec<_> = matches
        .args
        .iter()
        .map(|image| ("names", image.clone()))
        .collect();
    if let Some(platform) = matches
        .text("platform")
        .filter(|platform| !platform.is_empty())
    {
        query.push(("platform", super::load::platform_json(platform).to_string()));
    }
    let answer = session
        .client
        .stream(Method::GET, "/images/get", &query, None)
        .await?;
    target.write(answer).await
}

pub async fn tag(session: Session, matches: Matches) -> Result<(), Error> {
    let [source, target] = matches.args.as_slice() else {
        return Err(Error::plain("a source and a target are needed"));
    };
    let ends = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphanumeric())
            && part.ends_with(|c: char| c.is_ascii_alphanumeric())
    };
    let found = reference::validate(target)
        .ok()
        .filter(|found| found.repository.split('/').all(ends));
    let Some(Parts {
        repository,
        tag,
        digest: None,
    }) = found
    else {
        return Err(Error::Plain(format!(
            "Error parsing reference: {target:?} is not a valid repository/tag: invalid reference format"
        )));
    };
    let query = [
        ("repo", repository.to_owned()),
        ("tag", tag.unwrap_or(DEFAULT_TAG).to_owned()),
    ];
    session
        .client
        .post(
            &format!("/images/{}/tag", escape_path(source)),
            &query,
            None,
        )
        .await
        .map(drop)
}
