//! State of one task: its settings, stop requests and exit.
//!
//! ```text
//! Created --start--> Running --guest exits, signal--> Stopped        (forward only)
//!    '------------------kill-----------------------> Stopped
//! ```
//! Invariants: the exit is set once. Before it becomes visible, `exit.json` has been written to the
//! bundle and the guest's last lines to the log.
//! Never: runs a guest (`command`, `replica`).

use crate::{
    activity::TaskActivity,
    attached::Input,
    bundle::TaskSpec,
    cpu::TaskCpu,
    files::TaskFiles,
    limits::TaskMemory,
    logs::Logs,
    net::{self, TaskNet},
    quota::{Descriptors, TaskQuota},
    stdio::Sink,
};
use parking_lot::Mutex;
use std::{
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};
use tokio::sync::Notify;
use wsw_api::shim::{EXIT_REPORT, ExitReport};

/// Time for writing the exit report. Afterwards the exit is published without it, so that `Wait`
/// does not hang with the disk.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for dropping the guests of an exited task. A guest on the background threads is dropped at
/// the end of its slice, which takes longer on a busy machine.
const GUESTS_TIMEOUT: Duration = Duration::from_millis(200);

/// Exit codes that the shim sets.
pub const TRAPPED: u32 = 134;
pub const KILLED: u32 = 137;
/// Docker's code for a container that could not be started.
pub const NOT_STARTED: u32 = 125;

/// Request to stop a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    /// Requests a stop with this signal's number: commands are interrupted, servers drain.
    Signal(u8),
    /// Stops the task at once.
    Kill,
}

impl Stop {
    const SIGKILL: u8 = 9;

    const fn number(self) -> u8 {
        match self {
            Self::Signal(signal) => signal,
            Self::Kill => Self::SIGKILL,
        }
    }

    /// Returns the exit code, 128 + signal.
    pub fn code(self) -> u32 {
        128 + u32::from(self.number())
    }
}

/// Exit code and time of a task.
#[derive(Debug, Clone)]
pub struct Exit {
    pub code: u32,
    pub at: SystemTime,
}

/// Task of the shim.
pub struct Task {
    pub id: String,
    pub bundle: PathBuf,
    pub stdout: String,
    pub stderr: String,
    pub spec: TaskSpec,
    pub input: Option<Input>,
    pub sink: Sink,
    pub memory: Arc<TaskMemory>,
    pub cpu: Arc<TaskCpu>,
    pub activity: Arc<TaskActivity>,
    /// Limits on the descriptors of its guests.
    pub quota: TaskQuota,
    pub files: Arc<TaskFiles>,
    pub net: Arc<TaskNet>,
    #[cfg(feature = "databases")]
    pub databases: crate::sqlite::Databases,
    logs: Arc<Logs>,
    started: AtomicBool,
    /// Zero, or the number of the received signal; `SIGKILL` overrides others.
    signal: AtomicU8,
    signalled: Notify,
    /// Held until the task has exited.
    capacity_permit: Mutex<Option<CapacityPermit>>,
    exit: OnceLock<Exit>,
    exited: Notify,
}

/// Share of the shim's capacity for running tasks; released on drop.
pub struct CapacityPermit(Arc<AtomicUsize>);

impl CapacityPermit {
    /// Takes one of `capacity` shares, if one is free.
    pub fn take(running: &Arc<AtomicUsize>, capacity: usize) -> Option<Self> {
        let more = |running: usize| (running < capacity).then_some(running.saturating_add(1));
        running
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, more)
            .ok()
            .map(|_| Self(running.clone()))
    }
}

impl Drop for CapacityPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Data of a task that `Create` adds.
pub struct NewTask {
    pub capacity_permit: CapacityPermit,
    pub id: String,
    pub bundle: PathBuf,
    pub stdout: String,
    pub stderr: String,
    pub spec: TaskSpec,
    pub input: Option<Input>,
    pub log: PathBuf,
    pub lease: crate::lease::Lease,
}

