//! A process of nodes, as the process that measures sees it.
//!
//! Invariant: it is killed when its handle is dropped.

use crate::directory;
use crate::managers::without_registries;
use crate::orders::{Order, Report, Request};
use crate::progress::within;
use anyhow::{Context, Result, bail};
use serde::Serialize;
use std::fs::{File, create_dir_all, read_to_string};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use wsw_api::{TaskId, Time};

/// glibc's setting for the size from which a block has pages of its own, and its default. Once it is
/// set, it does not grow. Otherwise each socket's buffer of 3 MB would be cleared, and so take that
/// much memory, although a node uses little of it.
const OWN_PAGES: (&str, &str) = ("MALLOC_MMAP_THRESHOLD_", "131072");

/// See the module's documentation.
#[derive(Debug)]
pub struct NodeProcess {
    /// Number of its first node.
    pub first: u32,
    directory: PathBuf,
    child: Child,
    input: ChildStdin,
    reports: Lines<BufReader<ChildStdout>>,
}

impl NodeProcess {
    /// Starts a process and sends it the order. Its nodes join while this benchmark does other things.
    pub async fn start(order: &Order) -> Result<Self> {
        let directory = order.directory.clone();
        create_dir_all(&directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        let own = std::env::current_exe().context("cannot find this program's own file")?;
        let mut command = Command::new(own);
        without_registries(&mut command);
        let (setting, bytes) = OWN_PAGES;
        command
            .arg("nodes")
            .env(setting, bytes)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(directory.join("log"))?);
        let mut child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start a process of nodes")?;
        let input = child.stdin.take().context("it has no standard input")?;
        let output = child.stdout.take().context("it has no standard output")?;
        let mut process = Self {
            first: order.first,
            directory,
            child,
            input,
            reports: BufReader::new(output).lines(),
        };
        process.send(order).await?;
        Ok(process)
    }

    async fn send(&mut self, message: &impl Serialize) -> Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');
        let sent = self.input.write_all(&line).await;
        sent.with_context(|| self.end_of_log())
    }

    /// Waits for the next report. Nothing is lost when the future is dropped.
    pub async fn report(&mut self) -> Result<Report> {
        match self.reports.next_line().await? {
            Some(line) => serde_json::from_str(&line).context("a report cannot be read"),
            None => bail!("a process of nodes has ended: {}", self.end_of_log()),
        }
    }

    /// Returns the tasks that its nodes received since the last call, with the times.
    pub async fn assignments(&mut self) -> Result<Vec<(TaskId, Time)>> {
        self.send(&Request::Assignments).await?;
        match within("assignments of a process of nodes", self.report()).await? {
            Report::Assignments(assignments) => Ok(assignments),
            Report::Joined(_) => bail!("a process of nodes has not joined completely"),
        }
    }

    /// Kills its nodes and their tasks as a power failure does.
    pub async fn kill(mut self) -> Result<()> {
        self.child.kill().await?;
        directory::end_helpers(&self.directory);
        Ok(())
    }

    fn end_of_log(&self) -> String {
        let log = read_to_string(self.directory.join("log")).unwrap_or_default();
        let line = log.lines().last().unwrap_or("its log is empty");
        line.to_owned()
    }
}
