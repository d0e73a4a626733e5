//! This node's certificate and the root that it trusts.
//!
//! Owns: when the certificate is renewed (in time, or at once when the cluster's root is replaced),
//! and when a new root is trusted.
//! Invariants: a certificate is written and used only if it leads to the trusted root, and a root is
//! trusted only if the own certificate leads to it too, so that a node never locks itself out; open
//! connections continue, new ones use the new certificate; a failure is retried after pauses that
//! grow to a limit, and when the node has a session again.
//! Never: decides about roots (the state does), issues certificates.

use crate::clock::{self, Clock};
use crate::join;
use crate::member::Membership;
use crate::network::credentials;
use crate::seams::{Dialer, Parts, Platform};
use anyhow::{Context, Result, bail};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};
use wsw_api::NodeId;
use wsw_api::trust::{Issuer, Renewal, Trust, Validity, pause};
use wsw_manager::AsyncRuntime;
use wsw_manager::identity::Identity;
use wsw_net::Credentials;

/// moby's error text.
const EXPIRED: &str =
    "Swarm certificates have expired. To replace them, leave the swarm and join again.";
/// Longest time between two checks: the wall clock may be set, and a machine may sleep.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Longest wait for a manager to which the new certificate is shown.
const SHOW_CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(1);

/// Result of the last check, so that the next one costs nothing while nothing has changed.
#[derive(Default)]
struct Progress {
    node: NodeId,
    wanted: Option<Trust>,
    next: Option<Instant>,
    failures: u32,
    /// This node had a session at the last check.
    is_connected: bool,
    /// A certificate, and the random number that decides when it is renewed.
    drawn: (String, u32),
}

impl Progress {
    /// The same number each time for one certificate.
    fn chance(&mut self, certificate: &str, random: impl FnOnce() -> u32) -> u32 {
        if self.drawn.0 != certificate {
            self.drawn = (certificate.to_owned(), random());
        }
        self.drawn.1
    }
}

/// Renews the certificate in time, for as long as the node exists.
pub async fn keep<P: Platform>(node: Weak<P>) {
    let mut progress = Progress::default();
    while let Some(here) = node.upgrade() {
        // Subscribed before the check, so that no change is missed.
        let changes = here.changes();
        let wait = check(&here, &mut progress).await;
        drop(here);
        tokio::select! {
            biased;
            () = tokio::time::sleep(wait) => {}
            () = changes => {}
        }
    }
}

/// Does what is due; returns the time until the next check.
async fn check<P: Platform>(node: &Arc<P>, progress: &mut Progress) -> Duration {
    let Some(parts) = node.parts() else {
        return MAX_CHECK_INTERVAL;
    };
    let wanted = match &parts.manager {
        Some(manager) => wsw_planner::trust::wanted(&manager.store()),
        None => node.announced_trust(),
    };
    let id = parts.record.get().node;
    let is_unchanged = (&progress.wanted, progress.node) == (&wanted, id);
    let is_connected = *parts.worker.connected().borrow();
    // The certificate may have little time left after a long time offline.
    let is_back = is_connected && !progress.is_connected && progress.failures > 0;
    progress.is_connected = is_connected;
    if is_unchanged
        && !is_back
        && let Some(next) = progress.next
        && next > Instant::now()
    {
        return next - Instant::now();
    }
    if !is_unchanged {
        *progress = Progress {
            node: id,
            wanted: wanted.clone(),
            is_connected,
            drawn: std::mem::take(&mut progress.drawn),
            ..Progress::default()
        };
    }
    let wait = match tend(node, &parts, wanted.as_ref(), progress).await {
        Ok(wait) => {
            progress.failures = 0;
            wait
        }
        Err(error) => {
            progress.failures += 1;
            let wait = Duration::from_millis(pause(progress.failures, node.random()));
            warn!(
                error = format!("{error:#}"),
                failures = progress.failures,
                ?wait,
                "failed to renew the certificate; retrying"
            );
            wait
        }
    };
    progress.next = Some(Instant::now() + wait);
    wait
}

async fn tend<P: Platform>(
    node: &Arc<P>,
    parts: &Parts<P::Runtime>,
    wanted: Option<&Trust>,
    progress: &mut Progress,
) -> Result<Duration> {
    let mut identity = node.identity()?;
    let mut shown = credentials(&identity)?;
    let chance = progress.chance(&identity.certificate, || node.random());
    let renewal = renewal(shown.validity(), node.now(), chance);
    if renewal == Renewal::Expired {
        let text = expired(&**node, &identity, &parts.record.get()).await;
        parts.trouble.set(text);
    }
    let is_foreign = |shown: &Credentials| has_other_issuer(shown.issuer(), wanted);
    if is_foreign(&shown) || !matches!(renewal, Renewal::Wait(_)) {
        info!(root = is_foreign(&shown), "renewing certificate");
        let renewed = renew(parts, &identity).await?;
        clock::check_issued(&renewed, node.now())?;
        shown = credentials(&renewed)?;
        shown.check()?;
        replace(&**node, &identity, &renewed).await?;
        node.use_credentials(&shown)?;
        let _task = P::Runtime::spawn(show(parts.transport.bulk(), parts.record.managers()));
        identity = renewed;
        if renewal == Renewal::Expired {
            parts.trouble.clear();
        }
        if is_foreign(&shown) {
            let issuer = shown.issuer().clone();
            parts.worker.trust(identity.root, issuer).await;
            bail!("the new certificate is not of the root that is to follow yet");
        }
    }
    if let Some(wanted) = wanted.filter(|wanted| wanted.root != identity.root) {
        let trusting = Identity {
            root: wanted.root.clone(),
            ..identity.clone()
        };
        shown = credentials(&trusting)?;
        shown.check().context("the cluster's new root")?;
        replace(&**node, &identity, &trusting).await?;
        node.use_credentials(&shown)?;
        identity = trusting;
        info!("this node trusts the cluster's new root");
    }
    let issuer = shown.issuer().clone();
    parts.worker.trust(identity.root.clone(), issuer).await;
    let chance = progress.chance(&identity.certificate, || node.random());
    match shown.validity().renewal(node.now(), chance) {
        Renewal::Wait(seconds) => Ok(Duration::from_secs(seconds).min(MAX_CHECK_INTERVAL)),
        // Its whole validity is seconds.
        Renewal::Due | Renewal::Expired => bail!("the new certificate is about to expire"),
    }
}

