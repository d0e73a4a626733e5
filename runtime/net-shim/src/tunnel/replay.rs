//! Replay window of one receive key.
//!
//! Invariant: a counter is accepted once. Counters older than [`SIZE`] below the newest are refused,
//! whether they were seen or not.

/// 64-bit words of the ring. One of them is always partly older than the window.
const WORDS: u64 = 64;
/// Counters that may arrive out of order: about 20 ms of a stream of 2.5 Gbit/s.
pub const SIZE: u64 = (WORDS - 1) * 64;

/// See the module's documentation.
#[derive(Debug)]
pub struct Window {
    /// One above the newest counter; 0 before the first.
    end: u64,
    seen: [u64; WORDS as usize],
}

impl Window {
    /// Creates a window that accepts every counter.
    pub const fn new() -> Self {
        Self {
            end: 0,
            seen: [0; WORDS as usize],
        }
    }

    /// True if the counter was not seen and is not too old.
    pub fn accepts(&self, counter: u64) -> bool {
        if counter >= self.end {
            return true;
        }
        let is_seen = self
            .seen
            .get(slot(counter / 64))
            .is_none_or(|word| word & (1 << (counter % 64)) != 0);
        self.end - counter <= SIZE && !is_seen
    }

    /// Records an accepted counter of an authentic tunnel packet. Returns true if it is the newest.
    pub fn record(&mut self, counter: u64) -> bool {
        let is_newest = counter >= self.end;
        if is_newest {
            let newest_word = self.end.saturating_sub(1) / 64;
            let last = (counter / 64).min(newest_word + WORDS);
            for word in newest_word + 1..=last {
                if let Some(word) = self.seen.get_mut(slot(word)) {
                    *word = 0;
                }
            }
            self.end = counter.saturating_add(1);
        }
        if let Some(word) = self.seen.get_mut(slot(counter / 64)) {
            *word |= 1 << (counter % 64);
        }
        is_newest
    }
}

const fn slot(word: u64) -> usize {
    (word % WORDS) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn each_counter_is_accepted_once(
            steps in proptest::collection::vec((0_u64..6_000, any::<bool>()), 1..400),
        ) {
            let mut window = Window::new();
            let mut seen = BTreeSet::new();
            let mut newest = 0_u64;
            for (distance, is_forward) in steps {
                let counter = if is_forward {
                    newest + distance
                } else {
                    newest.saturating_sub(distance)
                };
                let is_recent = seen.is_empty() || newest < counter + SIZE;
                let expected = is_recent && !seen.contains(&counter);
                prop_assert_eq!(window.accepts(counter), expected, "{} of {}", counter, newest);
                if expected {
                    let is_newest = seen.is_empty() || counter > newest;
                    prop_assert_eq!(window.record(counter), is_newest);
                    seen.insert(counter);
                    newest = newest.max(counter);
                }
            }
        }
    }

    #[test]
    fn window_covers_enough_counters() {
        const { assert!(SIZE >= 2_048) };
        let mut window = Window::new();
        assert!(window.record(SIZE));
        assert!(window.accepts(1));
        assert!(!window.accepts(0));
    }
}
