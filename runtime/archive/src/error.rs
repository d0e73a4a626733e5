//! Errors of reading an archive and of copying files, with texts for the user.

use std::io;

/// An archive that cannot be read: damaged, cut off, or over a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// `std::result::Result` with this crate's error.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The archive ends inside an entry.
    pub fn truncated() -> Self {
        Self::new("archive: it ends in the middle of an entry; was it cut off?")
    }
}

/// A failed read: not a tar, a truncated one, or a broken stream.
impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::truncated(),
            _ => Self(format!("archive: cannot be read: {error}")),
        }
    }
}

impl From<Error> for wsw_api::runtime::Error {
    fn from(error: Error) -> Self {
        Self::Invalid(error.0)
    }
}

/// Reason why files could not be copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("no such file or directory")]
    NotFound,
    /// An invalid request: the destination is not a directory, the archive is damaged, or a file would
    /// replace a directory.
    #[error("{0}")]
    Invalid(String),
    /// The destination is mounted read-only.
    #[error("{0}")]
    ReadOnly(&'static str),
    /// The other side closed the connection.
    #[error("{0}")]
    Disconnected(String),
    /// Any other failure in Go's form: operation, path and reason.
    #[error("{0}")]
    Failed(String),
}

impl CopyError {
    /// Formats a failed operation as Go does: `open /etc/x: permission denied`.
    #[cfg(target_os = "linux")]
    pub(crate) fn from_io(operation: &str, path: &str, error: impl Into<io::Error>) -> Self {
        let error = error.into();
        if error.kind() == io::ErrorKind::NotFound {
            Self::NotFound
        } else {
            Self::Failed(format!("{operation} {path}: {}", go_error_text(&error)))
        }
    }
}

impl From<Error> for CopyError {
    fn from(error: Error) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// Text of a system error as Go prints it: lower case, without the error number.
pub fn go_error_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| {
        first.to_lowercase().chain(letters).collect()
    })
}
