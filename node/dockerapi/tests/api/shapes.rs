//! Comparison of every JSON object with Docker's engine, key by key.
//!
//! Owns: the comparison. `tests/shapes/docker-28.txt` contains the requests and the shape of each
//! response: one line per path with its kinds of values. `WSW_SHAPES_OF=SOCKET` records the file
//! again from an engine outside a swarm that has one image, `app:latest` (see `recorder`).

use crate::client;
use crate::fixture::{Fixture, NOW};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::TaskId;
use wsw_api::event::{Action, Kind};
use wsw_dockerapi::{image_event, network_event};

mod allowed;
mod recorder;

const RECORDED: &str = include_str!("../shapes/docker-28.txt");
/// Header with the JSON of a file's metadata, in base64.
const PATH_STAT: &str = "x-docker-container-path-stat";
/// Objects whose keys are data, by the end of their path.
const MAPS: &[&str] = &[
    "Annotations",
    "Attributes",
    "AuxiliaryAddresses",
    "Containers",
    "Data",
    "Details",
    "DriverOpts",
    "ExposedPorts",
    "IndexConfigs",
    "Info",
    "Labels",
    "LogConfig.Config",
    "Networks",
    "Options",
    "PortBindings",
    "Ports",
    "Runtimes",
    "Services",
    "Sysctls",
    "Volumes",
    "networks",
    "stats",
    "status",
];

/// Kinds of values by path.
type Shape = BTreeMap<String, BTreeSet<&'static str>>;

/// Request of the file with the recorded response.
#[derive(Default)]
struct Step {
    request: String,
    body: String,
    /// Name under which later requests refer to the first object of the response.
    name: String,
    status: u16,
    shape: BTreeMap<String, String>,
}

fn steps(text: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in text.lines() {
        let (mark, rest) = line.split_once(' ').unwrap_or((line, ""));
        if mark == "#" {
            steps.push(Step {
                request: rest.into(),
                ..Step::default()
            });
            continue;
        }
        let step = steps.last_mut().unwrap();
        match mark {
            ">" => step.body = rest.into(),
            "=" => step.name = rest.into(),
            "status" if step.status == 0 => step.status = rest.parse().unwrap(),
            path => drop(step.shape.insert(path.into(), rest.into())),
        }
    }
    steps
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.as_f64() == Some(0.0) => "0",
        Value::Number(_) => "number",
        Value::String(text) if text.is_empty() => "\"\"",
        Value::String(_) => "text",
        Value::Array(_) => "[]",
        Value::Object(_) => "{}",
    }
}

/// Adds the value at this path and everything below it.
fn describe(value: &Value, path: &str, shape: &mut Shape) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            let is_map = MAPS.iter().any(|map| {
                path.strip_suffix(map)
                    .is_some_and(|parent| parent.is_empty() || parent.ends_with('.'))
            });
            for (key, value) in fields {
                let key = if is_map { "*" } else { key };
                describe(
                    value,
                    &if path.is_empty() {
                        key.to_owned()
                    } else {
                        format!("{path}.{key}")
                    },
                    shape,
                );
            }
        }
        Value::Array(items) if !items.is_empty() => items
            .iter()
            .for_each(|item| describe(item, &format!("{path}[]"), shape)),
        _ => drop(
            shape
                .entry(if path.is_empty() { "." } else { path }.to_owned())
                .or_default()
                .insert(kind(value)),
        ),
    }
}

/// Returns the shape of a response with one or several JSON texts.
fn shape(answer: &str) -> BTreeMap<String, String> {
    let mut shape = Shape::new();
    for value in serde_json::Deserializer::from_str(answer).into_iter::<Value>() {
        match value {
            Ok(value) => describe(&value, "", &mut shape),
            Err(_) => {
                shape.entry(".".into()).or_default().insert("not JSON");
                break;
            }
        }
    }
    shape
        .into_iter()
        .map(|(path, kinds)| (path, kinds.into_iter().collect::<Vec<_>>().join(" ")))
        .collect()
}

/// Returns the JSON in the header of a file's metadata.
fn path_stat(header: &str) -> String {
    String::from_utf8(STANDARD.decode(header).unwrap()).unwrap()
}

/// Sends a request and returns its status and JSON.
async fn send(fixture: &Arc<Fixture>, request: &str, body: String) -> (u16, String) {
    let response = client::send(fixture, request, body).await;
    let stat = response.headers().get(PATH_STAT);
    let stat = stat.map(|header| path_stat(header.to_str().unwrap()));
    let answer = client::read(response).await;
    let (status, answer) = answer.split_once(' ').unwrap();
    let answer = stat.unwrap_or_else(|| answer.to_owned());
    (status.parse().unwrap(), answer)
}

/// Names from earlier responses, for later requests.
#[derive(Default)]
struct Names(BTreeMap<String, String>);

