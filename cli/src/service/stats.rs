//! `service stats`: `stats` for the tasks that run when it starts.

use super::running;
use crate::{Session, args::Matches, container, errors::Error, format::short_id};

pub async fn run(session: Session, mut matches: Matches) -> Result<(), Error> {
    for service in std::mem::take(&mut matches.args) {
        let tasks = running::tasks(&session, &service).await?;
        matches.args.extend(
            tasks
                .iter()
                .map(|task| short_id(&task.container).to_owned()),
        );
    }
    container::stats(session, matches).await
}
