//! Credentials of this node: its certificate, its private key and the cluster's root.
//!
//! Owns: parsing them and checking that they match. Invariant: the key is never printed.

use crate::error::Error;
use crate::peer::Peer;
use crate::provider::provider;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hkdf;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use wsw_api::trust::{Issuer, Validity};
use x509_parser::prelude::{FromDer, X509Certificate};

/// Longest certificate chain: the node's certificate and, during a root rotation, cross-signed
/// ones.
const MAX_CHAIN: usize = 3;

/// Identity of a node for handshakes. Clones share it.
#[derive(Clone)]
pub struct Credentials(Arc<Inner>);

struct Inner {
    roots: Arc<RootCertStore>,
    root: CertificateDer<'static>,
    /// Starts with the node's own certificate.
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    own: Peer,
    issuer: Issuer,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Credentials").field(&self.0.own).finish()
    }
}

impl Credentials {
    /// Parses PEM texts. `certificate` may contain a whole chain.
    pub fn from_pem(root: &str, certificate: &str, key: &str) -> Result<Self, Error> {
        let wrong = |what: &str, error: &dyn std::fmt::Display| {
            Error::Credentials(format!("{what}: {error}"))
        };
        let root = CertificateDer::from_pem_slice(root.as_bytes())
            .map_err(|error| wrong("root certificate", &error))?;
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.as_bytes())
            .take(MAX_CHAIN + 1)
            .collect();
        let chain = chain.map_err(|error| wrong("node certificate", &error))?;
        let Some(first) = chain.first().filter(|_| chain.len() <= MAX_CHAIN) else {
            return Err(Error::Credentials(format!(
                "node certificate: {} were found where 1 to {MAX_CHAIN} belong",
                chain.len()
            )));
        };
        // The parser's error could contain parts of the key.
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| Error::Credentials("node key: it is not a private key".into()))?;
        let own = Peer::of(first)?;
        let issuer = issuer(chain.get(1).unwrap_or(&root))?;
        let mut roots = RootCertStore::empty();
        roots
            .add(root.clone())
            .map_err(|error| wrong("root certificate", &error))?;
        Ok(Self(Arc::new(Inner {
            roots: Arc::new(roots),
            root,
            chain,
            key,
            own,
            issuer,
        })))
    }

    /// Identity in this node's certificate.
    pub fn own(&self) -> &Peer {
        &self.0.own
    }

    /// Issuer of this node's certificate.
    pub fn issuer(&self) -> &Issuer {
        &self.0.issuer
    }

    /// Validity of this node's certificate.
    pub fn validity(&self) -> Validity {
        let seconds = |at: SystemTime| at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        Validity {
            from: seconds(self.0.own.from),
            until: seconds(self.0.own.expires),
        }
    }

    /// Verifies that the certificate chain leads to the root, whatever the time is.
    pub fn check(&self) -> Result<(), Error> {
        let wrong = |error: &dyn std::fmt::Display| {
            Error::Credentials(format!("node certificate: {error}"))
        };
        let Some((own, between)) = self.0.chain.split_first() else {
            return Err(wrong(&"there is none"));
        };
        let verifier = WebPkiServerVerifier::builder_with_provider(self.roots(), provider())
            .build()
            .map_err(|error| wrong(&error))?;
        let name =
            ServerName::try_from(self.0.own.node.to_string()).map_err(|error| wrong(&error))?;
        // Verifies at the last second of the certificate, because the whole chain has to last as
        // long.
        let moment = UnixTime::since_unix_epoch(Duration::from_secs(
            self.validity().until.saturating_sub(1),
        ));
        verifier
            .verify_server_cert(own, between, &name, &[], moment)
            .map(drop)
            .map_err(|error| wrong(&error))
    }

    pub(crate) fn roots(&self) -> Arc<RootCertStore> {
        self.0.roots.clone()
    }

    /// Includes the root, which a joining node compares with its token.
    pub(crate) fn chain_with_root(&self) -> Vec<CertificateDer<'static>> {
        self.0.chain.iter().chain([&self.0.root]).cloned().collect()
    }

    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.0.chain.clone()
    }

    pub(crate) fn key(&self) -> PrivateKeyDer<'static> {
        self.0.key.clone_key()
    }

    /// Derives the key for stateless resets. It is the same after a restart, so peers of the
    /// previous process learn at once that their connection is gone.
    pub(crate) fn reset_key(&self) -> ring::hmac::Key {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, b"wsw stateless reset")
            .extract(self.0.key.secret_der());
        let key = secret.expand(&[b"key"], ring::hmac::HMAC_SHA256);
        key.map_or_else(
            |_| ring::hmac::Key::new(ring::hmac::HMAC_SHA256, self.0.key.secret_der()),
            ring::hmac::Key::from,
        )
    }
}

/// Encodes a certificate's subject and key as an issuer.
fn issuer(certificate: &CertificateDer<'_>) -> Result<Issuer, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|error| {
        Error::Credentials(format!("the issuer's certificate cannot be read: {error}"))
    })?;
    Ok(Issuer {
        subject: STANDARD.encode(parsed.subject().as_raw()),
        public_key: STANDARD.encode(parsed.public_key().raw),
    })
}
