//! What the compiler reports about a module, and a shim about the exit of a task.

use serde::{Deserialize, Serialize};

/// Kind of a Wasm file, by its exports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A component that exports `wasi:http/incoming-handler` (WASI 0.2) or `wasi:http/handler` (0.3).
    Http,
    /// A component that exports `wasi:cli/run`.
    Command,
    /// A wasip1 core module with `_start`.
    Module,
}

impl Kind {
    /// The annotation's value.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Command => "command",
            Self::Module => "module",
        }
    }
    /// Reads the annotation's value.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Http, Self::Command, Self::Module]
            .into_iter()
            .find(|kind| kind.as_str() == text)
    }
}

/// What a Wasm file is, and what it will miss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    pub kind: Kind,
    /// Imports of a component whose functions trap, because the shim does not have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unserved: Vec<String>,
}

impl From<Kind> for Description {
    fn from(kind: Kind) -> Self {
        let unserved = Vec::new();
        Self { kind, unserved }
    }
}

/// Last line that `wsw wasm-compile` writes to stderr, as JSON. The module is its stdin, the
/// artefact its stdout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CompileReport {
    /// The module compiles and links with the supported interfaces.
    Ok(Description),
    /// It does not; the message names the reason (the import, the missing export, …) for the user.
    Err { message: String },
}

/// Exit of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitReport {
    /// Exit code as the status shows it: the guest's own, 128 + signal when stopped, 134 for a
    /// trap, 137 for killed or out of memory.
    pub code: u32,
    /// Limit that was hit, or the trap; none for an ordinary exit.
    pub reason: Option<String>,
    /// False when no guest code ran (the shim or the load failed).
    pub ran: bool,
}
