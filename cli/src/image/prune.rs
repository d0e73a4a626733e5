//! `image prune` and `builder prune`.

use crate::{
    Session,
    args::Matches,
    client::filter_query,
    errors::Error,
    prune::{self, Report},
};

const DANGLING: &str = "WARNING! This will remove all dangling images.";
const ALL: &str =
    "WARNING! This will remove all images without at least one container associated to them.";

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let all = matches.on("all");
    prune::ask(matches.on("force"), if all { ALL } else { DANGLING })?;
    let mut filters = matches.filters();
    filters.push(("dangling".into(), (!all).to_string()));
    let done = session
        .client
        .post("/images/prune", &filter_query(&filters), None)
        .await?;
    prune::reclaimed(Report::images(done).print()?)
}

pub async fn cache(session: Session, matches: Matches) -> Result<(), Error> {
    let all = matches.on("all");
    let kind = if all { "all" } else { "all dangling" };
    let warning = format!("WARNING! This will remove {kind} build cache.");
    prune::ask(matches.on("force"), &warning)?;
    let mut query = filter_query(&matches.filters());
    if all {
        query.push(("all", "1".to_owned()));
    }
    if let Some(bytes) = matches.bytes("keep-storage") {
        query.push(("keep-storage", bytes.to_string()));
    }
    let done = session.client.post("/build/prune", &query, None).await?;
    prune::reclaimed(Report::cache(done).print()?)
}
