//! Details of log lines (`--details`): the labels and variables selected by the service's log
//! options, and the origin of a line.
//!
//! Owns: their format.
//! Invariant: the origin of a line is set by the daemon; a label cannot replace it.
//! Never: reads logs.

use super::container::swarm_labels;
use super::log_tag::{self, Tagged};
use crate::{filters, resolve};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use wsw_api::log::{self, Driver, Line};
use wsw_api::reference::name_and_digest;
use wsw_api::spec::{LogDriver, TaskSpec};
use wsw_api::standalone::Standalone;
use wsw_api::{Error, NodeId, Result, ServiceId, Task, TaskId};
use wsw_planner::Store;

/// Checks a log driver and its options.
pub fn check(given: &LogDriver) -> Result<()> {
    let driver = log::driver(Some(given))?;
    let wrong =
        |name: &str, why: String| Error::invalid(format!("LogDriver.Options: {name}: {why}"));
    for (name, text) in [
        ("labels-regex", &driver.labels_regex),
        ("env-regex", &driver.env_regex),
    ] {
        filters::pattern(text).map_err(|error| wrong(name, error.to_string()))?;
    }
    log_tag::check(&driver.tag).map_err(|why| wrong("tag", why))
}

/// A task or standalone container, as its log options see it.
pub struct LogSubject<'a> {
    id: TaskId,
    pub name: String,
    /// Digest of its image; empty if unknown.
    image: &'a str,
    spec: &'a TaskSpec,
    labels: BTreeMap<String, String>,
}

impl<'a> LogSubject<'a> {
    pub fn standalone(own: &'a Standalone) -> Self {
        let spec = &own.settings.spec;
        Self {
            id: own.id,
            name: own.name.clone(),
            image: &own.image,
            spec,
            labels: spec.container.labels.clone(),
        }
    }

    pub fn task(
        (id, service, node): (TaskId, ServiceId, Option<NodeId>),
        service_name: &str,
        name: String,
        image: &'a str,
        spec: &'a TaskSpec,
    ) -> Self {
        let mut labels = spec.container.labels.clone();
        labels.extend(swarm_labels(id, service, node, service_name, &name));
        Self {
            id,
            name,
            image,
            spec,
            labels,
        }
    }

    /// Evaluates a template such as that of the option `tag`.
    pub fn expand(&self, template: &str) -> String {
        let tagged = Tagged {
            id: self.id,
            name: &self.name,
            image: self.image,
            spec: &self.spec.container,
            labels: &self.labels,
        };
        tagged.tag(template).unwrap_or_else(|error| error.text)
    }

    /// Returns the labels and variables that the options select.
    pub fn attributes(&self, driver: &Driver) -> BTreeMap<String, String> {
        let labels = self
            .labels
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        let mut found = select(labels, &driver.labels, &driver.labels_regex);
        let variables = self
            .spec
            .container
            .env
            .iter()
            .filter_map(|line| line.split_once('='));
        found.extend(select(variables, &driver.env, &driver.env_regex));
        found
    }

    fn details(&self) -> BTreeMap<String, String> {
        // The options were checked when the service or container was created.
        let driver = log::driver(self.spec.log_driver.as_ref()).unwrap_or_default();
        let mut found = self.attributes(&driver);
        if !driver.tag.is_empty() {
            found.insert("tag".into(), self.expand(&driver.tag));
        }
        found
    }
}

/// Returns the task's labels and variables that its log options select.
pub fn of_task(store: &Store, task: &Task) -> BTreeMap<String, String> {
    let Some(template) = store.template(&task.service, task.template) else {
        return BTreeMap::new();
    };
    let service = resolve::service_name(store, task);
    let (_, digest) = name_and_digest(&template.spec.container.image);
    let ids = (task.id, task.service, task.node);
    LogSubject::task(ids, service, task.name(service), digest, &template.spec).details()
}

/// Returns the details that the log options of a standalone container select.
pub fn of_standalone(own: &Standalone) -> BTreeMap<String, String> {
    LogSubject::standalone(own).details()
}

/// Returns the pairs whose key is one of the names or matches the regular expression.
fn select<'a>(
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
    names: &[String],
    regex: &str,
) -> BTreeMap<String, String> {
    let pattern = filters::pattern(regex).ok().filter(|_| !regex.is_empty());
    let matches = |key: &str| {
        pattern
            .as_ref()
            .is_some_and(|pattern| pattern.is_match(key))
    };
    pairs
        .filter(|&(key, _)| names.iter().any(|name| name == key) || matches(key))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Adds the origin of a line, which the CLI needs to show the task's name.
pub fn with_context(
    mut details: BTreeMap<String, String>,
    line: &Line,
) -> BTreeMap<String, String> {
    for (key, value) in [
        ("node.id", line.node.to_string()),
        ("service.id", line.service.to_string()),
        ("task.id", line.task.to_string()),
    ] {
        details.insert(format!("com.docker.swarm.{key}"), value);
    }
    details
}

/// Formats as `key=value,…`, sorted and escaped like a query.
pub fn text(details: &BTreeMap<String, String>) -> String {
    details
        .iter()
        .map(|(key, value)| format!("{}={}", escape(key), escape(value)))
        .collect::<Vec<_>>()
        .join(",")
}

/// Escapes like Go's `url.QueryEscape`.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                escaped.push(char::from(byte))
            }
            b' ' => escaped.push('+'),
            // Writing to a String cannot fail.
            _ => drop(write!(escaped, "%{byte:02X}")),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_and_escapes_details() {
        let details = [("b", "x, y=z"), ("a/ü", "1+1")]
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        assert_eq!(text(&details), "a%2F%C3%BC=1%2B1,b=x%2C+y%3Dz");
        assert_eq!(text(&BTreeMap::new()), "");
    }
}
