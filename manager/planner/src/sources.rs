//! When the leader asks a source's repository, and how the stack differs from what the source has deployed.

use crate::{Store, release};
use wsw_api::source::Source;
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

/// Returns the services that somebody has changed, added or removed since the source has deployed them.
pub fn drift(view: &Store, source: &Source) -> Vec<String> {
    let (stack, number) = (source.stack.as_str(), view.baseline(source));
    let is_deploying = (view.release_of(source)).is_some_and(|it| it.head.state.is_in_progress());
    if number == 0 || is_deploying {
        return Vec::new();
    }
    let Some(deployed) = view.release(stack, number) else {
        // Later releases have displaced it, or the stack was removed.
        let is_gone = view.services_of(stack).next().is_none();
        return Vec::from_iter(is_gone.then(|| "all services".to_owned()));
    };
    let departures = release::departures(view, deployed).into_iter();
    let mut names = Vec::from_iter(departures.map(|(name, _)| name));
    names.sort();
    names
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
