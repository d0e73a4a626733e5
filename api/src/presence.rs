//! Whether a node is running, has signed off, or has failed.
//!
//! A daemon that stops leaves its tasks running, and its machine may fail afterwards. So the leader *knocks* at the
//! UDP port of such a node. The net shim echoes a knock; without one, the kernel refuses it.

use serde::{Deserialize, Serialize};

/// Reason why a worker closes its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goodbye {
    /// Its tasks should be replaced at once.
    Leaving,
    /// Its daemon stops, and its tasks run on.
    Restarting,
    /// Its machine powers off, and its tasks stop. Sent from the level of
    /// [`Feature::Shutdown`](crate::feature::Feature::Shutdown) on.
    ShuttingDown,
}

impl Goodbye {
    /// Message of the node's status. Version 0.4.0 has stored nothing else of a goodbye, so the words have to stay.
    pub const fn message(self) -> &'static str {
        match self {
            Self::Leaving => "node is leaving",
            Self::Restarting => "node is restarting",
            Self::ShuttingDown => "node is shutting down",
        }
    }

    /// Reads the goodbye of a status that was written below the level of
    /// [`Feature::Goodbyes`](crate::feature::Feature::Goodbyes).
    pub(crate) fn of_message(message: &str) -> Option<Self> {
        let all = [Self::Leaving, Self::Restarting, Self::ShuttingDown];
        all.into_iter().find(|it| it.message() == message)
    }
}

/// See the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// Also while the leader still waits for a word of the node.
    Running,
    SignedOff(Goodbye),
    Failed,
}

/// First bytes of a knock and of its echo. Neither is a QUIC packet or a tunnel packet.
const KNOCK: u8 = 2;
const ECHO: u8 = 3;

/// A datagram with its kind and a random number.
pub type Knock = [u8; 9];

pub fn knock(nonce: u64) -> Knock {
    let mut datagram = [KNOCK; 9];
    datagram[1..].copy_from_slice(&nonce.to_be_bytes());
    datagram
}

/// Returns the answer to a datagram, if that is a knock. It is no longer than the knock, and gets no answer itself.
pub fn echo(datagram: &[u8]) -> Option<Knock> {
    let mut answer = Knock::try_from(datagram).ok().filter(|it| it[0] == KNOCK)?;
    answer[0] = ECHO;
    Some(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_knock_gets_an_echo() {
        let answer = echo(&knock(7)).unwrap();
        assert_ne!(Some(answer), echo(&knock(8)));
        assert_eq!([echo(&answer), echo(&knock(7)[..8])], [None, None]);
    }
}
