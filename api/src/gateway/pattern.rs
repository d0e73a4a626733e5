//! Regular expressions of routes, which travel as text.

use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use std::sync::OnceLock;

/// Size of a compiled expression. Those of routers take a few kilobytes.
const MAX_COMPILED: usize = 1 << 20;

/// A regular expression, compiled at its first use.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Pattern {
    text: String,
    #[serde(skip)]
    compiled: OnceLock<Result<Regex, String>>,
}

impl Pattern {
    /// Returns the expression, or what is wrong with it.
    pub fn new(text: &str) -> Result<Self, String> {
        let pattern = Self {
            text: text.to_owned(),
            compiled: OnceLock::new(),
        };
        pattern.compile().as_ref().map_err(Clone::clone)?;
        Ok(pattern)
    }

    fn compile(&self) -> &Result<Regex, String> {
        self.compiled.get_or_init(|| {
            let built = RegexBuilder::new(&self.text)
                .size_limit(MAX_COMPILED)
                .build();
            built.map_err(|error| {
                let error = error.to_string();
                let why = error.lines().last().unwrap_or_default();
                format!("{:?} is no regular expression ({why})", self.text)
            })
        })
    }

    pub fn is_match(&self, text: &str) -> bool {
        self.compile().as_ref().is_ok_and(|it| it.is_match(text))
    }

    /// Replaces all matches; none without one. `$1` and `${name}` stand for groups.
    pub fn replace(&self, text: &str, replacement: &str) -> Option<String> {
        let regex = self.compile().as_ref().ok()?;
        (regex.is_match(text)).then(|| regex.replace_all(text, replacement).into_owned())
    }
}

impl std::fmt::Debug for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.text.fmt(f)
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Pattern {}
