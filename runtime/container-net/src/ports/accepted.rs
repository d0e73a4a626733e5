//! Finds the rules that the kernel accepts after it has refused a script, which it takes whole or not at all.
//!
//! Invariant: every attempt contains the rules that are known to work, so none of them is ever missing.

use std::collections::VecDeque;

/// Scripts that one search tries. Ports that it does not get to stay with their listeners.
const MAX_ATTEMPTS: usize = 24;

/// Adds as many of the `doubtful` rules to the `good` ones as `write` accepts, by halves.
pub(super) fn search<T: Clone>(
    mut good: Vec<T>,
    doubtful: &[T],
    mut write: impl FnMut(&[T]) -> bool,
) -> Vec<T> {
    let mut refused = VecDeque::from([doubtful]);
    let mut attempts = 0;

    while attempts < MAX_ATTEMPTS
        && let Some(rules) = refused.pop_front()
    {
        if rules.len() < 2 {
            continue;
        }
        let (first, second) = rules.split_at(rules.len() / 2);
        for half in [first, second] {
            attempts += 1;
            let extended = [good.as_slice(), half].concat();
            if write(&extended) {
                good = extended;
            } else {
                refused.push_back(half);
            }
        }
    }
    good
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_rule_costs_no_other() {
        let doubtful = Vec::from_iter(1..500);
        let mut found = search(vec![0], &doubtful, |rules| {
            assert!(rules.contains(&0));
            !rules.contains(&77)
        });
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter((0..500).filter(|rule| *rule != 77)));
    }

    #[test]
    fn the_search_ends_when_everything_is_refused() {
        let mut attempts = 0;
        let found = search(vec![0], &Vec::from_iter(1..500), |_| {
            attempts += 1;
            false
        });
        assert_eq!((found, attempts), (vec![0], MAX_ATTEMPTS));
    }
}
