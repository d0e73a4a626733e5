//! Go's `text/template`, for the placeholders of services and for the client's `--format`.
//!
//! Owns: parsing, execution, Go's printing rules and error texts. Values keep the field order of
//! their source, and maps print sorted, as in Go. (Existing template crates iterate over maps in
//! random order and cannot call a field with an argument, as in `{{.Label "x"}}`.) Not supported:
//! `define`, `template`, `block`, `call`, `js`.
//! Invariant: daemons run users' templates, so stack, memory and time are limited.

mod exec;
mod funcs;
mod lex;
pub mod numbers;
mod parse;
mod value;

pub use funcs::WIDEST;
pub use value::{Kind, Object, PLATFORM, StructType, Val};

/// Size limit for the result of a function that can be much larger than its arguments.
pub(crate) const MAX_VALUE: usize = 16 << 20;

/// What a user of templates adds to the language.
pub trait Dialect {
    /// Reports whether it has this function.
    fn has(&self, name: &str) -> bool;
    /// Calls one of its functions.
    fn call(&self, name: &str, args: &[Val]) -> Result<Val, String>;
    /// Path of a map whose keys may contain dots and hyphens, such as `.Labels.`.
    fn free_keys(&self) -> Option<&'static str> {
        None
    }
}

/// Result of reading a key that a map does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingKey {
    /// Prints as `<no value>`.
    NoValue,
    Empty,
    Error,
}

/// What templates may still use.
#[derive(Debug)]
pub struct Budget {
    /// Bytes of the result.
    pub output: usize,
    /// Evaluated actions and operands. Large values count as several.
    pub steps: usize,
}

/// Failure of a template.
#[derive(Debug)]
pub struct Error {
    pub line: usize,
    pub cause: Cause,
    /// Go's text, which may quote the template and values.
    pub text: String,
}

/// Kind of an [`Error`], for callers that must not show its text.
#[derive(Debug)]
pub enum Cause {
    Syntax,
    UnknownFunction(String),
    UnknownField(String),
    /// Error of a function of the [`Dialect`].
    Dialect(String),
    /// An operand has the wrong type or value.
    Operand,
    /// A part of the [`Budget`] is used up.
    Output,
    Steps,
}

/// A parsed template; `name` appears in error texts.
pub struct Template {
    name: &'static str,
    text: String,
    nodes: Vec<parse::Node>,
}

impl Template {
    /// Parses `text`.
    pub fn parse(name: &'static str, text: &str, dialect: &dyn Dialect) -> Result<Self, Error> {
        let nodes = parse::parse(name, text, dialect)?;
        Ok(Self {
            name,
            text: text.to_owned(),
            nodes,
        })
    }

    /// Returns the source.
    pub fn text(&self) -> &str {
        &self.text
    }
}
