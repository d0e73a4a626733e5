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

/// Adds the variables of a file. Its values may use the project's variables, and earlier ones.
pub(super) fn read(path: &Path, project: &Variables, into: &mut Values) -> Result<(), String> {
    parse(&text(path)?, project, into).map_err(|why| format!("{}: {why}", path.display()))
}

/// Adds the variables of a file with `format: raw`, which has no quotes and no replacement.
pub(super) fn read_raw(path: &Path, project: &Variables, into: &mut Values) -> Result<(), String> {
    let text = text(path)?;
    let lines = text.lines().map(str::trim_start);
    for line in lines.filter(|line| !line.starts_with('#')) {
        let inherited = || Some((line, project.values.get(line)?.as_str()));
        let pair = line.split_once('=').or_else(inherited);
        into.extend(pair.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    Ok(())
}

pub(super) fn parse(text: &str, project: &Variables, into: &mut Values) -> Result<(), String> {
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let next = statement(rest, project, into).map_err(|why| {
            let before = text.strip_suffix(rest).unwrap_or_default();
            format!("line {}: {why}", 1 + before.matches('\n').count())
        });
        rest = next?.trim_start();
    }
    Ok(())
}

/// Reads one comment or variable. Returns the text behind it.
fn statement<'a>(text: &'a str, project: &Variables, into: &mut Values) -> Result<&'a str, String> {
    let line = |text: &'a str| text.split_once('\n').unwrap_or((text, ""));
    if text.starts_with('#') {
        return Ok(line(text).1);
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
        return Ok(rest);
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
    Ok(rest)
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
