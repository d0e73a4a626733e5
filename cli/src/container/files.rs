//! `commit`, `diff` and `export`: the files of a container.

use http::Method;
use wsw_api::reference::DEFAULT_TAG;
use wsw_engine_types::{
    Decode,
    image::{Committed, FileChange},
};

use crate::{
    Session, args::Matches, client::escape, download::Target, errors::Error, format::reference,
    output,
};

pub async fn commit(session: Session, matches: Matches) -> Result<(), Error> {
    let mut query = vec![("container", matches.args[0].clone())];
    if let Some(name) = matches.args.get(1).filter(|name| !name.is_empty()) {
        let parsed = reference::validate(name).map_err(Error::Plain)?;
        if parsed.digest.is_some() {
            return Err(Error::plain(
                "refusing to create a tag with a digest reference",
            ));
        }
        query.push(("repo", parsed.full_name()));
        query.push(("tag", parsed.tag.unwrap_or(DEFAULT_TAG).to_owned()));
    }
    for (name, flag) in [("comment", "message"), ("author", "author")] {
        if let Some(value) = matches.text(flag) {
            query.push((name, value.to_owned()));
        }
    }
    let changes = matches.list("change").iter();
    query.extend(changes.map(|change| ("changes", change.clone())));
    if matches.changed("pause") && !matches.on("pause") {
        query.push(("pause", "0".to_owned()));
    }
    let made = session
        .client
        .post("/commit", &query, None)
        .await
        .map(Committed::decode)?;
    output::line(made.id())
}

pub async fn diff(session: Session, matches: Matches) -> Result<(), Error> {
    let name = &matches.args[0];
    if name.is_empty() {
        return Err(Error::plain("Container name cannot be empty"));
    }
    let path = format!("/containers/{}/changes", escape(name));
    let changes: Vec<FileChange> = session.client.get(&path, &[]).await?;
    let mut lines = String::new();
    for change in &changes {
        lines += &format!("{} {}\n", letter(change.kind()), change.path());
    }
    output::print(&lines)
}

/// Letter of a kind of change: modified, added, deleted.
fn letter(kind: u8) -> char {
    match kind {
        1 => 'A',
        2 => 'D',
        _ => 'C',
    }
}

pub async fn export(session: Session, matches: Matches) -> Result<(), Error> {
    let target = Target::new(&matches, "container")?;
    let path = format!("/containers/{}/export", escape(&matches.args[0]));
    let answer = session.client.stream(Method::GET, &path, &[], None).await?;
    target.write(answer).await
}
