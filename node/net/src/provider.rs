//! Cryptographic algorithms of all TLS connections.

use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// Returns ring's implementation.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
