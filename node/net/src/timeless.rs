//! Verification of certificates without this node's clock, to find out whether that clock is wrong.
//!
//! Owns: the verifier, and the error text about a wrong clock.
//! Invariant: chain, name and signature are verified as always; only the moment is taken from the
//! certificate itself. A connection of this kind is used to compare clocks and for nothing else: an
//! expired certificate may have been stolen since.

use crate::peer::Peer;
use crate::provider::provider;
use crate::verifier::{ChainVerifier, Verifier};
use rustls::RootCertStore;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Verifies each certificate at the last second of its own validity.
pub(crate) struct Timeless(Arc<WebPkiServerVerifier>);

impl Timeless {
    pub(crate) fn verifier(
        roots: Arc<RootCertStore>,
    ) -> Result<Arc<dyn ServerCertVerifier>, VerifierBuilderError> {
        let inner = WebPkiServerVerifier::builder_with_provider(roots, provider()).build()?;
        Ok(Arc::new(Verifier(Self(inner))))
    }
}

impl ChainVerifier for Timeless {
    fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let peer =
            Peer::of(end_entity).map_err(|error| rustls::Error::General(error.to_string()))?;
        let end = peer.expires.duration_since(UNIX_EPOCH).unwrap_or_default();
        let moment = UnixTime::since_unix_epoch(end.saturating_sub(Duration::from_secs(1)));
        self.0
            .verify_server_cert(end_entity, intermediates, server_name, &[], moment)
    }
}

/// Error text for a manager's certificate that is not valid at the time this node's clock shows;
/// none when it is valid.
pub(crate) fn clock_is_wrong(peer: &Peer, now: SystemTime) -> Option<String> {
    let text = |at: SystemTime| humantime::format_rfc3339_seconds(at).to_string();
    (now < peer.from || now >= peer.expires).then(|| {
        format!("this node's clock is wrong: it says {}, the manager's certificate is valid from {} to {}", text(now), text(peer.from), text(peer.expires))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::spec::NodeRole;
    use wsw_api::{ClusterId, NodeId};

    #[test]
    fn clock_outside_of_managers_certificate_is_wrong() {
        let at = |days: u64| UNIX_EPOCH + Duration::from_secs(days * 86_400);
        let peer = Peer {
            issued: wsw_api::Time(0),
            node: NodeId::default(),
            cluster: ClusterId::default(),
            role: NodeRole::Manager,
            from: at(20_000),
            expires: at(20_090),
        };
        assert_eq!(clock_is_wrong(&peer, at(20_000)), None);
        let message = clock_is_wrong(&peer, at(20_100)).unwrap();
        assert_eq!(
            message,
            "this node's clock is wrong: it says 2025-01-12T00:00:00Z, the manager's certificate is valid from 2024-10-04T00:00:00Z to 2025-01-02T00:00:00Z"
        );
        assert!(
            clock_is_wrong(&peer, at(0))
                .unwrap()
                .contains("it says 1970-01-01T00:00:00Z")
        );
    }
}
