//! The language of Dockerfiles.
//!
//! ```text
//! lines        text → directives, logical lines        heredoc      `<<EOF`
//! words        quotes, escapes, variables              flags        `--name=value`
//! parse        lines → instructions                    mounts       `RUN --mount`
//! patterns     `${name%.*}`
//! ```
//!
//! Invariants: no input causes a panic; a printed Dockerfile gives the same instructions again.
//! Never: reads a file or replaces a variable by itself: a build does, stage by stage.

mod flags;
mod heredoc;
mod instruction;
mod lines;
mod mounts;
mod parse;
mod patterns;
#[cfg(test)]
mod tests;
pub mod words;

pub use heredoc::Heredoc;
pub use instruction::{
    Command, Copy, From, HealthCheck, Instruction, Kind, Mount, MountFlag, MountKind, Run, Sharing,
    Source,
};
pub use lines::{Directives, MAX_DOCKERFILE, MAX_LINES};

use crate::Error;
use lines::Lines;
use std::fmt;

/// A parsed Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dockerfile {
    lines: Lines,
    pub instructions: Vec<Instruction>,
}

impl Dockerfile {
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let lines = Lines::read(bytes)?;
        let instructions = parse::instructions(&lines)?;
        Ok(Self {
            lines,
            instructions,
        })
    }

    pub fn directives(&self) -> &Directives {
        &self.lines.directives
    }

    /// Remarks for the user that do not keep the file from being built.
    pub fn warnings(&self) -> &[String] {
        &self.lines.warnings
    }
}

impl fmt::Display for Dockerfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.fmt(f)
    }
}
