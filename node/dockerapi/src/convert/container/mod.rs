//! Containers of this node as shown by `docker ps`: tasks of services and standalone containers.
//!
//! Owns: names, labels, state and ports of containers. All of it is known on the node itself, also
//! on a worker, except the names of the cluster's networks. [`super::inspect`] has the details of a
//! single container.

mod mounts;
mod networks;
mod ports;
pub(super) mod standalone;

use super::task::container_id;
use crate::backend::{Backend, Image, LocalNode};
use crate::filters::Filters;
use crate::volume_store::Volume;
use std::collections::BTreeMap;
use std::time::Duration;
use wsw_api::health::State;
use wsw_api::placeholders::Fields;
use wsw_api::reference::name_and_digest;
use wsw_api::reference::with_tag;
use wsw_api::spec::{Annotations, ContainerSpec};
use wsw_api::standalone::Standalone;
use wsw_api::standalone::state::ContainerState;
use wsw_api::time::SECOND;
use wsw_api::{LocalTask, NodeId, ServiceId, TaskId, TaskState, Template, Time};
use wsw_engine_types::{Map, container as api};
use wsw_planner::Store;

/// Container with everything known about it.
pub struct Container<'a> {
    pub(super) task: &'a LocalTask,
    pub(super) image: Option<&'a Image>,
    pub(super) local: &'a LocalNode,
    node: Option<NodeId>,
    store: Option<&'a Store>,
    volumes: &'a [Volume],
    /// Bytes that it has written to its own files.
    written: u64,
    backend: &'a dyn Backend,
}

/// Objects that a container refers to.
pub struct ConversionContext<'a> {
    pub store: Option<&'a Store>,
    pub images: &'a [Image],
    pub local: &'a LocalNode,
    /// Ordered by name.
    pub volumes: &'a [Volume],
    /// Bytes that standalone containers have written to their own files.
    pub written: &'a BTreeMap<TaskId, u64>,
    /// Provides addresses of containers and names of anonymous volumes.
    pub backend: &'a dyn Backend,
}

impl<'a> ConversionContext<'a> {
    /// Creates the container of a task.
    pub fn container(&self, task: &'a LocalTask) -> Container<'a>
    where
        Self: 'a,
    {
        let image = match &task.standalone {
            Some(own) => self.images.iter().find(|image| image.digest == own.image),
            None => task
                .template
                .as_ref()
                .and_then(|template| find_image(self.images, &template.spec.container.image)),
        };
        let Self {
            store,
            local,
            volumes,
            written,
            backend,
            ..
        } = *self;
        Container {
            task,
            image,
            local,
            node: local.swarm.node_id(),
            store,
            volumes,
            written: written.get(&task.id).copied().unwrap_or_default(),
            backend,
        }
    }
}

/// Finds an image by the pinned digest, else by name.
fn find_image<'a>(images: &'a [Image], reference: &str) -> Option<&'a Image> {
    let (name, digest) = name_and_digest(reference);
    let name = with_tag(name);
    images
        .iter()
        .find(|image| image.digest == digest)
        .or_else(|| images.iter().find(|image| image.tags.contains(&name)))
}

/// Returns the labels by which Docker's tools recognise a task's container.
pub fn swarm_labels(
    task: TaskId,
    service: ServiceId,
    node: Option<NodeId>,
    service_name: &str,
    name: &str,
) -> [(String, String); 6] {
    [
        (
            "node.id",
            node.map(|node| node.to_string()).unwrap_or_default(),
        ),
        ("service.id", service.to_string()),
        ("service.name", service_name.to_owned()),
        ("task", String::new()),
        ("task.id", task.to_string()),
        ("task.name", name.to_owned()),
    ]
    .map(|(key, value)| (format!("com.docker.swarm.{key}"), value))
}

