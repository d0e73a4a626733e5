//! `--dashboard-addr`: the dashboard as a part of the daemon.
//!
//! Owns: its socket of the Engine API, and the files with the login token and the certificate. Both survive
//! the daemon, so that browsers stay logged in.
//! Invariant: only the daemon's user can read them; no log contains the token.

use super::listeners::Listeners;
use anyhow::{Context, Result};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::{TcpListener, UnixStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;
use tracing::info;
use wsw_api::worker_only::Part;
use wsw_dashboard::{Access, Certificate, Connection, Dial, Listener};

/// Socket of the Engine API for the dashboard's requests, in the exec root.
const SOCKET: &str = "dashboard.sock";
/// File with the login token, in the exec root.
const TOKEN: &str = "dashboard-token";
const READ_ONLY_TOKEN: &str = "dashboard-token-read-only";
/// File with the self-signed certificate and its key, in the data root.
const CERTIFICATE: &str = "dashboard.pem";
/// Characters that a token in the file has at least: a shorter one could be guessed.
const SHORTEST_TOKEN: usize = 32;

/// New connection to the Engine API.
type DialResult = std::io::Result<Box<dyn Connection>>;

/// Dashboard whose address is bound.
pub struct Dashboard {
    listener: Listener,
    access: Access,
    socket: PathBuf,
}

impl Dashboard {
    /// Binds the address, and adds a socket for the dashboard to those of the Engine API. `tls` has the
    /// operator's own certificate.
    pub async fn bind(
        address: SocketAddr,
        tls: Option<TlsAcceptor>,
        listeners: &mut Listeners,
        directory: &Path,
        data_root: &Path,
    ) -> Result<Self> {
        let listener = TcpListener::bind(address)
            .await
            .with_context(|| format!("--dashboard-addr {address}: cannot listen there"))?;
        let address = listener.local_addr()?;
        let socket = directory.join(SOCKET);
        listeners.add(&socket)?;
        let file = directory.join(TOKEN);
        let token =
            token(&file).with_context(|| format!("--dashboard-addr: {}", file.display()))?;
        let read_only = directory.join(READ_ONLY_TOKEN);
        write(&read_only, &wsw_dashboard::read_only_token(&token))
            .with_context(|| format!("--dashboard-addr: {}", read_only.display()))?;
        info!(%address, token_file = %file.display(), "dashboard listens");
        let listener = Listener::new(listener, || match tls {
            Some(own) => Ok(own),
            None => self_signed(&data_root.join(CERTIFICATE), address),
        })?;
        Ok(Self {
            listener,
            access: Access::new(&token, address),
            socket,
        })
    }

    /// Serves the dashboard until the handle is dropped.
    pub fn start(self) -> AbortOnDropHandle<()> {
        let socket = Arc::new(self.socket);
        let dial: Dial = Arc::new(move || -> BoxFuture<'static, DialResult> {
            let socket = socket.clone();
            Box::pin(async move {
                let stream = UnixStream::connect(&*socket).await?;
                Ok(Box::new(stream) as Box<dyn Connection>)
            })
        });
        let serve = || wsw_dashboard::serve(self.listener, self.access, dial).map(Ok);
        AbortOnDropHandle::new(tokio::spawn(Part::Dashboard.run(serve).map(drop)))
    }
}

/// Reads the certificate, or writes a new one.
fn self_signed(file: &Path, address: SocketAddr) -> Result<TlsAcceptor> {
    let stored = std::fs::read_to_string(file).and_then(|pem| Certificate::read(&pem));
    let certificate = stored.or_else(|_| {
        let pem = Certificate::generate(address)?;
        if let Err(error) = write(file, &pem) {
            tracing::warn!(%error, path = %file.display(), "the dashboard's certificate lasts until the daemon stops");
        }
        Certificate::read(&pem)
    });
    let certificate =
        certificate.with_context(|| format!("--dashboard-addr: {}", file.display()))?;
    info!(
        sha256 = certificate.fingerprint,
        "the dashboard serves HTTPS with a certificate of its own"
    );
    Ok(certificate.acceptor)
}

/// Reads the token, or writes a new one.
fn token(file: &Path) -> std::io::Result<String> {
    if let Ok(text) = std::fs::read_to_string(file)
        && text.trim().len() >= SHORTEST_TOKEN
    {
        return Ok(text.trim().to_owned());
    }
    let token = wsw_dashboard::new_token();
    write(file, &token).map(|()| token)
}

fn write(file: &Path, text: &str) -> std::io::Result<()> {
    // An existing file may have another mode, which `open` would keep.
    if file.exists() {
        std::fs::remove_file(file)?;
    }
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    writeln!(options.open(file)?, "{text}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn token_survives_the_daemon() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(TOKEN);
        let first = token(&file).unwrap();
        assert!(first.len() >= SHORTEST_TOKEN);
        let mode = std::fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(token(&file).unwrap(), first);
        std::fs::write(&file, "short").unwrap();
        assert_ne!(token(&file).unwrap(), "short");
    }
}
