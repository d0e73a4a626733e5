//! Parsing of a certificate, with the error type of rustls.

use ring::digest;
use rustls::{CertificateError, Error};
use x509_parser::certificate::X509Certificate;

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

/// Returns the channel binding `tls-server-end-point` (RFC 5929) of a server's certificate; none if its
/// signature algorithm names no hash.
pub fn channel_binding(der: &[u8]) -> Option<Vec<u8>> {
    let hash = match parse(der)
        .ok()?
        .signature_algorithm
        .algorithm
        .to_id_string()
        .as_str()
    {
        // RSA with MD5, SHA-1 or SHA-256; ECDSA with SHA-1 or SHA-256.
        "1.2.840.113549.1.1.4"
        | "1.2.840.113549.1.1.5"
        | "1.2.840.113549.1.1.11"
        | "1.2.840.10045.4.1"
        | "1.2.840.10045.4.3.2" => &digest::SHA256,
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &digest::SHA384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &digest::SHA512,
        _ => return None,
    };
    Some(digest::digest(hash, der).as_ref().to_vec())
}
