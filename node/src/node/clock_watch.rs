//! Watch over this node's clock.
//!
//! Owns: when it is compared with a manager's, and the resumption of a node whose certificate is
//! valid again after its clock was set.

use super::Node;
use crate::clock::{self, Clock};
use crate::join;
use crate::member::Control;
use crate::network::credentials;
use std::net::SocketAddr;
use std::sync::Weak;
use std::time::Duration;
use wsw_api::NodeId;
use wsw_manager::identity::Identity;
use wsw_net::Endpoint;

/// Longest wait for all managers together; a daemon that starts waits for it.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which an expired certificate is checked again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Checks before the first comparison of a node without a session. It doubles with each further one
/// up to the second number: for each comparison a manager issues a certificate.
const COMPARE: (u32, u32) = (10, 60);

/// Compares this node's clock with that of the first manager that answers.
pub async fn ask(identity: &Identity, from: SocketAddr, managers: &[SocketAddr]) -> Clock {
    let Some(endpoint) = credentials(identity)
        .ok()
        .and_then(|own| Endpoint::timeless(from, own).ok())
    else {
        return Clock::Unknown;
    };
    let renewed =
        tokio::time::timeout(QUERY_TIMEOUT, join::renew(identity, &endpoint, managers)).await;
    endpoint.close().await;
    match renewed {
        Ok(Ok((renewed, _))) => credentials(&renewed).map_or(Clock::Unknown, |shown| {
            Clock::compare(clock::now(), shown.validity().issued())
        }),
        _ => Clock::Unknown,
    }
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
        tokio::time::sleep(CHECK_INTERVAL).await;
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
        if let Clock::Wrong(text) = ask(&identity, membership.listen, &managers).await {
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
    fn nodes_compare_their_clocks_at_different_times() {
        let first = |number: u8| first_comparison(&NodeId::from_bytes([number; 16]));
        let different: std::collections::BTreeSet<u32> = (0..100).map(first).collect();
        assert!(different.len() > 5, "{different:?}");
        assert!(different.iter().all(|checks| (10..20).contains(checks)));
    }
}
