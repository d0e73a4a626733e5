//! The dashboard's socket, which has TLS unless it is on loopback.
//!
//! Invariant: no token or session crosses a network in clear text. There is no switch for that.

use sha2::{Digest, Sha256};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// True for an address that other machines may reach.
pub(crate) fn is_needed(address: SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

pub(crate) fn scheme(address: SocketAddr) -> &'static str {
    if is_needed(address) { "https" } else { "http" }
}

/// Bound socket of a dashboard.
pub struct Listener {
    pub(crate) tcp: TcpListener,
    pub(crate) tls: Option<TlsAcceptor>,
}

impl Listener {
    /// Calls `acceptor` only if the socket needs TLS.
    pub fn new<E: From<io::Error>>(
        tcp: TcpListener,
        acceptor: impl FnOnce() -> Result<TlsAcceptor, E>,
    ) -> Result<Self, E> {
        let tls = is_needed(tcp.local_addr()?).then(acceptor).transpose()?;
        Ok(Self { tcp, tls })
    }
}

/// Self-signed certificate of a dashboard.
pub struct Certificate {
    pub acceptor: TlsAcceptor,
    /// SHA-256, as browsers show it.
    pub fingerprint: String,
}

impl Certificate {
    /// Returns the PEM text of a new certificate and its key.
    pub fn generate(address: SocketAddr) -> io::Result<String> {
        let own = Some(address.ip()).filter(|it| !it.is_unspecified());
        let names = own
            .map(|it| it.to_string())
            .into_iter()
            .chain(["localhost".into()]);
        let made =
            rcgen::generate_simple_self_signed(Vec::from_iter(names)).map_err(io::Error::other)?;
        Ok(made.cert.pem() + &made.signing_key.serialize_pem())
    }

    pub fn read(pem: &str) -> io::Result<Self> {
        let certificate =
            CertificateDer::from_pem_slice(pem.as_bytes()).map_err(io::Error::other)?;
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(io::Error::other)?;
        let digits = Sha256::digest(&certificate).into_iter();
        let fingerprint = Vec::from_iter(digits.map(|byte| format!("{byte:02X}"))).join(":");

        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|it| {
                it.with_no_client_auth()
                    .with_single_cert(vec![certificate], key)
            })
            .map_err(io::Error::other)?;
        Ok(Self {
            acceptor: Arc::new(config).into(),
            fingerprint,
        })
    }
}
