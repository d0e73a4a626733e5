//! Runs the programs that write NAT and filter rules.

use std::io::Write;
use std::process::{Command, Stdio};
use wsw_shim_common::search_path;

/// Runs a program in the calling thread's network namespace and returns its output.
pub(crate) fn run(
    program: &str,
    arguments: &[&str],
    input: Option<&str>,
) -> Result<String, String> {
    let path = search_path::current();
    let file =
        search_path::find(&path, program).ok_or_else(|| format!("{program} is not installed"))?;
    let mut command = Command::new(file);
    command
        .args(arguments)
        .env_clear()
        .env("PATH", path)
        .stdin(if input.is_some() {
            Stdio::piped()
        } else {
            Stdio::null()
        });
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| format!("{program}: {error}"))?;
    if let (Some(text), Some(mut stdin)) = (input, child.stdin.take()) {
        let _ = stdin.write_all(text.as_bytes());
    }
    let output = child
        .wait_with_output()
        .map_err(|error| format!("{program}: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(format!("{program}: {}", text(&output.stderr)))
    }
}
