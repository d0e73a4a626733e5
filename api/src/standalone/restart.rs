//! Restart policies: whether a container starts again, and after which pause.
//!
//! Owns: Docker's rules, for an exit and for the start of the daemon. Pure: durations are arguments.

use super::{RestartPolicy, Standalone};
use crate::time::{MILLISECOND, Nanos, SECOND};

/// First pause before a restart; doubled by each further one.
pub const FIRST_BACKOFF: Nanos = 100 * MILLISECOND;
/// Longest pause: a container that always fails takes no noticeable part of the node.
pub const MAX_BACKOFF: Nanos = 60 * SECOND;
/// Length of a run after which the pauses begin again with the first.
pub const RESET_PERIOD: Nanos = 10 * SECOND;

/// Signal that always stops a container for good.
const SIGKILL: u32 = 9;

impl RestartPolicy {
    /// Returns true when a container starts again after an exit that no user caused. `restarts` is
    /// their number so far.
    pub fn applies(self, exit_code: u32, restarts: u32) -> bool {
        match self {
            Self::No => false,
            Self::OnFailure(most) => exit_code != 0 && (most == 0 || restarts < most),
            Self::Always | Self::UnlessStopped => true,
        }
    }

    /// Returns true when a stopped container starts with the daemon. One that was never started stays
    /// as it is.
    pub fn starts_with_daemon(self, container: &Standalone) -> bool {
        let Some(last) = container
            .last_run
            .as_ref()
            .filter(|run| run.started.is_some())
        else {
            return false;
        };
        match self {
            Self::Always => true,
            Self::UnlessStopped => !container.is_stopped,
            Self::No | Self::OnFailure(_) => {
                !container.is_stopped && self.applies(last.exit_code, container.restarts)
            }
        }
    }

    /// Docker's name of the policy.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::OnFailure(_) => "on-failure",
            Self::Always => "always",
            Self::UnlessStopped => "unless-stopped",
        }
    }
}

/// Returns true when a signal from a user also stops the restarts. `stop_signal` is the one that the
/// container's settings name: then others, for example SIGHUP, do not count as a stop.
pub fn is_stop(signal: u32, stop_signal: Option<u32>) -> bool {
    signal == SIGKILL || stop_signal.is_none_or(|own| own == signal)
}

/// Pauses between the restarts of one container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pauses {
    last: Nanos,
}

impl Pauses {
    /// Returns the pause after a run of this length.
    pub fn after(&mut self, ran_for: Nanos) -> Nanos {
        let is_first = self.last == 0 || ran_for >= RESET_PERIOD;
        self.last = if is_first {
            FIRST_BACKOFF
        } else {
            self.last.saturating_mul(2).min(MAX_BACKOFF)
        };
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::container;
    use super::*;
    use crate::standalone::LastRun;
    use crate::time::Time;
    use proptest::prelude::*;

    #[test]
    fn policies_decide_by_exit_code_and_count() {
        let always = [RestartPolicy::Always, RestartPolicy::UnlessStopped];
        assert!(always.iter().all(|policy| policy.applies(0, 1_000)));
        assert!(!RestartPolicy::No.applies(1, 0));
        assert!(!RestartPolicy::OnFailure(0).applies(0, 0));
        assert!(RestartPolicy::OnFailure(0).applies(1, 1_000));
        assert!(RestartPolicy::OnFailure(3).applies(1, 2));
        assert!(!RestartPolicy::OnFailure(3).applies(1, 3));
    }

    #[test]
    fn the_daemon_starts_what_its_policy_names() {
        let exited = |is_stopped, exit_code| Standalone {
            is_stopped,
            last_run: Some(LastRun {
                started: Some(Time(1)),
                finished: Some(Time(2)),
                exit_code,
                error: String::new(),
            }),
            ..container("web")
        };
        assert!(RestartPolicy::Always.starts_with_daemon(&exited(true, 0)));
        assert!(!RestartPolicy::UnlessStopped.starts_with_daemon(&exited(true, 0)));
        assert!(RestartPolicy::UnlessStopped.starts_with_daemon(&exited(false, 0)));
        assert!(RestartPolicy::OnFailure(0).starts_with_daemon(&exited(false, 1)));
        assert!(!RestartPolicy::OnFailure(0).starts_with_daemon(&exited(true, 1)));
        assert!(!RestartPolicy::No.starts_with_daemon(&exited(false, 1)));
        assert!(!RestartPolicy::Always.starts_with_daemon(&container("new")));
    }

    #[test]
    fn only_a_stop_signal_ends_the_restarts() {
        assert!(is_stop(15, None) && is_stop(1, None));
        assert!(is_stop(3, Some(3)) && is_stop(9, Some(3)));
        assert!(!is_stop(1, Some(3)));
    }

    #[test]
    fn pauses_double_up_to_a_minute() {
        let mut pauses = Pauses::default();
        let first: Vec<Nanos> = (0..4).map(|_| pauses.after(0) / MILLISECOND).collect();
        assert_eq!(first, [100, 200, 400, 800]);
        let last = (0..20).map(|_| pauses.after(SECOND)).last();
        assert_eq!(last, Some(MAX_BACKOFF));
        assert_eq!(pauses.after(SECOND), MAX_BACKOFF);
        assert_eq!(pauses.after(RESET_PERIOD), FIRST_BACKOFF);
    }

    proptest! {
        #[test]
        fn pauses_stay_within_their_bounds(runs in proptest::collection::vec(any::<u64>(), 0..100)) {
            let mut pauses = Pauses::default();
            for ran_for in runs {
                let pause = pauses.after(ran_for);
                prop_assert!((FIRST_BACKOFF..=MAX_BACKOFF).contains(&pause));
                prop_assert!(ran_for < RESET_PERIOD || pause == FIRST_BACKOFF);
            }
        }

        #[test]
        fn a_limited_policy_ends(most in 1u32..100, code in 1u32..256) {
            let restarts = (0..).take_while(|done| RestartPolicy::OnFailure(most).applies(code, *done));
            prop_assert_eq!(restarts.count(), most as usize);
        }
    }
}
