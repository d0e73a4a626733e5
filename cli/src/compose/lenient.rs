//! YAML that Docker's library reads although the standard forbids it: a bracket or a line of a quoted text
//! that is not indented, a tab after a colon, and a comment without a space before it.
//!
//! Invariant: a repair adds only blanks that belong to no value, and no line.

use saphyr_parser::{Parser, ScanError};

/// Bytes that are parsed in all: each repair parses the file again.
const MOST_BYTES: usize = 256 << 20;

/// Returns the text with as many repairs as the parser needs. Other errors remain.
pub(super) fn repaired(text: &str) -> String {
    let mut text = text.to_owned();
    for _ in 0..MOST_BYTES / text.len().max(64 << 10) {
        let error = Parser::new_from_str(&text).find_map(Result::err);
        if error.and_then(|error| repair(&mut text, &error)).is_none() {
            break;
        }
    }
    text
}

fn repair(text: &mut String, error: &ScanError) -> Option<()> {
    let lines = text.split_inclusive('\n');
    let start: usize = lines
        .take(error.marker().line().checked_sub(1)?)
        .map(str::len)
        .sum();
    let at = start
        + text
            .get(start..)?
            .char_indices()
            .nth(error.marker().col())?
            .0;
    let (before, rest) = text.split_at(at);
    let margin = |line: &str| line.len() - line.trim_start_matches([' ', '-']).len();
    // Enough for whatever is open; lines that were repaired begin with a tab after their blanks.
    let widest = before
        .lines()
        .filter(|it| !it.contains(" \t"))
        .map(margin)
        .max()?;
    let indent = " ".repeat(widest + 2) + "\t";
    match error.info() {
        "invalid indentation"
        | "invalid indentation in flow construct"
        | "tabs disallowed within this context (block indentation)"
            if is_in_brackets(before) && !text.get(start..)?.starts_with(&indent) =>
        {
            text.insert_str(start, &indent);
        }
        "invalid indentation in quoted scalar" => {
            let (quoted, rest) = rest.split_at(quoted_length(rest)?);
            let indented = quoted.replace('\n', &format!("\n{indent}"));
            (!quoted.contains(&indent) && indented != quoted).then_some(())?;
            *text = [before, &indented, rest].concat();
        }
        "':' must be followed by a valid YAML whitespace" => text.insert(at, ' '),
        "comments must be separated from other tokens by whitespace" => {
            let hash = at + rest.find('#')?;
            (!text.get(..hash)?.ends_with(' ')).then(|| text.insert(hash, ' '))?;
        }
        _ => return None,
    }
    Some(())
}

/// True if the text ends within `[…]` or `{…}`: the parser then misses their end.
fn is_in_brackets(text: &str) -> bool {
    let lines = text.rsplit_once('\n').map_or(text, |(lines, _)| lines);
    Parser::new_from_str(lines).any(|event| event.is_err())
}

/// Returns the length of the quoted scalar at the start of a text.
fn quoted_length(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().peekable();
    let (_, quote) = bytes.next()?;
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'\\' if quote == b'"' => drop(bytes.next()),
            b'\'' if quote == byte && bytes.next_if(|next| next.1 == quote).is_some() => {}
            _ if byte == quote => return Some(at + 1),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::proptest;
    use serde_json::{Value, json};

    use super::{super::yaml::parse, repaired};

    #[test]
    fn reads_what_docker_reads() {
        for (text, value) in [
            ("[\n    a,\n  \"b\"\n  ]", json!(["a", "b"])),
            ("[\na,\n\t'é'\n]", json!(["a", "é"])),
            ("{\r\n  x: [1,\r\n2]\r\n}", json!({"x": [1, 2]})),
            ("\"a \\\"\n  b\\\nc\n\nd\"", json!("a \" bc\nd")),
            ("'it''s\n  b'", json!("it's b")),
            ("\"root\"# note", json!("root")),
        ] {
            let read = parse(&format!("top:\n  key: {text}\n  next:\troot\n")).map(Value::from);
            assert_eq!(
                read,
                Ok(json!({"top": {"key": value, "next": "root"}})),
                "{text}"
            );
        }
    }

    #[test]
    fn other_mistakes_keep_their_line() {
        for (text, line) in [("a:\n  b: 1\n c: 2\n", 3), ("a:\n  b: \"x\n", 2)] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with(&format!("yaml: line {line}:")), "{error}");
        }
    }

    proptest! {
        #[test]
        fn only_blanks_are_added(text in "([a-bé:,#'\"\\[\\]{}\\\\-]| |\t|\n|\r\n|: ){0,40}") {
            let bare = |text: &str| text.replace([' ', '\t'], "");
            assert_eq!(bare(&repaired(&text)), bare(&text));
        }
    }
}
