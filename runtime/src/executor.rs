//! The interface between the worker and the executors of tasks (SwarmKit's `exec`): one
//! [`Executor`] per kind of task, one [`Controller`] per task.
//!
//! Owns: the traits and the types that they exchange. The worker's driver calls a controller's
//! steps in order and keeps the task's state. A step that fails with a temporary error may be
//! called again; a step that succeeded before returns the same result again.

use crate::ContainerFiles;
use crate::volumes::pause::{Freezer, Hold};
use crate::volumes::{Volumes, Writer};
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use wsw_api::exec::{Command, Size};
use wsw_api::fetch::{Fetch, FetchProgress};
use wsw_api::files::NO_FILES;
use wsw_api::generic::GenericResource;
use wsw_api::health::Check;
use wsw_api::log::Stream;
use wsw_api::overlay::Attachment;
use wsw_api::payload::{AssignedPayload, PayloadData};
use wsw_api::placeholders::Fields;
use wsw_api::registry::RegistryAuth;
use wsw_api::runtime::{Error, Result};
use wsw_api::sandbox::Sandbox;
use wsw_api::spec::{Platform, PortConfig, TaskSpec};
use wsw_api::standalone::{HostOptions, NetworkMode, Owner, Standalone};
use wsw_api::usage::Usage;
use wsw_api::{NodeId, ServiceId, TaskId, Time};
use wsw_container_net::{Overlay, ServiceDialer};

/// Default stop signal.
const SIGTERM: u32 = 15;

/// Everything that is needed to run one task.
#[derive(Debug, Clone)]
pub struct TaskRequest {
    pub task: TaskId,
    pub service: ServiceId,
    pub service_name: String,
    pub service_labels: BTreeMap<String, String>,
    pub slot: u32,
    pub node: NodeId,
    pub hostname: String,
    pub template: u64,
    pub spec: Arc<TaskSpec>,
    pub ports: Vec<PortConfig>,
    /// Generic resources of the node that are assigned to the task.
    pub generic: Vec<GenericResource>,
    /// Credentials for the registry of its image.
    pub auth: Option<RegistryAuth>,
    /// Secrets and configs that the spec refers to.
    pub payloads: Vec<Arc<AssignedPayload>>,
    /// Environment variables with secrets (`NAME=value`), in addition to those of the spec.
    pub secret_env: Vec<PayloadData>,
    /// Options that a service sets by labels. The runtime fills them in.
    pub labelled: Option<Arc<HostOptions>>,
    /// Running tasks whose namespaces it joins, by the names of their services.
    pub joined: BTreeMap<String, TaskId>,
    /// Overlay networks, in the order of the spec's attachments.
    pub networks: Vec<Attachment>,
    /// It is kept from the metadata service of a cloud.
    pub blocks_metadata: bool,
    /// Its stack has grants, so no link of a task may lead its bind mounts to other paths.
    pub has_grants: bool,
    /// It is a step of a build for a stack with grants, and so is isolated like the stack's tasks.
    pub builds_for_stack: bool,
    /// The task whose anonymous volumes it gets, if they outlast their task.
    pub origin: Option<TaskId>,
    /// Set for a standalone container.
    pub standalone: Option<Arc<Standalone>>,
}

impl TaskRequest {
    /// Values for placeholders.
    pub fn fields(&self) -> Fields<'_> {
        Fields {
            service: self.service,
            service_name: &self.service_name,
            service_labels: &self.service_labels,
            node: self.node,
            hostname: &self.hostname,
            architecture: wsw_images::machine(),
            task: self.task,
            slot: self.slot,
        }
    }

    /// Tells the swarm of the volumes without a home that the task writes to. Blocking.
    pub fn note_homeless(&self, volumes: &Volumes) {
        let container = &self.spec.container;
        if self.standalone.is_none()
            && !container.mounts.is_empty()
            && let Ok(container) = container.expanded(&self.fields())
        {
            let uses = wsw_api::volume::data::uses(&container, &self.service_labels);
            volumes.note_homeless(self.task, self.service, &uses);
        }
    }

    /// Settings that standalone containers have, and services by labels.
    pub(crate) fn host(&self) -> Option<&HostOptions> {
        let own = self.standalone.as_ref().map(|it| &it.settings.host);
        own.or(self.labelled.as_deref())
    }

    /// Name of the setting that chooses the task's runtime, for errors.
    pub(crate) fn runtime_setting(&self) -> &'static str {
        match self.standalone {
            Some(_) => "HostConfig.Runtime",
            None => "label wsw.runtime",
        }
    }

    /// True if the task is on the network of its node.
    pub(crate) fn is_on_node_network(&self) -> bool {
        self.spec.host_network || self.network_mode() == Some(&NetworkMode::Host)
    }

    /// The network of a standalone container, or the one that a service sets by a label.
    pub(crate) fn network_mode(&self) -> Option<&NetworkMode> {
        let own = self.standalone.as_ref().map(|one| &one.settings.network);
        own.or_else(|| self.labelled.as_ref()?.network.as_ref())
    }
}

