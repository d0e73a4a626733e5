//! Instructions that change only the configuration: `ENV`, `CMD`, `LABEL` and so on.
//!
//! Owns: their effect, with variables replaced, and their lines in the history.

use super::{Session, State};
use crate::Error;
use crate::language::{Command, HealthCheck, Instruction, Kind, words};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Replaces the variables of an instruction.
pub(super) struct Expand<'a> {
    pub state: &'a State,
    pub escape: char,
    pub line: u32,
}

impl Expand<'_> {
    fn explain(&self, text: &str, message: String) -> Error {
        Error::Syntax {
            line: self.line,
            message: format!("failed to process {text:?}: {message}"),
        }
    }

    pub(super) fn word(&self, text: &str) -> Result<String, Error> {
        words::expand(text, self.escape, &|name| self.state.variable(name))
            .map_err(|message| self.explain(text, message))
    }

    /// Replaces the variables of a heredoc.
    pub(super) fn text(&self, text: &str) -> Result<String, Error> {
        words::expand_text(text, &|name| self.state.variable(name))
            .map_err(|message| self.explain("heredoc", message))
    }

    fn words(&self, given: &[String]) -> Result<Vec<String>, Error> {
        let mut all = Vec::new();
        for text in given {
            let words = words::expand_all(text, self.escape, &|name| self.state.variable(name));
            all.extend(words.map_err(|message| self.explain(text, message))?);
        }
        Ok(all)
    }

    pub(super) fn pairs(&self, given: &[(String, String)]) -> Result<Vec<(String, String)>, Error> {
        let pair = |(name, value): &(String, String)| Ok((self.word(name)?, self.word(value)?));
        given.iter().map(pair).collect()
    }
}

