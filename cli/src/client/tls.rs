//! TLS to a daemon at `tcp://`: `--tlsverify`, `--tls` and the files of certificates.
//!
//! Without verification (`--tls` alone) the connection is encrypted, but anyone may be at its other
//! end, as with docker.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::pki_types::{
        CertificateDer, PrivateKeyDer, ServerName,
        pem::{self, PemObject},
    },
};
use wsw_x509::Verifier;

use crate::errors::{Error, os_text};

/// Files for a connection; a missing one is none that the client shows or checks against.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// Authority of the daemon's certificate; none connects without verification.
    pub ca: Option<PathBuf>,
    /// The client's certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

pub struct Tls(TlsConnector);

impl Tls {
    pub fn new(files: &TlsFiles) -> Result<Self, Error> {
        let verifier = match &files.ca {
            Some(path) => {
                let mut verifier = Verifier::default();
                for certificate in certificates("CA certificate", path)? {
                    let added = verifier.trust(certificate);
                    added.map_err(|error| invalid(&path.display(), &error))?;
                }
                verifier
            }
            None => Verifier::any_server(),
        };
        let identity = match &files.identity {
            None => None,
            Some((certificate, key)) => {
                let chain = certificates("X509 key pair", certificate)?;
                let private = PrivateKeyDer::from_pem_slice(&read("X509 key pair", key)?)
                    .map_err(|error| invalid(&key.display(), &error))?;
                let pair = wsw_x509::identity(chain, private);
                Some(pair.map_err(|error| invalid(&certificate.display(), &error))?)
            }
        };
        let config =
            wsw_x509::client(verifier, identity).map_err(|error| invalid(&"TLS", &error))?;
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    /// Secures a connection to `HOST:PORT`.
    pub async fn connect(
        &self,
        address: &str,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        self.0.connect(name, stream).await
    }
}

fn invalid(what: &dyn std::fmt::Display, why: &dyn std::fmt::Display) -> Error {
    Error::Plain(format!("unable to use {what}: {why}"))
}

fn read(what: &str, path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|error| {
        Error::Plain(format!(
            "could not read {what} {:?}: open {}: {}",
            path.display().to_string(),
            path.display(),
            os_text(&error)
        ))
    })
}

fn certificates(what: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = read(what, path)?;
    let found: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(&text).collect();
    let found = found.map_err(|error| invalid(&path.display(), &error))?;
    if found.is_empty() {
        return Err(invalid(&path.display(), &"it contains no certificate"));
    }
    Ok(found)
}
