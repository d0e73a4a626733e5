//! Commands that a user runs in a running task (`docker exec`), and the keys that detach from a
//! terminal.
//!
//! Owns: the shapes between the API, the worker and the runtime, and Docker's detach keys. Never
//! stored in the cluster's state; pure.

use serde::{Deserialize, Serialize};

/// Reason why a Wasm task runs no commands.
pub const NO_SHELL: &str =
    "a Wasm task has no shell and no second process that a command could be started in";

/// Reason why a Wasm task has no terminal size.
pub const NO_TERMINAL: &str = "a Wasm task has no terminal";
/// Reason why a Wasm task cannot be paused.
pub const NO_PAUSE: &str =
    "a Wasm task has no processes of its own that could be frozen; scale its service instead";
/// Reason why a Wasm task is not restarted in place.
pub const NO_RESTART: &str = "a Wasm task is never started again in its place; docker stop ends it and its service starts another, docker service update --force replaces all";

/// Command and the user it runs as.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub args: Vec<String>,
    /// Added to the container's own.
    pub env: Vec<String>,
    /// Empty: the container's.
    pub user: String,
    /// Empty: the container's.
    pub dir: String,
    pub tty: bool,
    pub privileged: bool,
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Keys that detach from the terminal; empty for Docker's default.
    pub detach_keys: Vec<u8>,
    /// Initial size of its terminal; the start request may override it.
    #[serde(default)]
    pub size: Option<Size>,
}

/// Rows and columns of a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    pub height: u16,
    pub width: u16,
}

/// State of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub task: crate::TaskId,
    pub command: Command,
    pub running: bool,
    /// On the node; 0 before it was started.
    pub pid: u32,
    /// Exit code, once it has exited.
    pub code: Option<u32>,
}

/// Returns the id of a command: 64 hexadecimal digits, like Docker's. The second half names the task,
/// so that every manager can find the command.
pub fn id(random: u128, task: crate::TaskId) -> String {
    format!(
        "{random:032x}{:032x}",
        u128::from_be_bytes(*task.as_bytes())
    )
}

/// Returns the task that the id of a command names.
pub fn task_of(id: &str) -> Option<crate::TaskId> {
    let digits = id.get(32..).filter(|digits| digits.len() == 32)?;
    let number = u128::from_str_radix(digits, 16).ok()?;
    Some(crate::TaskId::from_bytes(number.to_be_bytes()))
}

/// Docker's: ctrl-p, ctrl-q.
pub const DETACH: [u8; 2] = [16, 17];
/// Longest sequence of detach keys that is accepted.
const MAX_KEYS: usize = 64;

/// Reads `ctrl-a,x`: letters, `ctrl-` with a letter or one of `@ [ \ ] ^ _`, `DEL`.
pub fn detach_keys(text: &str) -> Result<Vec<u8>, String> {
    let key = |name: &str| match (
        name.as_bytes(),
        name.strip_prefix("ctrl-").map(str::as_bytes),
    ) {
        ([only], _) => Ok(*only),
        (_, Some([letter @ b'a'..=b'z'])) => Ok(letter - b'a' + 1),
        (_, Some([b'@'])) => Ok(0),
        (_, Some([sign @ b'['..=b'_'])) => Ok(sign - b'[' + 27),
        (b"DEL", _) => Ok(127),
        _ => Err(format!("Unknown character: '{name}'")),
    };
    let keys = text.split(',').map(key).collect::<Result<Vec<_>, _>>()?;
    if keys.len() > MAX_KEYS {
        Err(format!("more than {MAX_KEYS} keys"))
    } else {
        Ok(keys)
    }
}

/// Detects the detach keys in what a user types.
#[derive(Debug)]
pub struct Escape {
    keys: Vec<u8>,
    /// Number of keys of the sequence that were typed so far.
    typed: usize,
}

impl Escape {
    /// Creates a detector for these keys; empty for Docker's default.
    pub fn new(keys: &[u8]) -> Self {
        Self {
            keys: if keys.is_empty() {
                DETACH.to_vec()
            } else {
                keys.to_vec()
            },
            typed: 0,
        }
    }

    /// Returns the input to forward, and whether the user detached after it. Keys that may begin
    /// the sequence are held back until the next byte decides.
    pub fn pass(&mut self, input: &[u8]) -> (Vec<u8>, bool) {
        let mut out = Vec::with_capacity(input.len());
        for byte in input {
            if self.keys.get(self.typed) == Some(byte) {
                self.typed += 1;
                if self.typed == self.keys.len() {
                    return (out, true);
                }
                continue;
            }
            out.extend_from_slice(self.keys.get(..self.typed).unwrap_or_default());
            // The byte may begin the sequence again.
            self.typed = usize::from(self.keys.first() == Some(byte));
            if self.typed == 0 {
                out.push(*byte);
            } else if self.keys.len() == 1 {
                return (out, true);
            }
        }
        (out, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_detach_keys_like_docker() {
        assert_eq!(detach_keys("ctrl-p,ctrl-q").unwrap(), DETACH);
        assert_eq!(
            detach_keys("ctrl-@,ctrl-[,ctrl-_,a,DEL").unwrap(),
            [0, 27, 31, b'a', 127]
        );
        for bad in ["", "ctrl-", "ctrl-1", "ab", "a,,b", "é"] {
            assert!(
                detach_keys(bad)
                    .unwrap_err()
                    .starts_with("Unknown character"),
                "{bad}"
            );
        }
        assert!(detach_keys(&["a"; 65].join(",")).is_err());
    }

    #[test]
    fn finds_detach_keys_across_reads() {
        let mut escape = Escape::new(&[]);
        assert_eq!(escape.pass(b"ls\n\x10"), (b"ls\n".to_vec(), false));
        assert_eq!(escape.pass(b"\x10x"), (b"\x10\x10x".to_vec(), false));
        assert_eq!(escape.pass(b"\x10\x11rest"), (Vec::new(), true));
        let mut one = Escape::new(b"~");
        assert_eq!(one.pass(b"a~b"), (b"a".to_vec(), true));
    }
}
