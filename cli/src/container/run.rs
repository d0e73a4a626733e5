//! `run`: creates a container, starts it, and ends with its exit code.

use super::{
    attached::{self, AttachedClient},
    create::{self, FAILED, with_help},
};
use crate::{Session, args::Matches, errors::Error, output, terminal};

/// Exit codes for a command that cannot be executed, and for one that does not exist.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let refused = |why: &dyn std::fmt::Display| with_help(FAILED, &why, "run");
    create::check_pull(&matches).map_err(|why| refused(&why))?;
    let mut request =
        create::request(session.client.host(), &matches).map_err(|why| refused(&why))?;
    if matches.on("watch") {
        return Box::pin(super::watch::run(&session, &matches, request)).await;
    }
    let tty = request.tty();
    if matches.on("detach") {
        if !matches.list("attach").is_empty() {
            return Err(Error::plain(
                "conflicting options: cannot specify both --attach and --detach",
            ));
        }
        request.attach_stdin = None;
        request.attach_stdout = None;
        request.attach_stderr = None;
        request.stdin_once = None;
    }
    let stdin = request.attach_stdin();
    let (stdout, stderr) = (request.attach_stdout(), request.attach_stderr());
    if tty && stdin && !terminal::stdin_is_terminal() {
        return Err(Error::plain("the input device is not a TTY"));
    }
    let id = create::send(&session, &matches, request)
        .await
        .map_err(|error| with_exit_code(&error))?;
    if !stdin && !stdout && !stderr {
        output::line(&id)?;
        return attached::start(&session, &id)
            .await
            .map_err(|error| with_exit_code(&error));
    }
    let attached = AttachedClient {
        id: &id,
        stdin,
        stdout,
        stderr,
        tty,
        proxies: !matches.changed("sig-proxy") || matches.on("sig-proxy"),
        auto_remove: matches.on("rm"),
        detach_keys: terminal::keys(matches.text("detach-keys")),
    };
    let code = attached
        .start(&session)
        .await
        .map_err(|error| with_exit_code(&error))?;
    attached::result(code)
}

/// Chooses the exit code by the text of the daemon's message, as docker does.
fn with_exit_code(error: &Error) -> Error {
    let text = error.to_string();
    let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    let code = if has(&["executable file not found", "no such file or directory"]) {
        NOT_FOUND
    } else if has(&["permission denied", "is a directory"]) {
        NOT_EXECUTABLE
    } else {
        FAILED
    };
    with_help(code, &text, "run")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_follows_the_message() {
        for (message, code) in [
            ("exec: \"x\": executable file not found in $PATH", 127),
            ("exec: \"/etc\": is a directory", 126),
            ("Conflict", 125),
        ] {
            let error = Error::Daemon {
                status: 400,
                message: message.into(),
            };
            assert_eq!(with_exit_code(&error).exit_code(), code, "{message}");
        }
    }
}
