//! TLS with the certificates that users make with `openssl` for registries and for the Engine API.
//!
//! rustls applies the rules of the Web PKI. Go, and so Docker, also accepts a peer whose certificate
//! has version 1 or is marked as a CA, as that of `openssl req -x509` is. [`Verifier`] adds these two
//! cases. Never: connections between nodes, whose certificates wsw issues itself.

mod certificate;
mod direct;
#[cfg(feature = "http")]
mod http;
mod served;
#[cfg(test)]
mod tests;
mod verifier;

pub use certificate::channel_binding;
#[cfg(feature = "http")]
pub use http::{Proxies, http_client, http_client_of_child, machine_client, retry_after};
pub use served::Served;
pub use verifier::Verifier;

use certificate::parse;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, InconsistentKeys};
use std::sync::Arc;

/// Own certificate chain and its private key.
pub type Identity = Arc<SingleCertAndKey>;

/// Checks that the key belongs to the first certificate.
pub fn identity(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Identity, Error> {
    Ok(Arc::new(certified_key(chain, key)?.into()))
}

fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Error> {
    let pair = CertifiedKey::new(chain, ring::sign::any_supported_type(&key)?);
    let certified = parse(pair.end_entity_cert()?)?.public_key().raw.to_vec();
    if pair
        .key
        .public_key()
        .is_some_and(|own| own.as_ref() != certified.as_slice())
    {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(pair)
}

/// Returns the configuration of a client.
pub fn client(verifier: Verifier, identity: Option<Identity>) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    Ok(match identity {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    })
}