/// Kinds of tasks that this node can run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capabilities {
    pub platforms: Vec<Platform>,
    /// Kind and name: ("Runtime", "io.wsw.wasm.v1").
    pub plugins: Vec<(String, String)>,
    /// Isolation of Wasm guests from the node and from each other.
    pub isolation: String,
    /// Runtime of containers, or `none` with the reason; empty when unknown.
    pub containers: String,
    /// Address ranges that the node has routes to, separated by commas. New networks avoid them.
    pub routes: String,
    pub lacks: Vec<wsw_api::ability::Lack>,
}

/// Makes controllers, and finds the tasks of a previous daemon process.
#[async_trait]
pub trait Executor: Send + Sync + 'static {
    fn describe(&self) -> Capabilities;
    fn controller(&self, task: TaskRequest) -> Arc<dyn Controller>;
    /// Gets images ready for tasks that are to come, and reports its transfers meanwhile.
    async fn fetch(&self, _fetch: &Fetch, _report: &(dyn Fn(FetchProgress) + Sync)) -> Result<()> {
        Ok(())
    }
    /// Keeps the volumes of tasks that exited under a previous daemon process and were not removed.
    /// Called once, before [`Self::adopt`].
    fn keep(&self, _exited: Vec<TaskRequest>) {}
    /// Tells that the stack of a task has grants, which the task may have begun without, or under a previous
    /// daemon process.
    fn note_grants(&self, _task: TaskRequest) {}
    /// Tells that stacks are granted these paths for writing. From the return on, no mount follows a link out of them.
    fn expose_paths(&self, _paths: &[String]) {}
    /// Finds the tasks of a previous daemon process, standalone containers among them
    /// ([`AdoptedTask::owner`]): its records, checked against the shims. Called once,
    /// before any `controller`. The files of the tasks in `exited` are kept; all standalone
    /// containers belong there.
    async fn adopt(&self, exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask>;
    /// Notes what an adopted task with bind mounts stands for, which its records do not say.
    fn note_adopted(&self, _task: TaskRequest) {}
    /// Makes the volumes and the writable layer of a new standalone container, so that files can be
    /// copied into it ([`Self::ended_files`]) before its first start. Its image has to be on the node.
    /// After an error nothing is left. [`Self::discard`] and [`Self::forget`] remove them.
    async fn create_files(&self, _container: TaskRequest) -> Result<()> {
        Ok(())
    }
    /// Files of an exited task whose controller was [removed](Controller::remove) without them.
    async fn ended_files(&self, _task: TaskId) -> Result<Arc<ContainerFiles>> {
        Err(Error::Unsupported(NO_FILES.into()))
    }
    /// Removes the files that an exited task left.
    async fn discard(&self, _task: TaskId) -> Result<()> {
        Ok(())
    }
    /// Frees the volumes of an exited task that is removed from the node. `volumes`: also removes
    /// those that were made for it alone.
    async fn forget(&self, _task: TaskId, _volumes: bool) {}
    /// Sets the way in which Wasm tasks reach their overlay networks, which works without
    /// [`Self::overlay`], too. Called once the table of networks is complete: requests of guests wait
    /// for it.
    fn set_dialer(&self, _dialer: Arc<dyn ServiceDialer>) {}
    /// Address that a container's network sets for published ports that name none.
    fn host_binding(&self, _container: &Standalone) -> Option<std::net::IpAddr> {
        None
    }
    /// Volumes of the node, for their claims.
    fn volume_store(&self) -> Option<Volumes> {
        None
    }
    /// Overlay networks; none if this node cannot have any.
    fn overlay(&self) -> Option<Arc<dyn Overlay>> {
        None
    }
}

