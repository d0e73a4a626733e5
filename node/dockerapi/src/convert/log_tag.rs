//! The log option `tag`: a Go template with the fields that Docker gives it.

use super::task::container_id;
use std::collections::BTreeMap;
use wsw_api::TaskId;
use wsw_api::spec::ContainerSpec;
use wsw_api::template::{Budget, Cause, Dialect, Error, Kind, MissingKey, Template, Val};

/// Longest tag: it precedes every line.
const MAX_TAG: usize = 4 << 10;
/// Evaluation steps of one tag.
const MAX_STEPS: usize = 10_000;
/// Characters of a short ID.
const SHORT_ID: usize = 12;

/// Container whose lines are tagged.
pub struct Tagged<'a> {
    pub id: TaskId,
    pub name: &'a str,
    /// Digest of its image; empty if unknown.
    pub image: &'a str,
    pub spec: &'a ContainerSpec,
    pub labels: &'a BTreeMap<String, String>,
}

struct Functions;

impl Dialect for Functions {
    fn has(&self, name: &str) -> bool {
        matches!(name, "lower" | "upper" | "split" | "join" | "truncate")
    }

    fn call(&self, name: &str, args: &[Val]) -> Result<Val, String> {
        Ok(match (name, args) {
            ("lower", [text]) => text.to_string().to_lowercase().into(),
            ("upper", [text]) => text.to_string().to_uppercase().into(),
            ("split", [Val::Text(text), Val::Text(separator)]) => {
                Val::list(text.splitn(MAX_TAG, &**separator).map(Val::from).collect())
            }
            ("join", [Val::List(items), Val::Text(separator)])
                if separator.len().saturating_mul(items.len()) <= MAX_TAG =>
            {
                let items: Vec<String> = items.iter().map(Val::to_string).collect();
                items.join(&**separator).into()
            }
            ("truncate", [Val::Text(text), Val::Int(length)]) => {
                prefix(text, usize::try_from(*length).unwrap_or_default())
            }
            _ => return Err(format!("wrong arguments for {name}")),
        })
    }
}

fn prefix(text: &str, length: usize) -> Val {
    text.chars().take(length).collect::<String>().into()
}

impl Tagged<'_> {
    /// Evaluates a template.
    pub fn tag(&self, template: &str) -> Result<String, Error> {
        let (id, spec) = (container_id(self.id), self.spec);
        let command = [spec.command.as_slice(), spec.args.as_slice()].concat();
        let labels = self.labels.iter();
        let labels = labels.map(|(key, value)| (key.clone(), Val::from(value.as_str())));
        let env = spec.env.iter().map(|line| Val::from(line.as_str()));
        let fields = [
            ("ID", prefix(&id, SHORT_ID)),
            ("FullID", id.as_str().into()),
            ("Name", self.name.into()),
            ("ImageID", prefix(self.image, SHORT_ID)),
            ("ImageFullID", self.image.into()),
            ("ImageName", spec.image.as_str().into()),
            ("DaemonName", "docker".into()),
            ("Command", command.join(" ").into()),
            ("ContainerID", id.as_str().into()),
            ("ContainerName", format!("/{}", self.name).into()),
            ("ContainerImageID", self.image.into()),
            ("ContainerImageName", spec.image.as_str().into()),
            ("ContainerEnv", Val::list(env.collect())),
            ("ContainerLabels", Val::object(Kind::Map, labels.collect())),
        ];
        let mut budget = Budget {
            output: MAX_TAG,
            steps: MAX_STEPS,
        };
        let value = Val::row("logger.Info", fields);
        Template::parse("log-tag", template, &Functions)?.render(
            &value,
            &Functions,
            MissingKey::NoValue,
            &mut budget,
        )
    }
}

/// Refuses a template that fits no container.
pub fn check(template: &str) -> Result<(), String> {
    let empty = Tagged {
        id: TaskId::default(),
        name: "",
        image: "",
        spec: &ContainerSpec::default(),
        labels: &BTreeMap::new(),
    };
    match empty.tag(template) {
        Err(error) if !matches!(error.cause, Cause::Operand | Cause::Dialect(_)) => Err(error.text),
        _ => Ok(()),
    }
}
