//! Docker's error texts and exit codes for processes that could not be started.
//!
//! Owns: deriving the cause from a shim's refusal, which runc and crun word differently, and
//! wording it like Docker, whose text includes runc's. Pure.

use crate::task_api::Refusal;
use wsw_api::runtime::Error;

/// Docker's exit codes for a first process that could not be run.
const NOT_FOUND: u32 = 127;
const NOT_EXECUTABLE: u32 = 126;
const NOT_STARTED: u32 = 128;
/// Beginnings and ends of crun's texts for a program that is missing, and for one that cannot be
/// executed. They differ between its versions.
const CRUN_MISSING: [(&str, &str); 2] = [
    (
        "executable file `",
        "` not found in $PATH: No such file or directory",
    ),
    (
        "executable file `",
        "` not found: No such file or directory",
    ),
];
const CRUN_REFUSED: [(&str, &str); 4] = [
    ("open executable", ": Permission denied"),
    ("open executable", ": Operation not permitted"),
    (
        "the path `",
        "` exists but it is not executable: Operation not permitted",
    ),
    (
        "the path `",
        "` is not a regular file: Operation not permitted",
    ),
];
/// Beginning of the line that crun writes to a container's output if the kernel refuses its program.
const CRUN_EXEC_FAILED: &[u8] = br#"{"msg":"exec container process"#;

/// Error of a container whose first process is `program`.
pub(crate) fn of_task(step: &str, program: &str, refusal: Refusal) -> Error {
    let Refusal::Status(_, text) = &refusal else {
        return refusal.into();
    };
    let text = as_runc(text, program);
    let code = exit_code(&text);
    let hint = platform_hint(program, code);
    Error::NotStarted {
        code,
        why: format!(
            "starting container failed: failed to {step} task for container: failed to {step} shim task: {text}{hint}"
        ),
    }
}

/// Error of a standalone container whose first process is `program`. The client finds its own exit
/// code by this text.
pub(crate) fn of_standalone(step: &str, program: &str, refusal: Refusal) -> Error {
    match of_exec(program, refusal) {
        Error::NotStarted { code, why } => Error::NotStarted {
            code,
            why: format!(
                "failed to {step} task for container: failed to {step} shim task: {why}{}",
                platform_hint(program, code)
            ),
        },
        other => other,
    }
}

/// Error of a command in a container. The shim's text lacks the code that Docker appends.
pub(crate) fn of_exec(program: &str, refusal: Refusal) -> Error {
    let Refusal::Status(_, text) = &refusal else {
        return refusal.into();
    };
    let text = as_runc(text, program);
    Error::NotStarted {
        code: exit_code(&text),
        why: format!("{text}: unknown"),
    }
}

/// Follows Docker's text, which blames permissions if a WebAssembly program is in a Linux image.
fn platform_hint(program: &str, code: u32) -> &'static str {
    match code == NOT_EXECUTABLE && program.ends_with(".wasm") {
        true => "; this is a Linux image, build it for the platform wasi/wasm",
        false => "",
    }
}

fn as_runc(text: &str, program: &str) -> String {
    let split = |(before, after): &(&str, &str)| {
        let (head, rest) = text.split_once(before)?;
        let (named, tail) = rest.split_once(after)?;
        Some((head, named, tail))
    };
    let (head, program, why, tail) =
        if let Some((head, named, tail)) = CRUN_MISSING.iter().find_map(split) {
            let why = if named.contains('/') {
                format!("stat {named}: no such file or directory")
            } else {
                "executable file not found in $PATH".to_owned()
            };
            (head, named, why, tail)
        } else if let Some((head, _, tail)) = CRUN_REFUSED.iter().find_map(split) {
            (head, program, "permission denied".to_owned(), tail)
        } else {
            return text.to_owned();
        };
    format!("{head}unable to start container process: exec: \"{program}\": {why}{tail}")
}

/// Returns runc's line for the first output of a container, if that is crun's report of a failed `execve`.
pub(crate) fn of_first_output(output: &[u8]) -> Option<Vec<u8>> {
    if !output.starts_with(CRUN_EXEC_FAILED) {
        return None;
    }
    let report: serde_json::Value = serde_json::from_slice(output).ok()?;
    let (_, rest) = report.get("msg")?.as_str()?.split_once('`')?;
    let (program, why) = rest.rsplit_once("`: ")?;
    let end = if output.ends_with(b"\r\n") {
        "\r\n"
    } else {
        "\n"
    };
    Some(format!("exec {program}: {}{end}", why.to_lowercase()).into_bytes())
}

fn exit_code(text: &str) -> u32 {
    let text = text.to_lowercase();
    let says = |words: &[&str]| words.iter().any(|word| text.contains(word));
    // runc's own error text is missing then, and the message names the missing file that should
    // contain it.
    if says(&["unable to retrieve oci runtime error"]) {
        NOT_STARTED
    } else if says(&[
        "executable file not found",
        "not found in $path",
        "no such file or directory",
    ]) {
        NOT_FOUND
    } else if says(&["permission denied", "is a directory", "exec format error"]) {
        NOT_EXECUTABLE
    } else {
        NOT_STARTED
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ttrpc::Code;

    #[test]
    fn start_errors_match_dockers_codes_and_texts() {
        for (text, code, expected) in [
            (
                "exec: \"x\": executable file not found in $PATH",
                127,
                "exec: \"x\": executable file not found in $PATH",
            ),
            (
                "failed: executable file `x` not found in $PATH: No such file or directory",
                127,
                "exec: \"x\": executable file not found in $PATH: unknown",
            ),
            (
                "failed: executable file `/x` not found in $PATH: No such file or directory",
                127,
                "exec: \"/x\": stat /x: no such file or directory: unknown",
            ),
            (
                "failed: open executable: Permission denied",
                126,
                "failed: unable to start container process: exec: \"own\": permission denied: unknown",
            ),
            (
                "exec: \"/x\": permission denied",
                126,
                "exec: \"/x\": permission denied",
            ),
            (
                "unable to retrieve OCI runtime error (open /b/log.json: no such file or directory): runc did not terminate successfully: exit status 5",
                128,
                "",
            ),
            ("something else", 128, "something else: unknown"),
        ] {
            let Error::NotStarted { code: found, why } =
                of_exec("own", Refusal::Status(Code::UNKNOWN, text.into()))
            else {
                panic!("{text}")
            };
            assert!(
                found == code && why.contains(expected),
                "{text}: {found}, {why}"
            );
        }
    }

    #[test]
    fn standalone_containers_have_dockers_full_text() {
        let text = "OCI runtime create failed: runc create failed: unable to start container process: exec: \"x\": executable file not found in $PATH";
        let refusal = Refusal::Status(Code::UNKNOWN, text.into());
        let error = of_standalone("create", "x", refusal);
        let why = format!(
            "failed to create task for container: failed to create shim task: {text}: unknown"
        );
        assert_eq!(error, Error::NotStarted { code: 127, why });
    }
}
