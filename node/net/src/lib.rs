//! Node-to-node traffic: QUIC with mutual TLS 1.3 on one UDP port.
//!
//! ```text
//!   Endpoint ──handshake (with limits)──> Protocol (ALPN) ──Gate: is this peer permitted?──> Handler ──> Connection ──> frames, streams
//!      └──dial(address, expected peer, Protocol)─────────────────────────────────────────────────────────────^
//! ```
//! Owns: sockets, handshakes, the identity of peers, limits, frames on streams, paths through NAT.
//! Invariants: every protocol except `join` needs a valid certificate of this cluster, and the
//! [`Gate`] must permit the peer. A dropped stream resets; only `finish` finishes it cleanly. Every
//! queue, frame, stream count and window has a limit.
//! Never: interprets a frame, grants rights to a role, or issues a certificate.

mod accept;
mod carry;
mod connection;
mod credentials;
mod endpoint;
mod error;
mod frames;
mod join;
mod nat;
mod peer;
mod port;
mod protocol;
mod provider;
mod shared_port;
mod silence;
mod stream;
mod timeless;
mod tls;
mod transport;
mod verifier;

pub use accept::{Gate, Handler, Handlers};
pub use carry::{TransferEnd, carry};
pub use connection::Connection;
pub use credentials::Credentials;
pub use endpoint::{Endpoint, ExpectedPeer};
pub use error::{Close, Error};
pub use frames::{FrameReceiver, FrameSender};
pub use join::{RootCheck, dial_unknown};
pub use nat::{Members, Reach};
pub use peer::Peer;
pub use protocol::Protocol;
pub use shared_port::ListenAddr;
pub use stream::{Duplex, RecvStream, SendStream};
