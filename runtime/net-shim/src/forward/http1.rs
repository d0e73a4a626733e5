//! Boundaries of HTTP/1 messages in the bytes of a forwarded connection.
//!
//! Owns: the position in the current message of each direction, and the requests that have no
//! complete response yet.
//! Invariants: only what is certain is followed. After anything else (another protocol, an upgrade,
//! contradictory lengths) the connection is opaque for the rest of its life, and its bytes pass
//! unchanged. At most [`MAX_HEAD`] bytes are kept for each direction.
//! Never: changes a byte, except that [`Messages::pass_last`] replaces the `Connection` header of a
//! connection's last response.

use httparse::{EMPTY_HEADER, Header, Status};
use std::collections::VecDeque;

/// Maximum size of a head that is followed. Common servers accept 8 to 64 KiB.
const MAX_HEAD: usize = 32 << 10;
/// Maximum number of headers that are followed, as in Apache and hyper.
const MAX_HEADERS: usize = 100;
/// Maximum size of a line between chunks: a size with extensions, or a trailer.
const MAX_LINE: usize = 8 << 10;
/// Maximum number of requests that wait for their response. Clients that pipeline send a few.
const MAX_UNANSWERED: usize = 64;
/// Line end after the data of a chunk.
const LINE_END: u64 = 2;
/// Announces that the connection closes after this response.
const CLOSE: &[u8] = b"Connection: close\r\n";

/// Bytes that cannot be followed with certainty.
#[derive(Debug, PartialEq, Eq)]
struct Unclear;

impl From<httparse::Error> for Unclear {
    fn from(_: httparse::Error) -> Self {
        Self
    }
}

/// Position in the messages of one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum ParseState {
    /// Before a message or in its head.
    #[default]
    Head,
    /// Number of bytes until the end of the body.
    Body(u64),
    /// In the line with the size of the next chunk.
    ChunkSize,
    /// Number of bytes until the end of the chunk.
    Chunk(u64),
    /// After the last chunk.
    Trailers,
    /// In a body that ends with the connection.
    Endless,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Direction {
    state: ParseState,
    /// Start of an incomplete head or line.
    partial: Vec<u8>,
}

impl Direction {
    /// Returns true when no message has begun.
    fn is_between(&self) -> bool {
        self.state == ParseState::Head && self.partial.is_empty()
    }

    /// Follows a head. Returns the number of its bytes in `bytes`, and the head once it is complete.
    fn head<T>(
        &mut self,
        bytes: &[u8],
        parse: impl Fn(&[u8]) -> Result<Option<(usize, T)>, Unclear>,
    ) -> Result<(usize, Option<T>), Unclear> {
        let before = self.partial.len();
        if before == 0
            && let Some((length, head)) = parse(bytes)?
        {
            return Ok((length, Some(head)));
        }
        let part = bytes
            .get(..MAX_HEAD.saturating_sub(before))
            .unwrap_or(bytes);
        self.partial.extend_from_slice(part);
        // Only the end of a line completes a head.
        if before > 0
            && part.contains(&b'\n')
            && let Some((length, head)) = parse(&self.partial)?
        {
            self.partial = Vec::new();
            return Ok((length.saturating_sub(before), Some(head)));
        }
        if self.partial.len() >= MAX_HEAD {
            return Err(Unclear);
        }
        Ok((part.len(), None))
    }

    /// Follows a part of a body and returns its length.
    fn body(&mut self, bytes: &[u8]) -> Result<usize, Unclear> {
        match self.state {
            ParseState::Head | ParseState::Endless => Ok(bytes.len()),
            ParseState::Body(left) => {
                let (taken, left) = take(left, bytes);
                self.state = match left {
                    0 => ParseState::Head,
                    left => ParseState::Body(left),
                };
                Ok(taken)
            }
            ParseState::Chunk(left) => {
                let (taken, left) = take(left, bytes);
                self.state = match left {
                    0 => ParseState::ChunkSize,
                    left => ParseState::Chunk(left),
                };
                Ok(taken)
            }
            ParseState::ChunkSize | ParseState::Trailers => self.line(bytes),
        }
    }

    /// Follows a part of a line between chunks and returns its length.
    fn line(&mut self, bytes: &[u8]) -> Result<usize, Unclear> {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let part = end.and_then(|end| bytes.get(..=end)).unwrap_or(bytes);
        self.partial.extend_from_slice(part);
        if self.partial.len() > MAX_LINE {
            return Err(Unclear);
        }
        if end.is_some() {
            self.state = match self.state {
                ParseState::ChunkSize => chunk(&self.partial)?,
                _ => trailer(&self.partial)?,
            };
            self.partial.clear();
        }
        Ok(part.len())
    }
}

/// Returns how many of the `left` bytes are in `bytes`, and how many follow later.
fn take(left: u64, bytes: &[u8]) -> (usize, u64) {
    let taken = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len());
    let later = left.saturating_sub(u64::try_from(taken).unwrap_or(u64::MAX));
    (taken, later)
}

