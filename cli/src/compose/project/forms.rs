//! Forms of values: checks a value against its form, and converts it to the one way of writing it that
//! later steps read.
//!
//! Invariant: texts are accepted for numbers and booleans, since variables produce texts.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::{absolute, variables::Variables};
use crate::{
    args::values,
    compose::{fields, scalar},
    format::units,
};

#[derive(Clone, Copy)]
pub(super) enum Form {
    /// Not looked at, since a swarm refuses or does not need it.
    Any,
    Text,
    Flag,
    Integer,
    Number,
    /// Decimal text.
    Bytes,
    Duration,
    /// Absolute path.
    File,
    /// List of arguments, which is replaced as a whole.
    Command,
    /// Mapping of texts, also written as a list of `NAME=VALUE`.
    Pairs,
    /// Like `Pairs`, but a name without a value is null.
    Environment,
    Keys(&'static [(&'static str, Form)]),
    /// Mapping with names of the user's choice.
    Named(&'static Form),
    /// Items with the same values of these keys replace each other. Without keys, equal items do.
    List(&'static Form, &'static [&'static str]),
    /// The function converts other ways of writing the inner form.
    Short(
        fn(Value, &Origin<'_>) -> Result<Value, String>,
        &'static Form,
    ),
}

/// Surroundings of a file.
pub(super) struct Origin<'a> {
    /// Base of relative paths.
    pub directory: &'a Path,
    pub variables: &'a Variables,
}

impl Origin<'_> {
    pub fn resolve(&self, path: &str) -> String {
        let home = self
            .variables
            .get("HOME")
            .or(self.variables.get("USERPROFILE"));
        let path = match (path.strip_prefix('~'), home) {
            (Some(rest), Some(home)) => absolute(Path::new(home), &format!("./{rest}")),
            _ => absolute(self.directory, path),
        };
        path.to_string_lossy().into_owned()
    }
}

impl Form {
    /// Returns the form of one entry of a mapping.
    pub fn of(self, key: &str) -> Option<Form> {
        match self {
            Form::Keys(_) if key.starts_with("x-") => Some(Form::Any),
            Form::Keys(keys) => keys.iter().find(|it| it.0 == key).map(|it| it.1),
            Form::Named(form) => Some(*form),
            _ => Some(Form::Any),
        }
    }

    /// Converts a value, whose path is `field`.
    pub fn normalize(
        self,
        value: Value,
        field: &str,
        origin: &Origin<'_>,
    ) -> Result<Value, String> {
        let named = |why: String| format!("{field}: {why}");
        match (self, value) {
            (_, Value::Null) => Ok(Value::Null),
            (Form::Any, value) => Ok(value),
            (Form::Short(expand, form), value) => {
                form.normalize(expand(value, origin).map_err(named)?, field, origin)
            }
            (Form::Keys(_) | Form::Named(_), Value::Object(map)) => {
                let entries = map.into_iter().map(|(key, value)| {
                    let field = format!("{field}.{key}");
                    let field = field.trim_start_matches('.');
                    let unknown = || format!("{field} is no key of the Compose specification");
                    let value = self
                        .of(&key)
                        .ok_or_else(unknown)?
                        .normalize(value, field, origin)?;
                    Ok((key, value))
                });
                Ok(entries.collect::<Result<Map<_, _>, String>>()?.into())
            }
            (Form::List(form, _), value) if !value.is_object() => {
                let given = match value {
                    Value::Array(items) => items,
                    one => vec![one],
                };
                let mut all = Vec::new();
                for item in given {
                    match form.normalize(item, field, origin)? {
                        Value::Null => return Err(named("an item is empty".into())),
                        item => all.push(item),
                    }
                }
                Ok(super::merge::unique(self, all))
            }
            (_, value) => self.leaf(&value, origin).map_err(named),
        }
    }

    fn leaf(self, value: &Value, origin: &Origin<'_>) -> Result<Value, String> {
        let is_scalar = |it: &Value| !it.is_array() && !it.is_object();
        let text = is_scalar(value).then(|| scalar::text(value));
        let text = text.as_deref();
        let has_scalars = match value {
            Value::Array(items) => items.iter().all(|it| is_scalar(it) && !it.is_null()),
            Value::Object(map) => map.values().all(is_scalar),
            _ => false,
        };
        let (found, want) = match self {
            Form::Text => (text.map(Value::from), "a text"),
            Form::File => (text.map(|it| origin.resolve(it).into()), "a path"),
            Form::Flag => (text.and_then(flag).map(Value::from), "true or false"),
            Form::Integer => (
                text.and_then(|it| Some(json!(it.parse::<i64>().ok()?))),
                "a whole number",
            ),
            Form::Number => (
                text.map(scalar::resolve).filter(Value::is_number),
                "a number",
            ),
            Form::Bytes => (
                text.and_then(bytes).map(|it| it.to_string().into()),
                "a size such as 512m",
            ),
            Form::Duration => {
                let nanos = text.and_then(|it| values::parse_duration(it).ok());
                (
                    nanos.map(|it| units::duration(it).into()),
                    "a duration such as 1m30s",
                )
            }
            Form::Command if value.is_array() => {
                (has_scalars.then(|| fields::list(value)), "a list of texts")
            }
            Form::Command => (
                text.and_then(words).map(Value::from),
                "a command line whose quotes are closed",
            ),
            Form::Pairs => (
                has_scalars.then(|| fields::mapping(value)),
                "a mapping, or a list of NAME=VALUE",
            ),
            Form::Environment => (
                has_scalars.then(|| fields::mapping_with_nothing(value)),
                "a mapping, or a list of NAME=VALUE",
            ),
            Form::List(..) => (None, "a list"),
            Form::Any | Form::Keys(_) | Form::Named(_) | Form::Short(..) => (None, "a mapping"),
        };
        found.ok_or_else(|| format!("must be {want}"))
    }
}

fn flag(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "true" | "y" | "yes" | "on" => Some(true),
        "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

fn bytes(text: &str) -> Option<i64> {
    text.parse().ok().or(values::parse_bytes(text).ok())
}

/// Splits a command line as Compose does. It runs no shell, and ends the command at an operator such as
/// `&&`; `#` begins no comment.
pub(super) fn words(line: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = line.chars();
    while let Some(next) = chars.next() {
        match (next, quote) {
            ('\\', None | Some('"')) => word.get_or_insert_default().push(chars.next()?),
            (next, Some(open)) if next == open => quote = None,
            ('\'' | '"', None) => {
                word.get_or_insert_default();
                quote = Some(next);
            }
            (' ' | '\t' | '\r' | '\n', None) => words.extend(word.take()),
            (';' | '&' | '|' | '<' | '>', None) => {
                // A digit before `>` is a file descriptor.
                word.take_if(|it| next == '>' && it.starts_with(|it: char| it.is_ascii_digit()));
                break;
            }
            _ => word.get_or_insert_default().push(next),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}
