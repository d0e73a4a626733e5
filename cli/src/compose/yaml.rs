//! Parses YAML to a JSON value as docker's YAML library does: `yes` is a text, `0644` is octal,
//! `<<` merges, duplicate keys are errors.
//!
//! The parser emits events; this file builds the value from them with an explicit stack, so that
//! nesting costs no recursion here. Limits: the depth of a file, and the number of values that its
//! aliases expand to. In a stack file only the first document counts, as with docker.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, Tag};
use serde_json::{Map, Value};

use super::scalar;

/// Maximum depth: interpolation, validation and merging are recursive.
const DEEPEST: usize = 100;
/// Maximum number of values after expanding aliases, which can grow exponentially.
const MOST_VALUES: usize = 1_000_000;

/// Keys of the mappings that stand for a value with the tag `!reset` or `!override`.
pub const RESET: &str = "\0reset";
pub const OVERRIDE: &str = "\0override";

/// List or mapping that is not complete yet.
enum OpenNode {
    List {
        anchor: usize,
        items: Vec<Value>,
    },
    Map {
        anchor: usize,
        entries: Map<String, Value>,
        lines: BTreeMap<String, usize>,
        key: Option<Key>,
        merged: Vec<Value>,
    },
}

enum Key {
    Name(String),
    /// `<<`: adds the value's entries that the mapping does not have.
    Merge,
}

#[derive(Default)]
struct Builder {
    open: Vec<OpenNode>,
    anchors: BTreeMap<usize, Value>,
    values: usize,
    done: Option<Value>,
    /// For a file of a Compose project, which has tags, and keys that are numbers.
    is_project: bool,
    /// Tags of the open lists and mappings.
    tags: Vec<Option<&'static str>>,
}

/// Parses the top-level mapping of a stack file.
pub fn parse(text: &str) -> Result<Map<String, Value>, String> {
    Ok(documents(text, false)?.pop().unwrap_or_default())
}

/// Parses all documents in a file of a Compose project.
pub fn parse_project(text: &str) -> Result<Vec<Map<String, Value>>, String> {
    documents(text, true)
}

fn documents(text: &str, is_project: bool) -> Result<Vec<Map<String, Value>>, String> {
    let not_a_mapping = || "top-level object must be a mapping".to_owned();
    let mut builder = Builder {
        is_project,
        ..Builder::default()
    };
    let mut all = Vec::new();
    for event in Parser::new_from_str(&super::lenient::repaired(text)) {
        let (event, span) = event.map_err(|error| {
            // Removes the parser's own context ("while …") from the message.
            let why = error
                .info()
                .split_once(", ")
                .filter(|(what, _)| what.starts_with("while "))
                .map_or(error.info(), |(_, why)| why);
            format!("yaml: line {}: {why}", error.marker().line())
        })?;
        if !builder.take(event, span.start.line())? {
            continue;
        }
        match builder.done.take() {
            Some(Value::Object(map)) => all.push(map),
            None | Some(Value::Null) => {}
            Some(_) => return Err(not_a_mapping()),
        }
        if !is_project {
            break;
        }
    }
    if all.is_empty() {
        return Err(not_a_mapping());
    }
    Ok(all)
}

fn tagged(value: Value, tag: Option<&str>) -> Value {
    match tag {
        Some(key) => Map::from_iter([(key.to_owned(), value)]).into(),
        None => value,
    }
}

impl Builder {
    /// Processes one event; returns true at the end of a document.
    fn take(&mut self, event: Event<'_>, line: usize) -> Result<bool, String> {
        if let Event::SequenceStart(_, tag) | Event::MappingStart(_, tag) = &event {
            self.tags.push(self.key_of(tag.as_deref()));
        }
        match event {
            Event::DocumentEnd | Event::StreamEnd => return Ok(true),
            Event::SequenceStart(anchor, _) => self.begin(OpenNode::List {
                anchor,
                items: Vec::new(),
            })?,
            Event::MappingStart(anchor, _) => {
                self.begin(OpenNode::Map {
                    anchor,
                    entries: Map::new(),
                    lines: BTreeMap::new(),
                    key: None,
                    merged: Vec::new(),
                })?;
            }
            Event::SequenceEnd | Event::MappingEnd => self.end(line)?,
            Event::Scalar(text, style, anchor, tag) => {
                let value = resolve(&text, style, tag.as_deref())?;
                let value = tagged(value, self.key_of(tag.as_deref()));
                if anchor > 0 {
                    self.anchors.insert(anchor, value.clone());
                }
                let is_merge = style == ScalarStyle::Plain && text == "<<";
                self.add(value, is_merge, line)?;
            }
            Event::Alias(anchor) => {
                let value = self
                    .anchors
                    .get(&anchor)
                    .cloned()
                    .ok_or_else(|| format!("yaml: line {line}: an anchor contains itself"))?;
                self.values += count(&value);
                self.add(value, false, line)?;
            }
            Event::Nothing | Event::StreamStart | Event::DocumentStart(_) => {}
        }
        Ok(false)
    }

