//! Additional commands in a container (`docker exec`), run through the container's own shim.
//!
//! ```text
//! x/<exec id>/record.json   the command; written before the shim is called
//!             stdin stdout stderr   FIFOs: client ⇄ worker ⇄ these ⇄ shim ⇄ process
//! Exec, Start … Wait → output complete → Delete → directory removed
//! ```
//! Invariants: a command belongs to its container's bundle and is removed with it; it outlives the
//! daemon, and a later daemon process adopts it (its output is discarded then); a client that reads
//! slowly slows the command down and loses nothing.
//! Never: keeps the results of commands (the worker does).

mod process;
mod streams;

use crate::executor::{Exec, Streams};
use crate::oci::Containers;
use crate::oci::bundle::{self, Record, users};
use crate::oci::shim::client::Shim;
use crate::oci::shim::error_text;
use crate::oci::shim::groups::is_gone;
use crate::task_api::Refusal;
use async_trait::async_trait;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use streams::{PendingStreams, StreamEnds};
use tokio_util::sync::CancellationToken;
use wsw_api::exec::{Command, Size};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

/// Directory of commands in a bundle.
const DIRECTORY: &str = "x";
const RECORD: &str = "record.json";
const MAX_RECORD: u64 = 4 << 20;
/// Exit code of a command whose exit was not observed.
const LOST: u32 = 137;
const SIGKILL: u32 = 9;

/// Persistent record of a command for a later daemon process.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct ExecRecord {
    id: String,
    command: Command,
    pid: u32,
}

/// Command that was started through the container's shim.
pub(crate) struct ContainerExec {
    shim: Arc<Shim>,
    task: String,
    id: String,
    directory: PathBuf,
    command: Command,
    pid: u32,
    ends: Mutex<Option<StreamEnds>>,
    /// None if the end of its input is not passed on: it has no input, or a terminal.
    input_over: Option<CancellationToken>,
}

impl ContainerExec {
    /// Starts the command.
    pub(crate) async fn start(
        oci: &Arc<Containers>,
        shim: Arc<Shim>,
        record: &Record,
        id: &str,
        command: &Command,
        size: Option<Size>,
    ) -> Result<(Self, Streams)> {
        let own = oci.clone();
        let wanted = command.clone();
        let task = record.clone();
        let bundle = oci.bundles.path(record.task);
        let name = id.to_owned();
        let made =
            files::blocking(move || make(&own, &task, &bundle, &name, &wanted, size)).await??;
        let (task, (directory, process, pending)) = (record.task.to_string(), made);
        let failed = |refusal: Refusal| {
            error_text::of_exec(command.args.first().map_or("", String::as_str), refusal)
        };
        let stream = |wanted: bool, name: &str| {
            if wanted {
                directory.join(name).to_string_lossy().into_owned()
            } else {
                String::new()
            }
        };
        let stdin = stream(command.stdin, "stdin");
        let stdout = stream(true, "stdout");
        let stderr = stream(!command.tty, "stderr");
        let begun = async {
            shim.exec(&task, id, process, command.tty, [stdin, stdout, stderr])
                .await
                .map_err(failed)?;
            match shim.start(&task, id).await {
                Ok(pid) => Ok(pid),
                Err(refusal) => {
                    let _ = shim.delete(&task, id).await;
                    Err(failed(refusal))
                }
            }
        };
        let pid = match begun.await {
            Ok(pid) => pid,
            Err(error) => {
                remove(directory).await;
                return Err(error);
            }
        };
        write(
            &directory,
            &ExecRecord {
                id: id.to_owned(),
                command: command.clone(),
                pid,
            },
        )?;
        let (ends, streams) = pending.pump();
        let input_over = (command.stdin && !command.tty).then(|| streams.input_over.clone());
        Ok((
            Self {
                shim,
                task,
                id: id.to_owned(),
                directory,
                command: command.clone(),
                pid,
                ends: Mutex::new(Some(ends)),
                input_over,
            },
            streams,
        ))
    }
}

#[async_trait]
impl Exec for ContainerExec {
    fn command(&self) -> &Command {
        &self.command
    }

    fn pid(&self) -> u32 {
        self.pid
    }

    async fn input_over(&self) {
        match &self.input_over {
            Some(over) => over.cancelled().await,
            None => std::future::pending().await,
        }
    }

