//! The key of a user, which never leaves the client, and the digest of the authority that certifies it.

use crate::{
    context::{Context, Keys},
    errors::Error,
};
use rcgen::{CertificateParams, KeyPair};
use sha2::{Digest, Sha256};
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};
use wsw_engine_types::access::Credentials;

pub struct Key {
    pem: String,
    /// PEM of a request for a certificate.
    pub request: String,
}

impl Key {
    pub fn new() -> Result<Self, Error> {
        let make = || {
            let pair = KeyPair::generate()?;
            let request = CertificateParams::default().serialize_request(&pair)?;
            Ok(Self {
                pem: pair.serialize_pem(),
                request: request.pem()?,
            })
        };
        make().map_err(|error: rcgen::Error| Error::Plain(format!("making a key: {error}")))
    }

    pub fn into_context(self, credentials: Credentials, description: String) -> Context {
        Context {
            host: credentials.host,
            description,
            is_unverified: false,
            keys: Keys {
                authority: credentials.authority,
                certificate: credentials.certificate,
                key: self.pem,
            },
        }
    }
}

/// Returns the first certificate of a PEM text, and its digest.
pub fn authority(pem: &str) -> Result<(CertificateDer<'static>, String), Error> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes())
        .map_err(|error| Error::Plain(format!("the certificate of the authority: {error}")))?;
    let digest = Sha256::digest(&certificate);
    let digits: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok((certificate, format!("sha256:{digits}")))
}
