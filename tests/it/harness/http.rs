//! Minimal HTTP/1.1 exchange over a Unix or TCP socket, which sends exactly the given bytes,
//! malformed requests included.

use super::wait::{WAIT_TIMEOUT, until};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// Response with a decoded body.
#[derive(Debug, Clone)]
pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl Response {
    /// Body as JSON.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body)
            .unwrap_or_else(|error| panic!("not JSON ({error}): {self:?}"))
    }

    /// `message` of an error response, which must have Docker's format.
    #[track_caller]
    pub fn message(&self) -> String {
        assert!(
            self.status >= 400,
            "this should have been refused: {self:?}"
        );
        assert!(
            self.head
                .to_ascii_lowercase()
                .contains("content-type: application/json\r\n"),
            "{self:?}"
        );
        self.json()["message"]
            .as_str()
            .unwrap_or_else(|| panic!("no message: {self:?}"))
            .to_owned()
    }

    /// Value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head
            .lines()
            .filter_map(|line| line.split_once(": "))
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim_end())
    }
}

/// Sends a request to the daemon's socket.
pub fn over_unix(
    socket: &Path,
    method: &str,
    path: &str,
    body: &[u8],
) -> std::io::Result<Response> {
    over_unix_within(WAIT_TIMEOUT, socket, method, path, body)
}

/// The same with another time limit for each read and write.
pub fn over_unix_within(
    limit: Duration,
    socket: &Path,
    method: &str,
    path: &str,
    body: &[u8],
) -> std::io::Result<Response> {
    exchange(&mut connect(socket, limit)?, method, path, &[], body)
}

/// The same with further headers.
pub fn over_unix_with(
    socket: &Path,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> std::io::Result<Response> {
    exchange(
        &mut connect(socket, WAIT_TIMEOUT)?,
        method,
        path,
        headers,
        body,
    )
}

fn connect(socket: &Path, limit: Duration) -> std::io::Result<UnixStream> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(limit))?;
    stream.set_write_timeout(Some(limit))?;
    Ok(stream)
}

/// Sends a request to a published port, on its own connection.
pub fn over_tcp(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &[u8],
) -> std::io::Result<Response> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
    stream.set_write_timeout(Some(WAIT_TIMEOUT))?;
    exchange(&mut stream, method, path, &[], body)
}

/// Sends a `GET` request to a published port on 127.0.0.1.
pub fn get(port: u16, path: &str) -> Result<Response, String> {
    over_tcp(SocketAddr::from(([127, 0, 0, 1], port)), "GET", path, &[])
        .map_err(|error| format!("GET {path} on port {port}: {error}"))
}

/// The same for an answer of this media type.
pub fn get_as(port: u16, path: &str, media_type: &str) -> std::io::Result<Response> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
    exchange(&mut stream, "GET", path, &[("Accept", media_type)], &[])
}

/// Sends a `GET` request to a node's address.
pub fn get_from(address: SocketAddr, path: &str) -> Result<Response, String> {
    over_tcp(address, "GET", path, &[]).map_err(|error| format!("GET {path} of {address}: {error}"))
}

/// Sends a request on this connection. Of an answer without a length it reads the head only.
pub fn without_stream(
    stream: &mut (impl Read + Write),
    method: &str,
    path: &str,
    body: &[u8],
) -> std::io::Result<Response> {
    send(stream, method, path, &[], body)?;
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
    let (status, body) = (status.expect("it is HTTP"), String::new());
    let mut answer = Response { status, head, body };
    let length = answer.header("content-length").filter(|_| method != "HEAD");
    let mut body = vec![0; length.map_or(0, |it| it.parse().expect("it is a number"))];
    reader.read_exact(&mut body)?;
    answer.body = String::from_utf8_lossy(&body).into_owned();
    Ok(answer)
}

fn send(
    stream: &mut impl Write,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> std::io::Result<()> {
    let line = |(name, value): &(&str, &str)| format!("{name}: {value}\r\n");
    let headers: String = headers.iter().map(line).collect();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes())?;
    stream.write_all(body)?;
    stream.flush()
}

fn exchange(
    stream: &mut (impl Read + Write),
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> std::io::Result<Response> {
    // A server that rejects the body may close before reading all of it. Its response counts, not
    // the broken pipe.
    let sent = send(stream, method, path, headers, body);
    let mut bytes = Vec::new();
    let received = stream.read_to_end(&mut bytes);
    parse(&bytes, method == "HEAD").ok_or_else(|| {
        let shown = String::from_utf8_lossy(&bytes).into_owned();
        std::io::Error::other(format!(
            "no complete answer (sent: {sent:?}, received: {received:?}): {shown:?}"
        ))
    })
}

/// Parses a response; none if its head or body is truncated.
fn parse(bytes: &[u8], head_only: bool) -> Option<Response> {
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&bytes[..end + 2]).into_owned();
    let status = head.split(' ').nth(1)?.parse().ok()?;
    let rest = &bytes[end + 4..];
    let chunked = head
        .to_ascii_lowercase()
        .contains("transfer-encoding: chunked");
    let body = if chunked {
        unchunk(rest)?
    } else {
        rest.to_vec()
    };
    let answer = Response {
        status,
        head,
        body: String::from_utf8_lossy(&body).into_owned(),
    };
    let without_body = head_only || matches!(status, 100..=199 | 204 | 304);
    let length: Option<usize> = answer
        .header("content-length")
        .and_then(|text| text.parse().ok())
        .filter(|_| !chunked && !without_body);
    length
        .is_none_or(|length| body.len() >= length)
        .then_some(answer)
}

fn unchunk(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let end = rest.windows(2).position(|window| window == b"\r\n")?;
        let size = usize::from_str_radix(
            std::str::from_utf8(&rest[..end])
                .ok()?
                .split(';')
                .next()?
                .trim(),
            16,
        )
        .ok()?;
        rest = &rest[end + 2..];
        if size == 0 {
            return Some(body);
        }
        body.extend_from_slice(rest.get(..size)?);
        rest = rest.get(size + 2..)?;
    }
}

/// Waits until a path of a published port is answered with this body.
#[track_caller]
pub fn wait_body(to: SocketAddr, path: &str, body: &str) {
    until(&format!("{body:?} in {path}"), || {
        match get_from(to, path)?.body {
            found if found == body => Ok(()),
            found => Err(found),
        }
    });
}
