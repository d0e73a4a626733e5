//! Errors of a build.

use wsw_archive::ignore;

/// Reason why a build failed. Users see these texts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum Error {
    /// The Dockerfile is not valid, in this line.
    #[error("dockerfile parse error on line {line}: {message}")]
    Syntax { line: u32, message: String },
    #[error("The command '{command}' returned a non-zero code: {code}")]
    Command { command: String, code: u32 },
    #[error("{0}")]
    Failed(String),
    #[error("build canceled")]
    Cancelled,
}

impl From<ignore::InvalidPatterns> for Error {
    fn from(error: ignore::InvalidPatterns) -> Self {
        Self::Failed(format!("error reading .dockerignore: {error}"))
    }
}
