//! Commands that run in a container after its start and before its stop: the labels `wsw.post-start` and
//! `wsw.pre-stop`.

use crate::error::Result;
use crate::exec::Command;
use crate::labels;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One item of a label's JSON list. The keys are those of the Compose specification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Hook {
    pub command: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
}

impl From<Hook> for Command {
    fn from(hook: Hook) -> Self {
        let variables = hook.environment.iter();
        Self {
            args: hook.command,
            env: variables
                .map(|(name, value)| format!("{name}={value}"))
                .collect(),
            user: hook.user,
            dir: hook.working_dir,
            privileged: hook.privileged,
            stdout: true,
            stderr: true,
            ..Self::default()
        }
    }
}

/// Returns the commands of one of the two labels. An error has no part of the value, which may contain a
/// password.
pub fn parse(labels: &BTreeMap<String, String>, name: &str) -> Result<Vec<Command>> {
    let Some(value) = labels.get(name) else {
        return Ok(Vec::new());
    };
    let hooks = serde_json::from_str::<Vec<Hook>>(value).ok();
    let hooks = hooks.filter(|all| all.iter().all(|hook| !hook.command.is_empty()));
    let wanted = || labels::find(name).map(|label| label.kind.describe());
    let hooks = hooks
        .ok_or_else(|| labels::refused(name, format!("use {}", wanted().unwrap_or_default())))?;
    Ok(hooks.into_iter().map(Command::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labels::PRE_STOP;

    fn read(value: &str) -> Result<Vec<Command>> {
        parse(&[(PRE_STOP.into(), value.into())].into(), PRE_STOP)
    }

    #[test]
    fn hooks_become_commands() {
        let all = read(r#"[{"command": ["a", "b"], "user": "7", "environment": {"A": "1"}}]"#);
        let command = &all.unwrap()[0];
        assert_eq!(command.args, ["a", "b"]);
        assert_eq!((&*command.user, &*command.env[0]), ("7", "A=1"));
    }

    #[test]
    fn bad_values_are_refused_without_being_shown() {
        for value in ["secret", "[{}]", r#"[{"command": ["a"], "secret": 1}]"#] {
            let error = read(value).unwrap_err().message;
            assert!(error.contains(PRE_STOP) && !error.contains("secret"));
        }
    }
}
