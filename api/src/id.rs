//! Typed ids: 16 random bytes, written as 25 base36 characters (SwarmKit's `identity/randomid.go`).
//!
//! Owns: parsing and printing. `FromStr` is the only way from text to an id, so a parsed id is
//! valid.
//! Never: generates an id. Callers supply the 16 random bytes (the planner receives a function for
//! it).

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::{fmt, str::FromStr};

/// Characters of an id's text form: 36^25 is just above 2^128.
pub const TEXT_LENGTH: usize = 25;
const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
/// Number of digits that fit in 64 bits. Divisions of 128 bits are slow, and lists have hundreds of
/// thousands of ids.
const GROUP: usize = 12;
const GROUP_VALUES: u128 = 36_u128.pow(GROUP as u32);

/// Error for text that is not an id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an id (25 characters 0-9a-z)")]
pub struct ParseError(pub String);

fn encode(bytes: &[u8; 16]) -> [u8; TEXT_LENGTH] {
    let mut value = u128::from_be_bytes(*bytes);
    let mut text = [b'0'; TEXT_LENGTH];
    for group in text.rchunks_mut(GROUP) {
        let mut digits = (value % GROUP_VALUES) as u64;
        value /= GROUP_VALUES;
        for digit in group.iter_mut().rev() {
            *digit = DIGITS.get((digits % 36) as usize).copied().unwrap_or(b'0');
            digits /= 36;
        }
    }
    text
}

fn decode(text: &str) -> Option<[u8; 16]> {
    if text.len() != TEXT_LENGTH {
        return None;
    }
    let mut value: u128 = 0;
    for byte in text.bytes() {
        let digit = DIGITS.iter().position(|d| *d == byte)? as u128;
        value = value.checked_mul(36)?.checked_add(digit)?;
    }
    Some(value.to_be_bytes())
}

/// Serializes as 25 characters in text formats and as 16 bytes in binary ones.
fn serialize<S: Serializer>(bytes: &[u8; 16], s: S) -> Result<S::Ok, S::Error> {
    if s.is_human_readable() {
        s.collect_str(&Text(*bytes))
    } else {
        s.serialize_bytes(bytes)
    }
}

struct Text([u8; 16]);
impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(std::str::from_utf8(&encode(&self.0)).unwrap_or_default())
    }
}

struct BytesVisitor;
impl<'de> de::Visitor<'de> for BytesVisitor {
    type Value = [u8; 16];
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an id: 16 bytes or 25 base36 characters")
    }
    fn visit_bytes<E: de::Error>(self, v: &[u8]) -> Result<Self::Value, E> {
        v.try_into().map_err(|_| E::invalid_length(v.len(), &self))
    }
    fn visit_str<E: de::Error>(self, v: &str) -> Result<Self::Value, E> {
        decode(v).ok_or_else(|| E::invalid_value(de::Unexpected::Str(v), &self))
    }
}

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name([u8; 16]);

        impl $name {
            /// An id of these 16 (random) bytes.
            pub const fn from_bytes(bytes: [u8; 16]) -> Self { Self(bytes) }
            /// The 16 bytes.
            pub const fn as_bytes(&self) -> &[u8; 16] { &self.0 }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { fmt::Display::fmt(&Text(self.0), f) }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { fmt::Display::fmt(&Text(self.0), f) }
        }
        impl FromStr for $name {
            type Err = ParseError;
            fn from_str(text: &str) -> Result<Self, ParseError> {
                decode(text).map(Self).ok_or_else(|| ParseError(text.to_owned()))
            }
        }
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> { serialize(&self.0, s) }
        }
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                let bytes = if d.is_human_readable() { d.deserialize_str(BytesVisitor)? } else { d.deserialize_bytes(BytesVisitor)? };
                Ok(Self(bytes))
            }
        }
    )*};
}

// Append only: one list of all kinds of ids.
ids! {
    /// A cluster (a swarm).
    ClusterId;
    /// A node, for as long as it keeps its identity directory.
    NodeId;
    /// A service.
    ServiceId;
    /// A task: one attempt to run one slot of a service.
    TaskId;
    /// A network.
    NetworkId;
    /// One version of a secret or config.
    PayloadId;
    /// A write, named by the manager that first received it; retries keep the id.
    RequestId;
    /// A worker's session with the leader; also the nonce of a worker process, which distinguishes
    /// it from the previous process on the node.
    SessionId;
    /// A claimed volume, for as long as its claim exists.
    VolumeId;
    /// One attempt to move, back up or restore volumes.
    JobId;
    /// A user, until its certificates are replaced.
    UserId;
    /// A source. It is also the token of its webhook.
    SourceId;
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn text_and_binary_round_trip(bytes: [u8; 16]) {
            let id = TaskId::from_bytes(bytes);
            prop_assert_eq!(id.to_string().parse::<TaskId>().unwrap(), id);
            prop_assert_eq!(id.to_string().len(), TEXT_LENGTH);
            let packed = rmp_serde::to_vec(&id).unwrap();
            prop_assert_eq!(packed.len(), 18);
            prop_assert_eq!(rmp_serde::from_slice::<TaskId>(&packed).unwrap(), id);
            let json = serde_json::to_string(&id).unwrap();
            prop_assert_eq!(serde_json::from_str::<TaskId>(&json).unwrap(), id);
        }
    }

    #[test]
    fn refuses_invalid_ids() {
        for text in [
            "",
            "short",
            "zzzzzzzzzzzzzzzzzzzzzzzzz",
            "ABCDEFGHIJKLMNOPQRSTUVWXY",
            "0000000000000000000000000é",
        ] {
            assert!(text.parse::<NodeId>().is_err(), "{text}");
        }
    }
}
