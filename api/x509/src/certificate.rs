//! Parsing of a certificate, with the error type of rustls.

use rustls::{CertificateError, Error};
use x509_parser::certificate::X509Certificate;

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}
