//! Swarm's placeholders in a service's spec: `{{.Node.Hostname}}`, `{{.Task.Slot}}`, `{{index
//! .Service.Labels "tier"}}`.
//!
//! Owns: task names, and the fields and functions that Swarm gives its templates. The content of
//! secrets and configs may also use `{{env "NAME"}}`, `{{secret "name"}}` and `{{config "name"}}`.
//! Text without placeholders is unchanged.
//! Never: quotes the content of a secret or config in an error.

use crate::id::{NodeId, ServiceId, TaskId};
use crate::payload::{AssignedPayload, PayloadRef};
use crate::spec::ContainerSpec;
use crate::template::{Budget, Cause, Dialect, Error, Kind, MAX_VALUE, MissingKey, Template, Val};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Largest text after its placeholders are replaced, in bytes: a secret, a config, or all texts of a
/// service's spec together. One placeholder can insert a whole config or label, so that a small
/// text could fill the memory of a node or manager.
const MAX_EXPANDED: usize = 4 << 20;
/// Steps of the same texts: enough for the largest config full of placeholders.
const MAX_STEPS: usize = 500_000;
/// First of 256 characters for private use that stand for bytes: templates work on text, and a
/// secret need not be UTF-8.
const BYTES: u32 = 0x10_ff00;
/// Longest name of a field, function, secret or config that an error quotes.
const LONGEST_NAME: usize = 64;

/// Values of the placeholders for one task.
#[derive(Debug, Clone, Copy)]
pub struct Fields<'a> {
    pub service: ServiceId,
    pub service_name: &'a str,
    pub service_labels: &'a BTreeMap<String, String>,
    pub node: NodeId,
    pub hostname: &'a str,
    /// CPU architecture as the kernel names it: `x86_64`.
    pub architecture: &'a str,
    pub task: TaskId,
    /// 0 for a task of a global service.
    pub slot: u32,
}

impl Fields<'_> {
    /// Value of `.Task.Slot`: for a task of a global service this is its node, as in Swarm.
    fn slot_or_node(&self) -> String {
        if self.slot == 0 {
            self.node.to_string()
        } else {
            self.slot.to_string()
        }
    }

    /// `<service>.<slot>.<id>` (SwarmKit's `api/naming`).
    pub fn task_name(&self) -> String {
        format!(
            "{}.{}.{}",
            self.service_name,
            self.slot_or_node(),
            self.task
        )
    }

    fn value(&self) -> Val {
        let text = |text: &str| Val::from(to_text(text.as_bytes()));
        let labels = self.service_labels.iter();
        let labels = labels.map(|(key, value)| (to_text(key.as_bytes()), text(value)));
        let service = [
            ("ID", self.service.to_string().into()),
            ("Name", text(self.service_name)),
            ("Labels", Val::object(Kind::Map, labels.collect())),
        ];
        let platform = [
            ("Architecture", text(self.architecture)),
            ("OS", text("linux")),
        ];
        let node = [
            ("ID", self.node.to_string().into()),
            ("Hostname", text(self.hostname)),
            ("Platform", Val::row("Platform", platform)),
        ];
        let task = [
            ("ID", self.task.to_string().into()),
            ("Name", self.task_name().into()),
            ("Slot", self.slot_or_node().into()),
        ];
        Val::row(
            "Context",
            [
                ("Service", Val::row("Service", service)),
                ("Node", Val::row("Node", node)),
                ("Task", Val::row("Task", task)),
            ],
        )
    }

    /// Replaces the placeholders of a text. The error names the wrong placeholder.
    pub fn expand(&self, text: &str) -> Result<String, String> {
        Expansion::new(self).text(text)
    }
}

/// Expansion of texts that share one budget.
struct Expansion<'a> {
    fields: &'a Fields<'a>,
    /// The fields, once a text has needed them.
    value: Option<Val>,
    budget: Budget,
}

