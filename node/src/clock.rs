//! Comparison of this node's clock with a manager's.
//!
//! Owns: when the clocks are compared, the error texts, and the resumption of a node whose
//! certificate is valid again after its clock was set. With a clock that is far off, all
//! certificates seem to have expired, or not to have begun. The date of a new certificate shows a
//! manager's time.
//! Never: sets a clock.

use crate::join;
use crate::member::Control;
use crate::network::credentials;
use crate::node::Node;
use std::net::SocketAddr;
use std::sync::Weak;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use wsw_api::NodeId;
use wsw_api::trust::{Renewal, Validity};
use wsw_manager::identity::Identity;
use wsw_net::Endpoint;

/// Smaller differences do no harm: certificates are backdated by an hour.
const TOLERANCE: u64 = 3_600;
/// Longest wait for all managers together; a daemon that starts waits for it.
const ANSWER: Duration = Duration::from_secs(3);
/// Interval at which an expired certificate is checked again.
const CHECK: Duration = Duration::from_secs(1);
/// Checks before the first comparison of a node without a session. It doubles with each further one
/// up to the second number: for each comparison a manager issues a certificate.
const COMPARE: (u32, u32) = (10, 60);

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
    fn compare(own: u64, other: u64) -> Self {
        if own.abs_diff(other) <= TOLERANCE {
            return Self::Right;
        }
        Self::Wrong(format!(
            "this node's clock is wrong: it says {}, the manager's says {}",
            time(own),
            time(other)
        ))
    }

    /// Compares this node's clock with that of the first manager that answers.
    pub async fn ask(identity: &Identity, from: SocketAddr, managers: &[SocketAddr]) -> Self {
        let Some(endpoint) = credentials(identity)
            .ok()
            .and_then(|own| Endpoint::timeless(from, own).ok())
        else {
            return Self::Unknown;
        };
        let renewed =
            tokio::time::timeout(ANSWER, join::renew(identity, &endpoint, managers)).await;
        endpoint.close().await;
        match renewed {
            Ok(Ok((renewed, _))) => credentials(&renewed).map_or(Self::Unknown, |shown| {
                Self::compare(now(), shown.validity().issued())
            }),
            _ => Self::Unknown,
        }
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

/// Checks before the first comparison. It differs between nodes, because many can lose the leader at
/// the same moment.
fn first_comparison(node: &NodeId) -> u32 {
    let part = u128::from_be_bytes(*node.as_bytes()) % u128::from(COMPARE.0);
    COMPARE.0 + u32::try_from(part).unwrap_or_default()
}

/// Checks, for as long as the node exists, whether its clock is the reason why it has no session.
pub async fn watch(node: Weak<Node>) {
    let (mut is_logged, mut checks, mut comparisons) = (false, 0, 0_u32);
    loop {
        tokio::time::sleep(CHECK).await;
        let Some(node) = node.upgrade() else { return };
        let Some(member) = node.member() else {
            continue;
        };
        if matches!(member.control, Control::Expired(_)) {
            node.resume_when_valid().await;
            continue;
        }
        if *member.worker.connected().borrow() {
            (is_logged, checks, comparisons) = (false, 0, 0);
            continue;
        }
        let (membership, managers) = (member.record.get(), member.record.managers());
        checks += 1;
        let pause = first_comparison(&membership.node)
            .saturating_mul(2_u32.saturating_pow(comparisons))
            .min(COMPARE.1);
        if checks < pause {
            continue;
        }
        (checks, comparisons) = (0, comparisons.saturating_add(1));
        let Ok(identity) = node.stored_identity(&membership) else {
            continue;
        };
        if let Clock::Wrong(text) = Clock::ask(&identity, membership.listen, &managers).await {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::error!("{text}; set it");
            }
            member.trouble.set(format!("{text}; set it"));
        }
    }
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
    fn nodes_compare_their_clocks_at_different_times() {
        let first = |number: u8| first_comparison(&NodeId::from_bytes([number; 16]));
        let different: std::collections::BTreeSet<u32> = (0..100).map(first).collect();
        assert!(different.len() > 5, "{different:?}");
        assert!(different.iter().all(|checks| (10..20).contains(checks)));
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
