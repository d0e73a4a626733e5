//! The exchange with a shim's `start`: its parameters, and the socket and Task API version that it prints.
//!
//! Owns: all three forms of that output. Never: connects.

use containerd_shim_protos::protobuf::well_known_types::empty::Empty;
use containerd_shim_protos::protobuf::{Message, UnknownValueRef};
use serde::{Deserialize, Serialize};
use std::path::Path;
use wsw_api::runtime::{Error, Result};

/// Socket and Task API version of a shim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    /// Path of the socket.
    pub socket: String,
    /// Version of the Task API.
    pub api: u32,
}

/// Output of shims of version 3: JSON, or from containerd 2.3 on the protobuf message `BootstrapResult`.
#[derive(Deserialize)]
struct Bootstrap {
    version: u32,
    address: String,
    #[serde(default)]
    protocol: String,
}

impl Bootstrap {
    /// First byte of the protobuf form: the tag of its version.
    const PROTOBUF: u8 = 1 << 3;

    fn decode(bytes: &[u8]) -> Option<Self> {
        let message = Empty::parse_from_bytes(bytes).ok()?;
        let field = |number| message.unknown_fields().get(number);
        let text = |number| match field(number) {
            Some(UnknownValueRef::LengthDelimited(text)) => String::from_utf8(text.into()).ok(),
            Some(_) => None,
            None => Some(String::new()),
        };
        let UnknownValueRef::Varint(version) = field(1)? else {
            return None;
        };
        Some(Self {
            version: version.try_into().ok()?,
            address: text(2)?,
            protocol: text(3)?,
        })
    }
}

/// Returns the protobuf message `BootstrapParams`, which shims after containerd 2.3 read on standard
/// input in place of their flags. `events` is the daemon's socket, and `binary` its executable.
/// This protocol is tested only with a stand-in for such a shim.
pub(crate) fn parameters(id: &str, namespace: &str, events: &Path, binary: &Path) -> Vec<u8> {
    let mut message = Empty::new();
    let [events, binary] = [events, binary].map(|path| path.as_os_str().as_encoded_bytes());
    let (id, namespace) = (id.as_bytes(), namespace.as_bytes());
    // 5 and 6 are the addresses for ttrpc and gRPC.
    for (number, value) in [
        (1, id),
        (2, namespace),
        (5, events),
        (6, events),
        (7, binary),
    ] {
        (message.mut_unknown_fields()).add_length_delimited(number, value.into());
    }
    message.write_to_bytes().unwrap_or_default()
}

impl Address {
    /// Parses the output of `start`: a bare address (version 2), JSON or protobuf.
    pub(crate) fn parse(output: &[u8]) -> Result<Self> {
        let text = String::from_utf8_lossy(output);
        let text = text.trim();
        let wrong = |why: &str| {
            Error::Temporary(format!(
                "the shim's start printed {:?}: {why}",
                text.chars().take(200).collect::<String>()
            ))
        };
        let Bootstrap {
            version: api,
            address,
            protocol,
        } = if output.first() == Some(&Bootstrap::PROTOBUF) {
            Bootstrap::decode(output).ok_or_else(|| wrong("that is no BootstrapResult"))?
        } else if text.starts_with('{') {
            wsw_gojson::from_str(text).map_err(|error| wrong(&error.to_string()))?
        } else {
            Bootstrap {
                version: 2,
                address: text.to_owned(),
                protocol: String::new(),
            }
        };
        if !matches!(protocol.as_str(), "" | "ttrpc") {
            return Err(wrong("only the protocol ttrpc is spoken here"));
        }
        if !(2..=3).contains(&api) {
            return Err(wrong(
                "only versions 2 and 3 of the Task API are spoken here",
            ));
        }
        let socket = address
            .strip_prefix("unix://")
            .unwrap_or(&address)
            .to_owned();
        if socket.starts_with('/') {
            Ok(Self { socket, api })
        } else {
            Err(wrong("that is no address of a Unix socket"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_of_all_forms() {
        let bare = Address::parse(b"unix:///run/containerd/s/1f\n").unwrap();
        assert_eq!(
            (bare.socket.as_str(), bare.api),
            ("/run/containerd/s/1f", 2)
        );
        let json = Address::parse(br#"{"version":3,"address":"unix:///run/s","protocol":"ttrpc"}"#)
            .unwrap();
        assert_eq!((json.socket.as_str(), json.api), ("/run/s", 3));
        let protobuf = b"\x08\x03\x12\x0dunix:///run/s\x1a\x05ttrpc\x22\x01\x00";
        assert_eq!(Address::parse(protobuf).unwrap(), json);
        for (bad, why) in [
            ("\x08\x03\x12\x0dunix", "no BootstrapResult"),
            ("", "no address"),
            ("{", "printed"),
            (r#"{"version":4,"address":"unix:///s"}"#, "versions 2 and 3"),
            (r#"{"version":3,"address":"/s","protocol":"grpc"}"#, "ttrpc"),
        ] {
            assert!(
                Address::parse(bad.as_bytes())
                    .unwrap_err()
                    .to_string()
                    .contains(why),
                "{bad}"
            );
        }
    }
}