/// Lifecycle of one task.
#[async_trait]
pub trait Controller: Send + Sync + 'static {
    /// Does everything up to the moment before the guest runs.
    async fn prepare(&self) -> Result<()>;
    async fn start(&self) -> Result<ProcessStart>;
    /// Admits connections: the task is running and, if it has a health check, healthy.
    fn serve(&self) {}
    /// Returns when the task has exited; later calls return the same result at once.
    async fn wait(&self) -> Result<Exit>;
    /// Admits no new connections, and waits until the open ones have answered their requests. Takes a
    /// part of the grace period at most. Called before [`Self::shutdown`]; may be cancelled at any
    /// time.
    ///
    /// A Wasm shim does this itself when it gets the stop signal. Only tasks in overlay networks wait
    /// here, until other nodes send them no new connections.
    async fn drain(&self, _grace: Duration) {}
    /// Sends the stop signal and admits no new connections. Returns when the shim has accepted the
    /// signal.
    async fn shutdown(&self) -> Result<()>;
    /// Sends SIGKILL.
    async fn terminate(&self) -> Result<()>;
    /// Sends a signal on a user's request. Refuses one that has no meaning for the task.
    async fn kill(&self, signal: u32) -> Result<()>;
    /// Current resource usage.
    async fn usage(&self) -> Result<Usage>;
    /// Frees everything but the log, killing the task first if it still runs. With `keep_files` the
    /// files that it wrote stay until [`Executor::discard`]; the next run of a standalone container
    /// continues with them.
    async fn remove(&self, keep_files: bool) -> Result<()>;

    /// Process that runs the task (the shim for Wasm), once it is started.
    fn pid(&self) -> Option<u32>;
    /// Node from which the image of a prepared task was copied.
    fn image_origin(&self) -> Option<String> {
        None
    }
    /// Signal that [`Self::shutdown`] sends.
    fn stop_signal(&self) -> u32 {
        SIGTERM
    }
    /// Health check of a prepared task. A task that has one counts as running only once healthy.
    fn health_check(&self) -> Option<Check> {
        None
    }
    /// False for a Wasm task, whose shim takes the stop signal and exits for it.
    fn handles_signals(&self) -> bool {
        true
    }
    /// Runs the health check of a Wasm task once; an error is the output of a failed probe. None for a
    /// container, whose check is a command.
    async fn probe(&self) -> Option<Result<String, String>> {
        None
    }
    /// Connects a client to the input of a prepared Wasm task, if that is open. With `ends` the guest
    /// reads an end of file once the sender is dropped.
    fn guest_input(&self, _ends: bool) -> Option<mpsc::Sender<Bytes>> {
        None
    }
    /// Exact output of a Wasm task whose input is open, for one client that asks before the start.
    /// Others read its log.
    fn guest_output(&self) -> Option<mpsc::Receiver<(Stream, Bytes)>> {
        None
    }
    /// Operations that only containers have; none for a Wasm task, an error before the task is
    /// prepared.
    fn interactive(&self) -> Result<Option<&dyn Interactive>> {
        Ok(None)
    }
}

/// Operations on a running container beyond its lifecycle, on a user's request.
#[async_trait]
pub trait Interactive: Send + Sync {
    /// Freezes the container's processes, or resumes them.
    async fn set_paused(&self, paused: bool) -> Result<()>;
    /// Prepares the container for a short pause that its shim does not know of.
    async fn hold(&self) -> Hold<'_> {
        Hold::default()
    }
    /// Stops the container's process and starts it again in place; [`Controller::wait`] keeps
    /// waiting. Reports the stop to `report`.
    async fn restart(&self, stop: Stop, report: ReportRestart<'_>) -> Result<ProcessStart>;
    /// Paused state and number of restarts, with their changes.
    fn run_state(&self) -> watch::Receiver<RunState>;
    /// Process ids on the node.
    async fn pids(&self) -> Result<Vec<u32>>;
    /// Fails when no command can be run in the container now.
    fn check_running(&self) -> Result<()>;
    /// Runs an additional command in the container.
    async fn exec(
        &self,
        id: &str,
        command: &Command,
        size: Option<Size>,
    ) -> Result<(Arc<dyn Exec>, Streams)>;
    /// Commands of a previous daemon process that still run in the container.
    async fn execs(&self) -> Vec<(String, Arc<dyn Exec>)>;
    /// Output from now on, and standard input if it is open and requested. A prepared container can
    /// be attached to before its start, so that no output is missed.
    async fn attach(&self, input: bool) -> Result<AttachStreams>;
    /// Sets the size of the container's terminal.
    async fn resize(&self, size: Size) -> Result<()>;
    /// File system of the running container.
    async fn files(&self) -> Result<Arc<ContainerFiles>>;
    /// Connects to a TCP port of the container, also to one on its loopback address only.
    async fn connect(&self, _port: u16) -> Result<std::net::TcpStream> {
        Err(Error::Unsupported("this container has no network".into()))
    }
    /// Endpoint in the node's network while the container runs.
    fn sandbox(&self) -> Option<Sandbox>;
    /// Applies the changed limits of a standalone container's record while it runs.
    async fn update(&self, _changed: &Standalone) -> Result<()> {
        Err(Error::Unsupported(
            "limits of a running container cannot change: stop it first".into(),
        ))
    }
}

