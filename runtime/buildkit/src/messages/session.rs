//! Services of the client's session: files, credentials, secrets.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;

/// Packet of a file transfer in either direction.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Packet {
    /// One of the constants of this type.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(message, optional, tag = "2")]
    pub stat: Option<Stat>,
    /// Position of the file in the list of all files.
    #[prost(uint32, tag = "3")]
    pub id: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

impl Packet {
    /// A file with its metadata; without one the list is complete.
    pub const STAT: i32 = 0;
    /// Request for a file's content.
    pub const REQUEST: i32 = 1;
    /// Part of a file's content; an empty one ends the file.
    pub const DATA: i32 = 2;
    /// End of the transfer, first from the receiver, then from the sender.
    pub const FINISH: i32 = 3;
    /// Error text in `data`.
    pub const ERROR: i32 = 4;
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Stat {
    #[prost(string, tag = "1")]
    pub path: String,
    /// Mode in Go's form, which differs from the kernel's.
    #[prost(uint32, tag = "2")]
    pub mode: u32,
    /// Nanoseconds since the Unix epoch.
    #[prost(int64, tag = "6")]
    pub modified: i64,
    /// Target of a symbolic link, or first name of a file with several.
    #[prost(string, tag = "7")]
    pub link: String,
    #[prost(btree_map = "string, bytes", tag = "10")]
    pub attributes: BTreeMap<String, Vec<u8>>,
}

/// Part of an archive, or of a connection with an SSH agent.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Piece {
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CredentialsRequest {
    #[prost(string, tag = "1")]
    pub host: String,
}

#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct CredentialsResponse {
    /// Empty if `secret` is an identity token.
    #[prost(string, tag = "1")]
    pub username: String,
    #[prost(string, tag = "2")]
    pub secret: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AgentRequest {
    #[prost(string, tag = "1")]
    pub id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SecretRequest {
    #[prost(string, tag = "1")]
    pub id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct SecretResponse {
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
}

impl fmt::Debug for CredentialsResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialsResponse(hidden)")
    }
}

impl fmt::Debug for SecretResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretResponse(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    /// Bytes written by hand from the protocol's description: a tag, then the value, for each field.
    #[test]
    fn packets_have_the_numbers_of_the_protocol() {
        let listed = b"\x12\x1a\x0a\x01a\x10\xa4\x83\x80\x40\x28\x03\x30\x80\x94\xeb\xdc\x03\x3a\x06target\x52\x00";
        let stat = Stat {
            path: "a".into(),
            mode: 1 << 27 | 0o644,
            modified: 1_000_000_000,
            link: "target".into(),
            attributes: [(String::new(), Vec::new())].into(),
        };
        let expected = Packet {
            stat: Some(stat),
            ..Packet::default()
        };
        assert_eq!(Packet::decode(&listed[..]), Ok(expected));
        let request = Packet {
            kind: Packet::REQUEST,
            id: 300,
            ..Packet::default()
        };
        assert_eq!(request.encode_to_vec(), b"\x08\x01\x18\xac\x02");
        let data = Packet {
            kind: Packet::DATA,
            id: 1,
            data: Bytes::from_static(b"hi"),
            ..Packet::default()
        };
        let sent = b"\x08\x02\x18\x01\x22\x02hi";
        assert_eq!(Packet::decode(&sent[..]), Ok(data));
    }

    #[test]
    fn debug_output_hides_secrets() {
        let secret = SecretResponse {
            data: Bytes::from_static(b"key"),
        };
        let credentials = CredentialsResponse {
            username: "user".into(),
            secret: "key".into(),
        };
        let text = format!("{secret:?} {credentials:?}");
        assert!(!text.contains("key") && !text.contains("107"), "{text}");
    }
}
