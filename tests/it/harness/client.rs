//! HTTP client of a published port with control over every byte sent, which parses responses line
//! by line.
//!
//! Invariant: no read or write takes longer than [`WAIT_TIMEOUT`].

use super::guests::guest;
use super::node::Node;
use super::ports::free_tcp_port;
use super::wait::WAIT_TIMEOUT;
use rustix::net::{AddressFamily, SocketType};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

/// Creates the service `lab` from the guest `lab_http` and returns its published port.
pub fn lab(node: &Node, more: &[&str]) -> u16 {
    let port = free_tcp_port();
    let (publish, guest) = (
        format!("{port}:80"),
        guest("lab_http").to_string_lossy().into_owned(),
    );
    node.line_with(
        &format!("service create --name lab -p {publish}"),
        &[more, &[&guest]],
    )
    .ok();
    port
}

/// Returns true if a header block contains this line, in lower case.
pub fn has(head: &[String], line: &str) -> bool {
    head.iter().any(|other| other == line)
}

/// Connects from this client address.
pub fn connect_from(client: Ipv4Addr, to: SocketAddr) -> std::io::Result<TcpStream> {
    let family = if to.is_ipv6() {
        AddressFamily::INET6
    } else {
        AddressFamily::INET
    };
    let socket = rustix::net::socket(family, SocketType::STREAM, None)?;
    if to.is_ipv4() {
        rustix::net::bind(&socket, &SocketAddr::from((client, 0)))?;
    }
    rustix::net::connect(&socket, &to)?;
    Ok(socket.into())
}

/// Connection that is read line by line.
pub struct Client(BufReader<TcpStream>);

impl Client {
    pub fn connect(port: u16) -> Self {
        Self::of(TcpStream::connect(("127.0.0.1", port)).expect("the port is served"))
    }

    pub fn of(stream: TcpStream) -> Self {
        stream
            .set_read_timeout(Some(WAIT_TIMEOUT))
            .expect("a time limit");
        stream
            .set_write_timeout(Some(WAIT_TIMEOUT))
            .expect("a time limit");
        Self(BufReader::new(stream))
    }

    /// Connects and sends bytes. A server that rejects the request early may not read all of them.
    pub fn saying(port: u16, bytes: &[u8]) -> Self {
        let mut client = Self::connect(port);
        let _ = client.stream().write_all(bytes);
        client
    }

    pub fn stream(&mut self) -> &mut TcpStream {
        self.0.get_mut()
    }

    pub fn send(&mut self, text: &str) {
        self.stream()
            .write_all(text.as_bytes())
            .expect("it is taken");
    }

    pub fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a line comes");
        line.trim_end().to_owned()
    }

    /// Lines of a header or trailer block, in lower case.
    pub fn head(&mut self) -> Vec<String> {
        let line = |client: &mut Self| Some(client.line()).filter(|line| !line.is_empty());
        std::iter::from_fn(|| line(self))
            .map(|line| line.to_ascii_lowercase())
            .collect()
    }

    pub fn bytes(&mut self, number: usize) -> String {
        let mut bytes = vec![0; number];
        self.0.read_exact(&mut bytes).expect("they come");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub fn chunk(&mut self) -> String {
        let size = usize::from_str_radix(&self.line(), 16).expect("a chunk's size");
        let chunk = self.bytes(size);
        if size > 0 {
            self.line();
        }
        chunk
    }

    /// Everything up to the end of the connection; none if it stays open. A reset counts as an end,
    /// because the server may close with unread input.
    pub fn rest(&mut self) -> Option<String> {
        let mut all = Vec::new();
        let mut piece = [0; 4096];
        loop {
            match self.0.read(&mut piece) {
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
                {
                    return None;
                }
                Ok(0) | Err(_) => return Some(String::from_utf8_lossy(&all).into_owned()),
                Ok(read) => all.extend_from_slice(&piece[..read]),
            }
        }
    }

    /// Sends a request without a body and returns the response's status and head.
    pub fn get(&mut self, path: &str) -> (u16, Vec<String>) {
        self.request("GET", path)
    }

    pub fn request(&mut self, method: &str, path: &str) -> (u16, Vec<String>) {
        self.send(&format!("{method} {path} HTTP/1.1\r\nHost: lab\r\n\r\n"));
        self.answer()
    }

    pub fn answer(&mut self) -> (u16, Vec<String>) {
        let head = self.head();
        let status = head
            .first()
            .and_then(|line| line.split(' ').nth(1)?.parse().ok());
        (
            status.unwrap_or_else(|| panic!("no status: {head:?}")),
            head,
        )
    }

    /// Body of a response with a `Content-Length`.
    pub fn body(&mut self, head: &[String]) -> String {
        let length = head
            .iter()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
            .expect("a length");
        self.bytes(length)
    }
}
