//! Container of one `RUN`: an ordinary container of the runtime, which no list shows.
//!
//! ```text
//! create   layers → temporary image → prepared container
//! run      output → client, exit code
//! keep     files that it wrote → layer
//! ```
//! Invariant: dropping it at any time kills the process and removes the container, its image, its
//! files and its log.

use super::{KEYS, failed, from_store};
use async_trait::async_trait;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Mutex;
use wsw_api::payload::{AssignedPayload, PayloadData, PayloadFile, PayloadKind, PayloadRef};
use wsw_api::spec::{
    BindOptions, ContainerSpec, LogDriver, Mount, MountKind, TaskSpec, TmpfsOptions,
};
use wsw_api::standalone::{
    HostOptions, MountOptions, NetworkMode, Settings, Standalone, service_of,
};
use wsw_api::{NodeId, PayloadId, TaskId};
use wsw_builder::Error;
use wsw_builder::host::{HostMount, Layer, OutputSender, Process, WrittenFiles};
use wsw_builder::platform::Platform;
use wsw_images::{self as store, TemporaryImage, WrittenDirectory};
use wsw_runtime::{Controller, Executor, Runtime, TaskRequest};

/// Weight of a step with low priority; that of a task is 1,024.
const LOW_CPU_SHARES: u64 = 128;

/// Parts of the node that a container needs.
#[derive(Clone)]
pub(super) struct NodeParts {
    pub runtime: Arc<Runtime>,
    pub data_root: PathBuf,
    pub hostname: String,
    pub platform: Platform,
}

pub(super) struct Container {
    node_parts: NodeParts,
    /// Held during a step of the controller, for which the removal waits.
    steps: Arc<Mutex<()>>,
    id: TaskId,
    below: Vec<store::Layer>,
    /// Targets of its mounts, which the runtime creates as empty files and directories.
    targets: Vec<String>,
    controller: Arc<dyn Controller>,
    _image: TemporaryImage,
}

/// Returns a random id.
pub(super) fn new_id() -> TaskId {
    TaskId::from_bytes(rand::random())
}

fn stopped(error: wsw_runtime::Error) -> Error {
    Error::Failed(error.to_string())
}

impl Container {
    /// Makes a container that is ready to start. `shown` is its id as clients see it.
    pub(super) async fn create(
        node_parts: NodeParts,
        shown: &str,
        below: Vec<store::Layer>,
        mut process: Process,
    ) -> Result<Self, Error> {
        // The first half of a container's id is that of its task.
        let own = shown
            .get(..32)
            .and_then(|digits| u128::from_str_radix(digits, 16).ok());
        let id = TaskId::from_bytes(own.unwrap_or_default().to_be_bytes());
        let platform = wsw_api::spec::Platform {
            os: node_parts.platform.os.clone(),
            architecture: node_parts.platform.architecture.clone(),
        };
        // The cache of the builder keeps the layers, and the id is different from all others.
        let digest = format!("sha256:{shown}");
        let images = node_parts.runtime.images();
        let image = images.add_temporary(&digest, platform, &below);
        let targets = process.mounts.iter().map(|mount| match mount {
            HostMount::Path { target, .. }
            | HostMount::Tmpfs { target, .. }
            | HostMount::Secret { target, .. } => target.clone(),
        });
        let targets = targets.collect();
        process.has_low_priority &= !node_parts.runtime.missing_limits().cpu_shares;
        let request = request(id, &node_parts.hostname, &digest, process);
        let container = Self {
            steps: Arc::default(),
            controller: node_parts.runtime.controller(request),
            node_parts,
            id,
            below,
            targets,
            _image: image,
        };
        let prepared = container.complete(|own| async move { own.prepare().await });
        prepared.await?;
        Ok(container)
    }

    /// Runs a step of the controller to its end, even if the build is cancelled meanwhile. An
    /// interrupted step would go on in the runtime, and the removal would miss what it makes.
    async fn complete<F>(&self, step: impl FnOnce(Arc<dyn Controller>) -> F) -> Result<(), Error>
    where
        F: Future<Output = wsw_runtime::Result<()>> + Send + 'static,
    {
        let permit = Arc::clone(&self.steps).lock_owned().await;
        let step = step(Arc::clone(&self.controller));
        let done = tokio::spawn(async move {
            let _permit = permit;
            step.await
        });
        done.await
            .map_err(|error| Error::Failed(error.to_string()))?
            .map_err(stopped)
    }

    /// Runs its process until it exits. Returns the exit code.
    pub(super) async fn run(&self, output: OutputSender) -> Result<u32, Error> {
        let attached = match self.controller.interactive().map_err(stopped)? {
            Some(container) => container.attach(false).await.map_err(stopped)?,
            None => return Err(Error::Failed("RUN needs an image for Linux".into())),
        };
        self.complete(|own| async move { own.start().await.map(drop) })
            .await?;
        let mut chunks = attached.output;
        let copying = async {
            while let Some(chunk) = chunks.recv().await {
                // Fails when the client has gone, which cancels the build.
                if output.send(chunk).await.is_err() {
                    return;
                }
            }
        };
        let (exit, ()) = tokio::join!(self.controller.wait(), copying);
        let exit = exit.map_err(stopped)?;
        match exit.reason {
            Some(reason) if !exit.ran => Err(Error::Failed(reason)),
            _ => Ok(exit.code),
        }
    }
}