/// Formats a command line as the history shows it.
fn listed(arguments: &[String]) -> String {
    let quoted: Vec<String> = arguments.iter().map(|one| format!("{one:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

/// Applies an instruction. Returns its line in the history.
pub(super) fn apply(
    state: &mut State,
    instruction: &Instruction,
    session: &Session,
    escape: char,
) -> Result<String, Error> {
    let expand = Expand {
        state,
        escape,
        line: instruction.line,
    };
    let bad = |message: String| Error::Syntax {
        line: instruction.line,
        message,
    };
    let shell = state.config.shell();
    Ok(match &instruction.kind {
        Kind::Arg(arguments) => return declare(state, arguments, session, instruction, escape),
        Kind::Env(given) => {
            let mut text = "ENV".to_owned();
            for (name, value) in expand.pairs(given)? {
                state.set_env(&name, &value);
                text += &format!(" {name}={value}");
            }
            text
        }
        Kind::Label(given) => {
            let mut text = "LABEL".to_owned();
            for (name, value) in expand.pairs(given)? {
                text += &format!(" {name}={value}");
                state.config.config.labels.insert(name, value);
            }
            text
        }
        Kind::Cmd(command) => {
            state.config.config.cmd = command.arguments(&shell);
            let text = format!("CMD {}", listed(&state.config.config.cmd));
            state
                .config
                .config
                .other
                .insert("ArgsEscaped".into(), json!(true));
            state.is_cmd_set = true;
            text
        }
        Kind::Entrypoint(command) => {
            state.config.config.entrypoint = command.arguments(&shell);
            // The base image's arguments belong to its own program.
            if !state.is_cmd_set {
                state.config.config.cmd.clear();
            }
            format!("ENTRYPOINT {}", listed(&state.config.config.entrypoint))
        }
        Kind::Expose(given) => {
            let ports = ports(&expand.words(given)?).map_err(bad)?;
            let text = format!("EXPOSE {}", listed(&ports));
            state
                .config
                .config
                .exposed_ports
                .extend(ports.into_iter().map(|port| (port, json!({}))));
            text
        }
        Kind::Volume(given) => {
            let paths = given.iter().map(|path| expand.word(path));
            let paths = paths.collect::<Result<Vec<_>, Error>>()?;
            if paths.iter().any(|path| path.trim().is_empty()) {
                return Err(bad("VOLUME specified can not be an empty string".into()));
            }
            let text = format!("VOLUME {}", listed(&paths));
            state
                .config
                .config
                .volumes
                .extend(paths.into_iter().map(|path| (path, json!({}))));
            text
        }
        Kind::User(user) => {
            state.config.config.user = expand.word(user)?;
            format!("USER {}", state.config.config.user)
        }
        Kind::StopSignal(signal) => {
            state.config.config.stop_signal = expand.word(signal)?;
            check_signal(&state.config.config.stop_signal).map_err(bad)?;
            format!("STOPSIGNAL {}", state.config.config.stop_signal)
        }
        Kind::HealthCheck(check) => {
            let value = health_check(check);
            let text = format!("HEALTHCHECK {value}");
            state.config.config.healthcheck = Some(value);
            text
        }
        Kind::Shell(given) => {
            state.config.config.shell.clone_from(given);
            format!("SHELL {}", listed(given))
        }
        Kind::OnBuild(trigger) => {
            state.config.config.on_build.push(trigger.clone());
            format!("ONBUILD {trigger}")
        }
        Kind::Maintainer(name) => {
            state.config.author.clone_from(name);
            format!("MAINTAINER {}", state.config.author)
        }
        // `Session::apply` carries out all others.
        Kind::From(_) | Kind::Copy(_) | Kind::Run(_) | Kind::WorkDir(_) => {
            return Err(bad(format!("unexpected instruction: {}", instruction.text)));
        }
    })
}

/// `ARG`: a value of the client wins over the default, which wins over one from before `FROM`.
/// Without any of them the variable stays as it is.
fn declare(
    state: &mut State,
    arguments: &[(String, Option<String>)],
    session: &Session,
    instruction: &Instruction,
    escape: char,
) -> Result<String, Error> {
    let mut text = "ARG".to_owned();
    for (name, default) in arguments {
        let expand = Expand {
            state,
            escape,
            line: instruction.line,
        };
        let name = expand.word(name)?;
        let given = session
            .build
            .options
            .arguments
            .get(&name)
            .cloned()
            .flatten();
        let value = match (given, default) {
            (Some(given), _) => Some(given),
            (None, Some(default)) => Some(expand.word(default)?),
            (None, None) => session.plan.global(&name),
        };
        text += &match &value {
            Some(value) => format!(" {name}={value}"),
            None => format!(" {name}"),
        };
        state.arguments.extend(value.map(|value| (name, value)));
    }
    Ok(text)
}

/// Ports with their protocols; a range becomes all of its ports.
pub(crate) fn ports(given: &[String]) -> Result<Vec<String>, String> {
    let mut ports = Vec::new();
    for text in given {
        // An address and a port of the host have no meaning in an image.
        let text = text.rsplit(':').next().unwrap_or_default();
        let (range, protocol) = text.split_once('/').unwrap_or((text, ""));
        let protocol = match protocol {
            "" => "tcp".to_owned(),
            given => given.to_ascii_lowercase(),
        };
        if !matches!(protocol.as_str(), "tcp" | "udp" | "sctp") {
            return Err(format!("invalid proto: {protocol}"));
        }
        let range = port_range(range).ok_or_else(|| format!("invalid containerPort: {range}"))?;
        ports.extend(range.map(|port| format!("{port}/{protocol}")));
    }
    ports.sort();
    ports.dedup();
    Ok(ports)
}

fn port_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (first <= last).then_some(first..=last)
}

/// Accepts numbers and names, with or without `SIG`.
pub(crate) fn check_signal(signal: &str) -> Result<(), String> {
    wsw_api::signal::parse(signal).map(drop)
}

/// Converts a health check to the form of the image's configuration.
pub(crate) fn health_check(check: &HealthCheck) -> Value {
    let HealthCheck::Check {
        command,
        interval,
        timeout,
        start_period,
        start_interval,
        retries,
    } = check
    else {
        return json!({"Test": ["NONE"]});
    };
    let test = match command {
        Command::Exec(arguments) => [&["CMD".to_owned()], &arguments[..]].concat(),
        Command::Shell(text) => vec!["CMD-SHELL".to_owned(), text.clone()],
    };
    let numbers = [
        ("Interval", interval),
        ("Timeout", timeout),
        ("StartPeriod", start_period),
        ("StartInterval", start_interval),
        ("Retries", retries),
    ];
    let numbers = numbers.into_iter().filter(|(_, number)| **number != 0);
    let mut fields: BTreeMap<&str, Value> = numbers
        .map(|(name, number)| (name, json!(number)))
        .collect();
    fields.insert("Test", json!(test));
    json!(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exposes_ranges_of_ports() {
        let given = |text: &str| ports(&[text.to_owned()]);
        assert_eq!(given("80").unwrap(), ["80/tcp"]);
        assert_eq!(given("53-54/UDP").unwrap(), ["53/udp", "54/udp"]);
        for bad in ["a", "70000", "9-8", "80/xyz"] {
            assert!(given(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn accepts_signals_by_name_and_number() {
        for good in ["SIGTERM", "quit", "9", "RTMIN+3"] {
            assert_eq!(check_signal(good), Ok(()));
        }
        for bad in ["", "0", "99", "$x"] {
            assert!(check_signal(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn health_checks_omit_defaults() {
        let check = HealthCheck::Check {
            command: Command::Shell("true".into()),
            interval: 5,
            timeout: 0,
            start_period: 0,
            start_interval: 0,
            retries: 2,
        };
        let expected = json!({"Test": ["CMD-SHELL", "true"], "Interval": 5, "Retries": 2});
        assert_eq!(health_check(&check), expected);
        assert_eq!(health_check(&HealthCheck::None), json!({"Test": ["NONE"]}));
    }
}