/// Decides whether a certificate is renewed. One from the future was issued while a clock was wrong
/// (a manager issues its own), and other nodes reject it.
fn renewal(validity: Validity, now: u64, chance: u32) -> Renewal {
    if now < validity.from {
        Renewal::Due
    } else {
        validity.renewal(now, chance)
    }
}

/// True while the cluster's root is replaced and the certificate is of the previous one.
fn has_other_issuer(issuer: &Issuer, wanted: Option<&Trust>) -> bool {
    wanted.is_some_and(|wanted| wanted.issuer != *issuer)
}

/// Gets a new certificate: a manager issues its own once it has read the newest state, other nodes
/// request one.
async fn renew<RT: AsyncRuntime>(parts: &Parts<RT>, identity: &Identity) -> Result<Identity> {
    let known = parts.record.managers();
    let own = match &parts.manager {
        Some(manager) => Some(manager.renew_own(&join::renewal_request(identity)?).await),
        None => None,
    };
    match own {
        Some(Ok(joined)) => Ok(Identity {
            certificate: joined.certificate,
            ..identity.clone()
        }),
        Some(Err(error)) if known.is_empty() => Err(error.into()),
        _ => {
            let dialer = parts
                .transport
                .bulk()
                .context("this node has no identity")?;
            let (renewed, _) = join::renew(identity, &*dialer, &known).await?;
            Ok(renewed)
        }
    }
}

/// Writes the new certificate or root, unless this node's identity has changed meanwhile.
async fn replace<P: Platform>(node: &P, old: &Identity, new: &Identity) -> Result<()> {
    let _permit = node.transition().lock().await;
    node.parts().context("this node has left the swarm")?;
    let now = node.identity()?;
    if (now.node, &now.certificate, &now.root) != (old.node, &old.certificate, &old.root) {
        bail!("this node's identity has changed meanwhile");
    }
    // Not `new` itself: the seal of the keys may have changed since.
    node.save_identity(&Identity {
        certificate: new.certificate.clone(),
        root: new.root.clone(),
        ..now
    })
}

/// Shows the new certificate to the managers, so that they keep connections that were opened with
/// the previous one.
async fn show(dialer: Option<Arc<dyn Dialer>>, managers: Vec<SocketAddr>) {
    let Some(dialer) = dialer else { return };
    for manager in managers {
        // A manager that cannot be reached now sees it with the next connection.
        let _ =
            tokio::time::timeout(SHOW_CERTIFICATE_TIMEOUT, dialer.show_certificate(manager)).await;
    }
}

/// Error text for a certificate that has expired by this node's clock. If the clock may be wrong,
/// the text names it: leaving the swarm would cost the node its membership for nothing.
pub async fn expired<P: Platform>(
    node: &P,
    identity: &Identity,
    membership: &Membership,
) -> String {
    match node.compare_clock(identity, membership).await {
        Clock::Wrong(text) => format!("{text}; set it, and this node continues"),
        Clock::Right => EXPIRED.to_owned(),
        Clock::Unknown => match credentials(identity) {
            Ok(shown) => clock::suspicion(shown.validity(), node.now()),
            Err(_) => EXPIRED.to_owned(),
        },
    }
}

/// Trusted root and issuer of the certificate, as the node reports them to the leader.
pub fn root_and_issuer(identity: &Identity) -> (String, Issuer) {
    let issuer = credentials(identity)
        .map(|shown| shown.issuer().clone())
        .unwrap_or_default();
    (identity.root.clone(), issuer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renews_a_certificate_from_the_future() {
        let validity = Validity {
            from: 1_000_000,
            until: 9_000_000,
        };
        assert_eq!(renewal(validity, 999_999, 0), Renewal::Due);
        assert!(matches!(renewal(validity, 1_000_000, 0), Renewal::Wait(_)));
        assert_eq!(renewal(validity, 9_000_000, 0), Renewal::Expired);
    }

    #[test]
    fn draws_one_number_for_each_certificate() {
        let mut progress = Progress::default();
        assert_eq!(progress.chance("a", || 7), 7);
        assert_eq!(progress.chance("a", || 8), 7);
        assert_eq!(progress.chance("b", || 9), 9);
    }

    #[test]
    fn another_issuer_counts_only_when_one_is_wanted() {
        let issuer = |name: &str| Issuer {
            subject: name.into(),
            public_key: String::new(),
        };
        let wanted = Trust {
            root: "root".into(),
            issuer: issuer("new"),
        };
        assert!(has_other_issuer(&issuer("old"), Some(&wanted)));
        assert!(!has_other_issuer(&issuer("new"), Some(&wanted)));
        assert!(!has_other_issuer(&issuer("old"), None));
    }
}
