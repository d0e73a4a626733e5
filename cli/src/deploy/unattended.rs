//! `wsw deploy` for the commit of a source, where nobody reads the plan.
//!
//! Invariant: it removes no whole stack.

use std::path::Path;

use wsw_api::source::{Deployment, TRY_AGAIN};

use crate::{
    Session,
    args::Matches,
    compose::project::{self, Project},
    errors::Error,
};

/// Deploys the project in the working directory. A failure that may pass gets the exit code [`TRY_AGAIN`].
pub async fn run(session: Session, matches: Matches, deployment: &Deployment) -> Result<(), Error> {
    let deployed = super::deploy(session, matches, Some(deployment)).await;
    deployed.map_err(|error| match error {
        Error::Connect(_) | Error::Daemon { status: 503, .. } => try_again(error.to_string()),
        // A user has released or changed something meanwhile.
        Error::Daemon {
            status: 409,
            message,
        } if message.contains("deploy again") || message.contains("is still") => try_again(message),
        Error::Daemon { message, .. } => Error::Plain(message),
        other => other,
    })
}

pub(super) const fn try_again(text: String) -> Error {
    Error::Status {
        code: TRY_AGAIN,
        text,
    }
}

/// Refuses a project that is probably not the one that was meant.
pub(super) fn check_project(
    project: &Project,
    here: &Path,
    matches: &Matches,
) -> Result<(), Error> {
    if !matches.changed("file") && !project.directory.starts_with(here) {
        return Err(Error::plain(
            "there is no compose.yaml in the directory that the source names",
        ));
    }
    match project::entries(&project.model["services"]).next() {
        Some(_) => Ok(()),
        None => Err(Error::plain(
            "the project has no services; to remove the stack, run wsw stack rm",
        )),
    }
}