impl Container<'_> {
    /// Returns the id: 64 hexadecimal digits.
    pub fn id(&self) -> String {
        container_id(self.task.id)
    }

    /// Returns the record of a standalone container; none for a task of a service.
    pub(super) fn standalone(&self) -> Option<&Standalone> {
        self.task.standalone.as_deref()
    }

    /// Returns the name of a standalone container, or that of a task, such as `hello.1.<task id>`;
    /// only the task's id while its template is unknown.
    pub fn name(&self) -> String {
        if let Some(own) = self.standalone() {
            return own.name.clone();
        }
        self.fields()
            .map_or_else(|| self.task.id.to_string(), |fields| fields.task_name())
    }

    /// Returns the values of placeholders in the container's spec; none for a standalone container,
    /// whose settings are used as they are.
    fn fields(&self) -> Option<Fields<'_>> {
        if self.standalone().is_some() {
            return None;
        }
        let (
            LocalTask {
                id: task,
                service,
                slot,
                ..
            },
            Annotations { name, labels },
        ) = (self.task, &self.template()?.annotations);
        let (service_name, service_labels, hostname) =
            (name.as_str(), labels, self.local.hostname.as_str());
        Some(Fields {
            service: *service,
            service_name,
            service_labels,
            node: self.node?,
            hostname,
            architecture: &self.local.description.platform.architecture,
            task: *task,
            slot: *slot,
        })
    }

    /// Expands the placeholders in a text of the container's spec.
    pub(super) fn expanded(&self, text: &str) -> String {
        self.fields()
            .and_then(|fields| fields.expand(text).ok())
            .unwrap_or_else(|| text.to_owned())
    }

    pub(super) fn template(&self) -> Option<&Template> {
        self.task.template.as_deref()
    }

    /// Returns true while the container runs.
    pub fn is_running(&self) -> bool {
        self.task.is_running()
    }

    /// Returns true once the container has exited.
    pub fn has_exited(&self) -> bool {
        self.state() == "exited"
    }

    /// Matches the label filters of `container prune`, which removes tasks that have exited and
    /// standalone containers that do not run.
    pub fn is_pruned_by(&self, filters: &Filters) -> bool {
        let is_unused = match self.standalone() {
            Some(_) => ["created", "exited", "dead"].contains(&self.state()),
            None => self.has_exited(),
        };
        is_unused
            && filters.labels("label", &self.labels())
            && filters.without_labels("label!", &self.labels())
    }

    pub(super) fn state(&self) -> &'static str {
        if let Some(state) = ContainerState::of_task(self.task) {
            return state.as_str();
        }
        match self.task.status.state {
            _ if self.is_running() && self.task.paused => "paused",
            _ if self.is_running() => "running",
            state if state > TaskState::Running => "exited",
            _ => "created",
        }
    }

    pub(super) fn exit_code(&self) -> u32 {
        let failed = matches!(
            self.task.status.state,
            TaskState::Failed | TaskState::Rejected | TaskState::Orphaned
        );
        self.task.status.exit_code.unwrap_or(u32::from(failed))
    }

    /// Returns the status text, such as `Up 3 seconds`.
    fn status(&self) -> String {
        let ago = |at: Option<Time>| {
            wsw_engine_types::human_duration(Duration::from_nanos(
                self.local.now.since(at.unwrap_or(self.task.status.at)),
            ))
        };
        match self.state() {
            "running" => {
                let health = match &self.task.health {
                    None => "",
                    Some(health) if health.state == State::Starting => " (health: starting)",
                    Some(health) if health.state == State::Healthy => " (healthy)",
                    Some(_) => " (unhealthy)",
                };
                format!("Up {}{health}", ago(self.task.started))
            }
            "paused" => format!("Up {} (Paused)", ago(self.task.started)),
            "exited" => format!(
                "Exited ({}) {} ago",
                self.exit_code(),
                ago(self.task.finished)
            ),
            "restarting" => format!(
                "Restarting ({}) {} ago",
                self.exit_code(),
                ago(self.task.finished)
            ),
            "removing" => "Removal In Progress".into(),
            "dead" => "Dead".into(),
            _ => "Created".into(),
        }
    }

    pub(super) fn spec(&self) -> Option<&ContainerSpec> {
        self.template().map(|template| &template.spec.container)
    }

    pub(super) fn image_name(&self) -> String {
        self.spec()
            .map(|spec| spec.image.clone())
            .unwrap_or_default()
    }

    pub(super) fn labels(&self) -> Map {
        let mut labels = self
            .spec()
            .map(|spec| spec.labels.clone())
            .unwrap_or_default();
        if self.standalone().is_some() {
            return labels;
        }
        let service_name = self
            .template()
            .map_or("", |template| &template.annotations.name);
        labels.extend(swarm_labels(
            self.task.id,
            self.task.service,
            self.node,
            service_name,
            &self.name(),
        ));
        labels
    }

    /// Returns entrypoint and arguments from the spec, else from the image.
    pub(super) fn command(&self) -> (Vec<String>, Vec<String>) {
        let (entrypoint, cmd) = self
            .image
            .map(|image| (image.entrypoint.as_slice(), image.cmd.as_slice()))
            .unwrap_or_default();
        let (entrypoint, args) = self
            .spec()
            .map_or((entrypoint, cmd), |spec| spec.process(entrypoint, cmd));
        (entrypoint.to_vec(), args.to_vec())
    }

    /// Returns entrypoint and arguments in one line.
    pub fn command_line(&self) -> String {
        let (entrypoint, args) = self.command();
        [entrypoint, args].concat().join(" ")
    }

    /// Returns a setting from the service's spec, else from the image.
    pub(super) fn or_image(
        &self,
        own: impl Fn(&ContainerSpec) -> &String,
        image: impl Fn(&Image) -> &String,
    ) -> String {
        let own = self.spec().map(own).filter(|word| !word.is_empty());
        own.or(self.image.map(image)).cloned().unwrap_or_default()
    }

    /// Returns the stop signal from the service or the image; empty for Docker's default.
    pub fn stop_signal(&self) -> String {
        self.or_image(|spec| &spec.stop_signal, |image| &image.stop_signal)
    }

    /// Matches the filters of `docker ps`. Filters for unsupported features were refused before.
    pub fn matches(&self, filters: &Filters) -> bool {
        let image = self.image_name();
        let (bare, _) = name_and_digest(&image);
        let full = with_tag(bare);
        let ancestor =
            |value: &str| image == value || full == with_tag(value) || self.image_id() == value;
        filters.prefix("id", &self.id())
            && (filters.matches_name(&self.name())
                || filters.matches_name(&format!("/{}", self.name())))
            && filters.labels("label", &self.labels())
            && filters.exact("status", self.state())
            && filters.any("ancestor", ancestor)
            && filters.any("exited", |code| {
                self.state() == "exited" && code == self.exit_code().to_string()
            })
            && filters.any("is-task", |value| {
                matches!(value, "true" | "1") == self.standalone().is_none()
            })
            && filters.exact(
                "health",
                self.task
                    .health
                    .as_ref()
                    .map_or("none", |health| health.state.as_str()),
            )
            && (!filters.has("network") || self.is_on_network(filters))
            && ["publish", "expose"]
                .into_iter()
                .all(|key| filters.any(key, |value| self.has_port(value, key == "publish")))
            && filters.any("volume", |value| {
                self.mounts().iter().any(|mount| mount.is_called(value))
            })
    }

    /// Returns the creation time.
    pub fn created(&self) -> Time {
        self.task.created
    }

    /// Returns the sizes for `--size`: of the files that it wrote, and of all files.
    pub(super) fn sizes(&self, asked: bool) -> (Option<u64>, Option<u64>) {
        let image = self.image.map_or(0, |image| image.size);
        (
            asked.then_some(self.written),
            asked.then(|| image.saturating_add(self.written)),
        )
    }

    /// Returns the digest of its image, also after the image was removed.
    pub fn image_id(&self) -> String {
        match self.standalone() {
            Some(own) => own.image.clone(),
            None => self
                .image
                .map(|image| image.digest.clone())
                .unwrap_or_default(),
        }
    }

    /// Returns the networks for lists: as in moby, without what a user set besides the addresses.
    fn listed_networks(&self) -> BTreeMap<String, api::EndpointSettings> {
        let networks = self.networks(self.sandbox().as_ref()).into_iter();
        let listed = |(name, endpoint)| {
            let endpoint = api::EndpointSettings {
                links: None,
                aliases: None,
                options: None,
                dns_names: None,
                ..endpoint
            };
            (name, endpoint)
        };
        networks.map(listed).collect()
    }

    /// Returns the entry for `docker ps`.
    pub fn summary(&self, size: bool) -> api::ContainerSummary {
        let (size_rw, size_root) = self.sizes(size);
        api::ContainerSummary {
            id: Some(self.id()),
            names: Some(vec![format!("/{}", self.name())]),
            image: Some(self.image_name()),
            image_id: Some(self.image_id()),
            command: Some(self.command_line()),
            created: Some(self.task.created.0 / SECOND),
            ports: Some(self.ports()),
            size_rw: size_rw.filter(|size| *size > 0).map(u64::cast_signed),
            size_root: size_root.filter(|size| *size > 0),
            labels: Some(self.labels()),
            state: Some(self.state().into()),
            status: Some(self.status()),
            host_config: Some(api::NetworkMode {
                mode: Some(self.network_mode()),
                annotations: self
                    .standalone()
                    .and_then(|own| super::some_map(&own.settings.host.annotations)),
            }),
            health: None,
            network: Some(api::Networks {
                networks: Some(self.listed_networks()),
            }),
            mounts: Some(self.mounts()),
            manifest: self.image.map(super::image::manifest),
        }
    }
}
