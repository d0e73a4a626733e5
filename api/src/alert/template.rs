//! The template of a webhook's body.

use crate::template::{Budget, Dialect, MissingKey, Template, Val};
use std::fmt::Write;

/// Size of a body.
const MAX_BODY_BYTES: usize = 256 << 10;
const MAX_STEPS: usize = 100_000;

/// The fields that a template can use.
#[derive(Debug, Default)]
pub struct Fields<'a> {
    pub id: &'a str,
    pub swarm: &'a str,
    pub title: &'a str,
    pub text: &'a str,
    /// `open`, `resolved` or `notice`.
    pub status: &'a str,
}

/// Adds `json`, which quotes a text.
struct Json;

impl Dialect for Json {
    fn has(&self, name: &str) -> bool {
        name == "json"
    }

    fn call(&self, _: &str, args: &[Val]) -> Result<Val, String> {
        let [Val::Text(text)] = args else {
            return Err("it takes one text".into());
        };
        let mut quoted = String::from('"');
        for character in text.chars() {
            // Writes to a string cannot fail.
            let _ = match character {
                '"' | '\\' => write!(quoted, "\\{character}"),
                ..' ' => write!(quoted, "\\u{:04x}", u32::from(character)),
                _ => quoted.write_char(character),
            };
        }
        Ok(Val::text(quoted + "\""))
    }
}

/// Returns the body for a message.
pub fn render(template: &str, fields: &Fields<'_>) -> Result<String, String> {
    let fields = [
        ("ID", fields.id),
        ("Swarm", fields.swarm),
        ("Title", fields.title),
        ("Text", fields.text),
        ("Status", fields.status),
    ];
    let value = Val::row("message", fields.map(|(name, it)| (name, Val::text(it))));
    let mut budget = Budget {
        output: MAX_BODY_BYTES,
        steps: MAX_STEPS,
    };
    Template::parse("body", template, &Json)
        .and_then(|parsed| parsed.render(&value, &Json, MissingKey::Error, &mut budget))
        .map_err(|error| error.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn quoted_text_is_json(text in "(?s).{0,20}") {
            let fields = Fields { text: &text, ..Fields::default() };
            let body = render("{{json .Text}}", &fields).unwrap();
            assert_eq!(serde_json::from_str::<String>(&body).unwrap(), text);
        }
    }
}
