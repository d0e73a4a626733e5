//! Certificates, as far as decisions need them: their issuer, the time of renewal, and the
//! replacement of the cluster's root.
//!
//! Owns: the shapes of a root's rotation, and the moment of a renewal. As in SwarmKit it is random,
//! between 50 and 80 % of a certificate's lifetime, so that nodes which joined together do not renew
//! together.
//! Never: parses or creates a certificate.

use crate::time::{SECOND, Time};
use serde::{Deserialize, Serialize};

/// Time by which the start of a certificate's validity is dated back, in case a node's clock is
/// behind.
pub const BACKDATE_SECONDS: u64 = 3_600;
/// Part of a certificate's lifetime after which it is renewed, in per cent.
const EARLIEST: u64 = 50;
const LATEST: u64 = 80;
/// Pause between two attempts to renew, in milliseconds: the first, and the maximum that it doubles
/// up to.
const PAUSE: (u64, u64) = (1_000, 300_000);

/// Secrets that let a node join; one for each role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokens {
    pub worker: String,
    pub manager: String,
}

/// Issuer of a node's certificate: subject and public key, base64 of DER, as docker shows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    pub subject: String,
    pub public_key: String,
}

/// Trust settings that the leader sends to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// PEM of the root that nodes trust.
    pub root: String,
    /// Issuer that a node's certificate should have; a certificate of another one is renewed at
    /// once.
    pub issuer: Issuer,
}

/// A new root during its rotation: it issues all certificates from now on, and is trusted once
/// every node has one.
///
/// Until then nodes trust the old root only, and certificates come with the new root's key signed
/// by the old one. So nodes that trust either root accept them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootRotation {
    /// PEM of the new root.
    pub root_ca: String,
    /// PEM of its private key.
    pub root_key: String,
    /// PEM of the new root's key, signed by the old root.
    pub cross_signed: String,
    pub issuer: Issuer,
    /// Tokens that name the new root; they become valid with it.
    pub join_tokens: JoinTokens,
}

impl std::fmt::Debug for RootRotation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Key and tokens are secrets.
        f.debug_struct("RootRotation")
            .field("issuer", &self.issuer)
            .finish_non_exhaustive()
    }
}

/// Change of the cluster's root in an update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootChange {
    #[default]
    Keep,
    /// Begins a rotation and replaces one that is in progress.
    Begin(Box<RootRotation>),
    /// Cancels the rotation in progress and returns to the trusted root.
    Abort,
}

/// Validity of a certificate, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub from: u64,
    pub until: u64,
}

/// Action for a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// None for this number of seconds.
    Wait(u64),
    Due,
    /// The certificate is not valid any more.
    Expired,
}

impl Validity {
    /// Time of creation: the backdated part does not count as lifetime.
    pub fn issued(&self) -> u64 {
        self.from
            .saturating_add(BACKDATE_SECONDS.min(self.until.saturating_sub(self.from) / 2))
    }

    /// Action at the time `now`; `chance` is a random number that is the same for one certificate.
    pub fn renewal(&self, now: u64, chance: u32) -> Renewal {
        if now >= self.until {
            return Renewal::Expired;
        }
        let life = self.until.saturating_sub(self.issued());
        let at = |percent: u64| {
            u64::try_from(u128::from(life) * u128::from(percent) / 100).unwrap_or(u64::MAX)
        };
        let (earliest, latest) = (at(EARLIEST), at(LATEST));
        let due = self
            .issued()
            .saturating_add(earliest)
            .saturating_add(u64::from(chance) % (latest - earliest + 1));
        if now >= due {
            Renewal::Due
        } else {
            Renewal::Wait(due - now)
        }
    }
}

/// Names both times if this node's clock and a manager's differ by more than `seconds`.
pub fn clock_difference(own: Time, other: Time, seconds: u64) -> Option<String> {
    let date = |time: Time| {
        let second = i64::try_from(time.0 / SECOND).unwrap_or_default();
        jiff::Timestamp::from_second(second).unwrap_or_default()
    };
    (own.0.abs_diff(other.0) / SECOND > seconds).then(|| {
        format!(
            "it is {} here and {} there. Fix: set the clock that is wrong",
            date(own),
            date(other)
        )
    })
}

/// Milliseconds to wait after this number of failures in a row; half of it is random (`chance`).
pub fn pause(failures: u32, chance: u32) -> u64 {
    let full = PAUSE
        .0
        .saturating_mul(1 << failures.saturating_sub(1).min(20))
        .min(PAUSE.1);
    full / 2 + u64::from(chance) % (full / 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600;

    #[test]
    fn renewal_is_due_between_50_and_80_percent() {
        for life in [HOUR, 24 * HOUR, 2_160 * HOUR] {
            let (issued, validity) = (
                1_000_000,
                Validity {
                    from: 1_000_000 - BACKDATE_SECONDS,
                    until: 1_000_000 + life,
                },
            );
            let mut due = std::collections::BTreeSet::new();
            for chance in (0..u32::MAX).step_by(86_028_157) {
                let Renewal::Wait(left) = validity.renewal(issued, chance) else {
                    panic!("a new certificate is not due")
                };
                assert!(
                    (life / 2..=life * 4 / 5).contains(&left),
                    "{left} of {life}"
                );
                assert_eq!(
                    validity.renewal(issued + left - 1, chance),
                    Renewal::Wait(1)
                );
                assert_eq!(validity.renewal(issued + left, chance), Renewal::Due);
                assert_eq!(validity.renewal(issued + life - 1, chance), Renewal::Due);
                assert_eq!(validity.renewal(issued + life, chance), Renewal::Expired);
                due.insert(left);
            }
            assert!(due.len() > 20, "chance moves it: {due:?}");
        }
    }

    #[test]
    fn tolerates_odd_validities_and_clocks() {
        let none = Validity { from: 9, until: 9 };
        assert_eq!(none.renewal(0, 7), Renewal::Wait(9));
        assert_eq!(none.renewal(9, 7), Renewal::Expired);
        let backwards = Validity {
            from: 50,
            until: 20,
        };
        assert_eq!(backwards.renewal(30, 0), Renewal::Expired);
        let endless = Validity {
            from: 0,
            until: u64::MAX,
        };
        assert!(matches!(endless.renewal(0, u32::MAX), Renewal::Wait(_)));
        // A clock that is behind: later, never a panic.
        assert!(matches!(
            Validity {
                from: 1_000,
                until: 2_000
            }
            .renewal(0, 1),
            Renewal::Wait(_)
        ));
    }

    #[test]
    fn pauses_double_up_to_a_maximum() {
        let longest = |failures| {
            (0..2_000_000)
                .step_by(1_009)
                .map(|chance| pause(failures, chance))
                .max()
                .unwrap()
        };
        assert!((500..=1_000).contains(&longest(1)) && (1_000..=2_000).contains(&longest(2)));
        for failures in [0, 9, 10, 100, u32::MAX] {
            assert!(longest(failures) <= 300_000 && pause(failures, 0) >= 500);
        }
    }
}