/// Returns the position after the line with a chunk's size.
fn chunk(line: &[u8]) -> Result<ParseState, Unclear> {
    if !line.first().is_some_and(u8::is_ascii_hexdigit) {
        return Err(Unclear);
    }
    match httparse::parse_chunk_size(line) {
        Ok(Status::Complete((_, 0))) => Ok(ParseState::Trailers),
        Ok(Status::Complete((_, size))) => size
            .checked_add(LINE_END)
            .map(ParseState::Chunk)
            .ok_or(Unclear),
        _ => Err(Unclear),
    }
}

/// Returns the position after a line that follows the last chunk.
fn trailer(line: &[u8]) -> Result<ParseState, Unclear> {
    match line.strip_suffix(b"\r\n") {
        Some([]) => Ok(ParseState::Head),
        Some(_) => Ok(ParseState::Trailers),
        // Some servers accept this as the end of a message, others do not.
        None => Err(Unclear),
    }
}

/// Head of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Request {
    /// The response has no body, whatever its length says.
    is_head: bool,
    /// Position after the head.
    next: ParseState,
}

/// Head of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Response {
    code: u16,
    /// Position after the head.
    next: ParseState,
}

impl Response {
    /// Returns false when another response to the same request follows.
    fn is_final(self) -> bool {
        self.code >= 200
    }
}

/// Parses a request's head. Returns its length too; none while it is incomplete.
fn request(bytes: &[u8]) -> Result<Option<(usize, Request)>, Unclear> {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut parsed = httparse::Request::new(&mut headers);
    let Status::Complete(length) = parsed.parse(bytes)? else {
        return Ok(None);
    };
    let method = parsed.method.unwrap_or_default();
    if method == "CONNECT" {
        return Err(Unclear);
    }
    let request = Request {
        is_head: method == "HEAD",
        next: framing(parsed.headers)?.unwrap_or(ParseState::Head),
    };
    Ok(Some((length, request)))
}

/// Parses the head of the response to a request. Returns its length too; none while it is
/// incomplete.
fn response(bytes: &[u8], request: Request) -> Result<Option<(usize, Response)>, Unclear> {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut parsed = httparse::Response::new(&mut headers);
    let Status::Complete(length) = parsed.parse(bytes)? else {
        return Ok(None);
    };
    let code = parsed.code.unwrap_or_default();
    let next = match code {
        // Another protocol follows.
        101 => return Err(Unclear),
        100..=199 | 204 | 304 => ParseState::Head,
        _ if request.is_head => ParseState::Head,
        _ => framing(parsed.headers)?.unwrap_or(ParseState::Endless),
    };
    Ok(Some((length, Response { code, next })))
}