    fn key_of(&self, tag: Option<&Tag>) -> Option<&'static str> {
        let name = &tag.filter(|_| self.is_project)?.suffix;
        [RESET, OVERRIDE]
            .into_iter()
            .find(|key| key.get(1..) == Some(name))
    }

    fn begin(&mut self, open: OpenNode) -> Result<(), String> {
        if self.open.len() >= DEEPEST {
            return Err(format!("yaml: exceeded max depth of {DEEPEST}"));
        }
        self.open.push(open);
        Ok(())
    }

    fn end(&mut self, line: usize) -> Result<(), String> {
        let (anchor, value) = match self.open.pop() {
            Some(OpenNode::List { anchor, items }) => (anchor, Value::Array(items)),
            Some(OpenNode::Map {
                anchor,
                mut entries,
                merged,
                ..
            }) => {
                for value in merged {
                    merge(&mut entries, value)?;
                }
                (anchor, Value::Object(entries))
            }
            None => return Ok(()),
        };
        let value = tagged(value, self.tags.pop().flatten());
        if anchor > 0 {
            self.anchors.insert(anchor, value.clone());
        }
        self.add(value, false, line)
    }

    /// Adds a complete value to the innermost open list or mapping.
    fn add(&mut self, value: Value, is_merge: bool, line: usize) -> Result<(), String> {
        self.values += 1;
        if self.values > MOST_VALUES {
            return Err("yaml: document contains excessive aliasing".into());
        }
        let is_top = self.open.len() == 1;
        match self.open.last_mut() {
            None => self.done = Some(value),
            Some(OpenNode::List { items, .. }) => items.push(value),
            Some(OpenNode::Map {
                entries,
                lines,
                key,
                merged,
                ..
            }) => match (key.take(), value) {
                (None, _) if is_merge => *key = Some(Key::Merge),
                (None, Value::Number(number)) if self.is_project => {
                    *key = Some(Key::Name(number.to_string()))
                }
                (None, Value::String(name)) => {
                    if let Some(first) = lines.insert(name.clone(), line) {
                        return Err(format!(
                            "yaml: unmarshal errors:\n  line {line}: mapping key {name:?} already defined at line {first}"
                        ));
                    }
                    *key = Some(Key::Name(name));
                }
                (None, _) if is_top => return Err("top-level object must be a mapping".into()),
                (None, other) => {
                    return Err(format!(
                        "line {line}: the key {other} must be a string: put it into quotes"
                    ));
                }
                (Some(Key::Merge), value) => merged.push(value),
                (Some(Key::Name(name)), value) => {
                    entries.insert(name, value);
                }
            },
        }
        Ok(())
    }
}

fn merge(entries: &mut Map<String, Value>, from: Value) -> Result<(), String> {
    match from {
        Value::Object(map) => {
            for (name, value) in map {
                entries.entry(name).or_insert(value);
            }
            Ok(())
        }
        Value::Array(maps) => maps.into_iter().try_for_each(|map| {
            if map.is_object() {
                merge(entries, map)
            } else {
                merge(entries, Value::Null)
            }
        }),
        _ => Err("yaml: map merge requires map or sequence of maps as the value".into()),
    }
}

fn count(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(count).sum(),
        Value::Object(map) => map.values().map(count).sum(),
        _ => 0,
    }
}

fn resolve(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, String> {
    let core = tag
        .filter(|tag| tag.is_yaml_core_schema())
        .map(|tag| tag.suffix.as_str());
    match (core, style) {
        (Some("str"), _) => Ok(text.into()),
        (Some(kind @ ("int" | "float" | "bool" | "null")), _) => {
            let value = scalar::resolve(text);
            let fits = match kind {
                "int" => value.is_i64() || value.is_u64(),
                "float" => value.is_number(),
                "bool" => value.is_boolean(),
                _ => value.is_null(),
            };
            if fits {
                Ok(value)
            } else {
                Err(format!("yaml: cannot decode !!str `{text}` as a !!{kind}"))
            }
        }
        (_, ScalarStyle::Plain) => Ok(scalar::resolve(text)),
        _ => Ok(text.into()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn resolves_scalars_like_docker() {
        let text = "a: 0644\nb: yes\nc: ~\nd: 1e3\ne: '5'\nf: [1, x, true]\ng: !!str 7\nh: |\n  x\n  y\ni: 0x1F\nj: 1_000\nk: +7\nl: .5\nm: 08\n";
        let expected = json!({"a": 420, "b": "yes", "c": null, "d": 1000.0, "e": "5", "f": [1, "x", true], "g": "7", "h": "x\ny\n", "i": 31, "j": 1000,
            "k": 7, "l": 0.5, "m": 8.0});
        assert_eq!(Value::Object(parse(text).unwrap()), expected);
    }

    #[test]
    fn expands_anchors_and_merges() {
        let text = "base: &b {x: 1, y: 2}\nmore: &m {z: 3}\none: {<<: *b, y: 5}\ntwo:\n  <<: [*b, *m]\nlist: [*m]\n";
        let read = Value::Object(parse(text).unwrap());
        assert_eq!(read["one"], json!({"x": 1, "y": 5}));
        assert_eq!(read["two"], json!({"x": 1, "y": 2, "z": 3}));
        assert_eq!(read["list"], json!([{"z": 3}]));
    }

    #[test]
    fn refuses_invalid_and_excessive_files() {
        let refused = |text: &str| parse(text).unwrap_err();
        assert_eq!(
            refused("a: 1\na: 2"),
            "yaml: unmarshal errors:\n  line 2: mapping key \"a\" already defined at line 1"
        );
        for text in ["", "- a", "3: 4", "x"] {
            assert_eq!(
                refused(text),
                "top-level object must be a mapping",
                "{text}"
            );
        }
        assert!(refused("a:\n  5: 1").contains("line 2: the key 5 must be a string"));
        assert!(refused("a: &x [*x]").contains("contains itself"));
        assert!(refused("a: {<<: 5}").contains("map merge requires map"));
        assert!(refused("a: [1").starts_with("yaml: line"));
        assert!(
            refused(&format!("a: {}{}", "[".repeat(200), "]".repeat(200))).contains("max depth")
        );
        let mut bomb = String::from("a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n");
        for at in 1..9 {
            let before = format!("*a{}, ", at - 1).repeat(10);
            bomb += &format!("a{at}: &a{at} [{}]\n", before.trim_end_matches(", "));
        }
        assert_eq!(refused(&bomb), "yaml: document contains excessive aliasing");
    }
}
