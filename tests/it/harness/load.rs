//! Clients that send requests to a published port continuously and count correct responses and
//! failures.
//!
//! Invariant: every request is counted exactly once.

use super::http::{Response, get_from};
use super::net::Host;
use super::sized;
use super::wait::WAIT_TIMEOUT;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Pause of a client after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// Time from one request of a client to its next one, except in a run at full size. Without it a few
/// clients take all CPUs from the other tests.
const INTERVAL: Duration = Duration::from_millis(10);

/// Request without a complete response.
#[derive(Debug, Clone)]
pub struct Failure {
    pub begun: Instant,
    pub finished: Instant,
    pub error: String,
}

/// Running clients.
pub struct Load {
    done: Arc<AtomicBool>,
    answered: Arc<AtomicU64>,
    clients: Vec<JoinHandle<Vec<Failure>>>,
}

impl Load {
    /// Starts client threads that send `GET path`, each request on its own connection. A response
    /// with another status than 200, or whose body `right` rejects, panics in its thread and
    /// thereby in [`Load::end`].
    pub fn start(port: u16, path: &'static str, clients: usize, right: fn(&str) -> bool) -> Self {
        Self::at(
            SocketAddr::from(([127, 0, 0, 1], port)),
            path,
            clients,
            right,
        )
    }

    /// The same for the port of a node.
    pub fn at(
        address: SocketAddr,
        path: &'static str,
        clients: usize,
        right: fn(&str) -> bool,
    ) -> Self {
        Self::with(clients, right, move || move || get_from(address, path))
    }

    /// Starts clients with persistent connections. As HTTP clients do, they reconnect if the server
    /// closed the connection before the response began.
    pub fn keeping(
        address: SocketAddr,
        path: &'static str,
        clients: usize,
        right: fn(&str) -> bool,
    ) -> Self {
        Self::with(clients, right, move || {
            let mut kept = PersistentClient {
                address,
                stream: None,
            };
            move || kept.get(path)
        })
    }

    /// Sends from inside the network of a host, each request on a connection of its own.
    pub fn inside(
        host: &Host,
        address: SocketAddr,
        path: &'static str,
        clients: usize,
        right: fn(&str) -> bool,
    ) -> Self {
        Self::with(clients, right, || {
            let mut outside = Some(host.clone());
            move || {
                if let Some(host) = outside.take() {
                    host.enter_thread();
                }
                get_from(address, path)
            }
        })
    }

    fn with<Get>(clients: usize, right: fn(&str) -> bool, make: impl Fn() -> Get) -> Self
    where
        Get: FnMut() -> Result<Response, String> + Send + 'static,
    {
        let (done, answered) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicU64::new(0)),
        );
        let interval = sized(INTERVAL, Duration::ZERO);
        let client = |_| {
            let (done, answered, mut get) = (Arc::clone(&done), Arc::clone(&answered), make());
            std::thread::spawn(move || {
                let mut failures = Vec::new();
                while !done.load(Ordering::Relaxed) {
                    let begun = Instant::now();
                    match get() {
                        Ok(answer) => {
                            assert!(
                                answer.status == 200 && right(&answer.body),
                                "a wrong answer: {answer:?}"
                            );
                            answered.fetch_add(1, Ordering::Relaxed);
                            std::thread::sleep(interval.saturating_sub(begun.elapsed()));
                        }
                        Err(error) => {
                            failures.push(Failure {
                                begun,
                                finished: Instant::now(),
                                error,
                            });
                            std::thread::sleep(RETRY_DELAY);
                        }
                    }
                }
                failures
            })
        };
        let clients = (0..clients).map(client).collect();
        Self {
            done,
            answered,
            clients,
        }
    }

    /// Number of correct responses so far.
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    /// Stops the clients and returns the number of correct responses and all failures.
    pub fn end(self) -> (u64, Vec<Failure>) {
        self.done.store(true, Ordering::Relaxed);
        let failures = self
            .clients
            .into_iter()
            .flat_map(|client| client.join().expect("a client saw a wrong answer"))
            .collect();
        (self.answered.load(Ordering::Relaxed), failures)
    }
}

/// Client with a persistent connection.
struct PersistentClient {
    address: SocketAddr,
    stream: Option<BufReader<TcpStream>>,
}

impl PersistentClient {
    fn get(&mut self, path: &str) -> Result<Response, String> {
        if let Some(mut stream) = self.stream.take() {
            match Self::ask(&mut stream, path) {
                Ok(Some(answer)) => return self.keep(stream, answer),
                // The server closed the idle connection.
                Ok(None) => {}
                Err(error) => return Err(error.to_string()),
            }
        }
        let connect = || -> std::io::Result<_> {
            let stream = TcpStream::connect(self.address)?;
            stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
            let mut stream = BufReader::new(stream);
            let answer = Self::ask(&mut stream, path)?
                .ok_or_else(|| std::io::Error::other("closed without an answer"))?;
            Ok((stream, answer))
        };
        let (stream, answer) =
            connect().map_err(|error| format!("GET {path} of {}: {error}", self.address))?;
        self.keep(stream, answer)
    }

    fn keep(&mut self, stream: BufReader<TcpStream>, answer: Response) -> Result<Response, String> {
        self.stream = answer
            .header("connection")
            .is_none_or(|value| value != "close")
            .then_some(stream);
        Ok(answer)
    }

    /// Sends a request; none if the connection closes before the response begins.
    fn ask(stream: &mut BufReader<TcpStream>, path: &str) -> std::io::Result<Option<Response>> {
        // A failed write shows when the response is read.
        let _ = stream
            .get_mut()
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes());
        let mut head = String::new();
        if !matches!(stream.read_line(&mut head), Ok(count) if count > 0) {
            return Ok(None);
        }
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Err(std::io::Error::other(format!("the head was cut: {head:?}")));
            }
        }
        let mut answer = Response {
            status: head
                .split(' ')
                .nth(1)
                .and_then(|text| text.parse().ok())
                .unwrap_or(0),
            head,
            body: String::new(),
        };
        let length = answer
            .header("content-length")
            .and_then(|text| text.parse().ok());
        let mut body =
            vec![0; length.ok_or_else(|| std::io::Error::other(format!("no length: {answer:?}")))?];
        stream.read_exact(&mut body)?;
        answer.body = String::from_utf8_lossy(&body).into_owned();
        Ok(Some(answer))
    }
}
