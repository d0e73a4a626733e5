//! `wsw deploy --prepare`: the nodes fetch the images of a project, and no release begins.

use wsw_engine_types::release::{ReleasePlan, ReleaseRequest, ReleaseState};

use super::release;
use crate::{Session, errors::Error, output, request::part};

pub(super) async fn run(
    session: &Session,
    stack: &str,
    request: &ReleaseRequest,
) -> Result<(), Error> {
    let (path, body) = (release::path(stack) + "/prepare", part(request));
    let plan: ReleasePlan = session.client.post_with(&path, &[], &body, &[]).await?;
    release::warn(&plan.warnings);

    let (prepared, _) = release::follow(session, stack, plan.number).await?;
    match prepared.state {
        ReleaseState::Prepared if prepared.error.is_empty() => output::line(&format!(
            "The nodes have the images of {stack}. Nothing was deployed."
        )),
        ReleaseState::Prepared => Err(Error::Plain(release::cause(stack, &prepared))),
        _ => Err(Error::Plain(format!(
            "a release of {stack} has begun meanwhile"
        ))),
    }
}
