//! Reads the YAML of device files as JSON values.
//!
//! Owns: the value of plain scalars by YAML's core schema, with octal numbers of its older version
//! (file modes). Limits: depth and size of a document; aliases are refused, since they can expand a
//! small file without a limit.

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Value};

/// Maximum depth: the files need seven levels.
const MAX_DEPTH: usize = 32;

/// List or mapping that is not complete yet.
enum Open {
    List(Vec<Value>),
    Map(Map<String, Value>, Option<String>),
}

/// Parses the first document of a file.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let mut open: Vec<Open> = Vec::new();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| error.to_string())?;
        let line = span.start.line();
        let complete = match event {
            Event::SequenceStart(..) => {
                open.push(Open::List(Vec::new()));
                None
            }
            Event::MappingStart(..) => {
                open.push(Open::Map(Map::new(), None));
                None
            }
            Event::SequenceEnd | Event::MappingEnd => open.pop().map(|closed| match closed {
                Open::List(items) => Value::Array(items),
                Open::Map(entries, _) => Value::Object(entries),
            }),
            Event::Scalar(text, ScalarStyle::Plain, ..) => Some(scalar(&text)),
            Event::Scalar(text, ..) => Some(Value::String(text.into_owned())),
            Event::Alias(_) => return Err(format!("line {line}: aliases are not supported")),
            Event::DocumentEnd | Event::StreamEnd => break,
            Event::Nothing | Event::StreamStart | Event::DocumentStart(_) => None,
        };
        if open.len() > MAX_DEPTH {
            return Err(format!("line {line}: more than {MAX_DEPTH} levels"));
        }
        let Some(value) = complete else { continue };
        match open.last_mut() {
            None => return Ok(value),
            Some(Open::List(items)) => items.push(value),
            Some(Open::Map(entries, key)) => match key.take() {
                Some(name) => {
                    entries.insert(name, value);
                }
                None => *key = Some(name_of(&value)),
            },
        }
    }
    Err("the file is empty".into())
}

fn name_of(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn scalar(text: &str) -> Value {
    let octal = text
        .strip_prefix("0o")
        .or_else(|| text.strip_prefix('0').filter(|rest| !rest.is_empty()));
    let octal = octal.and_then(|digits| u64::from_str_radix(digits, 8).ok());
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => true.into(),
        "false" | "False" | "FALSE" => false.into(),
        _ => octal
            .map(Value::from)
            .or_else(|| text.parse::<i64>().ok().map(Value::from))
            .unwrap_or_else(|| text.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn reads_lists_mappings_and_scalars() {
        let text = "---\nkind: a.com/b\ndevices:\n- name: \"0\"\n  mode: 0666\n  on: true\n  env: [A=1, 'x: y']\n  none:\nlast: -5\n";
        assert_eq!(
            parse(text).unwrap(),
            json!({
                "kind": "a.com/b",
                "devices": [{"name": "0", "mode": 438, "on": true, "env": ["A=1", "x: y"], "none": null}],
                "last": -5,
            })
        );
    }

    #[test]
    fn refuses_aliases_and_deep_documents() {
        assert!(parse("a: &x [1]\nb: *x").unwrap_err().contains("line 2"));
        let deep = "[".repeat(100) + &"]".repeat(100);
        assert!(parse(&deep).unwrap_err().contains("levels"));
        assert!(parse("").is_err() && parse("a: [1").is_err());
    }
}