impl<'a> Expansion<'a> {
    fn new(fields: &'a Fields<'a>) -> Self {
        let budget = Budget {
            output: MAX_EXPANDED,
            steps: MAX_STEPS,
        };
        Self {
            fields,
            value: None,
            budget,
        }
    }

    fn run(&mut self, swarm: &Swarm<'_>) -> Result<Vec<u8>, Error> {
        let value = self.value.get_or_insert_with(|| self.fields.value());
        let template = Template::parse("expansion", &swarm.source, swarm)?;
        let text = template.render(value, swarm, MissingKey::Empty, &mut self.budget)?;
        Ok(to_bytes(&text))
    }

    fn text(&mut self, text: &str) -> Result<String, String> {
        if !text.contains("{{") {
            return Ok(text.to_owned());
        }
        let swarm = Swarm {
            source: to_text(text.as_bytes()),
            payloads: None,
        };
        let expanded = self.run(&swarm).map_err(|error| match error.cause {
            Cause::Syntax | Cause::Operand => format!("{text:?}: {}", error.text),
            cause => format!("{text:?}: {}", swarm.explain(cause)),
        })?;
        String::from_utf8(expanded).map_err(|error| format!("{text:?}: {error}"))
    }
}

/// Swarm's functions for one template.
struct Swarm<'a> {
    source: String,
    payloads: Option<&'a PayloadFields<'a>>,
}

impl Swarm<'_> {
    /// Describes an error without the values and the text around it.
    fn explain(&self, cause: Cause) -> String {
        // The parser may have stopped in the middle of a word.
        let quoted = |word: &str| {
            let is_whole = [' ', '}', ')', '|']
                .iter()
                .any(|end| self.source.contains(&format!("{word}{end}")));
            if is_whole && is_name(word) {
                format!("{{{{{word}}}}}")
            } else {
                "a placeholder".into()
            }
        };
        match cause {
            Cause::Syntax => "a placeholder or block is not closed, or has a syntax error".into(),
            Cause::UnknownFunction(name) => format!("{} is no known function", quoted(&name)),
            Cause::UnknownField(name) => format!("{} is no field of a task", quoted(&name)),
            Cause::Dialect(why) => why,
            Cause::Operand => "a placeholder has a wrong argument".into(),
            Cause::Output => format!(
                "the text with its placeholders replaced is larger than {MAX_EXPANDED} bytes"
            ),
            Cause::Steps => format!("the placeholders take more than {MAX_STEPS} steps"),
        }
    }
}

impl Dialect for Swarm<'_> {
    fn has(&self, name: &str) -> bool {
        name == "join" || (self.payloads.is_some() && matches!(name, "env" | "secret" | "config"))
    }

    fn call(&self, function: &str, args: &[Val]) -> Result<Val, String> {
        match (function, args, self.payloads) {
            ("join", [Val::Text(separator), parts @ ..], _) => {
                if separator.len().saturating_mul(parts.len()) > MAX_VALUE {
                    return Err(self.explain(Cause::Output));
                }
                let parts: Vec<String> = parts.iter().map(Val::to_string).collect();
                Ok(parts.join(separator).into())
            }
            ("env", [Val::Text(name)], Some(task)) => {
                Ok(to_text(task.variable(name).as_bytes()).into())
            }
            (kind, [Val::Text(name)], Some(task)) => match task.content(kind, name) {
                Some(content) => Ok(to_text(content).into()),
                // A computed name may come from a secret.
                None if is_name(name) && self.source.contains(&format!("{name:?}")) => {
                    Err(format!("the task has no {kind} {name:?}"))
                }
                None => Err(format!("the task has no such {kind}")),
            },
            _ => Err(format!("{{{{{function}}}}} needs a text in quotes")),
        }
    }

    fn free_keys(&self) -> Option<&'static str> {
        Some(".Service.Labels.")
    }
}

