//! Configuration of an image (`Config` in Docker's API), and how a container's becomes that of a new
//! image.
//!
//! Owns: Docker's rules for combining two configurations. Pure.
//! Invariant: settings of the container alone, such as its host name, are never part of an image.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use wsw_api::health::HealthConfig;
use wsw_api::{Error, LocalTask, Result};

/// Names as the keys of an object without values.
type Keys = BTreeMap<String, Value>;

/// Settings that a container has of its image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Config {
    #[serde(skip_serializing_if = "is_default")]
    pub user: String,
    #[serde(skip_serializing_if = "is_default")]
    pub exposed_ports: Keys,
    #[serde(skip_serializing_if = "is_default")]
    pub env: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub entrypoint: Option<Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub cmd: Option<Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: Keys,
    #[serde(skip_serializing_if = "is_default")]
    pub working_dir: String,
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub stop_signal: String,
    #[serde(skip_serializing_if = "is_default")]
    pub healthcheck: Option<Healthcheck>,
    #[serde(skip_serializing_if = "is_default")]
    pub on_build: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub shell: Vec<String>,
}

/// Durations in nanoseconds; zero means inherited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Healthcheck {
    #[serde(skip_serializing_if = "is_default")]
    pub test: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub interval: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub timeout: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub start_period: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub start_interval: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub retries: i64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<&HealthConfig> for Healthcheck {
    fn from(check: &HealthConfig) -> Self {
        let nanos = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        Self {
            test: check.test.clone(),
            interval: nanos(check.interval),
            timeout: nanos(check.timeout),
            start_period: nanos(check.start_period),
            start_interval: nanos(check.start_interval),
            retries: check.retries.into(),
        }
    }
}

/// Returns a container's own settings. Those of a service's task are without the image's.
pub(super) fn of_container(task: &LocalTask) -> Result<Config> {
    if let Some(standalone) = &task.standalone {
        return Config::parse(&standalone.settings.config);
    }
    let Some(template) = &task.template else {
        return Ok(Config::default());
    };
    let spec = &template.spec.container;
    let given = |words: &[String]| (!words.is_empty()).then(|| words.to_vec());
    Ok(Config {
        user: spec.user.clone(),
        env: spec.env.clone(),
        entrypoint: given(&spec.command),
        cmd: given(&spec.args),
        working_dir: spec.dir.clone(),
        labels: spec.labels.clone(),
        stop_signal: spec.stop_signal.clone(),
        healthcheck: spec.healthcheck.as_ref().map(Healthcheck::from),
        ..Config::default()
    })
}

impl Config {
    /// Parses a JSON object. The error names the field.
    pub(super) fn parse(text: &str) -> Result<Self> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        wsw_gojson::from_str(text).map_err(|error| match &error {
            wsw_gojson::Error::Value { path, .. } if !path.is_empty() => {
                Error::invalid(format!("Config.{error}"))
            }
            _ => Error::invalid(format!("Config: {error}")),
        })
    }

    /// Applies instructions of a Dockerfile: `CMD ["sh"]`.
    pub(super) fn change(&mut self, changes: &[String]) -> Result<()> {
        let bad = |error: serde_json::Error| Error::invalid(format!("Config: {error}"));
        let config = serde_json::to_value(&*self).map_err(bad)?;
        let changed = wsw_builder::change_config(config, changes)
            .map_err(|error| Error::invalid(error.to_string()))?;
        *self = Self::parse(&changed.to_string())?;
        Ok(())
    }

    /// Adds what only `other` sets, by Docker's rule: an own entry point drops the other's command.
    pub(super) fn merge(&mut self, other: Self) {
        let keep = |own: &mut String, other: String| {
            if own.is_empty() {
                *own = other;
            }
        };
        keep(&mut self.user, other.user);
        keep(&mut self.working_dir, other.working_dir);
        keep(&mut self.stop_signal, other.stop_signal);
        if self.entrypoint.as_ref().is_none_or(Vec::is_empty) {
            if self.cmd.as_ref().is_none_or(Vec::is_empty) {
                self.cmd = other.cmd;
            }
            self.entrypoint = self.entrypoint.take().or(other.entrypoint);
        }
        for variable in other.env {
            let name = variable.split('=').next().unwrap_or_default();
            let is_set = |own: &String| own.split('=').next() == Some(name);
            if !self.env.iter().any(is_set) {
                self.env.push(variable);
            }
        }
        for (name, value) in other.labels {
            self.labels.entry(name).or_insert(value);
        }
        self.exposed_ports.extend(other.exposed_ports);
        self.volumes.extend(other.volumes);
        match (&mut self.healthcheck, other.healthcheck) {
            (Some(own), Some(other)) => own.merge(other),
            (own, other) => *own = own.take().or(other),
        }
        if self.shell.is_empty() {
            self.shell = other.shell;
        }
    }
}

impl Healthcheck {
    fn merge(&mut self, other: Self) {
        if self.test.is_empty() {
            self.test = other.test;
        }
        let keep = |own: &mut i64, other: i64| {
            if *own == 0 {
                *own = other;
            }
        };
        keep(&mut self.interval, other.interval);
        keep(&mut self.timeout, other.timeout);
        keep(&mut self.start_period, other.start_period);
        keep(&mut self.start_interval, other.start_interval);
        keep(&mut self.retries, other.retries);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> Config {
        Config::parse(text).unwrap()
    }

    #[test]
    fn keeps_only_settings_of_images() {
        let sent = r#"{"Hostname":"h","User":"","Env":null,"Cmd":["sh"],"Entrypoint":null,"Tty":true,"Volumes":{"/v":{}}}"#;
        let kept = serde_json::to_string(&config(sent)).unwrap();
        assert_eq!(kept, r#"{"Cmd":["sh"],"Volumes":{"/v":{}}}"#);
    }

    #[test]
    fn names_fields_of_a_wrong_type() {
        for (text, expected) in [
            (r#"{"User":"x","Cmd":5}"#, "Config.Cmd: invalid type"),
            (r#"{"Labels":{"a":1}}"#, "Config.Labels.a: invalid type"),
            ("[]", "Config: invalid type"),
        ] {
            let error = Config::parse(text).unwrap_err();
            assert!(error.message.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn cleared_entry_points_stay_cleared() {
        let container = config(r#"{"Cmd":["a"],"Entrypoint":["e"]}"#);
        let mut found = container.clone();
        found.change(&["ENTRYPOINT []".into()]).unwrap();
        found.merge(container);
        assert_eq!(found, config(r#"{"Cmd":["a"],"Entrypoint":[]}"#));
    }

    #[test]
    fn merges_like_docker() {
        let container = r#"{"Cmd":["a"],"Entrypoint":["e"],"Env":["A=1","B=2"],"Labels":{"x":"1","y":"1"},"User":"u"}"#;
        for (own, merged) in [
            ("{}", container),
            (
                r#"{"Cmd":["b"],"Env":["B=3"],"Labels":{"x":"2"}}"#,
                r#"{"Cmd":["b"],"Entrypoint":["e"],"Env":["B=3","A=1"],"Labels":{"x":"2","y":"1"},"User":"u"}"#,
            ),
            (
                r#"{"Entrypoint":["f"],"User":"v"}"#,
                r#"{"Entrypoint":["f"],"Env":["A=1","B=2"],"Labels":{"x":"1","y":"1"},"User":"v"}"#,
            ),
        ] {
            let mut found = config(own);
            found.merge(config(container));
            assert_eq!(found, config(merged), "{own}");
        }
    }
}
