//! The verifier of servers and clients for rustls.
//!
//! Invariant: every peer proves that it has the private key of its certificate.

use crate::certificate::parse;
use crate::direct::{self, Role};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use std::sync::Arc;

/// Trusted certificates. The default trusts nobody.
#[derive(Debug)]
pub struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    subjects: Vec<DistinguishedName>,
    accepts_any_server: bool,
}

impl Default for Verifier {
    fn default() -> Self {
        Self {
            trusted: Vec::new(),
            roots: Arc::new(RootCertStore::empty()),
            subjects: Vec::new(),
            accepts_any_server: false,
        }
    }
}

impl Verifier {
    /// Accepts the certificate of every server, and of no client.
    pub fn any_server() -> Self {
        Self {
            accepts_any_server: true,
            ..Self::default()
        }
    }

    /// Trusts a CA, or the self-signed certificate of a peer.
    pub fn trust(&mut self, certificate: CertificateDer<'static>) -> Result<(), Error> {
        Arc::make_mut(&mut self.roots).add(certificate.clone())?;
        let added = self.roots.roots.last();
        self.subjects
            .extend(added.map(|root| DistinguishedName::in_sequence(&root.subject)));
        self.trusted.push(certificate);
        Ok(())
    }
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    ring::default_provider().signature_verification_algorithms
}

/// Returns the public key of a certificate of any version.
fn public_key(der: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    match ParsedCertificate::try_from(der) {
        Ok(parsed) => Ok(parsed.subject_public_key_info()),
        Err(_) => Ok(parse(der)?.public_key().raw.to_vec().into()),
    }
}

/// The methods that both traits have.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = public_key(certificate)?;
            let key = webpki::RawPublicKeyEntity::try_from(&key)
                .map_err(|_| CertificateError::BadEncoding)?;
            // A scheme of TLS 1.2 does not name the curve, so it stands for several algorithms.
            let schemes = algorithms().mapping.iter();
            schemes
                .filter(|(scheme, _)| *scheme == signed.scheme)
                .flat_map(|(_, candidates)| candidates.iter())
                .find_map(|one| key.verify_signature(*one, message, signed.signature()).ok())
                .map(|()| HandshakeSignatureValid::assertion())
                .ok_or_else(|| CertificateError::BadSignature.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = public_key(certificate)?;
            verify_tls13_signature_with_raw_key(message, &key, signed, &algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    handshake_signatures!();

    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.accepts_any_server {
            return Ok(ServerCertVerified::assertion());
        }
        // Refuses version 1, which has no extension for host names.
        let parsed = ParsedCertificate::try_from(certificate)?;
        match direct::verify(certificate, &self.trusted, Role::Server, now) {
            Some(verdict) => verdict?,
            None => verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                algorithms().all,
            )?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for Verifier {
    handshake_signatures!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(verdict) = direct::verify(certificate, &self.trusted, Role::Client, now) {
            verdict?;
            return Ok(ClientCertVerified::assertion());
        }
        let provider = Arc::new(ring::default_provider());
        WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider)
            .build()
            .map_err(|_| CertificateError::UnknownIssuer)?
            .verify_client_cert(certificate, intermediates, now)
    }
}
