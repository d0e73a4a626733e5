//! Query parameter `filters`: `{"label":{"a=b":true}}`, or `{"label":["a=b"]}` from old clients.
//!
//! Owns: both JSON formats, the check for supported keys, and the matching of values. An unknown
//! key is refused, because ignoring a filter would list (or delete) too much.

use crate::error::ApiError;
use crate::time;
use regex::{Regex, RegexBuilder};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::Time;

/// Maximum size of a compiled pattern; names have at most a few hundred characters.
const MAX_PATTERN: usize = 1 << 20;

/// Values by key. Several values of a key are alternatives, and all keys must match.
#[derive(Debug, Clone, Default)]
pub struct Filters {
    values: BTreeMap<String, BTreeSet<String>>,
    /// Values of `name` that are valid regular expressions.
    names: Vec<Regex>,
}

/// Compiles a user's pattern with a limit on its size.
pub fn pattern(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text).size_limit(MAX_PATTERN).build()
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    Map(BTreeMap<String, Option<bool>>),
    List(Vec<String>),
    One(String),
}

impl Filters {
    /// Parses the parameter, which may be absent or empty, and refuses keys that are not in
    /// `known`.
    pub fn parse(text: Option<&str>, known: &[&str]) -> Result<Self, ApiError> {
        let text = text.unwrap_or_default();
        if text.is_empty() {
            return Ok(Self::default());
        }
        let raw: BTreeMap<String, Option<Values>> = wsw_gojson::from_str(text)
            .map_err(|e| ApiError::invalid(format!("invalid filter: filters: {e}")))?;
        let mut out = BTreeMap::new();
        for (key, values) in raw {
            if !known.contains(&key.as_str()) {
                return Err(ApiError::invalid(format!("invalid filter '{key}'")));
            }
            let values: BTreeSet<String> = match values {
                // Only the keys count, as in dockerd.
                Some(Values::Map(map)) => map.into_keys().collect(),
                Some(Values::List(list)) => list.into_iter().collect(),
                Some(Values::One(value)) => BTreeSet::from([value]),
                None => BTreeSet::new(),
            };
            out.insert(key, values);
        }
        let names = out
            .get("name")
            .into_iter()
            .flatten()
            .filter_map(|name| pattern(name).ok())
            .collect();
        Ok(Self { values: out, names })
    }

    /// Returns the values of a key.
    pub fn get(&self, key: &str) -> impl Iterator<Item = &str> {
        self.values
            .get(key)
            .into_iter()
            .flatten()
            .map(String::as_str)
    }

    /// Returns true when the key has a value.
    pub fn has(&self, key: &str) -> bool {
        self.get(key).next().is_some()
    }

    /// Returns true when the key is absent or one of its values satisfies `test`.
    pub fn any(&self, key: &str, test: impl FnMut(&str) -> bool) -> bool {
        !self.has(key) || self.get(key).any(test)
    }

    /// Returns true when the key is absent or one of its values is a prefix of `text`.
    pub fn prefix(&self, key: &str, text: &str) -> bool {
        self.any(key, |value| text.starts_with(value))
    }

    /// Returns true when the key `id` is absent or one of its values is a prefix of the id. Its text is
    /// made only if it is needed: lists have up to 100,000 rows.
    pub fn id(&self, id: &impl ToString) -> bool {
        !self.has("id") || self.prefix("id", &id.to_string())
    }

    /// Matches names of containers, networks and volumes like moby: a value is the exact name or a
    /// regular expression found in it.
    pub fn matches_name(&self, name: &str) -> bool {
        !self.has("name")
            || self.get("name").any(|value| value == name)
            || self.names.iter().any(|pattern| pattern.is_match(name))
    }

    /// Returns true when the key is absent or one of its values equals `text`.
    pub fn exact(&self, key: &str, text: &str) -> bool {
        self.any(key, |value| value == text)
    }