/// Converts any bytes to a text from which [`to_bytes`] restores them.
fn to_text(bytes: &[u8]) -> String {
    let escape = |byte: u8| char::from_u32(BYTES + u32::from(byte));
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            if u32::from(char) < BYTES {
                text.push(char);
            } else {
                text.extend(char.to_string().bytes().filter_map(escape));
            }
        }
        text.extend(chunk.invalid().iter().copied().filter_map(escape));
    }
    text
}

fn to_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for char in text.chars() {
        match u32::from(char).checked_sub(BYTES) {
            Some(byte) => bytes.push(byte as u8),
            None => bytes.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

/// Values of the placeholders in the content of a task's secrets and configs.
#[derive(Debug, Clone, Copy)]
pub struct PayloadFields<'a> {
    pub task: Fields<'a>,
    /// Environment of the service: `NAME=VALUE`.
    pub env: &'a [String],
    pub references: &'a [PayloadRef],
    pub payloads: &'a [Arc<AssignedPayload>],
}

impl<'a> PayloadFields<'a> {
    /// Replaces the placeholders of a content. The error has the line and the wrong placeholder.
    pub fn expand(&self, content: &[u8]) -> Result<Vec<u8>, String> {
        let swarm = Swarm {
            source: to_text(content),
            payloads: Some(self),
        };
        let expanded = Expansion::new(&self.task).run(&swarm);
        expanded.map_err(|error| format!("line {}: {}", error.line, swarm.explain(error.cause)))
    }

    /// Value of an environment variable; empty if it is not set, as in Swarm.
    fn variable(&self, name: &str) -> &'a str {
        let value = |variable: &'a String| variable.strip_prefix(name)?.strip_prefix('=');
        self.env.iter().rev().find_map(value).unwrap_or_default()
    }

    /// Content of a payload by its target or name, with its own placeholders unchanged.
    fn content(&self, kind: &str, name: &str) -> Option<&'a [u8]> {
        let of_kind = || {
            let all = self.references.iter();
            all.filter(move |reference| reference.kind.as_str() == kind)
        };
        let found = of_kind()
            .find(|reference| reference.file.target == name)
            .or_else(|| of_kind().find(|reference| reference.name == name));
        let payload = found.and_then(|reference| {
            let mut all = self.payloads.iter();
            all.find(|payload| payload.id == reference.id)
        });
        payload.map(|payload| payload.data.reveal())
    }
}

/// Returns true for a word that errors may quote. Others may be part of a secret: `{{` also occurs
/// in secrets that are not meant as templates.
fn is_name(word: &str) -> bool {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "._-/".contains(char);
    word.len() <= LONGEST_NAME && word.chars().all(is_allowed)
}

/// Linux's limit for a host name, in bytes (`HOST_NAME_MAX`).
const MAX_HOSTNAME: usize = 64;

/// Refuses a host name that is too long for a container, with moby's message.
pub fn check_hostname(name: &str) -> Result<(), String> {
    if name.len() > MAX_HOSTNAME {
        Err(format!(
            "hostname {name:?} is too long (maximum {MAX_HOSTNAME} bytes)"
        ))
    } else {
        Ok(())
    }
}

impl ContainerSpec {
    /// Replaces the placeholders in host name, environment and mounts (SwarmKit's
    /// `ExpandContainerSpec`). The error names the field.
    pub fn expanded(&self, fields: &Fields<'_>) -> Result<Self, String> {
        let mut out = self.clone();
        let mut expansion = Expansion::new(fields);
        let mut replace = |what: &str, text: &mut String| -> Result<(), String> {
            *text = expansion
                .text(text)
                .map_err(|why| format!("expanding {what} failed: {why}"))?;
            Ok(())
        };
        replace("hostname", &mut out.hostname)?;
        out.env
            .iter_mut()
            .try_for_each(|variable| replace("env", variable))?;
        for mount in &mut out.mounts {
            replace("mounts", &mut mount.target)?;
            replace("mounts", &mut mount.source)?;
        }
        Ok(out)
    }
}

#[cfg(test)]
mod tests;
