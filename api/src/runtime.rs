//! Errors of a node's tasks, images, volumes and networks.
//!
//! Owns: the kinds, and whether a retry can help ([`Error::is_temporary`]). The texts are for
//! users: they appear in a task's status or in an API answer and never contain a secret.

/// Error of the runtime and of the crates that it is built from.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Docker's text, which clients look for.
    #[error("No such image: {0}")]
    NoSuchImage(String),
    /// The registry does not have it or denies access; Docker's text.
    #[error("{0}")]
    NotThere(String),
    /// Docker's text.
    #[error("get {0}: no such volume")]
    NoSuchVolume(String),
    #[error("remove {name}: volume is in use by {} tasks", users.len())]
    VolumeInUse {
        name: String,
        users: Vec<crate::TaskId>,
    },
    /// Volume driver that this node does not have.
    #[error("{0}")]
    NoDriver(String),
    /// Invalid input: a file, a reference, an archive, a label.
    #[error("{0}")]
    Invalid(String),
    /// Known feature that this version does not support.
    #[error("{0}")]
    Unsupported(String),
    /// Conflicts with something that exists.
    #[error("{0}")]
    Conflict(String),
    /// Not allowed in the present state, for which Docker answers 403: a network in use.
    #[error("{0}")]
    Forbidden(String),
    /// Caused by the machine (disk, memory, an unresponsive process); may disappear by itself.
    #[error("{0}")]
    Temporary(String),
    /// Missing part that other nodes have to provide first; the text names it. Temporary for any
    /// number of attempts.
    #[error("{0}")]
    Waiting(String),
    /// The process that ran the task is gone.
    #[error("{0}")]
    ShimDied(String),
    /// The container's first process could not be started; Docker's text and exit code.
    #[error("{why}")]
    NotStarted { code: u32, why: String },
    /// The shim refused; the text is its own.
    #[error("{0}")]
    Refused(String),
}

/// `std::result::Result` with the runtime's error.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// True if the same step may succeed later without any change.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Temporary(_) | Self::Waiting(_))
    }

    /// Wraps an I/O error with the failed operation: `cannot write X: …`.
    pub fn io(doing: impl std::fmt::Display, error: &std::io::Error) -> Self {
        Self::Temporary(format!("cannot {doing}: {error}"))
    }
}

impl From<Error> for crate::Error {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::NoSuchImage(_)
            | Error::NotThere(_)
            | Error::NoSuchVolume(_)
            | Error::NoDriver(_) => Self::not_found(message),
            Error::Invalid(_) => Self::invalid(message),
            Error::Unsupported(_) => Self::unimplemented(message),
            Error::Conflict(_) | Error::VolumeInUse { .. } => Self::conflict(message),
            Error::Forbidden(_) => Self::forbidden(message),
            Error::Temporary(_) | Error::Waiting(_) => Self::unavailable(message),
            Error::ShimDied(_) | Error::NotStarted { .. } | Error::Refused(_) => {
                Self::internal(message)
            }
        }
    }
}
