//! Variables of a project, and their replacement in texts: `$NAME`, `${NAME}`, `$$`, and `${NAME:-…}`
//! with the operators `-`, `+` and `?`, which may be nested.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    rc::Rc,
};

use serde_json::Value;

use super::{EnvSecret, dotenv};

/// Depth of expressions within expressions.
const DEEPEST: usize = 32;
/// Length of a text after replacement: variables can double each other.
const LONGEST: usize = 16 << 20;
const INVALID: &str = "invalid interpolation format; write $$ for a dollar sign";

#[derive(Clone, Default)]
pub(super) struct Variables {
    pub values: BTreeMap<String, String>,
    pub env_secret: Option<EnvSecret>,
    /// Variables that were used without a value or a default.
    unset: Rc<RefCell<BTreeSet<String>>>,
}

impl Variables {
    pub fn new(values: BTreeMap<String, String>) -> Self {
        Self {
            values,
            ..Self::default()
        }
    }

    /// Returns a variable unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values
            .get(name)
            .map(String::as_str)
            .filter(|it| !it.is_empty())
    }

    /// Adds the variables of these files, or of the directory's `.env`. Existing ones stay.
    pub fn read(&mut self, files: &[PathBuf], directory: &Path) -> Result<(), String> {
        let default = Some(directory.join(".env")).filter(|it| files.is_empty() && it.is_file());
        let mut added = BTreeMap::new();
        for file in files.iter().chain(&default) {
            dotenv::add(file, dotenv::Format::Compose, self, &mut added)?;
        }
        added.append(&mut self.values);
        self.values = added;
        Ok(())
    }

    pub fn warnings(&self) -> Vec<String> {
        let unset = self.unset.borrow();
        let warning = |name| format!("the variable {name} is not set; it is taken as empty");
        unset.iter().map(warning).collect()
    }

    /// Replaces the variables in all texts of a value, whose path is `field`.
    pub fn interpolate(&self, value: &mut Value, field: &str) -> Result<(), String> {
        match value {
            Value::String(text) => {
                *text = self
                    .substitute(text)
                    .map_err(|why| format!("{field}: {why}"))?
            }
            Value::Array(items) => items
                .iter_mut()
                .try_for_each(|it| self.interpolate(it, field))?,
            Value::Object(map) => {
                for (key, value) in map {
                    self.interpolate(value, format!("{field}.{key}").trim_start_matches('.'))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub fn substitute(&self, text: &str) -> Result<String, String> {
        self.substitute_with(text, &BTreeMap::new())
    }

    /// `others` has values for the names that are no variables of the project.
    pub fn substitute_with(
        &self,
        text: &str,
        others: &BTreeMap<String, String>,
    ) -> Result<String, String> {
        self.expand(text, others, 0)
    }

    fn expand(
        &self,
        text: &str,
        others: &BTreeMap<String, String>,
        depth: usize,
    ) -> Result<String, String> {
        let (mut out, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('$') {
            out.push_str(before);
            let (expression, tail) = match after.strip_prefix('{') {
                Some(inner) => braced(inner).filter(|_| depth < DEEPEST).ok_or(INVALID)?,
                None => split_name(after),
            };
            rest = tail;
            if expression.is_empty() {
                out.push('$');
                rest = tail.strip_prefix('$').unwrap_or(tail);
                continue;
            }
            let (name, operator) = split_name(expression);
            let value = self.values.get(name).or(others.get(name));
            let (operator, set) = match operator.strip_prefix(':') {
                Some("") => return Err(INVALID.into()),
                Some(operator) => (operator, value.filter(|it| !it.is_empty())),
                None => (operator, value),
            };
            let argument = || self.expand(operator.get(1..).unwrap_or_default(), others, depth + 1);
            match (operator.chars().next(), set) {
                (None | Some('-' | '?'), Some(value)) => out.push_str(value),
                (None, None) => drop(self.unset.borrow_mut().insert(name.to_owned())),
                (Some('-'), None) | (Some('+'), Some(_)) => out.push_str(&argument()?),
                (Some('+'), None) => {}
                (Some('?'), None) => {
                    let why = format!(
                        "required variable {name} is missing a value: {}",
                        argument()?
                    );
                    return Err(why.trim_end_matches([':', ' ']).to_owned());
                }
                _ => return Err(INVALID.into()),
            }
            if out.len() > LONGEST {
                return Err(format!(
                    "longer than {} MiB with its variables",
                    LONGEST >> 20
                ));
            }
        }
        Ok(out + rest)
    }
}

/// Splits off the name at the start of a text, which may be empty.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|it: char| it.is_ascii_digit()) {
        return ("", text);
    }
    let end = text.find(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// Splits the text behind `${` at the matching brace; at the last one if an inner one stays open.
fn braced(text: &str) -> Option<(&str, &str)> {
    let line = text.lines().next()?;
    let mut open = 1;
    let matching = line.find(|it| {
        open += i32::from(it == '{') - i32::from(it == '}');
        open == 0
    });
    let (expression, tail) = text.split_at(matching.or(line.rfind('}'))?);
    (!split_name(expression).0.is_empty()).then_some((expression, tail.strip_prefix('}')?))
}