impl Names {
    fn fill(&self, request: &str) -> String {
        self.0
            .iter()
            .fold(request.to_owned(), |text, (name, value)| {
                text.replace(&format!("{{{name}}}"), value)
            })
    }

    fn learn(&mut self, name: &str, answer: &str) {
        if name.is_empty() {
            return;
        }
        let value: Value = serde_json::from_str(answer).unwrap();
        let first = if value.is_array() { &value[0] } else { &value };
        let id = ["ID", "Id", "Name"]
            .iter()
            .find_map(|key| first[*key].as_str())
            .unwrap_or_else(|| panic!("{name}: no id in {answer}"));
        self.0.insert(name.into(), id.into());
        self.0.insert(
            format!("{name}-version"),
            first["Version"]["Index"].to_string(),
        );
    }
}

/// Returns true when both values have the same kinds. Empty and non-empty texts and numbers are
/// equivalent.
fn agrees(theirs: &str, ours: &str) -> bool {
    let broad = |kind| match kind {
        "\"\"" => "text",
        "0" => "number",
        other => other,
    };
    theirs.split(' ').map(broad).collect::<BTreeSet<_>>() == ours.split(' ').map(broad).collect()
}

/// Returns true when the other shape has an empty list or map above this path, which does not show
/// its elements.
fn is_below_empty(path: &str, other: &BTreeMap<String, String>) -> bool {
    let parents = path
        .match_indices("[]")
        .map(|(at, _)| (at, "[]"))
        .chain(path.match_indices(".*").map(|(at, _)| (at, "{}")));
    parents.into_iter().any(|(at, empty)| {
        path.get(..at).is_some_and(|parent| {
            other
                .get(if parent.is_empty() { "." } else { parent })
                .is_some_and(|kinds| kinds.contains(empty))
        })
    })
}

/// Returns true for an empty list or map that has elements in the other shape.
fn is_filled(path: &str, kinds: &str, other: &BTreeMap<String, String>) -> bool {
    let inside = match kinds {
        "[]" => format!("{path}[]"),
        "{}" => format!("{path}.*"),
        _ => return false,
    };
    other.keys().any(|key| key.starts_with(&inside))
}

fn differences(step: &Step, status: u16, ours: &BTreeMap<String, String>) -> Vec<String> {
    let mut out = Vec::new();
    if status != step.status {
        out.push(format!("status {status} instead of {}", step.status));
    }
    for (word, these, others) in [("missing", &step.shape, ours), ("extra", ours, &step.shape)] {
        for (path, kinds) in these {
            match others.get(path) {
                Some(others) if word == "missing" && !agrees(kinds, others) => {
                    out.push(format!("{path} is {others} instead of {kinds}"))
                }
                None if !is_below_empty(path, others) && !is_filled(path, kinds, others) => {
                    out.push(format!("{word} {path} ({kinds})"))
                }
                _ => {}
            }
        }
    }
    out
}

/// Adds events that the in-memory backend does not emit itself.
fn add_events(fixture: &Fixture) {
    for kind in [Kind::Network, Kind::Node, Kind::Config, Kind::Secret] {
        fixture.event(kind, Action::Create, "id".into(), "name");
    }
    let container = TaskId::from_bytes([1; 16]);
    let labels = BTreeMap::from([("x".to_owned(), "y".to_owned())]);
    let local = [
        network_event(NOW, Action::Connect, ("id", "near", "bridge"), container),
        image_event(NOW, Action::Tag, "sha256:00", Some("app"), labels),
    ];
    fixture.state.lock().past.extend(local);
}

#[tokio::test]
async fn returns_the_same_keys_as_docker() {
    if let Some(socket) = std::env::var_os("WSW_SHAPES_OF") {
        return recorder::record(socket.as_ref()).await;
    }
    let fixture = Fixture::with_containers();
    add_events(&fixture);
    let mut names = Names::default();
    names
        .0
        .insert("now".into(), (NOW.0 / 1_000_000_000).to_string());
    let (mut wrong, mut used) = (Vec::new(), BTreeSet::new());
    for step in steps(RECORDED) {
        let request = names.fill(&step.request).replacen(" /", " /v1.50/", 1);
        let (status, answer) = send(&fixture, &request, names.fill(&step.body)).await;
        names.learn(&step.name, &answer);
        for difference in differences(&step, status, &shape(&answer)) {
            match allowed::reason(&step.request, &difference) {
                Some(rule) => drop(used.insert(rule)),
                None => wrong.push(format!("{}: {difference}", step.request)),
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{} differences from Docker's engine:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    let unused: Vec<_> = allowed::DIFFERENCES
        .iter()
        .filter(|(rule, _)| !used.contains(rule))
        .collect();
    assert!(
        unused.is_empty(),
        "allowed, but not needed any more: {unused:#?}"
    );
}