    /// Returns true when all values (`name` or `name=value`) are among the labels.
    pub fn labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        self.get(key).all(|wanted| match wanted.split_once('=') {
            Some((name, value)) => labels.get(name).is_some_and(|have| have == value),
            None => labels.contains_key(wanted),
        })
    }

    /// Returns true when none of the values is among the labels; the opposite of [`Self::labels`].
    pub fn without_labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        !self
            .get(key)
            .any(|unwanted| match unwanted.split_once('=') {
                Some((name, value)) => labels.get(name).is_some_and(|have| have == value),
                None => labels.contains_key(unwanted),
            })
    }

    /// Returns the time of `until`: Unix seconds, RFC 3339 (docker's client sends the text as
    /// entered), or a duration before now (`24h`).
    pub fn until(&self, now: Time) -> Result<Option<Time>, ApiError> {
        let mut values = self.get("until");
        let Some(text) = values.next() else {
            return Ok(None);
        };
        if values.next().is_some() {
            return Err(ApiError::invalid("more than one until filter specified"));
        }
        // As in Docker, 0 is a Unix time and no duration.
        if let Some(nanos) = wsw_api::values::duration(text).filter(|_| text != "0") {
            return Ok(Some(Time(now.0.saturating_sub(nanos))));
        }
        let moment = time::parse_unix(text).or_else(|| time::parse(text));
        moment.map(Some).ok_or_else(|| self.bad("until", text))
    }

    /// Returns the single boolean value of a key: `true`/`1` or `false`/`0`.
    pub fn bool(&self, key: &str) -> Result<Option<bool>, ApiError> {
        let mut values = self.get(key);
        match (values.next(), values.next()) {
            (None, _) => Ok(None),
            (Some("true" | "1"), None) => Ok(Some(true)),
            (Some("false" | "0"), None) => Ok(Some(false)),
            (Some(_), _) => Err(self.bad(
                key,
                &format!("[{}]", self.get(key).collect::<Vec<_>>().join(" ")),
            )),
        }
    }

    /// Creates moby's error for an invalid value.
    pub fn bad(&self, key: &str, value: &str) -> ApiError {
        ApiError::invalid(format!("invalid filter '{key}={value}'"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_both_formats() {
        let map = Filters::parse(
            Some(r#"{"label":{"a=b":true,"c":false},"id":{"x":true}}"#),
            &["label", "id"],
        )
        .unwrap();
        let list = Filters::parse(
            Some(r#"{"label":["a=b","c"],"id":["x"]}"#),
            &["label", "id"],
        )
        .unwrap();
        assert_eq!(map.values, list.values);
        assert!(
            map.prefix("id", "xyz") && !map.prefix("id", "ab") && map.prefix("name", "anything")
        );
        let labels = BTreeMap::from([("a".into(), "b".into()), ("c".into(), "".into())]);
        assert!(map.labels("label", &labels));
        assert!(!map.labels("label", &BTreeMap::new()));
    }

    #[test]
    fn parses_until_in_all_formats() {
        let now = Time(10_000 * wsw_api::time::SECOND);
        let until = |text: &str| {
            Filters::parse(Some(&format!(r#"{{"until":["{text}"]}}"#)), &["until"])
                .unwrap()
                .until(now)
        };
        for text in [
            "3600",
            "3600.0",
            "1970-01-01T01:00:00Z",
            "1970-01-01T10:00:00+09:00",
            "6400s",
            "1.5h1000s",
        ] {
            assert_eq!(
                until(text).unwrap(),
                Some(Time(3_600 * wsw_api::time::SECOND)),
                "{text}"
            );
        }
        // A time without a zone is ambiguous.
        assert_eq!(
            until("1970-01-01T01:00:00").unwrap_err().message,
            "invalid filter 'until=1970-01-01T01:00:00'"
        );
    }

    #[test]
    fn refuses_unknown_keys_and_invalid_json() {
        assert_eq!(
            Filters::parse(Some(r#"{"colour":["red"]}"#), &["label"])
                .unwrap_err()
                .message,
            "invalid filter 'colour'"
        );
        assert!(
            Filters::parse(Some("[1]"), &["label"])
                .unwrap_err()
                .message
                .starts_with("invalid filter: ")
        );
        assert!(Filters::parse(Some(""), &[]).unwrap().values.is_empty());
    }

    #[test]
    fn matches_names_by_regular_expression() {
        let matches = |value: &str, name: &str| {
            Filters::parse(
                Some(&serde_json::json!({"name": [value]}).to_string()),
                &["name"],
            )
            .unwrap()
            .matches_name(name)
        };
        for (value, name) in [
            ("we", "web"),
            ("^web$", "web"),
            ("web|app", "my-app"),
            ("w.b", "web"),
            ("a[", "a["),
        ] {
            assert!(matches(value, name), "{value}");
        }
        assert!(
            !matches("^we$", "web")
                && !matches("a[", "web")
                && !matches(&"(a{1000}){1000}".repeat(3), "web")
        );
    }
}
