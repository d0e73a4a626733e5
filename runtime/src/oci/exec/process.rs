//! Process settings of a command, as Docker derives them: the container's own, with the command's
//! arguments, user, working directory and environment.
//!
//! Pure. Restrictions of the container's process (bounding set, no new privileges, limits) also
//! apply to its commands, unless they are privileged.

use crate::oci::bundle::users::User;
use crate::oci::bundle::{confine, entries};
use crate::process_spec::merged;
use oci_spec::runtime::Process;
use wsw_api::exec::{Command, Size};
use wsw_api::runtime::Result;

/// Variable that Docker sets for processes with a terminal.
const TERMINAL: &str = "TERM=xterm";

/// Derives a command's process from the container's first one. `given` are the capabilities of a
/// privileged command, as a bit set.
pub(crate) fn build_process(
    mut process: Process,
    command: &Command,
    user: Option<User>,
    size: Option<Size>,
    given: u64,
) -> Result<Process> {
    let mut env = process.env_mut().take().unwrap_or_default();
    // Set by Docker for the container's terminal, which this command does not have.
    if !command.tty && process.terminal() == Some(true) {
        env.retain(|variable| variable != TERMINAL);
    }
    if command.tty && !env.iter().any(|variable| variable.starts_with("TERM=")) {
        env.push(TERMINAL.into());
    }
    process
        .set_args(Some(command.args.clone()))
        .set_env(Some(merged(env.iter().chain(&command.env))))
        .set_terminal(Some(command.tty));
    if !command.dir.is_empty() {
        process.set_cwd(command.dir.clone().into());
    }
    if let Some(size) = size.filter(|_| command.tty) {
        process.set_console_size(Some(entries::console_size(size)?));
    }
    if let Some(user) = user {
        process.set_user(entries::user(&user));
    }
    if command.privileged {
        // It has them like root, whatever its user is.
        process.set_capabilities(Some(confine::capabilities(&confine::in_set(given), 0)?));
    }
    Ok(process)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn sets_term_only_with_a_terminal() {
        let mut first = Process::default();
        let env = ["PATH=/bin", "TERM=xterm", "A=1"].map(String::from);
        first.set_terminal(Some(true)).set_env(Some(env.into()));
        let env = |tty| {
            let command = Command {
                tty,
                ..Command::default()
            };
            let process = build_process(first.clone(), &command, None, None, 0).unwrap();
            json!(process.env())
        };
        assert_eq!(env(false), json!(["PATH=/bin", "A=1"]));
        assert_eq!(env(true), json!(["PATH=/bin", "TERM=xterm", "A=1"]));
    }

    fn made(command: &Command, user: Option<User>) -> Value {
        let first = json!({
            "args": ["tail"], "env": ["PATH=/bin", "A=1"], "cwd": "/www", "user": {"uid": 0}, "noNewPrivileges": true, "terminal": false,
            "capabilities": {"bounding": ["CAP_CHOWN"]}, "rlimits": [{"type": "RLIMIT_CORE", "hard": 2, "soft": 1}],
        });
        let first = serde_json::from_value(first).unwrap();
        let size = Size {
            height: 4,
            width: 9,
        };
        json!(build_process(first, command, user, Some(size), 0x3f_feff_ffff).unwrap())
    }

    #[test]
    fn command_inherits_the_containers_process_settings() {
        let plain = made(
            &Command {
                args: vec!["true".into()],
                ..Command::default()
            },
            None,
        );
        assert_eq!(
            (&plain["args"], &plain["cwd"], &plain["env"]),
            (
                &json!(["true"]),
                &json!("/www"),
                &json!(["PATH=/bin", "A=1"])
            )
        );
        assert_eq!(
            (
                &plain["noNewPrivileges"],
                &plain["rlimits"],
                &plain["capabilities"]["bounding"]
            ),
            (
                &json!(true),
                &json!([{"type": "RLIMIT_CORE", "hard": 2, "soft": 1}]),
                &json!(["CAP_CHOWN"])
            )
        );
        assert!(plain["consoleSize"].is_null());
        let command = Command {
            env: vec!["A=2".into(), "B=3".into()],
            dir: "/tmp".into(),
            tty: true,
            privileged: true,
            ..Command::default()
        };
        let user = User {
            uid: 33,
            gid: 34,
            groups: vec![50],
        };
        let other = made(&command, Some(user));
        assert_eq!(
            other["env"],
            json!(["PATH=/bin", "A=2", "TERM=xterm", "B=3"])
        );
        assert_eq!(
            (
                &other["cwd"],
                &other["terminal"],
                &other["consoleSize"]["width"]
            ),
            (&json!("/tmp"), &json!(true), &json!(9))
        );
        assert_eq!(
            other["user"],
            json!({"uid": 33, "gid": 34, "additionalGids": [50]})
        );
        let effective = other["capabilities"]["effective"].as_array().unwrap();
        assert!(
            effective.len() == 37
                && effective.contains(&json!("CAP_SYS_ADMIN"))
                && !effective.contains(&json!("CAP_SYS_RESOURCE")),
            "no more than can be given"
        );
    }
}
