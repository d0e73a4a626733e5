//! Probes a container runtime by creating and removing one empty container.
//!
//! ```text
//! daemon ── wsw container-probe (adopts and reaps orphaned processes) ── runc create, runc delete
//! ```
//! Owns: that subcommand, its request and its answer. A container's first process outlives the runc
//! that made it and exits with the container: the subcommand is the parent that reaps it.
//! Invariant: a probe leaves no file, no process and no zombie.
//! Never: runs a process in the container.

use super::hybrid_cgroups;
use rustix::process::{DumpableBehavior, WaitOptions, getpid, set_child_subreaper, wait};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::{Duration, Instant};
use tokio::process::Command;
use wsw_archive::files;

/// Hidden subcommand of the probe.
pub const SUBCOMMAND: &str = "container-probe";
/// Time limit of one of the two steps: it takes some 30 ms, on a busy machine a second.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit of the whole probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(25);
/// Time limit for killed processes to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);
const REAP_INTERVAL: Duration = Duration::from_millis(2);
/// Length limit of a program's error text.
const MAX_ERROR: usize = 400;
const MAX_OUTPUT: u64 = 64 << 10;

/// Binary to probe, and the directory and cgroup to use.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProbeRequest {
    pub directory: PathBuf,
    pub program: PathBuf,
    pub path: String,
    pub cgroup: String,
    /// The container has a mount that is read-only with all mounts below it.
    pub with_rro: bool,
}

/// Reason why a probe has no result.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ProbeError {
    /// A time limit has passed, which says nothing about the runtime on a busy machine.
    Slow,
    Failed(String),
}

