//! TLS for clients: the certificate of the host that they name, or the answer to a challenge.
//!
//! Never: presents a certificate for another host.

use crate::shared::Shared;
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;
use wsw_api::gateway::certificate::Challenge;
use wsw_x509::Served;

/// Protocol of the challenge TLS-ALPN-01.
pub const ACME: &[u8] = b"acme-tls/1";

pub fn acceptor(shared: Arc<Shared>) -> Result<TlsAcceptor, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Resolver(shared)));
    config.alpn_protocols = [ACME, b"h2", b"http/1.1", b"http/1.0"]
        .map(Vec::from)
        .into();
    config.ticketer = ring::Ticketer::new()?;
    Ok(Arc::new(config).into())
}

struct Resolver(Arc<Shared>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // In lower case already.
        let host = hello.server_name()?.trim_end_matches('.');
        let table = self.0.table.read();
        if !hello.alpn().into_iter().flatten().any(|it| it == ACME) {
            return table.certificate(host);
        }
        match table.challenge(host)? {
            Challenge::TlsAlpn(pem) => Some(Arc::new(Served::read(pem.reveal()).ok()?.key)),
            Challenge::Http { .. } | Challenge::Dns(_) => None,
        }
    }
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Resolver")
    }
}
