//! Values of a parsed command line, by flag and argument.

use super::{moment, values};
use std::collections::BTreeMap;

/// Flags and arguments of one command, already validated.
#[derive(Debug, Default, Clone)]
pub struct Matches {
    pub(super) values: BTreeMap<&'static str, Vec<String>>,
    pub args: Vec<String>,
    /// Name by which the command was called, which may be an alias.
    pub called_as: String,
}

impl Matches {
    pub fn changed(&self, flag: &str) -> bool {
        self.values.contains_key(flag)
    }

    pub fn any_changed(&self, flags: &[&str]) -> bool {
        flags.iter().any(|flag| self.changed(flag))
    }

    pub fn changed_flags(&self) -> impl Iterator<Item = &str> {
        self.values.keys().copied()
    }

    pub fn text(&self, flag: &str) -> Option<&str> {
        self.values
            .get(flag)
            .and_then(|values| values.last())
            .map(String::as_str)
    }

    pub fn text_or<'a>(&'a self, flag: &str, default: &'a str) -> &'a str {
        self.text(flag).unwrap_or(default)
    }

    pub fn list(&self, flag: &str) -> &[String] {
        self.values.get(flag).map_or(&[], Vec::as_slice)
    }

    pub fn on(&self, flag: &str) -> bool {
        self.text(flag)
            .is_some_and(|value| values::parse_bool(value).unwrap_or(false))
    }

    // The getters below read values that the flag's check has accepted. Without such a check, a bad
    // value reads as absent.

    pub fn uint(&self, flag: &str) -> Option<u64> {
        self.text(flag)
            .and_then(|value| values::parse_uint(value, 64).ok())
    }

    pub fn int(&self, flag: &str) -> Option<i64> {
        self.text(flag)
            .and_then(|value| values::parse_int(value).ok())
    }

    pub fn float(&self, flag: &str) -> Option<f64> {
        self.text(flag)
            .and_then(|value| values::parse_float(value).ok())
    }

    pub fn nanos(&self, flag: &str) -> Option<i64> {
        self.text(flag)
            .and_then(|value| values::parse_duration(value).ok())
    }

    pub fn bytes(&self, flag: &str) -> Option<i64> {
        self.text(flag)
            .and_then(|value| values::parse_bytes(value).ok())
    }

    pub fn cpus(&self, flag: &str) -> Option<i64> {
        self.text(flag)
            .and_then(|value| values::parse_cpus(value).ok())
    }

    pub fn words(&self, flag: &str) -> Option<Vec<String>> {
        self.text(flag)
            .and_then(|value| values::split_words(value).ok())
    }

    /// Value of `--memory-swap`; zero without one.
    pub fn swap(&self) -> i64 {
        let given = self.text("memory-swap");
        given.map_or(0, |text| values::parse_swap(text).unwrap_or(0))
    }

    /// Splits `--filter name=value` flags. Times are in the client's zone.
    pub fn filters(&self) -> Vec<(String, String)> {
        let pairs = self
            .list("filter")
            .iter()
            .filter_map(|flag| flag.split_once('='));
        pairs
            .map(|(name, value)| (name.trim().to_lowercase(), value.trim()))
            .map(|(name, value)| {
                if name == "until" {
                    (name, moment::in_filter(value))
                } else {
                    (name, value.to_owned())
                }
            })
            .collect()
    }
}