impl From<String> for ProbeError {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// Runs the probe in a process of its own.
pub(crate) async fn run_probe(exe: &Path, request: &ProbeRequest) -> Result<Duration, ProbeError> {
    let mut command = Command::new(exe);
    command
        .arg0("wsw")
        .arg(SUBCOMMAND)
        .arg(json!(request).to_string())
        .env_clear()
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let result = tokio::time::timeout(PROBE_TIMEOUT, command.output())
        .await
        .map_err(|_| ProbeError::Slow)?;
    let output = result.map_err(|error| error.to_string())?;
    match serde_json::from_slice::<Result<Duration, ProbeError>>(&output.stdout) {
        Ok(answer) => answer,
        Err(_) => Err(ProbeError::Failed(format!(
            "the probe ended with {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        ))),
    }
}

/// Entry point of the subcommand: the request is the first argument, the answer is printed as JSON.
pub fn main(words: &[String]) -> ExitCode {
    let Some(request) = words
        .first()
        .and_then(|text| serde_json::from_str::<ProbeRequest>(text).ok())
    else {
        return ExitCode::FAILURE;
    };
    // Like the daemon, whose descriptors the wrapper of crun has to open.
    let hidden = rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable);
    let made = hidden
        .and(set_child_subreaper(Some(getpid())))
        .map_err(|error| error.to_string());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string());
    let answer = made
        .and(runtime)
        .map_err(ProbeError::Failed)
        .and_then(|runtime| runtime.block_on(probe(&request)));
    reap_all();
    println!("{}", json!(answer));
    ExitCode::SUCCESS
}

/// Reaps all children, its own and adopted ones.
fn reap_all() {
    let begin = Instant::now();
    while begin.elapsed() < KILL_TIMEOUT {
        match wait(WaitOptions::NOHANG) {
            Ok(Some(_)) => {}
            Ok(None) => std::thread::sleep(REAP_INTERVAL),
            Err(_) => return,
        }
    }
}

/// Creates a container and removes it; returns the time that creating it took.
pub(crate) async fn probe(
    ProbeRequest {
        directory,
        program,
        path,
        cgroup,
        with_rro,
    }: &ProbeRequest,
) -> Result<Duration, ProbeError> {
    let failed =
        |error: std::io::Error| ProbeError::Failed(format!("{}: {error}", directory.display()));
    files::remove_tree(directory).map_err(failed)?;
    let root = directory.join("rootfs");
    for made in [
        &root.join("proc"),
        &root.join("dev"),
        &root.join("mnt"),
        &directory.join("state"),
    ] {
        std::fs::create_dir_all(made).map_err(failed)?;
    }
    // The runtime checks that the program exists; it never runs.
    std::fs::write(root.join("x"), "")
        .and_then(|()| std::fs::set_permissions(root.join("x"), PermissionsExt::from_mode(0o755)))
        .map_err(failed)?;
    let spaces = ["pid", "ipc", "uts", "mount", "network"].map(|kind| json!({"type": kind}));
    let options = ["rbind", if *with_rro { "rro" } else { "ro" }];
    let bind = json!({"destination": "/mnt", "type": "bind", "source": root.join("mnt"), "options": options});
    let config = json!({
        "ociVersion": "1.0.2",
        "process": {"terminal": false, "user": {"uid": 0, "gid": 0}, "args": ["/x"], "env": ["PATH=/"], "cwd": "/"},
        "root": {"path": root, "readonly": true},
        "mounts": [{"destination": "/proc", "type": "proc", "source": "proc"}, {"destination": "/dev", "type": "tmpfs", "source": "tmpfs"}, bind],
        "linux": {"namespaces": spaces, "cgroupsPath": cgroup, "resources": {"devices": [{"allow": false, "access": "rwm"}]}},
    });
    std::fs::write(directory.join("config.json"), config.to_string()).map_err(failed)?;
    let id = format!("probe{}", std::process::id());
    let begin = Instant::now();
    let words = ["create", "--bundle", &directory.to_string_lossy(), &id];
    let create = run(directory, program, path, &words);
    let made = hybrid_cgroups::creating(program, directory, create).await;
    let made = made.map_err(failed).flatten();
    let took = begin.elapsed();
    let gone = run(directory, program, path, &["delete", "--force", &id]).await;
    let removed = files::remove_tree(directory).map_err(failed);
    made.and(gone).and(removed).map(|()| took)
}

/// Runs one step. Output goes to a file, because the container's first process inherits it and
/// would keep a pipe open.
async fn run(
    directory: &Path,
    program: &Path,
    path: &str,
    words: &[&str],
) -> Result<(), ProbeError> {
    let log = directory.join("output");
    let output =
        std::fs::File::create(&log).map_err(|error| format!("{}: {error}", log.display()))?;
    let mut command = Command::new(program);
    command
        .arg("--root")
        .arg(directory.join("state"))
        .args(words)
        .env_clear()
        .env("PATH", path)
        .current_dir(directory);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(output)
        .kill_on_drop(true);
    let result = tokio::time::timeout(STEP_TIMEOUT, command.status())
        .await
        .map_err(|_| ProbeError::Slow)?;
    let status = result.map_err(|error| error.to_string())?;
    if status.success() {
        return Ok(());
    }
    let output = files::read_bounded(&log, MAX_OUTPUT).unwrap_or_default();
    let output = String::from_utf8_lossy(&output);
    // runc prints its warnings before the error.
    let last = output.trim().lines().last().unwrap_or_default();
    let text: String = last.chars().take(MAX_ERROR).collect();
    Err(ProbeError::Failed(if text.is_empty() {
        status.to_string()
    } else {
        text
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::CommandExt;

    /// Fake runtime. Its container's first process writes the id of its parent once the creating
    /// process has exited, and exits with the container.
    const PROGRAM: &str = r#"#!/bin/sh
case "$3" in
create) maker=$$ sh -c 'echo $$ >first; while parent=$(sed -n "s/^PPid:.//p" /proc/$$/status); [ "$parent" = "$maker" ]; do sleep 0.01; done; echo $parent >parent; exec sleep 600' & ;;
delete) while ! [ -s parent ]; do sleep 0.01; done; cp parent ..; kill -9 $(cat first); cp first .. ;;
esac
"#;

    #[test]
    fn reaps_all_processes_of_a_probe() {
        // The test runs itself as the subcommand.
        if let Ok(directory) = std::env::var("WSW_PROBE") {
            let request = ProbeRequest {
                directory: Path::new(&directory).join("probe"),
                program: Path::new(&directory).join("runc"),
                path: "/usr/bin:/bin".into(),
                cgroup: "/x".into(),
                with_rro: true,
            };
            assert_eq!(main(&[json!(request).to_string()]), ExitCode::SUCCESS);
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("runc");
        std::fs::write(&file, PROGRAM).unwrap();
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).unwrap();
        let mut command = std::process::Command::new(std::env::current_exe().unwrap());
        command
            .arg0("probe")
            .args([
                "--exact",
                "oci::host::runtime_probe::tests::reaps_all_processes_of_a_probe",
                "--nocapture",
            ])
            .env("WSW_PROBE", dir.path());
        let child = command.stdout(Stdio::piped()).spawn().unwrap();
        let pid = child.id().to_string();
        let output = child.wait_with_output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && printed.contains("\"Ok\""),
            "{printed}"
        );
        let read = |name: &str| {
            std::fs::read_to_string(dir.path().join(name))
                .unwrap()
                .trim()
                .to_owned()
        };
        assert_eq!(read("parent"), pid, "not the machine's first process");
        assert!(
            !Path::new("/proc").join(read("first")).exists(),
            "it ended and was waited for"
        );
        assert!(!dir.path().join("probe").exists());
    }
}
