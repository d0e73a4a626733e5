//! Selects the binary with which containerd's shim runs containers: crun, which is faster, or else
//! runc.
//!
//! Owns: the choice. A binary is taken once it has created and removed an empty container
//! ([`super::runtime_probe`]). One that fails is skipped, and its error is reported if none is
//! left. The result is stored next to the shims and stays valid while the binaries are the same
//! files, unless a probe was too slow: then the next daemon process chooses again.
//! Never: runs a container itself.

use crate::oci::host::runtime_probe::ProbeError;
use containerd_shim_protos::protobuf::CodedOutputStream;
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;
use wsw_archive::files;
use wsw_shim_common::search_path;

/// Candidates, the best first.
const PROGRAMS: [&str; 2] = ["crun", "runc"];
const MAX_CHOICE: u64 = 64 << 10;
const CHOICE: &str = "runtime.json";
/// containerd's type name of a shim's options.
const OPTIONS: &str = "containerd.runc.v1.Options";
/// Protobuf field of the option `binary_name`.
const BINARY_NAME: u32 = 6;

/// Selected binary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OciRuntime {
    pub name: String,
    pub program: PathBuf,
    /// It fails with the mount option `rro`, as a crun does that was built for older kernels.
    refuses_rro: bool,
    /// Identifies the files that were probed.
    stamp: String,
}

impl OciRuntime {
    /// True if the binary knows the mount option `rro`; earlier versions ignore it. Blocking.
    pub(crate) fn has_rro(&self) -> bool {
        if self.refuses_rro {
            return false;
        }
        // A failure is not kept: it may pass.
        static KNOWN: OnceLock<bool> = OnceLock::new();
        KNOWN.get().copied().unwrap_or_else(|| {
            let output = Command::new(&self.program).arg("--version").output();
            let version = output.ok().filter(|output| output.status.success());
            version.is_some_and(|version| {
                *KNOWN.get_or_init(|| knows_rro(&String::from_utf8_lossy(&version.stdout)))
            })
        })
    }

    /// Options for a shim for runc.
    pub(crate) fn options(&self) -> Option<(String, Vec<u8>)> {
        let mut encoded = Vec::new();
        let mut stream = CodedOutputStream::vec(&mut encoded);
        let path = self.program.as_os_str().as_encoded_bytes();
        stream.write_bytes(BINARY_NAME, path).ok()?;
        stream.flush().ok()?;
        drop(stream);
        Some((OPTIONS.to_owned(), encoded))
    }
}

/// Reads the output of `--version`, such as `runc version 1.1.5`.
fn knows_rro(version: &str) -> bool {
    let (name, number) = version.split_once(" version ").unwrap_or_default();
    let parts = number.split(|char: char| !char.is_ascii_digit());
    let parts = parts.map_while(|part| part.parse::<u32>().ok());
    parts.ge(if name == "crun" { [1_u32, 8] } else { [1, 1] })
}

/// Returns the best working binary, or why none works. `probe` tries a binary, with the mount option
/// `rro` or without, and returns the time it took.
pub(crate) async fn choose(
    directory: &Path,
    path: &str,
    crun_wrapper: Option<&Path>,
    probe: impl AsyncFn(&Path, bool) -> Result<Duration, ProbeError>,
) -> Result<OciRuntime, String> {
    let found = PROGRAMS
        .iter()
        .filter_map(|name| search_path::find(path, name).map(|program| (*name, program)))
        .collect::<Vec<_>>();
    if found.is_empty() {
        return Err("runc is not installed (Debian: package runc)".into());
    }
    let stamp = found
        .iter()
        .map(|(_, program)| stamp(program))
        .collect::<Vec<_>>()
        .join(" ");
    let remembered = directory.join(CHOICE);
    let known = files::read_bounded(&remembered, MAX_CHOICE)
        .ok()
        .and_then(|bytes| serde_json::from_slice::<OciRuntime>(&bytes).ok());
    if let Some(known) = known.filter(|known| known.stamp == stamp) {
        return Ok(known);
    }
    let (mut best, mut why) = (None, Vec::new());
    // The last one, because runc works on more machines.
    let mut slow = None;
    for (name, program) in &found {
        let program = crun_wrapper.filter(|_| *name == "crun").unwrap_or(program);
        let mut result = probe(program, true).await;
        let refuses_rro = matches!(result, Err(ProbeError::Failed(_)));
        if refuses_rro {
            result = probe(program, false).await;
        }
        match result {
            Ok(took) => {
                tracing::debug!(program = %program.display(), ?took, "container runtime probed");
                // With `rro` read-only mounts are safer, so the next one may still be better.
                if best.is_none() || !refuses_rro {
                    best = Some((*name, program, refuses_rro));
                }
                if !refuses_rro {
                    break;
                }
            }
            Err(ProbeError::Slow) => {
                tracing::warn!(program = %program.display(), "container runtime is too slow to be probed");
                slow = Some((*name, program, refuses_rro));
            }
            Err(ProbeError::Failed(error)) => {
                tracing::info!(program = %program.display(), error, "container runtime rejected");
                why.push(format!("{name} ({}) fails: {error}", program.display()));
            }
        }
    }
    let (name, program, refuses_rro) = best.or(slow).ok_or_else(|| why.join("; "))?;
    let chosen = OciRuntime {
        name: name.to_owned(),
        program: program.to_owned(),
        refuses_rro,
        stamp,
    };
    if slow.is_none()
        && let Ok(bytes) = serde_json::to_vec(&chosen)
    {
        // If it cannot be stored, it is determined again next time.
        let _ = std::fs::write(&remembered, bytes);
    }
    Ok(chosen)
}

