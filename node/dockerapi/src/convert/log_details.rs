//! Details of log lines (`--details`): the labels and variables selected by the service's log
//! options, and the origin of a line.
//!
//! Owns: their format.
//! Invariant: the origin of a line is set by the daemon; a label cannot replace it.
//! Never: reads logs.

use super::container::swarm_labels;
use super::image::name_and_digest;
use super::log_tag::{self, Tagged};
use crate::{filters, resolve};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use wsw_api::log::{self, Line};
use wsw_api::spec::{LogDriver, TaskSpec};
use wsw_api::standalone::Standalone;
use wsw_api::{Error, Result, Task, TaskId};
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

/// Returns the task's labels and variables that its log options select.
pub fn of_task(store: &Store, task: &Task) -> BTreeMap<String, String> {
    let Some(template) = store.template(&task.service, task.template) else {
        return BTreeMap::new();
    };
    let service = resolve::service_name(store, task);
    let swarm: BTreeMap<_, _> = swarm_labels(
        task.id,
        task.service,
        task.node,
        service,
        &task.name(service),
    )
    .into_iter()
    .collect();
    let spec = &template.spec;
    let (_, digest) = name_and_digest(&spec.container.image);
    of_spec(task.id, &task.name(service), digest, spec, swarm)
}

/// Returns the details that the log options of a standalone container select.
pub fn of_standalone(own: &Standalone) -> BTreeMap<String, String> {
    of_spec(
        own.id,
        &own.name,
        &own.image,
        &own.settings.spec,
        BTreeMap::new(),
    )
}

/// `swarm` has the labels besides those of the container's settings.
fn of_spec(
    id: TaskId,
    name: &str,
    image: &str,
    spec: &TaskSpec,
    swarm: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    // The options were checked when the service or container was created.
    let named = log::driver(spec.log_driver.as_ref()).unwrap_or_default();
    let spec = &spec.container;
    let mut labels = spec.labels.clone();
    labels.extend(swarm);
    let pairs = labels
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    let mut found = select(pairs, &named.labels, &named.labels_regex);
    let variables = spec.env.iter().filter_map(|line| line.split_once('='));
    found.extend(select(variables, &named.env, &named.env_regex));
    if !named.tag.is_empty() {
        let tagged = Tagged {
            id,
            name,
            image,
            spec,
            labels: &labels,
        };
        let tag = tagged.tag(&named.tag).unwrap_or_else(|error| error.text);
        found.insert("tag".into(), tag);
    }
    found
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
