//! When the leader asks a source's repository, and how the stack differs from what the source has deployed.

use crate::{Store, release};
use wsw_api::access::stack_of;
use wsw_api::follow::Follow;
use wsw_api::reference::name_and_digest;
use wsw_api::source::Source;
use wsw_api::spec::ServiceSpec;
use wsw_api::time::{MINUTE, Nanos, SECOND};

/// First and longest delay after a failure whose cause is not in the commit.
const BACKOFF: (Nanos, Nanos) = (2 * SECOND, 10 * MINUTE);

/// Returns the time until the next request to the repository, after this many such failures in a row.
pub fn delay(source: &Source, failures: u32) -> Nanos {
    match failures.checked_sub(1) {
        None => source.settings.interval,
        Some(doublings) => BACKOFF
            .0
            .saturating_mul(2_u64.saturating_pow(doublings))
            .min(BACKOFF.1),
    }
}

/// Returns the services that somebody has changed, added or removed since the source has deployed them. A
/// restart is no change, and neither is a new image of a followed tag.
pub fn drift(view: &Store, source: &Source) -> Vec<String> {
    let (stack, number) = (source.stack.as_str(), view.baseline(source));
    let is_deploying = (view.release_of(source)).is_some_and(|it| it.head.state.is_in_progress());
    if number == 0 || is_deploying {
        return Vec::new();
    }
    let services = view.services();
    let services = services.filter(|it| stack_of(&it.spec.annotations.labels) == Some(stack));
    let Some(deployed) = view.release(stack, number) else {
        // Later releases have displaced it, or the stack was removed.
        let is_gone = services.count() == 0;
        return Vec::from_iter(is_gone.then(|| "all services".to_owned()));
    };
    let wanted = |name: &str| deployed.parts.get(name)?.spec.as_deref();
    let changed =
        services.filter(|it| wanted(it.name()).is_none_or(|wanted| differs(wanted, &it.spec)));
    let removed = deployed.parts.keys().map(String::as_str);
    let removed =
        removed.filter(|name| wanted(name).is_some() && view.service_by_name(name).is_none());
    let names = changed.map(|it| it.name()).chain(removed);
    let mut names: Vec<String> = names.map(str::to_owned).collect();
    names.sort();
    names
}

fn differs(wanted: &ServiceSpec, current: &ServiceSpec) -> bool {
    let mut wanted = wanted.clone();
    wanted.task.force_update = current.task.force_update;
    let (image, running) = (
        &mut wanted.task.container.image,
        &current.task.container.image,
    );
    if Follow::of_stored(&current.annotations.labels).is_some()
        && name_and_digest(image).0 == name_and_digest(running).0
    {
        image.clone_from(running);
    }
    !release::difference(&wanted, current).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_up_to_ten_minutes() {
        let mut source = Source::default();
        source.settings.interval = MINUTE;
        let delays = [0, 1, 2, 3, 10, u32::MAX].map(|failures| delay(&source, failures) / SECOND);
        assert_eq!(delays, [60, 2, 4, 8, 600, 600]);
    }
}
