//! One shim: its process and its directory `g/<group>/` (the shim's working directory: `config.json`
//! names the group, `log` is a FIFO, `shim.json` holds its address and process).
//!
//! Invariant: a shim is started by one caller at a time, and none while tasks are created in
//! another.

use crate::oci::host::tools::Tools;
use crate::oci::shim::address::{self, Address};
use crate::oci::shim::client::{CALL_TIMEOUT, Shim};
use crate::oci::shim::process::Process;
use crate::oci::shim::watchdog;
use parking_lot::Mutex;
use rustix::fs::{FileType, Mode};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use tokio::io::AsyncWriteExt;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

const RECORD: &str = "shim.json";
const MAX_RECORD: u64 = 64 << 10;
/// containerd's annotation: tasks with the same value share a shim.
const ANNOTATION: &str = "io.containerd.runc.v2.group";
/// Logged bytes per line of a shim's output.
const MAX_LINE: usize = 4_096;

/// One shim, which runs while it has tasks; one of standalone containers stays a little longer.
pub(crate) struct Group {
    pub name: String,
    pub(super) directory: PathBuf,
    pub(super) tools: Arc<Tools>,
    /// Held while the shim is started, while tasks are created, and while it exits.
    pub(super) live: tokio::sync::RwLock<Option<LiveShim>>,
    pub(super) members: Mutex<Members>,
    /// Cloned while a task is created, see [`Self::is_busy`].
    pub(crate) creating: Arc<()>,
}

/// Tasks of a shim.
#[derive(Debug, Default)]
pub(super) struct Members {
    pub tasks: usize,
    /// Number of tasks that it has got so far.
    pub joined: u64,
}

#[derive(Clone)]
pub(super) struct LiveShim {
    pub shim: Arc<Shim>,
    pub runtime: PathBuf,
    pub process: Option<Process>,
    /// Log reader and watchdog of the shim.
    pub _watches: Arc<[AbortOnDropHandle<()>; 2]>,
}

/// Persistent record of a shim for a later daemon process.
#[derive(Serialize, Deserialize)]
pub(super) struct ShimRecord {
    #[serde(flatten)]
    pub address: Address,
    /// Set once the shim has answered.
    #[serde(default)]
    pub process: Option<Process>,
}

impl Group {
    /// Reconnects to the shim of a previous daemon process.
    pub(crate) async fn resume(&self) -> Option<Arc<Shim>> {
        let mut live = self.live.write().await;
        if let Some(live) = live.as_ref() {
            return Some(live.shim.clone());
        }
        let record = read_record(&self.directory)?;
        let shim = Arc::new(Shim::reconnect(&record.address).await.ok()?);
        let log = read_log(&self.directory).ok()?;
        *live = Some(self.watch(&shim, self.tools.shim.clone(), record.process, log));
        Some(shim)
    }

    fn watch(
        &self,
        shim: &Arc<Shim>,
        runtime: PathBuf,
        process: Option<Process>,
        log: AbortOnDropHandle<()>,
    ) -> LiveShim {
        let watchdog = watchdog::watch(shim.clone(), process, self.name.clone());
        LiveShim {
            shim: shim.clone(),
            runtime,
            process,
            _watches: Arc::new([log, watchdog]),
        }
    }

    /// Returns true while a task is created. A shim creates one after the other.
    pub(super) fn is_busy(&self) -> bool {
        Arc::strong_count(&self.creating) > 1
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.live
            .try_read()
            .is_ok_and(|live| live.as_ref().is_some_and(|live| live.shim.is_suspect()))
    }

    /// Returns true if the shim runs and can get another task.
    pub(super) fn is_reusable(&self) -> bool {
        let is_usable = |live: &LiveShim| !live.shim.is_dead() && !live.shim.is_suspect();
        self.live
            .try_read()
            .is_ok_and(|live| live.as_ref().is_some_and(is_usable))
    }

    /// Returns the shim; starts one if there is none or if it is dead.
    pub(crate) async fn shim(&self, runtime: &Path) -> Result<Arc<Shim>> {
        if let Some(live) = self
            .live
            .read()
            .await
            .as_ref()
            .filter(|live| !live.shim.is_dead() && live.runtime == runtime)
        {
            return Ok(live.shim.clone());
        }
        let mut current = self.live.write().await;
        if let Some(live) = current.as_ref().filter(|live| !live.shim.is_dead()) {
            return Ok(live.shim.clone());
        }
        // The socket of a dead shim would delay its successor by a second.
        if let Some(dead) = read_record(&self.directory) {
            let _ = files::remove(Path::new(&dead.address.socket));
        }
        *current = None;
        let live = self.start(runtime).await?;
        let shim = live.shim.clone();
        *current = Some(live);
        Ok(shim)
    }

