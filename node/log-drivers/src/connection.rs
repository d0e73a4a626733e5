//! Connection to a receiver.

use crate::format::Batch;
use reqwest::StatusCode;
use reqwest::header::CONTENT_TYPE;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use wsw_api::log::{Address, Format, Receiver, Tls};
use wsw_x509::Verifier;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a batch, after which it is sent again over a new connection.
const SEND_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval at which a sender asks whether TCP has delivered its batch.
const DELIVERY_INTERVAL: Duration = Duration::from_millis(2);
/// Datagrams between two pauses, in which a receiver can empty its socket.
const BURST: usize = 64;

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

pub(crate) struct Connection(Kind);

enum Kind {
    /// With the socket, if it is one of TCP.
    Stream(Box<dyn Duplex>, Option<OwnedFd>),
    Udp(UdpSocket),
    Datagrams(UnixDatagram),
    Http(Box<reqwest::RequestBuilder>),
}

/// True if the receiver says when it has a batch.
pub(crate) fn acknowledges(receiver: &Receiver) -> bool {
    matches!(
        receiver.format,
        Format::Loki { .. } | Format::Fluentd { ack: true, .. }
    )
}

impl Connection {
    pub async fn open(receiver: &Receiver) -> io::Result<Self> {
        Ok(Self(
            timeout(CONNECT_TIMEOUT, Box::pin(connect(receiver))).await??,
        ))
    }

    /// Fails if the receiver has closed the connection, or refused a datagram.
    pub async fn check(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Kind::Stream(stream, _) => {
                match timeout(Duration::ZERO, stream.read(&mut [0; 256])).await {
                    Ok(Ok(0)) => Err(closed()),
                    Ok(Err(error)) => Err(error),
                    Ok(Ok(_)) | Err(_) => Ok(()),
                }
            }
            Kind::Udp(socket) => socket.take_error()?.map_or(Ok(()), Err),
            Kind::Datagrams(_) | Kind::Http(_) => Ok(()),
        }
    }

    pub async fn send(&mut self, batch: &Batch) -> io::Result<()> {
        timeout(SEND_TIMEOUT, Box::pin(self.deliver(batch))).await?
    }

    async fn deliver(&mut self, batch: &Batch) -> io::Result<()> {
        match &mut self.0 {
            Kind::Stream(stream, socket) => {
                stream.write_all(&batch.data).await?;
                stream.flush().await?;
                if let Some(chunk) = &batch.last_chunk {
                    return acknowledgement(stream, chunk.as_bytes()).await;
                }
                while let Some(socket) = socket
                    && !wsw_shim_common::send_queue::is_empty(&*socket)?
                {
                    rustix::net::sockopt::socket_error(&*socket)??;
                    tokio::time::sleep(DELIVERY_INTERVAL).await;
                }
            }
            Kind::Udp(socket) => {
                for (count, datagram) in (1..).zip(batch.messages()) {
                    socket.send(datagram).await?;
                    if count % BURST == 0 {
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                }
            }
            Kind::Datagrams(socket) => {
                for datagram in batch.messages() {
                    match socket.send(datagram).await {
                        // No further attempt would succeed.
                        Err(error)
                            if rustix::io::Errno::from_io_error(&error)
                                == Some(rustix::io::Errno::MSGSIZE) =>
                        {
                            tracing::warn!(
                                bytes = datagram.len(),
                                "dropped a log line that is too large for its socket"
                            );
                        }
                        sent => drop(sent?),
                    }
                }
            }
            // Loki refuses a push without lines.
            Kind::Http(_) if batch.data.is_empty() => {}
            Kind::Http(request) => {
                let request = request.try_clone().ok_or(io::ErrorKind::InvalidInput)?;
                let answer = request
                    .body(batch.data.clone())
                    .send()
                    .await
                    .map_err(cause)?;
                match answer.status() {
                    status if status.is_success() => {}
                    // It refuses the content, such as lines that are too old, so no further attempt would succeed.
                    status @ (StatusCode::BAD_REQUEST
                    | StatusCode::PAYLOAD_TOO_LARGE
                    | StatusCode::UNPROCESSABLE_ENTITY) => {
                        tracing::warn!(%status, "Loki has refused some log lines");
                    }
                    status => return Err(io::Error::other(format!("it answers {status}"))),
                }
            }
        }
        Ok(())
    }
}

