//! TLS for outgoing requests: rustls with ring and the machine's root certificates.
//!
//! Owns: the root certificates. They come from the machine's store, not from a built-in list,
//! because its operator maintains it (private authorities, revoked ones). The store is read once,
//! before the sandbox denies access to files, so changes apply to new shims only.
//! Never: lets a guest disable verification.

use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use wasmtime_wasi_http::Error;

/// Supported protocols, in order of preference.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// Client configuration; `None` when TLS is not available.
pub struct Tls(Option<Arc<ClientConfig>>);

impl Tls {
    /// Creates the configuration of a shim without a network.
    pub const fn none() -> Self {
        Self(None)
    }

    /// Loads the machine's certificates.
    pub fn load() -> Self {
        Self::with_roots(rustls_native_certs::load_native_certs().certs)
    }

    /// Trusts these authorities, and servers that have one of these certificates themselves.
    pub fn with_roots(roots: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let mut verifier = wsw_x509::Verifier::default();
        for root in roots {
            // Some systems have roots that rustls cannot use.
            let _ = verifier.trust(root);
        }
        let config = wsw_x509::client(verifier, None).map(|mut config| {
            config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
            Arc::new(config)
        });
        Self(
            config
                .inspect_err(|error| tracing::error!("TLS: {error}"))
                .ok(),
        )
    }

    /// Opens a TLS connection to `host` over `stream`; returns true when HTTP/2 was negotiated.
    pub async fn connect(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> Result<(TlsStream<TcpStream>, bool), Error> {
        let config = self.0.clone().ok_or(Error::ConfigurationError)?;
        let name =
            ServerName::try_from(host.to_owned()).map_err(|_| Error::HttpRequestUriInvalid)?;
        let stream = TlsConnector::from(config)
            .connect(name, stream)
            .await
            .map_err(|error| failed(&error))?;
        let is_h2 = stream.get_ref().1.alpn_protocol() == Some(PROTOCOLS[0]);
        Ok((stream, is_h2))
    }

    /// Opens a TLS connection for any other protocol. `root` (PEM) replaces the machine's certificates.
    pub async fn wrap<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: String,
        root: Option<&str>,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let mut config = self.0.clone();
        if let Some(root) = root {
            config = Self::with_roots(CertificateDer::pem_slice_iter(root.as_bytes()).flatten()).0;
        }
        let mut config = config.ok_or(io::ErrorKind::Unsupported)?;
        Arc::make_mut(&mut config).alpn_protocols.clear();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        TlsConnector::from(config).connect(name, stream).await
    }
}

fn failed(error: &io::Error) -> Error {
    tracing::debug!("TLS: {error}");
    match error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>())
    {
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => {
            Error::TlsCertificateError
        }
        Some(rustls::Error::AlertReceived(alert)) => Error::TlsAlertReceived {
            alert_id: Some(u8::from(*alert)),
            alert_message: None,
        },
        _ => Error::TlsProtocolError,
    }
}