    async fn start(&self, runtime: &Path) -> Result<LiveShim> {
        let log = self.make_directory()?;
        // The shim of containerd 1.6 fails if it gets parameters, and those after 2.3 if they get none.
        let mut output = self.run_start(runtime, &[]).await?;
        if !output.status.success() {
            let Tools {
                namespace,
                events,
                exe,
                ..
            } = &*self.tools;
            let parameters =
                address::parameters(&self.name, namespace, events.as_ref(), exe.as_ref());
            let second = self.run_start(runtime, &parameters).await?;
            if !second.status.success() {
                let [first, second] = [output, second].map(|it| {
                    let errors = String::from_utf8_lossy(&it.stderr);
                    format!("{}: {:.300}", it.status, errors.trim())
                });
                let more =
                    (second != first).then(|| format!("; with bootstrap parameters: {second}"));
                return Err(not_started(runtime, first + &more.unwrap_or_default()));
            }
            output = second;
        }
        let address = Address::parse(&output.stdout)?;
        let mut record = ShimRecord {
            address,
            process: None,
        };
        self.write_record(&record)?;
        let shim = Arc::new(Shim::connect(&record.address).await.map_err(Error::from)?);
        record.process = Process::of(shim.pid(), &self.directory);
        record.address.api = shim.api();
        self.write_record(&record)?;
        tracing::debug!(
            group = self.name,
            pid = shim.pid(),
            api = record.address.api,
            "shim started"
        );
        Ok(self.watch(&shim, runtime.to_owned(), record.process, log))
    }

    /// Runs the shim's `start` with this standard input.
    async fn run_start(&self, runtime: &Path, input: &[u8]) -> Result<Output> {
        let mut command = Command::new(runtime);
        command
            .args([
                "-namespace",
                &self.tools.namespace,
                "-id",
                &self.name,
                "-address",
            ])
            .arg(&self.tools.events);
        command
            .arg("-publish-binary")
            .arg(&self.tools.exe)
            .arg("start")
            .current_dir(&self.directory)
            .env_clear();
        command
            .env("PATH", &self.tools.path)
            .env("TTRPC_ADDRESS", &self.tools.events)
            .env("GOMAXPROCS", "4");
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let run = async {
            let mut child = command.spawn()?;
            if let Some(mut stdin) = child.stdin.take() {
                // A shim need not read it.
                let _ = stdin.write_all(input).await;
            }
            child.wait_with_output().await
        };
        let late = |_| {
            not_started(
                runtime,
                format!("no answer within {} s", CALL_TIMEOUT.as_secs()),
            )
        };
        let output = tokio::time::timeout(CALL_TIMEOUT, run)
            .await
            .map_err(late)?;
        output.map_err(|error| not_started(runtime, error.to_string()))
    }

    fn write_record(&self, record: &ShimRecord) -> Result<()> {
        let json = serde_json::json!(record).to_string();
        files::write_unsynced(&self.directory.join(RECORD), json.as_bytes())
            .map_err(|e| Error::io("write the shim's address", &e))
    }

    fn make_directory(&self) -> Result<AbortOnDropHandle<()>> {
        let failed =
            |e: std::io::Error| Error::io(format_args!("make {}", self.directory.display()), &e);
        files::remove_tree(&self.directory).map_err(failed)?;
        files::directory(&self.directory, 0o700)?;
        let config =
            serde_json::json!({"ociVersion": "1.0.2", "annotations": {ANNOTATION: self.name}});
        std::fs::write(self.directory.join("config.json"), config.to_string()).map_err(failed)?;
        rustix::fs::mknodat(
            rustix::fs::CWD,
            self.directory.join("log"),
            FileType::Fifo,
            Mode::RUSR | Mode::WUSR,
            0,
        )
        .map_err(|e| failed(e.into()))?;
        read_log(&self.directory)
    }
}

fn not_started(runtime: &Path, why: String) -> Error {
    Error::Temporary(format!("shim {} did not start: {why}", runtime.display()))
}

/// Kills what a dead shim left running of a task, by means of the shim's own `delete` action.
pub(crate) async fn clean_up(
    tools: &Tools,
    runtime: &Path,
    bundle: &Path,
    task: &str,
) -> Result<()> {
    let mut command = Command::new(runtime);
    command
        .args(["-namespace", &tools.namespace, "-id", task, "-address"])
        .arg(&tools.events);
    command
        .arg("-publish-binary")
        .arg(&tools.exe)
        .arg("-bundle")
        .arg(bundle)
        .arg("delete")
        .current_dir(bundle)
        .env_clear();
    command
        .env("PATH", &tools.path)
        .env("TTRPC_ADDRESS", &tools.events)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = tokio::time::timeout(CALL_TIMEOUT, command.output())
        .await
        .map_err(|_| Error::Temporary("the shim's delete does not end".into()))?;
    let output = output.map_err(|e| Error::io("run the shim's delete", &e))?;
    if !output.status.success() {
        tracing::warn!(task, output = %String::from_utf8_lossy(&output.stderr).trim(), "shim delete failed");
    }
    Ok(())
}

pub(super) fn read_record(directory: &Path) -> Option<ShimRecord> {
    serde_json::from_slice(&files::read_bounded(&directory.join(RECORD), MAX_RECORD).ok()?).ok()
}

/// Logs the shim's output. Opened for writing as well, so that the FIFO never reports an end of
/// file.
fn read_log(directory: &Path) -> Result<AbortOnDropHandle<()>> {
    let opened = tokio::net::unix::pipe::OpenOptions::new()
        .read_write(true)
        .open_receiver(directory.join("log"));
    let mut lines = BufReader::new(opened.map_err(|e| Error::io("open a shim's log", &e))?);
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        let mut line = Vec::new();
        while lines
            .read_until(b'\n', &mut line)
            .await
            .is_ok_and(|read| read > 0)
        {
            tracing::debug!(target: "wsw::shim", "{}", String::from_utf8_lossy(line.get(..line.len().min(MAX_LINE)).unwrap_or_default()).trim_end());
            line.clear();
        }
    })))
}
