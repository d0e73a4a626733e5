//! The sandbox of a Wasm shim: what the daemon asks for, and what the shim has achieved.

use serde::{Deserialize, Serialize};

/// Sockets that a shim can create once it runs guests; this cannot change later, so tasks of one
/// shim have the same value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Network {
    /// None at all: connections are handed to it.
    #[default]
    None,
    /// TCP and UDP over IPv4 and IPv6.
    Inet,
}

impl Network {
    /// The argument's value (`--network`).
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Inet => "inet",
        }
    }
    /// Reads the argument's value.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::None, Self::Inet]
            .into_iter()
            .find(|network| network.as_str() == text)
    }
}

/// Confinement that a shim achieved, as it reports in the answer to `Connect` (field `version`,
/// after its own version).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Confinement {
    pub seccomp: bool,
    pub landlock: bool,
    /// It has a root with nothing but its own files, in the place of Landlock.
    pub mount_namespace: bool,
}

impl Confinement {
    const WORDS: [&str; 3] = ["seccomp", "landlock", "mount-namespace"];

    /// Names of the active parts.
    pub fn parts(self) -> impl Iterator<Item = &'static str> {
        Self::WORDS
            .into_iter()
            .zip([self.seccomp, self.landlock, self.mount_namespace])
            .filter_map(|(word, there)| there.then_some(word))
    }
    /// Finds the names in a text with others.
    pub fn parse(text: &str) -> Self {
        let [seccomp, landlock, mount_namespace] =
            Self::WORDS.map(|word| text.split([' ', ',']).any(|part| part == word));
        Self {
            seccomp,
            landlock,
            mount_namespace,
        }
    }
}
