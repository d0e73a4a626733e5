//! The header of the PROXY protocol, versions 1 and 2, with which a load balancer names its client.
//!
//! Invariant: no byte after the header is read.
//! Never: guesses whether there is one. A client could then name its own address.

use crate::request::UNKNOWN_CLIENT;
use ppp::{v1, v2};
use std::net::IpAddr;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The shortest header, `PROXY UNKNOWN` with its line end, and the longest of version 1.
const SHORTEST: usize = 15;
const LONGEST_LINE: usize = 107;
/// Beginning of a header of version 2, whose last two bytes are the length of the rest.
const FIXED: usize = 16;

/// Where a connection comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The balancer itself, which checks the gateway's health.
    Balancer,
    /// With the port to which the client has connected, if that is known.
    Client(IpAddr, Option<u16>),
}

/// None if the connection begins with anything else.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Option<Origin> {
    let mut bytes = vec![0; SHORTEST];
    stream.read_exact(&mut bytes).await.ok()?;
    let four = |it: v1::IPv4| Origin::Client(it.source_address.into(), Some(it.destination_port));
    let six =
        |it: v1::IPv6| Origin::Client(it.source_address.to_canonical(), Some(it.destination_port));
    let unknown = Origin::Client(UNKNOWN_CLIENT, None);
    if bytes.starts_with(v2::PROTOCOL_PREFIX) {
        bytes.push(stream.read_u8().await.ok()?);
        let rest = u16::from_be_bytes(*bytes.last_chunk()?);
        bytes.resize(FIXED + usize::from(rest), 0);
        stream.read_exact(&mut bytes[FIXED..]).await.ok()?;
        let header = v2::Header::try_from(&bytes[..]).ok()?;
        return Some(match header.addresses {
            _ if header.command == v2::Command::Local => Origin::Balancer,
            v2::Addresses::IPv4(both) => four(both),
            v2::Addresses::IPv6(both) => six(both),
            v2::Addresses::Unspecified | v2::Addresses::Unix(_) => unknown,
        });
    }
    while bytes.starts_with(b"PROXY ") && !bytes.ends_with(b"\n") && bytes.len() < LONGEST_LINE {
        bytes.push(stream.read_u8().await.ok()?);
    }
    let line = Some(&bytes[..]).filter(|it| it.is_ascii() && it.ends_with(b"\r\n"))?;
    Some(match v1::Header::try_from(line).ok()?.addresses {
        v1::Addresses::Tcp4(both) => four(both),
        v1::Addresses::Tcp6(both) => six(both),
        v1::Addresses::Unknown => unknown,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns the origin, and what is left to read.
    fn parse(mut bytes: &[u8]) -> (Option<Origin>, &[u8]) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        (runtime.block_on(read(&mut bytes)), bytes)
    }

    #[test]
    fn the_request_after_a_header_stays_unread() {
        let client = |text: &str, port| Origin::Client(text.parse().unwrap(), port);
        let second = |rest: &[u8]| [v2::PROTOCOL_PREFIX, rest].concat();
        for (header, origin) in [
            (
                b"PROXY TCP6 ::ffff:192.0.2.7 ::1 5 443\r\n".to_vec(),
                client("192.0.2.7", Some(443)),
            ),
            (b"PROXY UNKNOWN\r\n".to_vec(), client("0.0.0.0", None)),
            (second(&[0x20, 0, 0, 0]), Origin::Balancer),
            (
                second(&[
                    0x21, 0x11, 0, 15, 192, 0, 2, 7, 10, 0, 0, 1, 0, 5, 0, 80, 4, 0, 0,
                ]),
                client("192.0.2.7", Some(80)),
            ),
        ] {
            assert_eq!(
                parse(&[&header[..], b"GET"].concat()),
                (Some(origin), &b"GET"[..])
            );
        }
        assert_eq!(parse(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").0, None);
    }

    proptest! {
        #[test]
        fn no_bytes_panic(line in r"PROXY (TCP4|TCP6|UNKNOWN)?([ .:0-9ä\r\n]{0,9}){0,14}", rest in any::<Vec<u8>>()) {
            parse(line.as_bytes());
            parse(&[v2::PROTOCOL_PREFIX, &[0x21, 0x11, 0], &rest].concat());
        }
    }
}