/// Identifies the file of a program.
pub(crate) fn stamp(program: &Path) -> String {
    let meta = program.metadata().ok();
    let of = |get: fn(&std::fs::Metadata) -> i64| meta.as_ref().map_or(0, get);
    format!(
        "{}:{}:{}:{}",
        program.display(),
        of(|meta| meta.ino() as i64),
        of(MetadataExt::mtime),
        of(|meta| meta.len() as i64)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::oci::host::runtime_probe::{ProbeRequest, probe};
    use std::os::unix::fs::PermissionsExt;

    fn program(directory: &Path, name: &str, text: &str) {
        let file = directory.join(name);
        std::fs::write(&file, format!("#!/bin/sh\n{text}\n")).unwrap();
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).unwrap();
    }

    #[tokio::test]
    async fn selects_and_stores_the_best_working_runtime() {
        // With hybrid cgroups, a probe of crun mounts a file system.
        wsw_test_support::require!(wsw_test_support::prerequisites::Prerequisite::Root);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("bin");
        std::fs::create_dir(&path).unwrap();
        let text = path.to_str().unwrap();
        let search = format!("{text}:/bin:/usr/bin");
        let request = |program: &Path, with_rro| ProbeRequest {
            with_rro,
            directory: dir.path().join("probe"),
            program: program.to_owned(),
            path: search.clone(),
            cgroup: "/wsw/x/probe".into(),
        };
        let choose = || {
            choose(dir.path(), &search, None, async |program, with_rro| {
                probe(&request(program, with_rro)).await
            })
        };
        // The binaries of the machine itself are not used.
        program(&path, "crun", "echo refused here >&2; exit 1");
        program(&path, "runc", "echo warning >&2; echo broken >&2; exit 2");
        let why = choose().await.unwrap_err();
        assert!(
            why.contains("crun (")
                && why.contains("fails: refused here; runc (")
                && why.contains("fails: broken"),
            "{why}"
        );
        program(&path, "runc", "exit 0");
        assert_eq!(choose().await.unwrap().name, "runc");
        program(&path, "crun", "true");
        let chosen = choose().await.unwrap();
        assert_eq!(
            (chosen.name.as_str(), &chosen.program),
            ("crun", &path.join("crun"))
        );
        assert_eq!(
            choose().await.unwrap(),
            chosen,
            "as long as the files are the same"
        );
        assert!(!chosen.refuses_rro && !dir.path().join("probe").exists());
        program(&path, "crun", "! grep -q '\"rro\"' config.json");
        assert_eq!(choose().await.unwrap().name, "runc");
        program(&path, "runc", "false");
        let chosen = choose().await.unwrap();
        assert!(chosen.name == "crun" && chosen.refuses_rro);
    }

    #[tokio::test]
    async fn a_slow_probe_is_no_failure_and_is_not_stored() {
        let dir = tempfile::tempdir().unwrap();
        for name in PROGRAMS {
            program(dir.path(), name, "");
        }
        let search = dir.path().to_str().unwrap();
        let slow = choose(dir.path(), search, None, async |_, _| Err(ProbeError::Slow));
        assert_eq!(slow.await.unwrap().name, "runc");
        let fast = choose(dir.path(), search, None, async |_, _| Ok(Duration::ZERO));
        assert_eq!(fast.await.unwrap().name, "crun");
    }

    #[test]
    fn only_recent_versions_know_rro() {
        assert!(knows_rro("runc version 1.1.5+ds1\n") && knows_rro("crun version 1.21\ncommit"));
        for old in ["runc version 1.0.0~rc93", "crun version 1.3", ""] {
            assert!(!knows_rro(old), "{old}");
        }
    }

    #[test]
    fn encodes_options_for_the_shim() {
        let oci_runtime = OciRuntime {
            name: "crun".into(),
            program: "/bin/crun".into(),
            refuses_rro: false,
            stamp: String::new(),
        };
        assert_eq!(
            oci_runtime.options(),
            Some((OPTIONS.into(), [&[0x32, 9][..], b"/bin/crun"].concat()))
        );
    }
}
