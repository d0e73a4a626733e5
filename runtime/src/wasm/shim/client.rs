//! Client of one running Wasm shim: its Task API as plain calls.
//!
//! Owns: the ttrpc connection, time limits, the translation of answers.
//! Invariant: once the shim is dead every pending or new call fails with [`Refusal::Died`].
//! Never: decides what an answer means for the task.

use super::process::ShimPaths;
use crate::task_api::{MonitoredStream, Refusal, TaskState, timestamp};
use crate::wasm::shim::guests::{Admission, Guests, SharedDialer};
use containerd_shim_protos::api;
use containerd_shim_protos::cgroups_v2::metrics::Metrics;
use containerd_shim_protos::protobuf::{Message, UnknownValueRef};
use containerd_shim_protos::shim_async::{Client, TaskClient};
use parking_lot::Mutex;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;
use ttrpc::Error as Rpc;
use ttrpc::asynchronous::transport::Socket;
use ttrpc::context::Context;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{CONTRACT, Confinement, METRIC_BEGUN, METRIC_BUSY};
use wsw_api::usage::{ServedCount, Usage};
use wsw_api::{TaskId, Time};
use wsw_shim_common::handovers::Handovers;
use wsw_shim_common::liveness;
use wsw_shim_common::seqpacket::Seqpacket;
use wsw_shim_common::shim_process::Process;

/// Time after which a missing answer is a reason to look at the process.
const SLOW_ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a new process to listen.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// First and last pause between two attempts to connect; the pause doubles.
const CONNECT_BACKOFF: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));
/// Time until a closed connection is noticed after a call failed on it.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);

/// Connection to a shim that answered `Connect`.
pub(crate) struct Shim {
    pub number: u32,
    pid: u32,
    confinement: Confinement,
    paths: ShimPaths,
    tasks: TaskClient,
    life: Arc<ExitWatch>,
    /// Version of the contract that it was started with.
    contract: u32,
    guests: Arc<Guests>,
    handovers: Mutex<Option<Arc<Handovers>>>,
}

/// State of a shim's process, and how it exited.
#[derive(Default)]
pub(crate) struct ExitWatch {
    dead: CancellationToken,
    how: OnceLock<String>,
}

impl ExitWatch {
    pub(crate) fn is_over(&self) -> bool {
        self.dead.is_cancelled()
    }

    /// Returns how the shim exited, once it is dead.
    pub(crate) async fn exited(&self) -> String {
        self.dead.cancelled().await;
        self.how.get().cloned().unwrap_or_default()
    }
}

impl Shim {
    /// Waits until the process listens and answers. If it exits before, the error says how and
    /// quotes its log.
    pub(crate) async fn await_start(
        number: u32,
        paths: ShimPaths,
        mut process: Process,
    ) -> Result<Self> {
        let connected = tokio::select! {
            connected = tokio::time::timeout(START_TIMEOUT, connect_soon(&paths)) => {
                connected.map_err(|_| format!("it did not listen within {} s", START_TIMEOUT.as_secs()))
            }
            how = process.exited() => Err(how),
        };
        match connected {
            Ok(stream) => Self::attach(number, paths, stream, process).await,
            Err(how) => {
                process.terminate().await;
                let tail = paths.log_tail();
                paths.remove_sockets();
                Err(Error::Temporary(format!(
                    "Wasm shim {number} did not start: {how}{}{tail}",
                    if tail.is_empty() { "" } else { ": " }
                )))
            }
        }
    }

    /// Connects to the shim of a previous daemon process; none if it no longer listens.
    pub(crate) async fn reconnect(
        number: u32,
        paths: ShimPaths,
        expected: Option<u32>,
    ) -> Option<Self> {
        let stream = UnixStream::connect(&paths.socket).await.ok()?;
        let peer = stream.peer_cred().ok()?;
        if expected.is_some_and(|uid| uid != peer.uid()) {
            tracing::warn!(socket = %paths.socket.display(), uid = peer.uid(), "shim socket served by another user");
            return None;
        }
        let pid = peer
            .pid()
            .and_then(|pid| u32::try_from(pid).ok())
            .filter(|pid| *pid != std::process::id());
        let process = pid.map_or(Process::None, Process::adopt);
        Self::attach(number, paths, stream, process).await.ok()
    }

    async fn attach(
        number: u32,
        paths: ShimPaths,
        stream: UnixStream,
        process: Process,
    ) -> Result<Self> {
        let peer = stream.peer_cred().ok().and_then(|peer| peer.pid());
        let closed = CancellationToken::new();
        let tasks = TaskClient::new(Client::new(Socket::new(MonitoredStream::new(
            stream,
            closed.clone(),
        ))));
        let life = Arc::new(ExitWatch::default());
        tokio::spawn(watch(closed, process, life.clone(), paths.clone()));
        let mut shim = Self {
            number,
            pid: peer.map_or(0, i32::unsigned_abs),
            confinement: Confinement::default(),
            paths,
            tasks,
            life,
            contract: CONTRACT,
            guests: Guests::new(SharedDialer::default()),
            handovers: Mutex::default(),
        };
        let request = api::ConnectRequest::default();
        let answer = shim
            .call("Connect", shim.tasks.connect(Context::default(), &request))
            .await?;
        shim.pid = answer.shim_pid;
        shim.confinement = Confinement::parse(&answer.version);
        Ok(shim)
    }

