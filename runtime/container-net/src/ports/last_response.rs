//! Marks an HTTP/1.1 response as the last one of its connection, in the packet that begins it.
//!
//! A client that keeps its connection busy would otherwise lose a request when the container stops.
//! Invariants: the packet keeps its length, so no sequence number changes. Only the head of a response
//! to a request that was seen is edited.

use std::collections::BTreeSet;

/// First bytes of requests and responses.
pub(super) const STARTS: [&[u8; 4]; 8] = [
    b"GET ", b"HEAD", b"POST", b"PUT ", b"PATC", b"DELE", b"OPTI", b"HTTP",
];
/// Requests without a response yet. The connections of further ones are marked later.
const MAX_REQUESTS: usize = 65_536;
const CLOSE: &[u8] = b"Connection: close";
const VERSION: &[u8] = b"HTTP/1.1 ";
/// Position of the checksum in the TCP header.
const CHECKSUM: usize = 16;

/// Connections with a request, each as the address and port of its client.
#[derive(Debug, Default)]
pub(super) struct Exchanges(BTreeSet<Vec<u8>>);

impl Exchanges {
    /// Takes an IPv4 packet whose TCP payload begins with one of [`STARTS`]. Returns its replacement.
    pub(super) fn edit(&mut self, packet: &[u8]) -> Option<Vec<u8>> {
        let (ip, segment) = packet.split_at_checked(usize::from(packet.first()? & 0xf) * 4)?;
        let (tcp, payload) = segment.split_at_checked(usize::from(segment.get(12)? >> 4) * 4)?;
        let source = [ip.get(12..16)?, tcp.get(0..2)?].concat();
        let destination = [ip.get(16..20)?, tcp.get(2..4)?].concat();
        if !payload.starts_with(b"HTTP") {
            if self.0.len() < MAX_REQUESTS {
                self.0.insert(source);
            }
            return None;
        }
        if payload.starts_with(b"HTTP/1.1 100") || !self.0.remove(&destination) {
            return None;
        }
        let edited = closing(payload)?;
        // RFC 1624: the old bytes leave the sum, and the new ones enter it.
        let old = u16::from_be_bytes(*tcp.get(CHECKSUM..)?.first_chunk()?);
        let new = !add(add(!old, !sum(payload)), sum(&edited));
        let (before, after) = (&tcp[..CHECKSUM], &tcp[CHECKSUM + 2..]);
        Some([ip, before, &new.to_be_bytes(), after, &edited].concat())
    }
}

/// Overwrites `Connection: keep-alive`, or else `Date`, which a client can supply itself. A response
/// with neither becomes one of HTTP/1.0, which closes by default.
fn closing(response: &[u8]) -> Option<Vec<u8>> {
    if *response.strip_prefix(VERSION)?.first()? == b'1' {
        return None;
    }
    let (mut lines, mut start, mut is_whole) = (Vec::new(), 0, false);
    for line in response.split_inclusive(|byte| *byte == b'\n') {
        is_whole = line == b"\r\n";
        let Some(text) = line.strip_suffix(b"\r\n").filter(|_| !is_whole) else {
            break;
        };
        lines.push((start..start + text.len(), text.to_ascii_lowercase()));
        start += line.len();
    }
    let header = |name: &[u8]| lines.iter().find(|(_, text)| text.starts_with(name));
    let mut edited = response.to_vec();
    match header(b"connection:").or_else(|| header(b"date:")) {
        Some((range, _)) => {
            let (new, padding) = edited[range.clone()].split_at_mut_checked(CLOSE.len())?;
            new.copy_from_slice(CLOSE);
            padding.fill(b' ');
            // Not every client trims the end of a value.
            edited[range.start + "Connection:".len()..range.end].rotate_left(" close".len());
        }
        None if is_whole && header(b"transfer-encoding:").is_none() => {
            edited[..VERSION.len()].copy_from_slice(b"HTTP/1.0 ");
        }
        None => return None,
    }
    Some(edited)
}

fn sum(bytes: &[u8]) -> u16 {
    let word = |pair: &[u8]| u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]);
    bytes.chunks(2).map(word).fold(0, add)
}

/// Ones' complement addition.
fn add(one: u16, other: u16) -> u16 {
    let (sum, carry) = one.overflowing_add(other);
    sum + u16::from(carry)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nConnection: keep-alive\r\n\r\n";

    fn packet(from: u8, to: u8, payload: &[u8]) -> Vec<u8> {
        let mut headers = [0; 40];
        (headers[0], headers[15], headers[19], headers[32]) = (0x45, from, to, 0x50);
        [&headers, payload].concat()
    }

    #[test]
    fn edits_only_the_head() {
        let edit = |text: &str| {
            let edited = closing(text.replace('|', "\r\n").as_bytes())?;
            Some(String::from_utf8(edited).unwrap().replace("\r\n", "|"))
        };
        for (response, edited) in [
            (
                "HTTP/1.1 200 OK|Date: Sun, 27 Dec|connection: Keep-Alive||",
                Some("HTTP/1.1 200 OK|Date: Sun, 27 Dec|Connection:      close||"),
            ),
            (
                "HTTP/1.1 200 OK|Date: Sun, 27 Dec|Set-Coo",
                Some("HTTP/1.1 200 OK|Connection: close|Set-Coo"),
            ),
            (
                "HTTP/1.1 200 OK||Connection: keep-alive|",
                Some("HTTP/1.0 200 OK||Connection: keep-alive|"),
            ),
            ("HTTP/1.1 200 OK|Transfer-Encoding: chunked||", None),
            ("HTTP/1.1 200 OK|Connection: keep-al", None),
            ("HTTP/1.1 101 Switching|Connection: Upgrade||", None),
        ] {
            assert_eq!(edit(response).as_deref(), edited);
        }
    }

    #[test]
    fn edits_one_response_for_each_request() {
        let mut exchanges = Exchanges::default();
        assert_eq!(exchanges.edit(&packet(1, 9, b"GET / HTTP/1.1")), None);
        assert_eq!(exchanges.edit(&packet(9, 2, RESPONSE)), None);
        assert!(exchanges.edit(&packet(9, 1, RESPONSE)).is_some());
        assert_eq!(exchanges.edit(&packet(9, 1, RESPONSE)), None, "a body");
    }

    proptest! {
        #[test]
        fn keeps_length_and_checksum(body: Vec<u8>, at in 0..83_usize, byte: u8, cut in 0..200_usize) {
            let mut response = packet(9, 1, &[RESPONSE, &body].concat());
            response[at] = byte;
            response.truncate(cut);
            let mut exchanges = Exchanges::default();
            exchanges.edit(&packet(1, 9, b"GET /"));
            if let Some(edited) = exchanges.edit(&response) {
                prop_assert_eq!((edited.len(), sum(&edited)), (response.len(), sum(&response)));
            }
        }
    }
}