#[async_trait]
impl WrittenFiles for Container {
    async fn keep(self: Box<Self>, key: &str) -> Result<Vec<Layer>, Error> {
        self.controller.remove(true).await.map_err(stopped)?;
        let path = self
            .node_parts
            .data_root
            .join(format!("containers/{}/upper", self.id));
        let images = self.node_parts.runtime.images();
        let below = images
            .layer_directories(&self.below)
            .await
            .map_err(failed)?;
        let (written, targets) = (path.clone(), self.targets.clone());
        let cleaned = tokio::task::spawn_blocking(move || {
            wsw_builder::files::remove_mount_points(&written, &below, &targets);
        });
        cleaned
            .await
            .map_err(|error| Error::Failed(error.to_string()))?;
        let directory = WrittenDirectory {
            path,
            had_container: true,
        };
        let key = format!("{KEYS}{key}");
        let layers = images.add_layer(&key, &self.below, directory).await;
        layers.map(from_store).map_err(failed)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let steps = Arc::clone(&self.steps);
        let (node_parts, id) = (self.node_parts.clone(), self.id);
        let controller = self.controller.clone();
        let Ok(tasks) = tokio::runtime::Handle::try_current() else {
            return;
        };
        tasks.spawn(async move {
            let _permit = steps.lock().await;
            // Kills the process if it still runs.
            if let Err(error) = controller.remove(false).await {
                tracing::warn!(container = %id, %error, "cannot remove the container of a build");
            }
            if let Err(error) = node_parts.runtime.discard(id).await {
                tracing::warn!(container = %id, %error, "cannot remove the files of a build's container");
            }
            node_parts.runtime.forget(id, true).await;
            let _ = tokio::fs::remove_file(node_parts.data_root.join(format!("logs/{id}.log"))).await;
        });
    }
}

/// Adds the mounts to a container. Returns the content of the secrets among them.
fn add_mounts(container: &mut ContainerSpec, mounts: Vec<HostMount>) -> Vec<Arc<AssignedPayload>> {
    let mut payloads = Vec::new();
    for mount in mounts {
        match mount {
            HostMount::Path {
                source,
                target,
                read_only,
            } => container.mounts.push(Mount {
                kind: MountKind::Bind,
                source: source.display().to_string(),
                target,
                read_only,
                bind: Some(BindOptions::default()),
                ..Mount::default()
            }),
            HostMount::Tmpfs { target, bytes } => container.mounts.push(Mount {
                kind: MountKind::Tmpfs,
                target,
                tmpfs: Some(TmpfsOptions {
                    size_bytes: bytes,
                    mode: 0,
                }),
                ..Mount::default()
            }),
            HostMount::Secret {
                target,
                content,
                uid,
                gid,
                mode,
            } => {
                let payload = PayloadId::from_bytes(rand::random());
                let name = format!("build-{}", payloads.len());
                container.payloads.push(PayloadRef {
                    kind: PayloadKind::Secret,
                    id: payload,
                    name: name.clone(),
                    file: PayloadFile {
                        target,
                        uid: uid.to_string(),
                        gid: gid.to_string(),
                        mode,
                    },
                });
                payloads.push(Arc::new(AssignedPayload {
                    id: payload,
                    kind: PayloadKind::Secret,
                    name,
                    data: PayloadData::new(content.to_vec()),
                    templated: false,
                }));
            }
        }
    }
    payloads
}

fn request(id: TaskId, hostname: &str, image: &str, process: Process) -> TaskRequest {
    let mut container = ContainerSpec {
        image: image.to_owned(),
        command: process.arguments,
        env: process.env,
        dir: process.directory,
        user: process.user,
        hostname: process.hostname,
        ..ContainerSpec::default()
    };
    container.confinement.hosts = process.hosts;
    container.confinement.ulimits = process.ulimits;
    let payloads = add_mounts(&mut container, process.mounts);
    let network = match process.network.as_str() {
        "none" => NetworkMode::None,
        "host" => NetworkMode::Host,
        "default" => NetworkMode::Bridge,
        name => NetworkMode::Named(name.to_owned()),
    };
    // Builds run programs from a tmpfs.
    let executable = MountOptions {
        tmpfs: vec!["exec".into()],
        ..MountOptions::default()
    };
    let tmpfs = container
        .mounts
        .iter()
        .filter(|mount| mount.kind == MountKind::Tmpfs);
    let mount_options = tmpfs
        .map(|mount| (mount.target.clone(), executable.clone()))
        .collect();
    let mut spec = TaskSpec {
        container,
        host_network: network == NetworkMode::Host,
        // The client has the output; nothing is kept.
        log_driver: Some(LogDriver {
            name: "none".into(),
            ..LogDriver::default()
        }),
        ..TaskSpec::default()
    };
    spec.resources.limits = process.limits;
    let settings = Settings {
        spec: spec.clone(),
        host: HostOptions {
            shm_bytes: process.shm_bytes,
            cpu_shares: if process.has_low_priority {
                LOW_CPU_SHARES
            } else {
                0
            },
            mount_options,
            ..HostOptions::default()
        },
        network,
        auto_remove: true,
        ..Settings::default()
    };
    let standalone = Standalone {
        id,
        name: format!("build-{id}"),
        created: crate::host::now(),
        settings: Arc::new(settings),
        image: image.to_owned(),
        last_run: None,
        restarts: 0,
        is_stopped: false,
    };
    TaskRequest {
        task: id,
        service: service_of(id),
        service_name: standalone.name.clone(),
        service_labels: Default::default(),
        slot: 0,
        node: NodeId::default(),
        hostname: hostname.to_owned(),
        template: 0,
        spec: Arc::new(spec),
        ports: Vec::new(),
        generic: Vec::new(),
        auth: None,
        payloads,
        secret_env: process.secrets,
        labelled: None,
        joined: Default::default(),
        networks: Vec::new(),
        blocks_metadata: process.blocks_metadata,
        has_grants: false,
        builds_for_stack: process.is_of_stack,
        origin: None,
        standalone: Some(Arc::new(standalone)),
    }
}
