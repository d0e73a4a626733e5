//! The image of the tasks.
//!
//! Owns: the guest that sleeps, and how a guest gets to the managers, from which the nodes fetch it.
//! Never: contacts a registry.

use crate::args::{Executor, Options};
use crate::client::Client;
use crate::managers::Manager;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::{Path, PathBuf};
use tokio::process::Command;

/// Image name of tasks that run nothing. It is never resolved.
const NONE: &str = "none:latest";
/// Name of the service whose creation loads the guest.
const SERVICE: &str = "image";
/// Command that sleeps for an hour at a time: a subscription to the monotonic clock at address 0, its
/// event at 64.
const SLEEP: &str = r#"
(module
  (import "wasi_snapshot_preview1" "poll_oneoff"
    (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (i64.const 3600000000000))
    (loop $again
      (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))
      (br $again))))
"#;

/// Makes the image available to all nodes and returns its name.
pub async fn prepare(
    options: &Options,
    binary: &Path,
    manager: &Manager,
    directory: &Path,
) -> Result<String> {
    if options.executor == Executor::Noop {
        return Ok(NONE.to_owned());
    }
    let guest = match &options.guest {
        Some(guest) => guest.clone(),
        None => write_sleep(directory)?,
    };
    // The client packs the file as an image and loads it into the manager.
    let done = Command::new(binary)
        .arg("-H")
        .arg(format!("unix://{}", manager.socket().display()))
        .args([
            "service",
            "create",
            "--detach",
            "--quiet",
            "--replicas",
            "0",
        ])
        .args(["--name", SERVICE])
        .arg(std::path::absolute(&guest)?)
        .output()
        .await
        .with_context(|| format!("cannot run {}", binary.display()))?;
    ensure!(
        done.status.success(),
        "{} cannot be loaded: {}",
        guest.display(),
        String::from_utf8_lossy(&done.stderr).trim()
    );
    let mut client = Client::new(&manager.socket());
    let path = format!("/services/{SERVICE}");
    let service: Value = client.get(&path).await?;
    client.delete(&path).await?;
    let image = service.pointer("/Spec/TaskTemplate/ContainerSpec/Image");
    let image = image.and_then(Value::as_str).map(str::to_owned);
    image.context("the service of the guest has no image")
}

fn write_sleep(directory: &Path) -> Result<PathBuf> {
    let path = directory.join("sleep.wasm");
    std::fs::write(&path, wat::parse_str(SLEEP)?)
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sleeping_guest_is_a_module() {
        let directory = tempfile::tempdir().unwrap();
        let module = std::fs::read(write_sleep(directory.path()).unwrap()).unwrap();
        assert!(module.starts_with(b"\0asm\x01\0\0\0"));
    }
}