    async fn wait(&self) -> u32 {
        match self.shim.wait(&self.task, &self.id).await {
            Ok((code, _)) => code,
            Err(_) => LOST,
        }
    }

    async fn finish(&self) {
        let ends = self.ends.lock().take();
        if let Some(ends) = ends {
            ends.finish().await;
        }
    }

    async fn remove(&self) {
        match self.shim.delete(&self.task, &self.id).await {
            Ok(()) | Err(Refusal::Died(_)) => {}
            Err(refusal) if is_gone(&refusal) => {}
            Err(refusal) => {
                tracing::warn!(task = self.task, exec = self.id, error = %Error::from(refusal), "cannot delete exited command")
            }
        }
        remove(self.directory.clone()).await;
    }

    async fn close_stdin(&self) {
        if let Err(refusal) = self.shim.close_io(&self.task, &self.id).await {
            tracing::debug!(task = self.task, exec = self.id, error = %Error::from(refusal), "cannot close command input");
        }
    }

    async fn resize(&self, size: Size) -> Result<()> {
        Ok(self.shim.resize(&self.task, &self.id, size).await?)
    }

    async fn kill(&self) -> Result<()> {
        match self.shim.kill(&self.task, &self.id, SIGKILL, false).await {
            Ok(()) | Err(Refusal::Died(_)) => Ok(()),
            Err(refusal) if is_gone(&refusal) => Ok(()),
            Err(refusal) => Err(refusal.into()),
        }
    }
}

/// Adopts the commands of a container that a previous daemon process started. Their clients are
/// gone: the input closes and the output is discarded.
pub(crate) async fn adopt(
    bundle: &Path,
    shim: &Arc<Shim>,
    task: &str,
) -> Vec<(String, Arc<dyn Exec>)> {
    let mut found: Vec<(String, Arc<dyn Exec>)> = Vec::new();
    for entry in std::fs::read_dir(bundle.join(DIRECTORY))
        .into_iter()
        .flatten()
        .flatten()
    {
        let directory = entry.path();
        let record = files::read_bounded(&directory.join(RECORD), MAX_RECORD)
            .ok()
            .and_then(|bytes| serde_json::from_slice::<ExecRecord>(&bytes).ok());
        let Some(record) = record else {
            remove(directory).await;
            continue;
        };
        let pending = PendingStreams::open(&directory, &record.command)
            .ok()
            .map(PendingStreams::pump);
        let (ends, input_over) = pending
            .map(|(ends, streams)| (ends, streams.input_over))
            .unzip();
        let shim = shim.clone();
        let task = task.to_owned();
        let id = record.id.clone();
        let exec = ContainerExec {
            shim,
            task,
            id,
            directory,
            command: record.command,
            pid: record.pid,
            ends: Mutex::new(ends),
            input_over,
        };
        found.push((record.id, Arc::new(exec)));
    }
    found
}

type Preparation = (PathBuf, Vec<u8>, PendingStreams);

fn make(
    oci: &Containers,
    record: &Record,
    bundle: &Path,
    id: &str,
    command: &Command,
    size: Option<Size>,
) -> Result<Preparation> {
    let mut first = bundle::config_file::read_process(bundle)?;
    let root = bundle.join(bundle::ROOT);
    let user = match command.user.as_str() {
        "" => None,
        user => {
            users::remove_home(&mut first);
            Some(users::find(&root, user, &record.groups)?)
        }
    };
    let mut process = process::build_process(first, command, user, size, oci.tools.capabilities)?;
    users::add_home(&root, &mut process)?;
    let process = serde_json::to_vec(&process).map_err(bundle::entries::invalid)?;
    let parent = bundle.join(DIRECTORY);
    files::directory(&parent, 0o700)?;
    let directory = parent.join(id);
    files::directory(&directory, 0o700)?;
    write(
        &directory,
        &ExecRecord {
            id: id.to_owned(),
            command: command.clone(),
            pid: 0,
        },
    )?;
    let pending = PendingStreams::open(&directory, command)?;
    Ok((directory, process, pending))
}

fn write(directory: &Path, record: &ExecRecord) -> Result<()> {
    bundle::write(directory, RECORD, record)
}

async fn remove(directory: PathBuf) {
    let shown = directory.clone();
    let done = files::blocking(move || files::remove_tree(&directory)).await;
    if let Ok(Err(error)) = done {
        tracing::warn!(path = %shown.display(), %error, "cannot remove files of exited command");
    }
}