impl Task {
    pub fn new(
        mut new: NewTask,
        logs: &Arc<Logs>,
        shared: Arc<net::Shared>,
        descriptors: &Descriptors,
    ) -> Self {
        let sink = Sink::new(logs.clone(), logs.open(new.log, new.spec.log));
        let quota = TaskQuota::new(descriptors);
        let activity = Arc::<TaskActivity>::default();
        let net = TaskNet::new(
            new.id.parse().ok(),
            std::mem::take(&mut new.spec.net),
            shared,
            sink.clone(),
            quota.clone(),
            activity.clone(),
        );
        let mut cpu = TaskCpu::new(new.spec.cpu);
        cpu.lease = new.lease;
        Self {
            id: new.id,
            bundle: new.bundle,
            stdout: new.stdout,
            stderr: new.stderr,
            memory: Arc::new(TaskMemory::new(new.spec.memory)),
            cpu: Arc::new(cpu),
            activity,
            files: TaskFiles::new(quota.clone(), sink.clone()),
            quota,
            spec: new.spec,
            input: new.input,
            sink,
            net,
            #[cfg(feature = "databases")]
            databases: Default::default(),
            logs: logs.clone(),
            started: AtomicBool::new(false),
            signal: AtomicU8::new(0),
            signalled: Notify::new(),
            capacity_permit: Mutex::new(Some(new.capacity_permit)),
            exit: OnceLock::new(),
            exited: Notify::new(),
        }
    }

    /// Marks the task as started; returns false when it was started before.
    pub fn start(&self) -> bool {
        !self.started.swap(true, Ordering::SeqCst)
    }

    pub fn is_started(&self) -> bool {
        self.started.load(Ordering::SeqCst)
    }

    pub fn exit(&self) -> Option<&Exit> {
        self.exit.get()
    }

    /// Completes when the task has exited.
    pub async fn wait(&self) -> &Exit {
        loop {
            let notified = self.exited.notified();
            if let Some(exit) = self.exit.get() {
                return exit;
            }
            notified.await;
        }
    }

    /// Requests the task to stop. The first request applies, except that `Kill` overrides it.
    pub fn stop(&self, stop: Stop) {
        let _ = self
            .signal
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, |now| {
                (now == 0 || stop == Stop::Kill).then_some(stop.number())
            });
        self.signalled.notify_waiters();
    }

    /// Completes when the task is requested to stop.
    pub async fn stopped(&self) -> Stop {
        loop {
            let notified = self.signalled.notified();
            match self.signal.load(Ordering::SeqCst) {
                0 => notified.await,
                Stop::SIGKILL => return Stop::Kill,
                signal => return Stop::Signal(signal),
            }
        }
    }

    /// Completes when the task is requested to stop at once.
    pub async fn killed(&self) {
        loop {
            let notified = self.signalled.notified();
            if self.signal.load(Ordering::SeqCst) == Stop::SIGKILL {
                return;
            }
            notified.await;
        }
    }

    /// Releases the task's share of the capacity. Must precede publishing the exit, because a
    /// client that sees the exit may create the next task at once.
    pub fn release_capacity(&self) {
        drop(self.capacity_permit.lock().take());
    }

    /// Ends the task: writes the exit report after the guest's last lines, then publishes the exit.
    pub async fn finish(&self, report: ExitReport) {
        let at = SystemTime::now();
        if tokio::time::timeout(GUESTS_TIMEOUT, self.cpu.all_gone())
            .await
            .is_err()
        {
            tracing::warn!(task = self.id, "task exited while a guest is still running");
        }
        self.sink.log_dropped();
        match serde_json::to_vec(&report) {
            Ok(text) => {
                let written = self.logs.report(self.bundle.join(EXIT_REPORT), text);
                if tokio::time::timeout(REPORT_TIMEOUT, written).await.is_err() {
                    tracing::error!(task = self.id, "timeout while writing the exit report");
                }
            }
            Err(error) => tracing::error!(task = self.id, "exit report: {error}"),
        }
        tracing::debug!(
            task = self.id,
            code = report.code,
            reason = report.reason,
            "task ended"
        );
        self.release_capacity();
        let _ = self.exit.set(Exit {
            code: report.code,
            at,
        });
        self.exited.notify_waiters();
    }
}
