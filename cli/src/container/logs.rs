//! `container logs`: copies the logs of one task of this node to standard output and error.

use wsw_engine_types::container::ContainerInspect;

use crate::{Session, args::Matches, client::escape, errors::Error, log_stream};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let found: ContainerInspect = session
        .client
        .get(
            &format!("/containers/{}/json", escape(&matches.args[0])),
            &[],
        )
        .await?;
    let query = log_stream::query(&matches, &["since", "until"], matches.on("details"))?;
    let path = format!("/containers/{}/logs", escape(found.id()));
    log_stream::copy(&session, &path, &query, found.config().tty()).await
}