fn closed() -> io::Error {
    io::Error::other("it has closed the connection")
}

/// Returns the innermost error. The outer ones have the URL, with its password.
fn cause(error: reqwest::Error) -> io::Error {
    let error = error.without_url();
    let chain = std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source());
    io::Error::other(chain.last().map(ToString::to_string).unwrap_or_default())
}

/// Reads until the receiver has named the last chunk of a batch.
async fn acknowledgement(stream: &mut Box<dyn Duplex>, chunk: &[u8]) -> io::Result<()> {
    let mut seen = Vec::new();
    while !seen.windows(chunk.len()).any(|window| window == chunk) {
        seen.drain(..seen.len().saturating_sub(chunk.len()));
        if stream.read_buf(&mut seen).await? == 0 {
            return Err(closed());
        }
    }
    Ok(())
}

async fn connect(receiver: &Receiver) -> io::Result<Kind> {
    Ok(match &receiver.address {
        Address::Tcp(host) | Address::Tls(host) => {
            let stream = TcpStream::connect(host).await?;
            stream.set_nodelay(true)?;
            let socket = Some(stream.as_fd().try_clone_to_owned()?);
            if matches!(receiver.address, Address::Tcp(_)) {
                return Ok(Kind::Stream(Box::new(stream), socket));
            }
            let (name, _) = host.rsplit_once(':').unwrap_or_default();
            let name = ServerName::try_from(name.trim_matches(['[', ']']).to_owned());
            let connector = TlsConnector::from(Arc::new(tls(&receiver.tls).await?));
            let stream = connector
                .connect(name.map_err(io::Error::other)?, stream)
                .await?;
            Kind::Stream(Box::new(stream), socket)
        }
        Address::Udp(host) => {
            // IPv4 first, as Docker does: nothing tells whether a receiver listens on the other.
            let peer = tokio::net::lookup_host(host)
                .await?
                .min_by_key(|it| it.is_ipv6());
            let peer = peer.ok_or(io::ErrorKind::NotFound)?;
            let socket = UdpSocket::bind(if peer.is_ipv4() {
                "0.0.0.0:0"
            } else {
                "[::]:0"
            })
            .await?;
            socket.connect(peer).await?;
            Kind::Udp(socket)
        }
        Address::Unix(path) => {
            let socket = UnixDatagram::unbound()?;
            match socket.connect(path) {
                Ok(()) => Kind::Datagrams(socket),
                Err(_) => Kind::Stream(Box::new(UnixStream::connect(path).await?), None),
            }
        }
        Address::Http(url) => {
            let client = wsw_x509::http_client()
                .map_err(cause)?
                .redirect(reqwest::redirect::Policy::none());
            let client = client.tls_backend_preconfigured(tls(&receiver.tls).await?);
            let mut request = client
                .build()
                .map_err(cause)?
                .post(url)
                .header(CONTENT_TYPE, "application/json");
            if let Format::Loki { tenant, .. } = &receiver.format
                && !tenant.is_empty()
            {
                request = request.header("X-Scope-OrgID", tenant);
            }
            Kind::Http(Box::new(request))
        }
    })
}

async fn tls(settings: &Tls) -> io::Result<ClientConfig> {
    let settings = settings.clone();
    tokio::task::spawn_blocking(move || read_tls(&settings)).await?
}

fn read_tls(settings: &Tls) -> io::Result<ClientConfig> {
    let unreadable = |path: &str, error| io::Error::other(format!("{path}: {error}"));
    let certificates = |path: &str| {
        let all =
            CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        all.map_err(|error| unreadable(path, error))
    };
    let mut verifier = Verifier::default();
    let authorities = match settings.authority.as_str() {
        "" => rustls_native_certs::load_native_certs().certs,
        path => certificates(path)?,
    };
    for authority in authorities {
        // One that is unusable must not block the others.
        let _ = verifier.trust(authority);
    }
    if settings.skips_verification {
        verifier = Verifier::any_server();
    }
    let mut identity = None;
    if !settings.certificate.is_empty() {
        let key = PrivateKeyDer::from_pem_file(&settings.key)
            .map_err(|error| unreadable(&settings.key, error))?;
        identity = Some(
            wsw_x509::identity(certificates(&settings.certificate)?, key)
                .map_err(io::Error::other)?,
        );
    }
    wsw_x509::client(verifier, identity).map_err(io::Error::other)
}
