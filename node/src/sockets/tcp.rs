//! The Engine API over TCP, with TLS by dockerd's flags.
//!
//! Owns: the choice of addresses, and copying bytes between a client and the Unix socket that serves
//! it.
//! Invariants: who uses the API controls the machine. Addresses other than loopback are therefore
//! refused, unless clients need a certificate or the operator has switched that off by name. The
//! end of one direction is passed on alone, because `attach` and `exec` go on with the other one.

use super::tls;
use anyhow::{Result, bail};
use std::future::pending;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio_rustls::TlsAcceptor;
use tracing::debug;
use wsw_settings::Args;

/// Ports that dockerd uses without and with TLS.
const PLAIN_PORT: u16 = 2375;
const TLS_PORT: u16 = 2376;
/// Time for a client to agree on TLS, so that silent ones do not keep their slot.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections over TCP at a time, below the limit of the sockets behind them. Others wait in the
/// backlog.
const CONNECTIONS: usize = 1_024;

/// Protection of connections over TCP.
#[derive(Clone, Default)]
pub struct Transport {
    tls: Option<TlsAcceptor>,
    /// Addresses other than loopback may be used.
    is_open: bool,
}

impl Transport {
    /// Reads the flags and the files of certificates that they name.
    pub fn new(args: &Args) -> Result<Self> {
        let verifies = args.tlsverify == Some(true);
        let is_on = verifies || args.tls == Some(true) || args.tlsverify.is_some();
        let is_open = args.tls == Some(false) || args.tlsverify == Some(false);
        if args.tls == Some(false) && verifies {
            bail!("--tls=false: --tlsverify needs TLS");
        }
        let tls = match is_on && args.tls != Some(false) {
            true => Some(tls::acceptor(args, verifies)?),
            false => None,
        };
        Ok(Self {
            tls,
            is_open: verifies || is_open,
        })
    }

    /// Port of an address without one.
    pub fn port(&self) -> u16 {
        if self.tls.is_some() {
            TLS_PORT
        } else {
            PLAIN_PORT
        }
    }

    /// Refuses an address from which others would control this machine. `text` is the value of `-H`.
    pub fn check(&self, text: &str, address: SocketAddr) -> Result<()> {
        if address.ip().is_loopback() || self.is_open {
            return Ok(());
        }
        let (reason, switch) = match self.tls {
            Some(_) => ("--tls alone lets in every client", "--tlsverify=false"),
            None => ("the API has no TLS here", "--tls=false"),
        };
        bail!(
            "-H {text}: who reaches {address} would control this machine, for {reason}; use --tlsverify with certificates, or listen on 127.0.0.1 and forward the port \
             (ssh -L). {switch} lets in everyone"
        );
    }

    /// Copies the connections of a TCP socket to the Unix socket at `path`, for ever.
    pub async fn forward(self, listener: TcpListener, path: PathBuf) {
        let start = move |client| {
            let (transport, path) = (self.clone(), path.clone());
            async move {
                if let Err(error) = transport.relay(client, &path).await {
                    debug!(%error, "API connection failed");
                }
            }
        };
        let name = "the API's TCP socket";
        wsw_listener::serve(listener, name, CONNECTIONS, pending(), start).await;
    }

    async fn relay(&self, client: TcpStream, path: &Path) -> std::io::Result<()> {
        let _ = client.set_nodelay(true);
        match &self.tls {
            None => copy(client, path).await,
            Some(tls) => {
                let secured = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(client)).await??;
                copy(secured, path).await
            }
        }
    }

    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }
}

/// Copies until either side fails or both have closed.
async fn copy(mut client: impl AsyncRead + AsyncWrite + Unpin, path: &Path) -> std::io::Result<()> {
    let mut server = UnixStream::connect(path).await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transport(flags: &[&str]) -> Result<Transport> {
        let words: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        Transport::new(&wsw_settings::parse(&words).unwrap())
    }

    #[test]
    fn other_addresses_need_certificates_or_a_switch() {
        let (near, far) = (
            "127.0.0.1:1".parse().unwrap(),
            "192.0.2.1:1".parse().unwrap(),
        );
        let plain = transport(&[]).unwrap();
        assert!(plain.check("x", near).is_ok() && !plain.has_tls());
        let refused = plain.check("tcp://192.0.2.1:1", far).unwrap_err();
        assert!(refused.to_string().contains("has no TLS"), "{refused}");
        assert!(transport(&["--tls=false"]).unwrap().check("x", far).is_ok());
        for (flags, why) in [
            (&["--tls=false", "--tlsverify"][..], "needs TLS"),
            (
                &["--tls", "--tlscert", "/nosuch", "--tlskey", "/nosuch"],
                "--tlscert /nosuch: cannot be read",
            ),
        ] {
            let refused = transport(flags).err().unwrap().to_string();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
