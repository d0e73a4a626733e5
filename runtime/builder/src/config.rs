//! Configuration of an image: what containers of it run, and its history.
//!
//! Owns: the OCI's JSON format. Fields that are unknown here are kept.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use wsw_api::Time;

/// Configuration document.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ImageConfig {
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub created: String,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub author: String,
    #[serde(deserialize_with = "or_default")]
    pub architecture: String,
    #[serde(deserialize_with = "or_default")]
    pub os: String,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub variant: String,
    #[serde(deserialize_with = "or_default")]
    pub config: RunConfig,
    #[serde(deserialize_with = "or_default")]
    pub history: Vec<History>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// Defaults for containers of the image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct RunConfig {
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub user: String,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub exposed_ports: BTreeMap<String, Value>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub entrypoint: Vec<String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub cmd: Vec<String>,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub volumes: BTreeMap<String, Value>,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub working_dir: String,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub labels: BTreeMap<String, String>,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub stop_signal: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub on_build: Vec<String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub shell: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Value>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// One step of the image's history.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub created: String,
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub created_by: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub empty_layer: bool,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// Reads null as the default: Go programs write it for empty lists and objects.
fn or_default<'de, D, T>(input: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

/// Formats a time as the OCI's documents have it.
pub(crate) fn timestamp(time: Time) -> String {
    let time = time::OffsetDateTime::from_unix_timestamp_nanos(time.0.into());
    let format = &time::format_description::well_known::Rfc3339;
    let text = time.ok().and_then(|time| time.format(format).ok());
    text.unwrap_or_default()
}

impl ImageConfig {
    /// Reads the configuration of a base image as Go does. The names are listed because serde does not
    /// reveal those of a struct that keeps unknown fields.
    pub(crate) fn read(mut document: Value) -> Result<Self, wsw_gojson::Error> {
        let outer = [
            "created",
            "author",
            "architecture",
            "os",
            "variant",
            "config",
            "history",
            "rootfs",
        ];
        let inner = [
            "User",
            "ExposedPorts",
            "Env",
            "Entrypoint",
            "Cmd",
            "Volumes",
            "WorkingDir",
            "Labels",
            "StopSignal",
            "OnBuild",
            "Shell",
            "Healthcheck",
        ];
        wsw_gojson::normalize(&mut document, &outer);
        if let Some(config) = document.get_mut("config") {
            wsw_gojson::normalize(config, &inner);
        }
        wsw_gojson::from_str(&document.to_string())
    }

    /// Adds steps for layers that the history does not have: later steps are assigned to layers by
    /// their order.
    pub(crate) fn complete_history(&mut self, layers: usize) {
        let with_layer = self.history.iter().filter(|step| !step.empty_layer);
        let missing = layers.saturating_sub(with_layer.count());
        let steps = std::iter::repeat_with(History::default).take(missing);
        self.history.splice(..0, steps);
    }
}

impl RunConfig {
    /// Value of a variable.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let value = |line: &String| {
            let (key, value) = line.split_once('=').unwrap_or((line, ""));
            (key == name).then(|| value.to_owned())
        };
        self.env.iter().rev().find_map(value)
    }

    /// Sets a variable at its old position.
    pub(crate) fn set_variable(&mut self, name: &str, value: &str) {
        let line = format!("{name}={value}");
        let is_it = |line: &&mut String| line.split('=').next() == Some(name);
        match self.env.iter_mut().find(is_it) {
            Some(old) => *old = line,
            None => self.env.push(line),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn unknown_fields_and_nulls_survive() {
        let given = json!({
            "architecture": "amd64", "os": "linux", "os.version": "1", "rootfs": {"type": "layers"},
            "config": {"Env": ["A=1"], "Cmd": null, "Labels": null, "ArgsEscaped": true},
            "history": [{"created_by": "x", "empty_layer": true, "comment": "y"}],
        });
        let read: ImageConfig = serde_json::from_value(given).unwrap();
        let written = serde_json::to_value(&read).unwrap();
        assert_eq!(written["os.version"], "1");
        assert_eq!(
            written["config"],
            json!({"Env": ["A=1"], "ArgsEscaped": true})
        );
        assert_eq!(written["history"][0]["comment"], "y");
    }

    #[test]
    fn each_layer_has_a_step_in_the_history() {
        let mut config = ImageConfig::default();
        config.complete_history(2);
        config.history.push(History {
            empty_layer: true,
            ..History::default()
        });
        config.complete_history(2);
        assert_eq!(config.history.len(), 3);
    }

    #[test]
    fn variables_keep_their_position() {
        let mut config = RunConfig {
            env: vec!["PATH=/bin".into(), "A=1".into()],
            ..RunConfig::default()
        };
        config.set_variable("PATH", "/x=y");
        config.set_variable("B", "");
        assert_eq!(config.env, ["PATH=/x=y", "A=1", "B="]);
        assert_eq!(config.variable("PATH").as_deref(), Some("/x=y"));
        assert_eq!(config.variable("C"), None);
    }

    #[test]
    fn formats_times_for_documents() {
        assert_eq!(timestamp(Time(1_500_000_000)), "1970-01-01T00:00:01.5Z");
    }
}