    /// Sets the version of the shim's contract, and the way of its guests to overlay networks.
    pub(crate) fn speaking(self, contract: u32, dialer: &SharedDialer) -> Self {
        Self {
            contract,
            guests: Guests::new(dialer.clone()),
            ..self
        }
    }

    /// Answers requests for a task until the result is dropped.
    pub(crate) fn serve_guests(&self, task: TaskId, storage: super::Storage) -> Admission {
        if let Err(error) = self.guests.serve(&self.paths.handover()) {
            tracing::warn!(shim = self.number, %error, "its tasks reach neither overlay networks nor stores of the swarm");
        }
        self.guests.admit(task, storage)
    }

    pub(crate) fn life(&self) -> &Arc<ExitWatch> {
        &self.life
    }

    /// Process id of the shim.
    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    /// Sandbox that the shim reports.
    pub(crate) fn confinement(&self) -> Confinement {
        self.confinement
    }

    /// Opens a further channel for connections; returns it with the version of its contract.
    pub(crate) fn open_channel(&self) -> Option<(Seqpacket, u32)> {
        Some((
            Seqpacket::connect(&self.paths.handover()).ok()?,
            self.contract,
        ))
    }

    /// Channel for handing over connections; opened at its first use and again after it broke.
    pub(crate) fn handovers(&self) -> Result<Arc<Handovers>> {
        let mut open = self.handovers.lock();
        if let Some(handovers) = open.as_ref().filter(|handovers| !handovers.is_closed()) {
            return Ok(handovers.clone());
        }
        let handovers = Handovers::connect(&self.paths.handover())?;
        let handovers = Arc::new(handovers.speaking(self.contract));
        *open = Some(handovers.clone());
        Ok(handovers)
    }

    /// Creates a task from its bundle; both output streams go to the log.
    pub(crate) async fn create(&self, id: &str, bundle: &str, log: &str) -> Result<(), Refusal> {
        let streams = format!("{}{log}", wsw_api::shim::LOG_SCHEME);
        let request = api::CreateTaskRequest {
            id: id.into(),
            bundle: bundle.into(),
            stdout: streams.clone(),
            stderr: streams,
            ..Default::default()
        };
        self.call("Create", self.tasks.create(Context::default(), &request))
            .await
            .map(drop)
    }

    /// Starts a task and returns the id of the process that runs it.
    pub(crate) async fn start(&self, id: &str) -> Result<u32, Refusal> {
        let request = api::StartRequest {
            id: id.into(),
            ..Default::default()
        };
        self.call("Start", self.tasks.start(Context::default(), &request))
            .await
            .map(|answer| answer.pid)
    }

    /// Returns exit code and time when the task has exited.
    pub(crate) async fn wait(&self, id: &str) -> Result<(u32, Time), Refusal> {
        let request = api::WaitRequest {
            id: id.into(),
            ..Default::default()
        };
        let answer = self
            .answer("Wait", self.tasks.wait(Context::default(), &request))
            .await?;
        Ok((
            answer.exit_status,
            timestamp(answer.exited_at.as_ref().map(|at| (at.seconds, at.nanos))),
        ))
    }

    pub(crate) async fn kill(&self, id: &str, signal: u32) -> Result<(), Refusal> {
        let request = api::KillRequest {
            id: id.into(),
            signal,
            all: true,
            ..Default::default()
        };
        self.call("Kill", self.tasks.kill(Context::default(), &request))
            .await
            .map(drop)
    }

    /// Closes the input of a task.
    pub(crate) async fn close_io(&self, id: &str) -> Result<(), Refusal> {
        let request = api::CloseIORequest {
            id: id.into(),
            stdin: true,
            ..Default::default()
        };
        self.call("CloseIO", self.tasks.close_io(Context::default(), &request))
            .await
            .map(drop)
    }

    /// Lets a task in standby take clients.
    pub(crate) async fn resume(&self, id: &str) -> Result<(), Refusal> {
        let request = api::ResumeRequest {
            id: id.into(),
            ..Default::default()
        };
        self.call("Resume", self.tasks.resume(Context::default(), &request))
            .await
            .map(drop)
    }

    pub(crate) async fn delete(&self, id: &str) -> Result<(), Refusal> {
        let request = api::DeleteRequest {
            id: id.into(),
            ..Default::default()
        };
        self.call("Delete", self.tasks.delete(Context::default(), &request))
            .await
            .map(drop)
    }

