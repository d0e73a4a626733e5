//! Name service of one container.
//!
//! Owns: its sockets and all its unfinished questions. They belong to one future, so that nothing
//! is left when that is dropped.
//! Invariant: a container without questions in progress has no buffer.

use super::answer::{self, MAX_QUESTION, Transport, Verdict};
use super::inside::Sockets;
use super::upstream::Upstreams;
use crate::shared::Shared;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rustix::net::{SocketType, sockopt};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::{Instant, timeout};
use wsw_api::overlay::shim::Resolver;

/// Forwarded questions at once of one container, a quarter of those of all: one container cannot
/// take the name service of the others.
const MAX_FORWARDED: usize = 256;
/// TCP connections at once of one container. Further ones wait until one has ended.
const MAX_CONNECTIONS: usize = 16;
/// Time between two questions on a TCP connection, and for sending a reply.
const MAX_IDLE: Duration = Duration::from_secs(10);
/// Datagrams that are read before other containers are served.
const MAX_BATCH: usize = 32;
/// Pause after a failed `accept`. The listener stays readable, so a retry without a pause would
/// spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// See the module's documentation.
pub struct Container {
    resolver: Resolver,
    udp: UdpSocket,
    tcp: TcpListener,
    /// One entry for each of its own servers.
    inside: Vec<Sockets>,
    shared: Arc<Shared>,
    upstreams: Arc<Upstreams>,
}

/// Question that other name servers have to answer, and the client that asked it.
type ForwardedQuestion = (Vec<u8>, SocketAddr);

impl Container {
    /// Takes a UDP socket and a listening TCP socket, and those for the container's own servers.
    pub fn new(
        resolver: Resolver,
        udp: OwnedFd,
        tcp: OwnedFd,
        inside: Vec<OwnedFd>,
        shared: Arc<Shared>,
        upstreams: Arc<Upstreams>,
    ) -> io::Result<Self> {
        let wrong = |text| Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        if sockopt::socket_type(&udp)? != SocketType::DGRAM {
            return wrong("the first descriptor is no UDP socket");
        }
        if !sockopt::socket_acceptconn(&tcp)? {
            return wrong("the second descriptor is no listening socket");
        }
        let udp = std::net::UdpSocket::from(udp);
        let tcp = std::net::TcpListener::from(tcp);
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        Ok(Self {
            resolver,
            udp: UdpSocket::from_std(udp)?,
            tcp: TcpListener::from_std(tcp)?,
            inside: Sockets::by_server(inside),
            shared,
            upstreams,
        })
    }

    /// Answers questions until the future is dropped.
    pub async fn serve(self) {
        let mut forwarded = FuturesUnordered::new();
        let mut connections = FuturesUnordered::new();
        let mut accept_from = Instant::now();
        loop {
            tokio::select! {
                Ok(()) = self.udp.readable() => {
                    for (question, client) in self.read() {
                        if forwarded.len() < MAX_FORWARDED {
                            forwarded.push(self.forward(question, client));
                        } else {
                            self.send(answer::failure(&question), client);
                        }
                    }
                }
                accepted = accept(&self.tcp, accept_from), if connections.len() < MAX_CONNECTIONS => {
                    match accepted {
                        Ok(stream) => connections.push(self.serve_connection(stream)),
                        Err(error) => {
                            tracing::warn!("names: accept: {error}");
                            accept_from = Instant::now() + ACCEPT_PAUSE;
                        }
                    }
                }
                Some(()) = forwarded.next() => {}
                Some(()) = connections.next() => {}
                // The runtime ends.
                else => return,
            }
        }
    }

    /// Reads datagrams and answers those that need no other server; returns the rest.
    fn read(&self) -> Vec<ForwardedQuestion> {
        let mut rest = Vec::new();
        // One more byte reveals a question that is too long.
        let mut buffer = [0; MAX_QUESTION + 1];
        for _ in 0..MAX_BATCH {
            let (length, client) = match self.udp.try_recv_from(&mut buffer) {
                Ok(received) => received,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // An earlier reply could not be delivered.
                Err(error) => {
                    tracing::debug!("names: receive: {error}");
                    continue;
                }
            };
            let question = buffer.get(..length).unwrap_or_default();
            match self.judge(question, Transport::Udp) {
                Verdict::Reply(reply) => self.send(Some(reply), client),
                Verdict::Forward => rest.push((question.to_owned(), client)),
                Verdict::Ignore => {}
            }
        }
        rest
    }

    fn judge(&self, question: &[u8], transport: Transport) -> Verdict {
        let counters = &self.shared.counters;
        counters.queries.fetch_add(1, Ordering::Relaxed);
        let table = self.shared.table();
        let Resolver { networks, own, .. } = &self.resolver;
        let verdict = answer::judge(question, transport, &table, networks, &own.aliases);
        drop(table);
        if verdict == Verdict::Forward {
            counters.queries_forwarded.fetch_add(1, Ordering::Relaxed);
        }
        verdict
    }

    async fn forward(&self, question: Vec<u8>, client: SocketAddr) {
        let reply = self.ask(&question, Transport::Udp).await;
        self.send(reply, client);
    }

    async fn ask(&self, question: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let servers = if self.inside.is_empty() {
            &self.resolver.servers
        } else {
            &self.resolver.own.servers
        };
        let reply = self
            .upstreams
            .ask(question, servers, &self.inside, transport)
            .await;
        reply.or_else(|| answer::failure(question))
    }

    /// Sends a datagram, or drops it if the socket's queue is full: the client asks again.
    fn send(&self, reply: Option<Vec<u8>>, client: SocketAddr) {
        let Some(reply) = reply else {
            return;
        };
        if let Err(error) = self.udp.try_send_to(&reply, client) {
            tracing::debug!("names: reply to {client}: {error}");
        }
    }

    async fn serve_connection(&self, stream: TcpStream) {
        if let Err(error) = self.answer_all(stream).await {
            tracing::debug!("names: connection: {error}");
        }
    }

    /// Answers the questions of a connection, one after the other.
    async fn answer_all(&self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let received = timeout(MAX_IDLE, receive(&mut stream, MAX_QUESTION)).await??;
            let Some(question) = received else {
                return Ok(());
            };
            let reply = match self.judge(&question, Transport::Tcp) {
                Verdict::Reply(reply) => Some(reply),
                Verdict::Forward => self.ask(&question, Transport::Tcp).await,
                Verdict::Ignore => None,
            };
            let Some(reply) = reply else {
                return Ok(());
            };
            timeout(MAX_IDLE, send(&mut stream, &reply)).await??;
        }
    }
}

async fn accept(listener: &TcpListener, from: Instant) -> io::Result<TcpStream> {
    tokio::time::sleep_until(from).await;
    let (stream, _) = listener.accept().await?;
    Ok(stream)
}

/// Receives a message with its length in front; none at the end of the stream.
pub async fn receive(
    stream: &mut (impl AsyncRead + Unpin),
    limit: usize,
) -> io::Result<Option<Vec<u8>>> {
    let length = match stream.read_u16().await {
        Ok(length) => usize::from(length),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    };
    if length > limit {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "message too long",
        ));
    }
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok(Some(message))
}

/// Sends a message with its length in front.
pub async fn send(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    // One write: some clients expect length and message in one segment.
    let framed = [&length.to_be_bytes()[..], message].concat();
    stream.write_all(&framed).await
}
