//! Errors of node-to-node connections, and the codes with which connections are closed.
//!
//! Invariant: a text from a peer is limited in length and marked as the peer's.

use quinn::{ConnectionError, TransportErrorCode, VarInt};
use std::net::SocketAddr;

/// Longest reason of a peer that is kept.
const MAX_REASON: usize = 512;
/// Reason of a peer that has reached its limit of simultaneous handshakes.
const CROWDED: &str = "many nodes connect to it at this moment; try again";

/// Reason for closing a connection, sent as its error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Close {
    /// The connection has served its purpose.
    Done,
    /// The peer has no permission; the text gives the reason.
    Refused,
    /// A limit is reached; the peer may retry.
    Busy,
    /// The peer violated the protocol.
    Fault,
    /// This node is stopping.
    Stopping,
}

impl Close {
    const ALL: [Self; 5] = [
        Self::Done,
        Self::Refused,
        Self::Busy,
        Self::Fault,
        Self::Stopping,
    ];

    pub(crate) const fn code(self) -> VarInt {
        VarInt::from_u32(self as u32)
    }

    fn of(code: VarInt) -> Option<Self> {
        Self::ALL.into_iter().find(|close| close.code() == code)
    }
}

/// Error of a connection or endpoint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("cannot listen on {0}: {1}")]
    Bind(SocketAddr, String),
    #[error("credentials: {0}")]
    Credentials(String),
    /// There is no answer from this address.
    #[error("{0}: {1}")]
    Unreachable(SocketAddr, String),
    /// The peer's certificate is not the expected one, or the peer rejected ours.
    #[error("{0}: {1}")]
    Untrusted(SocketAddr, String),
    /// The peer refused, with this reason.
    #[error("{0}")]
    Refused(String),
    #[error("the other side is busy: {0}")]
    Busy(String),
    #[error("the connection is lost: {0}")]
    Lost(String),
    /// The received data violates the protocol.
    #[error("{0}")]
    Frame(String),
}

impl Error {
    /// Returns the error for a peer that takes no further handshake now. It has shown no certificate.
    pub fn crowded() -> Self {
        Self::Busy(CROWDED.into())
    }

    /// Converts the cause of a connection's end.
    pub(crate) fn of(error: &ConnectionError) -> Self {
        let ConnectionError::ApplicationClosed(close) = error else {
            return Self::Lost(error.to_string());
        };
        let reason: String = String::from_utf8_lossy(&close.reason)
            .chars()
            .filter(|c| !c.is_control())
            .take(MAX_REASON)
            .collect();
        match Close::of(close.error_code) {
            Some(Close::Refused) => Self::Refused(reason),
            Some(Close::Busy) => Self::Busy(reason),
            Some(Close::Done) => Self::Lost("it was closed".into()),
            Some(Close::Fault) => Self::Lost(format!("the other side found a fault: {reason}")),
            Some(Close::Stopping) => Self::Lost("the other side stops".into()),
            None => Self::Lost(format!("closed with code {}", close.error_code)),
        }
    }

    /// Converts the cause of a failed connection attempt.
    pub(crate) fn of_dial(addr: SocketAddr, error: &ConnectionError) -> Self {
        match error {
            // Removes the number of seconds that follows, so that the same error always has the
            // same text.
            ConnectionError::TransportError(fault) => Self::Untrusted(
                addr,
                fault
                    .reason
                    .split(": verification time ")
                    .next()
                    .unwrap_or_default()
                    .to_owned(),
            ),
            ConnectionError::ConnectionClosed(close)
                if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
            {
                Self::crowded()
            }
            ConnectionError::ConnectionClosed(close) => Self::Untrusted(
                addr,
                String::from_utf8_lossy(&close.reason)
                    .chars()
                    .take(MAX_REASON)
                    .collect(),
            ),
            ConnectionError::TimedOut => Self::Unreachable(addr, "nobody answers".into()),
            ConnectionError::ApplicationClosed(_) => Self::of(error),
            other => Self::Unreachable(addr, other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quinn::ConnectionClose;

    fn dialled(error_code: TransportErrorCode) -> Error {
        let closed = ConnectionClose {
            error_code,
            frame_type: None,
            reason: bytes::Bytes::from_static(b"reason"),
        };
        let error = ConnectionError::ConnectionClosed(closed);
        Error::of_dial(SocketAddr::from(([10, 0, 0, 1], 2377)), &error)
    }

    #[test]
    fn refused_handshake_means_busy() {
        let refused = dialled(TransportErrorCode::CONNECTION_REFUSED);
        assert!(matches!(refused, Error::Busy(_)), "{refused:?}");
        let other = dialled(TransportErrorCode::PROTOCOL_VIOLATION);
        assert!(matches!(other, Error::Untrusted(..)), "{other:?}");
    }
}
