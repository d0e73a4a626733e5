//! `update`: limits and restart policy of existing containers.

use wsw_engine_types::{Decode, Updated};

use super::create::host;
use crate::{Session, args::Matches, client::escape, errors::Error, output, request::part};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    if matches.changed_flags().next().is_none() {
        return Err(Error::plain(
            "you must provide one or more flags when using this command",
        ));
    }
    let mut update = host::resources(&matches);
    // Zero is sent: it removes the limit.
    update.pids = matches.int("pids-limit");
    if let Some(policy) = matches.text("restart").filter(|policy| !policy.is_empty()) {
        update.restart = Some(host::restart(policy).map_err(Error::Plain)?);
    }
    let update = part(&update);
    let (mut errors, mut warnings) = (Vec::new(), Vec::new());
    for name in &matches.args {
        let path = format!("/containers/{}/update", escape(name));
        match session.client.post(&path, &[], Some(&update)).await {
            Ok(answer) => {
                output::line(name)?;
                warnings.extend_from_slice(Updated::decode(answer).warnings());
            }
            Err(error) => errors.push(error),
        }
    }
    if !warnings.is_empty() {
        output::line(&warnings.join("\n"))?;
    }
    Error::join(errors)
}
