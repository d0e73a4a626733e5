//! Problems of sources, and of services that follow a tag.

use super::Problem;
use crate::Store;
use crate::follow::new_image;
use wsw_api::follow::Follow;
use wsw_api::problem::{Kind, Object};
use wsw_api::source::Outcome;
use wsw_api::time::{MINUTE, Nanos, Time};

/// Delay of an alert while the leader tries again by itself.
const RETRY_PERIOD: Nanos = 30 * MINUTE;

/// A commit whose release has failed is a problem of that release.
pub(super) fn sources(view: &Store) -> impl Iterator<Item = Problem> {
    view.sources().filter(|it| !it.is_paused).filter_map(|source| {
        let (stack, attempt) = (&source.stack, source.attempt.as_ref());
        let commit = attempt.and_then(|it| it.commit.get(..7)).unwrap_or_default();
        // The cause in a commit may quote a variable, and problems are for all roles.
        let (figures, delay) = match (&source.error, attempt.and_then(|it| it.outcome.as_ref())) {
            (_, Some(Outcome::Failed(_))) => (format!("commit {commit} has failed"), 0),
            (Some(_), _) => ("its repository cannot be read".to_owned(), RETRY_PERIOD),
            (_, Some(Outcome::Postponed(_))) => (format!("commit {commit} waits"), RETRY_PERIOD),
            _ => return None,
        };
        let reason = source.error.iter().fold(figures.clone(), |text, why| format!("{text}: {why}"));
        let found = Problem {
            delay: Some(delay),
            ..Problem::new(Object::Source.with(stack), Kind::SourceFailed, reason)
        };
        Some(Problem { figures, ..found }.fixed_by(
            format!("Look for the cause with wsw source logs {stack}. Push a correction, or try again"),
            format!("wsw source sync {stack}"),
        ))
    })
}

pub(super) fn images(view: &Store, now: Time) -> impl Iterator<Item = Problem> {
    view.services().filter_map(move |service| {
        let (name, labels) = (service.name(), &service.spec.annotations.labels);
        let (own, follow) = (view.followed(&service.id)?, Follow::of_stored(labels)?);
        let subject = Object::Image.with(name);
        if let Some(why) = &own.error {
            let found = Problem {
                delay: Some(if own.failures > 0 { RETRY_PERIOD } else { 0 }),
                ..Problem::new(subject, Kind::FollowFailed, why)
            };
            let fix = format!("wsw service refresh {name}");
            return Some(
                found
                    .fixed_by("Remove the cause, and look again", fix)
                    .labelled(labels),
            );
        }
        let (digest, _) =
            new_image(service, own, &follow).filter(|it| follow.only_notifies && it.1 <= now)?;
        let figures = format!("{} is now {digest}", own.name);
        let fix = format!("wsw service update --image {} {name}", own.name);
        let found = Problem::new(subject, Kind::NewImage, &figures).fixed_by("Release it", fix);
        Some(Problem { figures, ..found }.labelled(labels))
    })
}
