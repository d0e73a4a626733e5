//! Files of variables in Compose's grammar: `.env`, `env_file` and `label_file`.
//!
//! ```text
//! [export] NAME=plain text # comment     variables are replaced
//! NAME="two\nlines"                      also escapes; may span lines
//! NAME='as $it is'                       may span lines
//! NAME                                   the project's value, if it has one
//! ```
//! Never: quotes a value in an error.

use std::{collections::BTreeMap, path::Path};

use super::variables::Variables;
use crate::text_file;

type Values = BTreeMap<String, String>;

fn text(path: &Path) -> Result<String, String> {
    let text = text_file::read(path).map_err(|why| format!("{}: {why}", path.display()))?;
    let line_end = if text.contains('\n') { "\r\n" } else { "\r" };
    Ok(text.replace(line_end, "\n"))
}

/// Variables of a file in their order, each with its statement as it is written.
type Statements = Vec<(String, String)>;

#[derive(Clone, Copy)]
pub(super) enum Format {
    Compose,
    /// Without quotes and without replacement.
    Raw,
}

/// Adds the variables of a file that the project names. In a source, its secret takes precedence.
pub(super) fn add(
    path: &Path,
    format: Format,
    project: &Variables,
    into: &mut Values,
) -> Result<(), String> {
    let secret = project.env_secret.as_ref();
    let written = match format {
        _ if !path.exists() && secret.is_some_and(|it| it.is_own(path)) => Vec::new(),
        Format::Compose => Vec::from_iter(read(path, project, into)?.into_iter().map(|it| it.0)),
        Format::Raw => read_raw(path, project, into)?,
    };
    into.extend(
        secret
            .into_iter()
            .flat_map(|it| it.values_for(path, &written)),
    );
    Ok(())
}

/// True if [`add`] has something to read.
pub(super) fn exists(path: &Path, project: &Variables) -> bool {
    path.exists()
        || project
            .env_secret
            .as_ref()
            .is_some_and(|it| it.is_own(path))
}

/// Adds the variables of a file as it is. Its values may use the project's variables, and earlier ones.
pub(super) fn read(
    path: &Path,
    project: &Variables,
    into: &mut Values,
) -> Result<Statements, String> {
    parse(&text(path)?, project, into).map_err(|why| format!("{}: {why}", path.display()))
}

/// Returns the names of the variables that it has added.
fn read_raw(path: &Path, project: &Variables, into: &mut Values) -> Result<Vec<String>, String> {
    let (text, mut names) = (text(path)?, Vec::new());
    let lines = text.lines().map(str::trim_start);
    for line in lines.filter(|line| !line.starts_with('#')) {
        let inherited = || Some((line, project.values.get(line)?.as_str()));
        if let Some((name, value)) = line.split_once('=').or_else(inherited) {
            into.insert(name.to_owned(), value.to_owned());
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

pub(super) fn parse(
    text: &str,
    project: &Variables,
    into: &mut Values,
) -> Result<Statements, String> {
    let (mut rest, mut statements) = (text.trim_start(), Statements::new());
    while !rest.is_empty() {
        let (name, next) = statement(rest, project, into).map_err(|why| {
            let before = text.strip_suffix(rest).unwrap_or_default();
            format!("line {}: {why}", 1 + before.matches('\n').count())
        })?;
        let written = rest.strip_suffix(next).unwrap_or_default().trim_end();
        statements.extend(name.map(|name| (name.to_owned(), written.to_owned())));
        rest = next.trim_start();
    }
    Ok(statements)
}

/// Reads one comment or variable. Returns the variable's name, and the text behind it.
fn statement<'a>(
    text: &'a str,
    project: &Variables,
    into: &mut Values,
) -> Result<(Option<&'a str>, &'a str), String> {
    let line = |text: &'a str| text.split_once('\n').unwrap_or((text, ""));
    if text.starts_with('#') {
        return Ok((None, line(text).1));
    }
    let exported = text
        .strip_prefix("export")
        .filter(|it| it.starts_with([' ', '\t']));
    let text = exported.unwrap_or(text);
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    let is_valid = |it: char| it.is_alphanumeric() || "_.-[]".contains(it);
    if name.is_empty() || !name.chars().all(is_valid) {
        return Err("want NAME=VALUE, with letters, digits and _.- in the name".into());
    }
    let Some(rest) = rest.strip_prefix(['=', ':']) else {
        into.extend(
            project
                .values
                .get(name)
                .map(|it| (name.to_owned(), it.clone())),
        );
        return Ok((Some(name), rest));
    };
    let rest = rest.trim_start_matches([' ', '\t']);
    let (template, rest) = match rest.split_at_checked(1) {
        Some(("'", inner)) => quoted(inner, '\'')?,
        Some(("\"", inner)) => quoted(inner, '"')?,
        _ => {
            let (value, rest) = line(rest);
            let value = value.split_once(" #").map_or(value, |it| it.0);
            (value.trim_end().to_owned(), rest)
        }
    };
    let value = project.substitute_with(&template, into);
    into.insert(
        name.to_owned(),
        value.map_err(|why| format!("{name}: {why}"))?,
    );
    Ok((Some(name), rest))
}

/// Reads up to the closing quote. In the result, a literal dollar sign is `$$`.
fn quoted(text: &str, quote: char) -> Result<(String, &str), &'static str> {
    let (mut out, mut chars) = (String::new(), text.chars());
    while let Some(next) = chars.next() {
        let escaped = if next == '\\' { chars.next() } else { None };
        match (escaped, quote) {
            (None, _) if next == quote => return Ok((out, chars.as_str())),
            (None, '\'') if next == '$' => out.push_str("$$"),
            (None, _) => out.push(next),
            (Some('$'), '"') => out.push_str("$$"),
            (Some('$'), _) => out.push_str("\\$$"),
            (Some(other), _) => match "abfnrtv\\".find(other).filter(|_| quote == '"') {
                Some(at) => out.extend("\x07\x08\x0c\n\r\t\x0b\\".chars().nth(at)),
                None if other == quote => out.push(quote),
                None => out.extend(['\\', other]),
            },
        }
    }
    Err("the quote is not closed")
}