/// Returns the position after a head with these headers; none without a length.
fn framing(headers: &[Header<'_>]) -> Result<Option<ParseState>, Unclear> {
    let mut found = None;
    for header in headers {
        let next = if header.name.eq_ignore_ascii_case("content-length") {
            content_length(header.value)?
        } else if !header.name.eq_ignore_ascii_case("transfer-encoding") {
            continue;
        } else if header.value.eq_ignore_ascii_case(b"chunked") {
            ParseState::ChunkSize
        } else {
            return Err(Unclear);
        };
        // Servers and clients disagree on which of two lengths counts.
        if found.replace(next).is_some() {
            return Err(Unclear);
        }
    }
    Ok(found)
}

fn content_length(value: &[u8]) -> Result<ParseState, Unclear> {
    let digits = std::str::from_utf8(value)
        .ok()
        .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    match digits.and_then(|text| text.parse().ok()) {
        Some(0) => Ok(ParseState::Head),
        Some(length) => Ok(ParseState::Body(length)),
        None => Err(Unclear),
    }
}

/// Returns a response's head with `Connection: close` in place of its own `Connection` header.
fn closing(head: &[u8]) -> Vec<u8> {
    let is_kept = |line: &&[u8]| {
        let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
        !name.eq_ignore_ascii_case(b"connection")
    };
    let lines = head
        .split_inclusive(|byte| *byte == b'\n')
        .filter(is_kept)
        .collect::<Vec<_>>();
    match lines.split_last() {
        Some((&blank, lines)) => [lines.concat().as_slice(), CLOSE, blank].concat(),
        None => head.to_vec(),
    }
}

/// Messages of one connection.
#[derive(Debug, Default)]
pub(super) struct Messages {
    requests: Direction,
    responses: Direction,
    /// Requests without a complete response, oldest first.
    unanswered: VecDeque<Request>,
    /// At least one request was answered completely.
    has_answered: bool,
    is_opaque: bool,
    /// The client was told that the connection closes after the current response.
    is_last: bool,
    /// Start of the last response's head, which passes once it is complete.
    held: Vec<u8>,
}

impl Messages {
    /// Returns true when the bytes are not HTTP/1, or can no longer be followed.
    pub(super) fn is_opaque(&self) -> bool {
        self.is_opaque
    }

    /// Returns true when no request has begun that is not answered completely.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_opaque && self.unanswered.is_empty() && self.requests.is_between()
    }

    /// Returns true when the last request was answered completely, even if the client still sends
    /// its body.
    pub(super) fn is_answered(&self) -> bool {
        let has_next_begun =
            self.requests.state == ParseState::Head && !self.requests.partial.is_empty();
        self.has_answered && !self.is_opaque && self.unanswered.is_empty() && !has_next_begun
    }

    /// Returns true when the client was told that no further request is answered.
    pub(super) fn is_last(&self) -> bool {
        self.is_last
    }

    /// Follows bytes of the client.
    pub(super) fn follow_client(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && !self.is_opaque {
            match self.request(bytes) {
                Ok(taken) => bytes = bytes.get(taken..).unwrap_or_default(),
                Err(Unclear) => self.stop_following(),
            }
        }
    }

    /// Follows bytes of the server.
    pub(super) fn follow_server(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && !self.is_opaque {
            let taken = self.response(bytes);
            bytes = bytes.get(taken..).unwrap_or_default();
        }
    }

    /// Follows bytes of the server while the connection is about to close, and returns the bytes for
    /// the client. The response to the last request announces the close, unless a part of its head
    /// has passed before.
    pub(super) fn pass_last(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut all = std::mem::take(&mut self.held);
        all.extend_from_slice(bytes);
        let mut passed = Vec::with_capacity(all.len() + CLOSE.len());
        let mut rest = all.as_slice();
        while !rest.is_empty() {
            let parsed = self.last_request().map(|request| response(rest, request));
            match parsed {
                Some(Ok(None)) if rest.len() < MAX_HEAD => {
                    self.held = rest.to_vec();
                    return passed;
                }
                Some(Ok(Some((length, head)))) if head.is_final() => {
                    let (head, later) = rest.split_at(length);
                    passed.extend_from_slice(&closing(head));
                    self.is_last = true;
                    self.follow_server(head);
                    rest = later;
                }
                _ => {
                    let (part, later) = rest.split_at(self.response(rest));
                    passed.extend_from_slice(part);
                    rest = later;
                }
            }
        }
        passed
    }

    /// Returns the bytes that [`Self::pass_last`] has held back, when no more will follow.
    pub(super) fn release(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.held)
    }

    /// Returns the only request without a response, if the client has sent it completely and the
    /// response has not begun.
    fn last_request(&self) -> Option<Request> {
        let is_only = self.unanswered.len() == 1
            && !self.is_last
            && self.requests.is_between()
            && self.responses.is_between();
        self.unanswered.front().copied().filter(|_| is_only)
    }

    fn request(&mut self, bytes: &[u8]) -> Result<usize, Unclear> {
        if self.requests.state != ParseState::Head {
            return self.requests.body(bytes);
        }
        let is_first = !self.has_answered && self.unanswered.is_empty();
        if self.requests.partial.is_empty() && !is_first {
            // Some clients send an empty line after a body. Before the first request it may be a
            // message of another protocol.
            let blank = bytes.iter().take_while(|byte| b"\r\n".contains(byte));
            let blank = blank.count();
            if blank > 0 {
                return Ok(blank);
            }
        }
        let (taken, head) = self.requests.head(bytes, request)?;
        if let Some(head) = head {
            if self.unanswered.len() >= MAX_UNANSWERED {
                return Err(Unclear);
            }
            self.unanswered.push_back(head);
            self.requests.state = head.next;
        }
        Ok(taken)
    }

    /// Follows a part of a response and returns its length.
    fn response(&mut self, bytes: &[u8]) -> usize {
        self.try_response(bytes).unwrap_or_else(|Unclear| {
            self.stop_following();
            bytes.len()
        })
    }

    fn try_response(&mut self, bytes: &[u8]) -> Result<usize, Unclear> {
        // A server that speaks first, or that closes an idle connection with an error.
        let request = self.unanswered.front().copied().ok_or(Unclear)?;
        if self.responses.state != ParseState::Head {
            let taken = self.responses.body(bytes)?;
            if self.responses.state == ParseState::Head {
                self.answered();
            }
            return Ok(taken);
        }
        let (taken, head) = self
            .responses
            .head(bytes, |bytes| response(bytes, request))?;
        if let Some(head) = head {
            self.responses.state = head.next;
            if head.is_final() && head.next == ParseState::Head {
                self.answered();
            }
        }
        Ok(taken)
    }

    fn answered(&mut self) {
        self.unanswered.pop_front();
        self.has_answered = true;
    }

    /// Treats all further bytes as opaque.
    fn stop_following(&mut self) {
        self.is_opaque = true;
        self.requests = Direction::default();
        self.responses = Direction::default();
        self.unanswered = VecDeque::new();
    }
}

#[cfg(test)]
mod tests;
