//! Environment variables of services and commands: environment files, single variables, and
//! updates.
//!
//! All functions run in linear time: generated files may contain tens of thousands of variables.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    args::Matches,
    errors::Error,
    text_file::{self, Unreadable},
};

/// Collects the variables of `--env-file`, then of `--env`.
pub fn given(matches: &Matches) -> Result<Vec<String>, Error> {
    let mut given = Vec::new();
    for path in matches.list("env-file") {
        given.extend(file(path)?);
    }
    given.extend(
        matches
            .list("env")
            .iter()
            .map(|text| with_caller_value(text)),
    );
    Ok(last_of_each(given))
}

/// Keeps the last value of each name. Repeating the same value keeps both, as docker does.
fn last_of_each(given: Vec<String>) -> Vec<String> {
    let mut indexes: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    let mut kept: Vec<Option<String>> = Vec::with_capacity(given.len());
    for entry in given {
        let known = indexes.entry(name(&entry).to_owned()).or_default();
        if known
            .first()
            .is_some_and(|at| kept[*at].as_deref() != Some(&entry))
        {
            known.drain(..).for_each(|at| kept[at] = None);
        }
        if entry.contains('=') {
            known.push(kept.len());
        }
        kept.push(Some(entry));
    }
    kept.into_iter().flatten().collect()
}

fn name(entry: &str) -> &str {
    entry.split('=').next().unwrap_or_default()
}

/// Applies `--env-rm` and `--env-add`; a new value takes the position of the old one.
pub fn changed(current: Vec<String>, removed: &[String], added: &[String]) -> Vec<String> {
    let removed: BTreeSet<&str> = removed.iter().map(String::as_str).collect();
    let mut list: Vec<String> = Vec::with_capacity(current.len() + added.len());
    let mut indexes: BTreeMap<String, usize> = BTreeMap::new();
    let kept = current
        .into_iter()
        .filter(|entry| !removed.contains(name(entry)));
    for entry in kept.chain(added.iter().map(|entry| with_caller_value(entry))) {
        match indexes.get(name(&entry)) {
            Some(at) => list[*at] = entry,
            None => {
                indexes.insert(name(&entry).to_owned(), list.len());
                list.push(entry);
            }
        }
    }
    list
}

/// Completes `NAME` with the caller's value, if there is one.
pub fn with_caller_value(text: &str) -> String {
    if text.contains('=') {
        return text.to_owned();
    }
    std::env::var(text).map_or_else(|_| text.to_owned(), |value| format!("{text}={value}"))
}

/// Reads an environment file with one variable per line.
pub fn file(path: &str) -> Result<Vec<String>, Error> {
    let invalid = |why: String| Error::Plain(format!("invalid env file ({path}): {why}"));
    let content = text_file::read(path).map_err(|why| match why {
        Unreadable::Io(_) => Error::Plain(format!("open {path}: {why}")),
        why => invalid(why.to_string()),
    })?;
    // Classic Mac line ends. docker's client reads such a file as a single variable or comment.
    let ends = if content.contains('\n') { '\n' } else { '\r' };
    let mut variables = Vec::new();
    // Trailing white space belongs to the value; white space before the name is ignored.
    for line in content
        .split(ends)
        .map(|line| line.strip_suffix('\r').unwrap_or(line).trim_start())
    {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = line
            .split_once('=')
            .map_or((line, None), |(name, value)| (name, Some(value)));
        if name.contains([' ', '\t']) {
            return Err(invalid(format!("variable '{name}' contains whitespaces")));
        }
        if name.is_empty() {
            return Err(invalid(format!("no variable name on line '{line}'")));
        }
        match value {
            Some(_) => variables.push(line.to_owned()),
            None => variables.extend(
                std::env::var(name)
                    .ok()
                    .map(|value| format!("{name}={value}")),
            ),
        }
    }
    Ok(variables)
}

#[cfg(test)]
mod unit {
    use super::*;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|text| (*text).to_owned()).collect()
    }

    fn read(content: &[u8]) -> Result<Vec<String>, String> {
        let path = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(path.path(), content).unwrap();
        file(&path.path().to_string_lossy()).map_err(|error| {
            error
                .to_string()
                .replace(&*path.path().to_string_lossy(), "FILE")
        })
    }

    #[test]
    fn last_value_of_a_name_wins() {
        // Recorded from docker's client.
        assert_eq!(
            last_of_each(texts(&["A=1", "B=2 ", "B=2 ", "A=3", "A=1", "C"])),
            texts(&["B=2 ", "B=2 ", "A=1", "C"])
        );
        assert_eq!(
            last_of_each(texts(&["A=1", "A", "A=2", "A"])),
            texts(&["A", "A"])
        );
    }

    #[test]
    fn updates_keep_the_order() {
        let current = texts(&["A=1", "B=2", "C=3"]);
        assert_eq!(
            changed(
                current.clone(),
                &texts(&["B"]),
                &texts(&["D=4", "A=5", "D=6"])
            ),
            texts(&["A=5", "C=3", "D=6"])
        );
        assert_eq!(
            changed(current, &texts(&["C"]), &texts(&["C=7"])),
            texts(&["A=1", "B=2", "C=7"])
        );
    }

    #[test]
    fn reads_files_of_all_editors() {
        let plain = "# x\n A=1\n\nB=\"two\" \nC=x=y\n";
        let expected = texts(&["A=1", "B=\"two\" ", "C=x=y"]);
        let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let mac = plain.replace('\n', "\r");
        for content in [
            plain.as_bytes(),
            windows.as_bytes(),
            windows.trim_end_matches('\n').as_bytes(),
            mac.as_bytes(),
            &utf16,
        ] {
            assert_eq!(read(content), Ok(expected.clone()), "{content:x?}");
        }
    }

    #[test]
    fn names_the_invalid_line() {
        for (content, why) in [
            (
                b"A=1\nB=\xe9t\xe9\n".as_slice(),
                "invalid env file (FILE): invalid utf8 bytes at line 2: save the file as UTF-8",
            ),
            (
                b"A=1\nB C=2\n",
                "invalid env file (FILE): variable 'B C' contains whitespaces",
            ),
            (
                b"=1\n",
                "invalid env file (FILE): no variable name on line '=1'",
            ),
        ] {
            assert_eq!(read(content).unwrap_err(), why);
        }
    }
}
