//! Comparison of this node's clock with a manager's.
//!
//! Owns: the tolerance and the error texts. With a clock that is far off, all certificates seem to
//! have expired, or not to have begun. The date of a new certificate shows a manager's time.
//! Never: sets a clock.

use crate::network::credentials;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use wsw_api::trust::{Renewal, Validity};
use wsw_manager::identity::Identity;

/// Smaller differences do no harm: certificates are backdated by an hour.
const TOLERANCE: u64 = 3_600;

/// Result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Clock {
    Right,
    /// Error text that names both times.
    Wrong(String),
    /// No manager has answered.
    Unknown,
}

impl Clock {
    /// Compares two times in seconds since 1970.
    pub(crate) fn compare(own: u64, other: u64) -> Self {
        if own.abs_diff(other) <= TOLERANCE {
            return Self::Right;
        }
        Self::Wrong(format!(
            "this node's clock is wrong: it says {}, the manager's says {}",
            time(own),
            time(other)
        ))
    }
}

fn time(seconds: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}

/// Error text for an expired certificate when no manager can confirm the time: either the clock is
/// wrong, or the node was off for too long.
pub fn suspicion(validity: Validity, now: u64) -> String {
    format!(
        "Swarm certificates have expired, or this node's clock is wrong: it says {}, the certificate is valid until {}. If the clock is wrong, set it, and this node continues; otherwise leave the swarm and join again.",
        time(now),
        time(validity.until)
    )
}

/// Refuses a new certificate that is not valid yet: the node would lock itself out with it.
pub fn check_issued(identity: &Identity, now: u64) -> wsw_api::Result<()> {
    match credentials(identity).map(|shown| shown.validity()) {
        Ok(validity) if now < validity.from => Err(wsw_api::Error::unavailable(format!(
            "the new certificate is not valid yet: this node's clock says {}, the manager's says {}; set the clock that is wrong",
            time(now),
            time(validity.issued())
        ))),
        _ => Ok(()),
    }
}

/// Seconds since 1970 by this node's clock.
pub fn now() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

/// True unless the certificate has expired by this node's clock.
pub fn is_valid(identity: &Identity) -> bool {
    credentials(identity).is_ok_and(|shown| shown.validity().renewal(now(), 0) != Renewal::Expired)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_both_clocks_that_differ() {
        assert_eq!(Clock::compare(1_800_000_000, 1_800_003_600), Clock::Right);
        let Clock::Wrong(text) = Clock::compare(1_808_640_000, 1_800_000_000) else {
            panic!("100 days are too much")
        };
        assert!(
            text.contains("it says 2027-04-25T08:00:00Z")
                && text.contains("the manager's says 2027-01-15T08:00:00Z"),
            "{text}"
        );
    }

    #[test]
    fn names_the_clock_when_nobody_confirms_it() {
        let validity = Validity {
            from: 1_790_000_000,
            until: 1_800_000_000,
        };
        let text = suspicion(validity, 1_808_640_000);
        assert!(
            text.contains("this node's clock is wrong: it says 2027-04-25T08:00:00Z")
                && text.contains("valid until 2027-01-15T08:00:00Z"),
            "{text}"
        );
    }
}
