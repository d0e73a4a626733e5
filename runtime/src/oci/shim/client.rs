//! Client of one containerd shim: Task API version 2 or 3 as plain calls.
//!
//! Owns: the ttrpc connection, time limits, the translation of answers. The two versions have the
//! same messages under two service names, so requests are built by hand.
//! Invariant: once the connection is closed, or the shim was killed as unresponsive
//! ([`super::watchdog`]), it is dead, and every pending or new call fails with [`Refusal::Died`].
//! Never: starts or stops a process.

use crate::oci::shim::address::Address;
use crate::oci::shim::order::in_order;
use crate::task_api::{MonitoredStream, Refusal, TaskState, timestamp};
use containerd_shim_protos::api;
use containerd_shim_protos::protobuf::Message;
use containerd_shim_protos::protobuf::well_known_types::any::Any;
use containerd_shim_protos::shim_async::Client;
use parking_lot::Mutex;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use ttrpc::asynchronous::transport::Socket;
use ttrpc::proto::{Request, RequestInit};
use ttrpc::{Code, Error as Rpc};
use wsw_api::Time;
use wsw_api::exec::Size;

/// Time limit of a call, at which the shim kills its runc. It is meant for a runc that never returns:
/// calls wait for each other, and on an overloaded machine for minutes.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(600);
/// Concurrent calls per shim that run runc. The shim reports each exit (of a container, of a runc)
/// to queues of 32 entries, and a call blocks those of its own container until the exit of its runc
/// is reported: once a queue is full, containerd 1.6 shims deadlock. With so few calls at a time a
/// single runc would have to take as long as eight others in a row.
const RUNC_CALLS: usize = 3;
/// Time limit of the first answer when reconnecting: a healthy shim answers within a millisecond,
/// and the daemon's start waits for this.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time until a closed connection is noticed after a call failed on it.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);
/// Service names of the Task API, version 2 and version 3.
const SERVICES: [&str; 2] = ["containerd.task.v2.Task", "containerd.task.v3.Task"];
/// containerd's type name of the OCI runtime specification's `Process`.
const PROCESS: &str = "types.containerd.io/opencontainers/runtime-spec/1/Process";
/// The same for its `LinuxResources`.
const RESOURCES: &str = "types.containerd.io/opencontainers/runtime-spec/1/LinuxResources";

/// Connection to a shim that answered `Connect`.
pub(crate) struct Shim {
    service: &'static str,
    client: Client,
    closed: CancellationToken,
    runc_permits: Semaphore,
    /// Serializes first polls, see [`in_order`].
    order: Mutex<()>,
    pid: u32,
    /// Reason for which the shim was killed.
    reason: OnceLock<String>,
    /// The last liveness request was not answered.
    suspect: AtomicBool,
}

impl Shim {
    /// Connects to a shim that was just started.
    pub(crate) async fn connect(address: &Address) -> Result<Self, Refusal> {
        let mut shim = Self::open(address).await?;
        shim.handshake().await?;
        Ok(shim)
    }

    /// Connects to a shim of a previous daemon process. If it does not answer at once, returns it
    /// marked as suspect; the watchdog decides about it.
    pub(crate) async fn reconnect(address: &Address) -> Result<Self, Refusal> {
        let mut shim = Self::open(address).await?;
        match tokio::time::timeout(RECONNECT_TIMEOUT, shim.handshake()).await {
            Ok(answer) => answer?,
            Err(_) => shim.set_suspect(true),
        }
        Ok(shim)
    }

    async fn open(address: &Address) -> Result<Self, Refusal> {
        let stream = UnixStream::connect(&address.socket)
            .await
            .map_err(|error| Refusal::Died(format!("its socket: {error}")))?;
        let closed = CancellationToken::new();
        let client = Client::new(Socket::new(MonitoredStream::new(stream, closed.clone())));
        let service = if address.api == 2 {
            SERVICES[0]
        } else {
            SERVICES[1]
        };
        let reason = OnceLock::new();
        let suspect = AtomicBool::default();
        Ok(Self {
            service,
            client,
            closed,
            runc_permits: Semaphore::new(RUNC_CALLS),
            order: Mutex::default(),
            pid: 0,
            reason,
            suspect,
        })
    }