/// Additional command that was started in a container.
#[async_trait]
pub trait Exec: Send + Sync + 'static {
    fn command(&self) -> &Command;
    /// Process id on the node.
    fn pid(&self) -> u32;
    /// Returns when the client has closed the input: time for [`Self::close_stdin`].
    async fn input_over(&self);
    /// Makes the process read the end of its input.
    async fn close_stdin(&self);
    /// Waits for the exit code. Output may still follow.
    async fn wait(&self) -> u32;
    /// Reads the output to its end, after the exit.
    async fn finish(&self);
    /// Removes the command and its files. Until then a later daemon process finds it, with its exit code.
    async fn remove(&self);
    /// Sets the size of the command's terminal.
    async fn resize(&self, size: Size) -> Result<()>;
    /// Sends SIGKILL.
    async fn kill(&self) -> Result<()>;
}

/// Streams of a command for its client.
pub struct Streams {
    /// Dropping it closes the process's input, once the owner of the [`Exec`] has also closed the
    /// shim's end ([`Exec::input_over`]).
    pub input: Option<mpsc::Sender<Bytes>>,
    /// Closes with the process's output.
    pub output: mpsc::Receiver<(Stream, Bytes)>,
    /// Cancelled once all input is written and this side is closed.
    pub(crate) input_over: CancellationToken,
}

#[async_trait]
impl Writer for Arc<dyn Controller> {
    async fn hold(&self) -> Result<Hold<'_>> {
        Ok(match self.interactive()? {
            Some(container) => container.hold().await,
            None => Hold {
                freezer: self.pid().map(Freezer::Shim),
                _locks: None,
            },
        })
    }
}

/// Streams of a running container.
#[derive(Debug)]
pub struct AttachStreams {
    /// Dropping it closes the input of this client. The container reads an end of file only if its
    /// settings say so (`stdin_once`).
    pub input: Option<mpsc::Sender<Bytes>>,
    /// Closes with the container's output.
    pub output: mpsc::Receiver<(Stream, Bytes)>,
}

/// Process id and start time of a running task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessStart {
    pub pid: u32,
    /// Just before the process began: none of its output is older.
    pub at: Time,
}

/// Paused state and number of restarts of a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RunState {
    pub paused: bool,
    pub restarts: u32,
}

/// Signal and grace period of a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stop {
    pub signal: u32,
    /// Time until SIGKILL; none waits without a limit.
    pub grace: Option<Duration>,
}

/// Progress of a restart before the new process starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartStep {
    Signalled(u32),
    Ended { code: u32 },
}

/// Callback that receives each [`RestartStep`].
pub type ReportRestart<'a> = &'a (dyn Fn(RestartStep) + Send + Sync);

/// Result of an exited task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exit {
    /// The guest's own code, 128 + signal when stopped, 134 for a trap, 137 for killed.
    pub code: u32,
    /// Limit or trap that stopped the task; none for an ordinary exit.
    pub reason: Option<String>,
    /// False when no guest code ran.
    pub ran: bool,
    /// Wall clock time of this machine.
    pub at: Time,
}

/// Task of a previous daemon process.
pub struct AdoptedTask {
    pub task: TaskId,
    pub owner: Owner,
    pub slot: u32,
    pub template: u64,
    pub state: AdoptedState,
    pub controller: Arc<dyn Controller>,
}

/// State in which an adopted task was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdoptedState {
    /// Prepared, not started.
    Created,
    Running(ProcessStart),
    Exited(Exit),
}
