//! Verification of a peer's certificate that has version 1 or is marked as a CA.
//!
//! Invariant: such a certificate is accepted only if it is trusted itself, or if a trusted CA has
//! signed it directly. Paths through intermediate CAs are built by rustls alone.

use crate::certificate::parse;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Version};

/// Side of the connection that shows the certificate.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Role {
    Client,
    Server,
}

/// Verifies all but the host name. Returns `None` for an ordinary certificate.
pub(crate) fn verify(
    der: &[u8],
    trusted: &[CertificateDer<'_>],
    role: Role,
    now: UnixTime,
) -> Option<Result<(), CertificateError>> {
    let peer = parse(der).ok().filter(is_v1_or_ca)?;
    let vouches = |root: &CertificateDer<'_>| {
        root.as_ref() == der
            || parse(root)
                .is_ok_and(|root| has_issued(&root, &peer) && check(&root, role, now).is_ok())
    };
    Some(if trusted.iter().any(vouches) {
        check(&peer, role, now)
    } else {
        Err(CertificateError::UnknownIssuer)
    })
}

fn is_v1_or_ca(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1 || certificate.is_ca()
}

fn has_issued(root: &X509Certificate<'_>, peer: &X509Certificate<'_>) -> bool {
    let algorithm = &peer.signature_algorithm.algorithm;
    root.subject().as_raw() == peer.issuer().as_raw()
        && is_v1_or_ca(root)
        && root.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
        // Name constraints are not evaluated here.
        && matches!(root.name_constraints(), Ok(None))
        && ![OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(algorithm)
        && peer.verify_signature(Some(root.public_key())).is_ok()
}

/// Checks the period of validity and the extensions.
fn check(
    certificate: &X509Certificate<'_>,
    role: Role,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) => {
                let is_listed = match role {
                    Role::Client => usage.client_auth,
                    Role::Server => usage.server_auth,
                };
                if !is_listed && !usage.any {
                    return Err(CertificateError::InvalidPurpose);
                }
            }
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_) => {}
            ParsedExtension::ParseError { .. } => return Err(CertificateError::BadEncoding),
            _ if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => {}
        }
    }
    Ok(())
}