    async fn handshake(&mut self) -> Result<(), Refusal> {
        let answer = match self.call_connect().await {
            // The shim serves another version than its `start` printed. Go and Rust servers refuse
            // an unknown service with different codes.
            Err(refusal)
                if refusal.is(Code::UNIMPLEMENTED) || refusal.is(Code::INVALID_ARGUMENT) =>
            {
                self.service = if self.api() == 2 {
                    SERVICES[1]
                } else {
                    SERVICES[0]
                };
                self.call_connect().await
            }
            answer => answer,
        };
        self.pid = answer?.shim_pid;
        Ok(())
    }

    async fn call_connect(&self) -> Result<api::ConnectResponse, Refusal> {
        let request = api::ConnectRequest::default();
        self.call("Connect", &request, Some(CALL_TIMEOUT)).await
    }

    /// Version of the Task API that the shim serves.
    pub(crate) fn api(&self) -> u32 {
        if self.service == SERVICES[0] { 2 } else { 3 }
    }

    /// Returns once the shim has answered a call, or is dead.
    pub(crate) async fn ping(&self) {
        let request = api::ConnectRequest::default();
        let _: Result<api::ConnectResponse, Refusal> = self.call("Connect", &request, None).await;
    }

    pub(crate) fn set_suspect(&self, suspect: bool) {
        self.suspect.store(suspect, Ordering::Relaxed);
    }

    /// True while a liveness request is unanswered: no new task should go there.
    pub(crate) fn is_suspect(&self) -> bool {
        self.suspect.load(Ordering::Relaxed)
    }

    /// Sets the reason that all further calls fail with.
    pub(crate) fn set_reason(&self, reason: String) {
        let _ = self.reason.set(reason);
    }

    /// Fails all calls.
    pub(crate) fn disconnect(&self) {
        self.closed.cancel();
    }