    /// Resource usage of the task, from metrics of cgroup v2.
    pub(crate) async fn usage(&self, id: &str) -> Result<Usage, Refusal> {
        let request = api::StatsRequest {
            id: id.into(),
            ..Default::default()
        };
        let answer = self
            .call("Stats", self.tasks.stats(Context::default(), &request))
            .await?;
        let metrics = answer
            .stats
            .as_ref()
            .map(|any| Metrics::parse_from_bytes(&any.value))
            .transpose();
        let metrics = metrics
            .map_err(|error| Refusal::Silent(format!("Wasm shim {}: Stats: {error}", self.number)))?
            .unwrap_or_default();
        // Absent in the metrics of earlier shims.
        let additional = |number| match metrics.special_fields.unknown_fields().get(number) {
            Some(UnknownValueRef::Varint(value)) => value,
            _ => 0,
        };
        let served = ServedCount {
            begun: additional(METRIC_BEGUN),
            busy: additional(METRIC_BUSY),
        };
        let cpu = metrics.cpu.unwrap_or_default();
        let memory = metrics.memory.unwrap_or_default();
        let pids = metrics.pids.unwrap_or_default();
        Ok(Usage {
            read_bytes: 0,
            written_bytes: 0,
            traffic: None,
            kernel_nanos: 0,
            throttling: Default::default(),
            anonymous_bytes: memory.usage,
            file_bytes: memory.file,
            cpu_nanos: cpu.usage_usec.saturating_mul(1_000),
            // An idle HTTP server has no instance, only its code, which the kernel counts as part
            // of a group's usage but our shim reports separately.
            memory_bytes: memory.usage.max(memory.file),
            cache_bytes: 0,
            // Value of cgroup v2 for "no limit".
            memory_limit: Some(memory.usage_limit)
                .filter(|limit| *limit != 0 && *limit != u64::MAX),
            pids: pids.current,
            served,
        })
    }

    pub(crate) async fn state(&self, id: &str) -> Result<TaskState, Refusal> {
        let request = api::StateRequest {
            id: id.into(),
            ..Default::default()
        };
        let answer = self
            .call("State", self.tasks.state(Context::default(), &request))
            .await?;
        Ok(match answer.status.enum_value_or_default() {
            api::Status::CREATED => TaskState::Created,
            api::Status::STOPPED => TaskState::Stopped {
                code: answer.exit_status,
                at: timestamp(answer.exited_at.as_ref().map(|at| (at.seconds, at.nanos))),
            },
            _ => TaskState::Running {
                pid: answer.pid,
                paused: false,
            },
        })
    }

    /// Asks a shim without tasks to exit. The closed connection is its answer.
    pub(crate) async fn shutdown(&self) {
        let request = api::ShutdownRequest {
            now: false,
            ..Default::default()
        };
        let _ = self
            .call(
                "Shutdown",
                self.tasks.shutdown(Context::default(), &request),
            )
            .await;
    }

    /// Waits for the answer to a call, unless the shim hangs.
    async fn call<T>(
        &self,
        name: &str,
        call: impl Future<Output = ttrpc::Result<T>>,
    ) -> Result<T, Refusal> {
        let hung = async {
            tokio::time::sleep(SLOW_ANSWER_TIMEOUT).await;
            Box::pin(liveness::hung(self.pid)).await;
        };
        tokio::select! {
            biased;
            answer = self.answer(name, call) => answer,
            () = hung => Err(Refusal::Silent(format!("Wasm shim {} hangs in {name}", self.number))),
        }
    }

    async fn answer<T>(
        &self,
        name: &str,
        call: impl Future<Output = ttrpc::Result<T>>,
    ) -> Result<T, Refusal> {
        let result = tokio::select! {
            biased;
            result = call => result,
            () = self.life.dead.cancelled() => Err(Rpc::RemoteClosed),
        };
        let error = match result {
            Ok(answer) => return Ok(answer),
            Err(Rpc::RpcStatus(status)) => {
                return Err(Refusal::Status(status.code(), status.message().to_owned()));
            }
            Err(other) => other,
        };
        match tokio::time::timeout(NOTICE_TIMEOUT, self.life.exited()).await {
            Ok(how) => Err(Refusal::Died(how)),
            Err(_) => Err(Refusal::Silent(format!(
                "Wasm shim {}: {name}: {error}",
                self.number
            ))),
        }
    }
}

async fn connect_soon(paths: &ShimPaths) -> UnixStream {
    let mut pause = CONNECT_BACKOFF.0;
    loop {
        if let Ok(stream) = UnixStream::connect(&paths.socket).await {
            return stream;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(CONNECT_BACKOFF.1);
    }
}

/// Marks the shim as dead when its connection is closed, and cleans up.
async fn watch(
    closed: CancellationToken,
    process: Process,
    life: Arc<ExitWatch>,
    paths: ShimPaths,
) {
    closed.cancelled().await;
    let how = process.terminate().await;
    let how = paths.cgroup.killed().unwrap_or(how);
    paths.remove_sockets();
    let _ = life.how.set(how);
    life.dead.cancel();
}
