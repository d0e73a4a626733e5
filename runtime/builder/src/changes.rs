//! Instructions that change an image's configuration without a build: `docker commit --change` and
//! `docker import --change`.
//!
//! Owns: which instructions these are, and their effect on the configuration.

use crate::Error;
use crate::config::RunConfig;
use crate::language::{Dockerfile, Instruction, Kind, words};
use crate::steps::settings::{check_signal, health_check, ports};
use serde_json::{Value, json};
use wsw_archive::path;

const ESCAPE: char = '\\';
const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];

/// Applies instructions to a configuration (`Config` in Docker's API), one after the other. An empty
/// `Cmd` or `Entrypoint` in the result was set by an instruction.
pub fn change_config(config: Value, changes: &[String]) -> Result<Value, Error> {
    if changes.iter().all(|change| change.trim().is_empty()) {
        return Ok(config);
    }
    let failed = |error: serde_json::Error| Error::Failed(format!("Config: {error}"));
    let mut config: RunConfig = serde_json::from_value(config).map_err(failed)?;
    let file = Dockerfile::parse(changes.join("\n").as_bytes())?;
    let (mut has_cmd, mut has_entrypoint) = (false, false);
    for instruction in &file.instructions {
        apply(&mut config, instruction, has_cmd)?;
        has_cmd |= matches!(instruction.kind, Kind::Cmd(_));
        has_entrypoint |= matches!(instruction.kind, Kind::Entrypoint(_));
    }
    let mut changed = serde_json::to_value(&config).map_err(failed)?;
    if has_cmd {
        changed["Cmd"] = json!(config.cmd);
    }
    if has_entrypoint {
        changed["Entrypoint"] = json!(config.entrypoint);
    }
    Ok(changed)
}

fn apply(config: &mut RunConfig, instruction: &Instruction, has_cmd: bool) -> Result<(), Error> {
    let bad = |message: String| Error::Syntax {
        line: instruction.line,
        message,
    };
    let before = config.clone();
    let lookup = |name: &str| before.variable(name);
    let word = |text: &String| words::expand(text, ESCAPE, &lookup).map_err(bad);
    let default_shell = DEFAULT_SHELL.map(str::to_owned);
    let shell = if config.shell.is_empty() {
        &default_shell[..]
    } else {
        &before.shell
    };
    match &instruction.kind {
        Kind::Cmd(command) => config.cmd = command.arguments(shell),
        Kind::Entrypoint(command) => {
            config.entrypoint = command.arguments(shell);
            // The earlier arguments belong to the earlier program.
            if !has_cmd {
                config.cmd.clear();
            }
        }
        Kind::Env(pairs) => {
            for (name, value) in pairs {
                config.set_variable(&word(name)?, &word(value)?);
            }
        }
        Kind::Label(pairs) => {
            for (name, value) in pairs {
                config.labels.insert(word(name)?, word(value)?);
            }
        }
        Kind::Expose(given) => {
            let given = given.iter().map(word).collect::<Result<Vec<_>, _>>()?;
            let ports = ports(&given).map_err(bad)?.into_iter();
            config
                .exposed_ports
                .extend(ports.map(|port| (port, json!({}))));
        }
        Kind::Volume(paths) => {
            for path in paths {
                config.volumes.insert(word(path)?, json!({}));
            }
        }
        Kind::User(user) => config.user = word(user)?,
        Kind::WorkDir(directory) => {
            let directory = word(directory)?;
            config.working_dir = if directory.starts_with('/') {
                path::clean(&directory)
            } else {
                path::clean(&format!("/{}/{directory}", before.working_dir))
            };
        }
        Kind::StopSignal(signal) => {
            config.stop_signal = word(signal)?;
            check_signal(&config.stop_signal).map_err(bad)?;
        }
        Kind::HealthCheck(check) => config.healthcheck = Some(health_check(check)),
        Kind::OnBuild(trigger) => config.on_build.push(trigger.clone()),
        Kind::From(_)
        | Kind::Arg(_)
        | Kind::Copy(_)
        | Kind::Run(_)
        | Kind::Shell(_)
        | Kind::Maintainer(_) => {
            let name = instruction.text.split_whitespace().next();
            return Err(Error::Failed(format!(
                "{} is not a valid change command",
                name.unwrap_or_default().to_lowercase()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(config: Value, changes: &[&str]) -> Result<Value, String> {
        let changes: Vec<String> = changes.iter().map(|change| (*change).to_owned()).collect();
        change_config(config, &changes).map_err(|error| error.to_string())
    }

    #[test]
    fn applies_each_instruction() {
        let config = json!({"Env": ["A=1"], "Cmd": ["old"], "WorkingDir": "/srv", "User": "u"});
        let changes = [
            "ENTRYPOINT [\"/bin/app\"]",
            "CMD serve $A",
            "ENV A=2 B=\"x $A\"",
            "EXPOSE 80 53/udp",
            "LABEL a=b",
            "VOLUME /data",
            "WORKDIR app",
            "STOPSIGNAL SIGQUIT",
            "HEALTHCHECK --interval=5s CMD true",
            "ONBUILD RUN make",
        ];
        let expected = json!({
            "Env": ["A=2", "B=x 1"], "Cmd": ["/bin/sh", "-c", "serve $A"],
            "Entrypoint": ["/bin/app"], "WorkingDir": "/srv/app", "User": "u",
            "ExposedPorts": {"80/tcp": {}, "53/udp": {}}, "Labels": {"a": "b"},
            "Volumes": {"/data": {}}, "StopSignal": "SIGQUIT", "OnBuild": ["RUN make"],
            "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 5_000_000_000_u64},
        });
        assert_eq!(changed(config, &changes).unwrap(), expected);
    }

    #[test]
    fn entrypoints_drop_earlier_arguments() {
        let config = || json!({"Cmd": ["old"], "Entrypoint": ["e"]});
        let of = |changes: &[&str]| changed(config(), changes).unwrap();
        assert_eq!(of(&["ENTRYPOINT [\"f\"]"]), json!({"Entrypoint": ["f"]}));
        assert_eq!(of(&["ENTRYPOINT []"]), json!({"Entrypoint": []}));
        assert_eq!(
            of(&["CMD [\"c\"]", "ENTRYPOINT [\"f\"]"]),
            json!({"Cmd": ["c"], "Entrypoint": ["f"]})
        );
        assert_eq!(of(&[]), config());
    }

    #[test]
    fn refuses_instructions_that_need_a_build() {
        for (change, expected) in [
            ("RUN true", "run is not a valid change command"),
            ("FROM x", "from is not a valid change command"),
            ("NOSUCH x", "unknown instruction: NOSUCH"),
            ("EXPOSE x", "invalid containerPort: x"),
        ] {
            let error = changed(json!({}), &[change]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