    fn died(&self) -> Refusal {
        Refusal::Died(
            self.reason
                .get()
                .cloned()
                .unwrap_or_else(|| "its process ended".into()),
        )
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.closed.is_cancelled()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    pub(crate) async fn create(&self, request: api::CreateTaskRequest) -> Result<u32, Refusal> {
        let answer: api::CreateTaskResponse = self.call_runc("Create", &request).await?;
        Ok(answer.pid)
    }

    /// Starts the task's first process, or the one that [`Self::exec`] created.
    pub(crate) async fn start(&self, id: &str, exec: &str) -> Result<u32, Refusal> {
        let request = api::StartRequest {
            id: id.into(),
            exec_id: exec.into(),
            ..Default::default()
        };
        let answer: api::StartResponse = self.call_runc("Start", &request).await?;
        Ok(answer.pid)
    }

    /// Returns exit code and time when the process has exited.
    pub(crate) async fn wait(&self, id: &str, exec: &str) -> Result<(u32, Time), Refusal> {
        let request = api::WaitRequest {
            id: id.into(),
            exec_id: exec.into(),
            ..Default::default()
        };
        let answer: api::WaitResponse = self.call("Wait", &request, None).await?;
        Ok((
            answer.exit_status,
            timestamp(answer.exited_at.as_ref().map(|at| (at.seconds, at.nanos))),
        ))
    }

    pub(crate) async fn kill(
        &self,
        id: &str,
        exec: &str,
        signal: u32,
        all: bool,
    ) -> Result<(), Refusal> {
        let request = api::KillRequest {
            id: id.into(),
            exec_id: exec.into(),
            signal,
            all,
            ..Default::default()
        };
        let _: api::Empty = self.call_runc("Kill", &request).await?;
        Ok(())
    }

    /// Freezes a task's processes, or resumes them.
    pub(crate) async fn freeze(&self, id: &str, frozen: bool) -> Result<(), Refusal> {
        // Both requests consist of the same single field.
        let request = api::PauseRequest {
            id: id.into(),
            ..Default::default()
        };
        let _: api::Empty = self
            .call_runc(if frozen { "Pause" } else { "Resume" }, &request)
            .await?;
        Ok(())
    }

    /// Changes the limits of a running task; `resources` is a part of the runtime spec (JSON).
    pub(crate) async fn update(&self, id: &str, resources: Vec<u8>) -> Result<(), Refusal> {
        let resources = Any {
            type_url: RESOURCES.into(),
            value: resources,
            ..Default::default()
        };
        let request = api::UpdateTaskRequest {
            id: id.into(),
            resources: Some(resources).into(),
            ..Default::default()
        };
        let _: api::Empty = self.call_runc("Update", &request).await?;
        Ok(())
    }

    pub(crate) async fn delete(&self, id: &str, exec: &str) -> Result<(), Refusal> {
        let request = api::DeleteRequest {
            id: id.into(),
            exec_id: exec.into(),
            ..Default::default()
        };
        let _: api::DeleteResponse = self.call_runc("Delete", &request).await?;
        Ok(())
    }

    /// Creates an additional process in a task; [`Self::start`] runs it.
    pub(crate) async fn exec(
        &self,
        id: &str,
        exec: &str,
        process: Vec<u8>,
        terminal: bool,
        [stdin, stdout, stderr]: [String; 3],
    ) -> Result<(), Refusal> {
        let spec = Any {
            type_url: PROCESS.into(),
            value: process,
            ..Default::default()
        };
        let request = api::ExecProcessRequest {
            id: id.into(),
            exec_id: exec.into(),
            terminal,
            stdin,
            stdout,
            stderr,
            spec: Some(spec).into(),
            ..Default::default()
        };
        let _: api::Empty = self.call("Exec", &request, Some(CALL_TIMEOUT)).await?;
        Ok(())
    }

    /// Process ids of a task, as seen on the node.
    pub(crate) async fn pids(&self, id: &str) -> Result<Vec<u32>, Refusal> {
        let request = api::PidsRequest {
            id: id.into(),
            ..Default::default()
        };
        let answer: api::PidsResponse = self.call("Pids", &request, Some(CALL_TIMEOUT)).await?;
        Ok(answer.processes.iter().map(|process| process.pid).collect())
    }

    /// Closes the shim's own writing end of a process's input.
    pub(crate) async fn close_io(&self, id: &str, exec: &str) -> Result<(), Refusal> {
        let request = api::CloseIORequest {
            id: id.into(),
            exec_id: exec.into(),
            stdin: true,
            ..Default::default()
        };
        let _: api::Empty = self.call("CloseIO", &request, Some(CALL_TIMEOUT)).await?;
        Ok(())
    }

    /// Sets the size of a process's terminal.
    pub(crate) async fn resize(&self, id: &str, exec: &str, size: Size) -> Result<(), Refusal> {
        let width = size.width.into();
        let height = size.height.into();
        let request = api::ResizePtyRequest {
            id: id.into(),
            exec_id: exec.into(),
            width,
            height,
            ..Default::default()
        };
        let _: api::Empty = self.call("ResizePty", &request, Some(CALL_TIMEOUT)).await?;
        Ok(())
    }

    pub(crate) async fn state(&self, id: &str) -> Result<TaskState, Refusal> {
        let request = api::StateRequest {
            id: id.into(),
            ..Default::default()
        };
        let answer: api::StateResponse = self.call("State", &request, Some(CALL_TIMEOUT)).await?;
        Ok(match answer.status.enum_value_or_default() {
            api::Status::CREATED => TaskState::Created,
            api::Status::STOPPED => TaskState::Stopped {
                code: answer.exit_status,
                at: timestamp(answer.exited_at.as_ref().map(|at| (at.seconds, at.nanos))),
            },
            status => TaskState::Running {
                pid: answer.pid,
                paused: matches!(status, api::Status::PAUSED | api::Status::PAUSING),
            },
        })
    }

    /// Asks a shim without tasks to exit and waits for its connection to close.
    pub(crate) async fn shutdown(&self, id: &str) {
        let request = api::ShutdownRequest {
            id: id.into(),
            now: false,
            ..Default::default()
        };
        let _: Result<api::Empty, Refusal> =
            self.call("Shutdown", &request, Some(NOTICE_TIMEOUT)).await;
        let _ = tokio::time::timeout(NOTICE_TIMEOUT, self.closed.cancelled()).await;
    }

    /// Makes a call that runs runc. Its time limit starts with its permit.
    async fn call_runc<T: Message>(
        &self,
        method: &str,
        message: &impl Message,
    ) -> Result<T, Refusal> {
        let permit = self.runc_permits.acquire().await;
        let answer = self.call(method, message, Some(CALL_TIMEOUT)).await;
        drop(permit);
        answer
    }

    pub(super) async fn call<T: Message>(
        &self,
        method: &str,
        message: &impl Message,
        limit: Option<Duration>,
    ) -> Result<T, Refusal> {
        let silent = |why: String| Refusal::Silent(format!("shim: {method}: {why}"));
        let payload = message
            .write_to_bytes()
            .map_err(|error| silent(error.to_string()))?;
        let nanos = limit.map_or(0, |limit| {
            i64::try_from(limit.as_nanos()).unwrap_or(i64::MAX)
        });
        let mut request = Request::init_request(
            self.service.to_owned(),
            method.to_owned(),
            nanos,
            Vec::new(),
        );
        request.set_payload(payload);
        let time_limit = async {
            match limit {
                Some(limit) => tokio::time::sleep(limit).await,
                None => std::future::pending().await,
            }
        };
        let result = tokio::select! {
            biased;
            result = in_order(&self.order, tokio::task::unconstrained(self.client.request(request))) => result,
            () = self.closed.cancelled() => Err(Rpc::RemoteClosed),
            () = time_limit => return Err(silent(format!("no answer within {} s", limit.unwrap_or_default().as_secs()))),
        };
        let error = match result {
            Ok(answer) => {
                return T::parse_from_bytes(&answer.payload)
                    .map_err(|error| silent(error.to_string()));
            }
            Err(Rpc::RpcStatus(status)) if status.code() == Code::DEADLINE_EXCEEDED => {
                return Err(silent(format!(
                    "no answer within {} s",
                    limit.unwrap_or_default().as_secs()
                )));
            }
            Err(Rpc::RpcStatus(status)) => {
                return Err(Refusal::Status(status.code(), status.message().to_owned()));
            }
            Err(other) => other,
        };
        match tokio::time::timeout(NOTICE_TIMEOUT, self.closed.cancelled()).await {
            Ok(()) => Err(self.died()),
            Err(_) => Err(silent(error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use containerd_shim_protos::shim_async::{Task, create_task};
    use std::sync::Arc;
    use ttrpc::asynchronous::{Server, TtrpcContext};

    /// Shim that serves version 3 and nothing but `Connect`.
    struct Newer;

    #[async_trait]
    impl Task for Newer {
        async fn connect(
            &self,
            _: &TtrpcContext,
            _: api::ConnectRequest,
        ) -> ttrpc::Result<api::ConnectResponse> {
            Ok(api::ConnectResponse {
                shim_pid: 77,
                ..Default::default()
            })
        }
    }

    #[tokio::test]
    async fn detects_the_served_api_version() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("s").to_string_lossy().into_owned();
        let mut server = Server::new()
            .bind(&format!("unix://{socket}"))
            .unwrap()
            .register_service(create_task(Arc::new(Newer)));
        server.start().await.unwrap();
        for text in [
            format!("unix://{socket}"),
            format!(r#"{{"version":3,"address":"unix://{socket}","protocol":"ttrpc"}}"#),
        ] {
            let shim = Shim::connect(&Address::parse(text.as_bytes()).unwrap())
                .await
                .unwrap();
            assert_eq!((shim.api(), shim.pid()), (3, 77), "{text}");
        }
    }
}
