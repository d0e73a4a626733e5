//! Standalone containers of the in-memory backend.
//!
//! The command line decides what a process does: `echo` prints its arguments and exits, `true` exits,
//! `exit N` ends with this code, any other runs until it is stopped.

use super::{DIGEST, Fixture, NODE, NOW};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use wsw_api::event::{TaskEvent, What};
use wsw_api::log::{Line, Stream};
use wsw_api::log_stream::LogSelector;
use wsw_api::network::NetworkSpec;
use wsw_api::object::Template;
use wsw_api::spec::{Annotations, EndpointSpec};
use wsw_api::standalone::state::{Activity, ContainerState, WaitFor};
use wsw_api::standalone::{
    Change, ChangeKind, Commit, Endpoint, LastRun, LocalNetwork, PortBinding, ResourceUpdate,
    Settings, Standalone, WaitedExit, names,
};
use wsw_api::{Error, LocalTask, NetworkId, Result, ServiceId, TaskId};
use wsw_dockerapi::backend::{ArchiveStream, ContainerStore, ExecStreams, ImageStore, LogStream};
use wsw_dockerapi::image_store::Image;
use wsw_dockerapi::task_event;

/// Number of chunks that a client may lag behind.
const CHUNKS: usize = 16;
/// Port that the node chooses for a binding without one.
const FREE_PORT: u16 = 32_768;
const SIGTERM: u32 = 15;

/// Container with its current activity. One that was removed stays, for those who wait for it.
pub struct Container {
    record: Standalone,
    activity: Activity,
    exits: u32,
    clients: Vec<mpsc::Sender<(Stream, Bytes)>>,
    output: Vec<u8>,
}

pub type Containers = BTreeMap<TaskId, Container>;

impl Container {
    fn template(&self) -> Arc<Template> {
        let settings = &self.record.settings;
        Arc::new(Template {
            service: service(self.record.id),
            version: 0,
            annotations: Annotations {
                name: self.record.name.clone(),
                labels: settings.spec.container.labels.clone(),
            },
            spec: Arc::new(settings.spec.clone()),
            endpoint: EndpointSpec::default(),
        })
    }

    fn local(&self) -> LocalTask {
        let last = self.record.last_run.as_ref();
        let state = ContainerState::of(&self.record, self.activity);
        LocalTask {
            id: self.record.id,
            service: service(self.record.id),
            slot: 0,
            template: Some(self.template()),
            status: state.status(&self.record, NOW, Some(42)),
            created: self.record.created,
            started: last.and_then(|run| run.started),
            finished: last.and_then(|run| run.finished),
            health: None,
            paused: false,
            standalone: Some(Arc::new(self.record.clone())),
        }
    }
}

fn service(id: TaskId) -> ServiceId {
    ServiceId::from_bytes(*id.as_bytes())
}

impl Fixture {
    /// Returns the standalone containers.
    pub fn standalone_tasks(&self) -> Vec<LocalTask> {
        let containers = self.standalone.borrow();
        let present = containers
            .values()
            .filter(|own| own.activity != Activity::Removed);
        present.map(Container::local).collect()
    }

    /// Changes a container that exists.
    fn change<T>(&self, id: TaskId, change: impl FnOnce(&mut Container) -> T) -> Result<T> {
        let mut result = Err(Error::not_found(format!(
            "No such container: {}",
            names::container_id(id)
        )));
        self.standalone.send_modify(|containers| {
            let own = containers.get_mut(&id);
            if let Some(own) = own.filter(|own| own.activity != Activity::Removed) {
                result = Ok(change(own));
            }
        });
        result
    }

    fn emit(&self, id: TaskId, what: What) {
        let template = self.standalone.borrow().get(&id).map(Container::template);
        let event = task_event(&TaskEvent {
            at: (self.clock)(),
            task: id,
            service: service(id),
            slot: 0,
            node: NODE,
            template,
            what,
        });
        self.state.lock().past.push(event.clone());
        // An error means that nobody listens.
        let _ = self.events.send(event);
    }

    /// Stops a running container. Returns false for one that does not run.
    pub fn end_standalone(&self, id: TaskId, code: u32) -> bool {
        let exited = self.change(id, |own| {
            if own.activity != Activity::Running {
                return None;
            }
            own.activity = Activity::None;
            own.exits += 1;
            own.clients.clear();
            if let Some(last) = &mut own.record.last_run {
                (last.finished, last.exit_code) = (Some(NOW), code);
            }
            Some(own.record.settings.auto_remove)
        });
        let Ok(Some(auto_remove)) = exited else {
            return false;
        };
        self.emit(id, What::Exited { code, ran_for: 0 });
        if auto_remove {
            self.change(id, |own| own.activity = Activity::Removed)
                .unwrap();
            self.emit(id, What::Destroyed);
        }
        true
    }

    /// Lets running containers count as exited until a request waits for their adoption.
    pub fn restart_daemon(&self) {
        self.exchange(Activity::Running, Activity::Starting);
    }

    fn exchange(&self, old: Activity, new: Activity) {
        self.standalone.send_modify(|containers| {
            let found = containers.values_mut().filter(|own| own.activity == old);
            found.for_each(|own| own.activity = new);
        });
    }

    /// Connects a client to the output of a container's current or next run.
    pub fn attach_standalone(&self, id: TaskId) -> Option<ExecStreams> {
        let (sender, output) = mpsc::channel(CHUNKS);
        self.change(id, |own| own.clients.push(sender)).ok()?;
        self.emit(id, What::Attached);
        Some(ExecStreams {
            input: None,
            output,
        })
    }

    /// Returns what a standalone container has printed.
    pub fn standalone_lines(&self, of: &LogSelector) -> Option<LogStream> {
        let LogSelector::Task(id) = of else {
            return None;
        };
        let line = Line {
            time: NOW,
            stream: Stream::Stdout,
            node: NODE,
            service: service(*id),
            task: *id,
            text: self.standalone.borrow().get(id)?.output.clone(),
        };
        Some(stream::iter([Ok(line)]).boxed())
    }
}

#[async_trait]
impl ContainerStore for Fixture {
    async fn containers_adopted(&self) {
        self.exchange(Activity::Starting, Activity::Running);
    }

    async fn container_changes(&self, _id: TaskId) -> Result<Vec<Change>> {
        let change = |path: &str, kind| Change {
            path: path.into(),
            kind,
        };
        Ok(vec![
            change("/etc", ChangeKind::Modified),
            change("/etc/new", ChangeKind::Added),
        ])
    }

    async fn container_export(&self, _id: TaskId) -> Result<ArchiveStream> {
        Ok(stream::iter([Ok("archive".into())]).boxed())
    }

    async fn container_commit(&self, _id: TaskId, commit: Commit) -> Result<String> {
        let mut state = self.state.lock();
        if !state.containers {
            return Ok(format!("{commit:?}"));
        }
        let image = Image {
            digest: DIGEST.replace("aaaa", "cccc"),
            tags: commit
                .name
                .map(|name| format!("{name}:latest"))
                .into_iter()
                .collect(),
            comment: commit.comment,
            author: commit.author,
            on_build: Vec::new(),
            ..state.images[0].clone()
        };
        let id = image.digest.clone();
        state.images.push(image);
        Ok(id)
    }

    /// The archive is the URL itself.
    async fn image_source(&self, url: &str) -> Result<ArchiveStream> {
        Ok(stream::iter([Ok(url.to_owned().into())]).boxed())
    }

    async fn image_import(&self, mut archive: ArchiveStream, commit: Commit) -> Result<String> {
        let mut size = 0;
        while let Some(Ok(piece)) = archive.next().await {
            size += piece.len();
        }
        Ok(format!("{size} bytes {commit:?}"))
    }

    fn local_networks(&self) -> Vec<LocalNetwork> {
        self.known_networks()
    }

    async fn local_network_create(&self, spec: NetworkSpec) -> Result<LocalNetwork> {
        self.create_network(spec)
    }

    async fn local_network_remove(&self, id: NetworkId) -> Result<()> {
        self.remove_network(id)
    }

    async fn network_connect(&self, id: TaskId, endpoint: Endpoint) -> Result<()> {
        self.change(id, |own| {
            self.edit_networks(Arc::make_mut(&mut own.record.settings), Ok(endpoint))
        })?
    }

    async fn network_disconnect(&self, id: TaskId, network: &str, _force: bool) -> Result<()> {
        self.change(id, |own| {
            self.edit_networks(Arc::make_mut(&mut own.record.settings), Err(network))
        })?
    }

    async fn container_create(
        &self,
        name: Option<String>,
        settings: Settings,
    ) -> Result<(TaskId, Vec<String>)> {
        let id = TaskId::from_bytes(self.mint());
        let name = match &name {
            Some(name) => names::check(name)?.to_owned(),
            None => names::generate(id, || 0, |name| self.container_named(name).is_some()),
        };
        if let Some(owner) = self.container_named(&name) {
            return Err(names::taken(&name, owner));
        }
        let image = self.image(&settings.spec.container.image).await?;
        let record = Standalone {
            id,
            name,
            created: (self.clock)(),
            settings: Arc::new(settings),
            image: image.digest,
            last_run: None,
            restarts: 0,
            is_stopped: false,
        };
        let own = Container {
            record,
            activity: Activity::None,
            exits: 0,
            clients: Vec::new(),
            output: Vec::new(),
        };
        self.standalone.send_modify(|containers| {
            containers.insert(id, own);
        });
        self.emit(id, What::Created);
        Ok((id, Vec::new()))
    }

    fn container_named(&self, name: &str) -> Option<TaskId> {
        let containers = self.standalone.borrow();
        let found = containers
            .values()
            .find(|own| own.activity != Activity::Removed && own.record.name == name);
        found.map(|own| own.record.id)
    }

    fn container_ports(&self, id: TaskId) -> Vec<PortBinding> {
        let containers = self.standalone.borrow();
        let asked = containers.get(&id).map(|own| &own.record.settings.ports);
        let bound = |port: &PortBinding| {
            let chosen = if port.first == 0 {
                FREE_PORT
            } else {
                port.first
            };
            PortBinding {
                first: chosen,
                last: chosen,
                ..port.clone()
            }
        };
        asked.into_iter().flatten().map(bound).collect()
    }

    async fn container_size(&self, _id: TaskId) -> Result<u64> {
        Ok(7)
    }

    async fn container_start(&self, id: TaskId) -> Result<bool> {
        let words = self.change(id, |own| {
            if own.activity == Activity::Running {
                return None;
            }
            own.activity = Activity::Running;
            own.record.last_run = Some(LastRun {
                started: Some(NOW),
                ..LastRun::default()
            });
            let spec = &own.record.settings.spec.container;
            Some([spec.command.clone(), spec.args.clone()].concat())
        })?;
        let Some(words) = words else {
            return Ok(false);
        };
        self.emit(id, What::Started);
        match words.split_first() {
            Some((command, rest)) if command == "echo" => {
                let text = Bytes::from(rest.join(" ") + "\n");
                self.change(id, |own| {
                    own.output.extend_from_slice(&text);
                    for client in &own.clients {
                        // A client may have gone.
                        let _ = client.try_send((Stream::Stdout, text.clone()));
                    }
                })?;
                self.end_standalone(id, 0);
            }
            Some((command, _)) if command == "true" => {
                self.end_standalone(id, 0);
            }
            Some((command, rest)) if command == "exit" => {
                self.end_standalone(id, rest.concat().parse().unwrap());
            }
            _ => {}
        }
        Ok(true)
    }

    async fn container_stop(
        &self,
        id: TaskId,
        signal: Option<u32>,
        _grace: Option<Duration>,
    ) -> Result<bool> {
        let has_run = self.end_standalone(id, 128 + signal.unwrap_or(SIGTERM));
        if has_run {
            self.emit(id, What::Stopped);
        }
        Ok(has_run)
    }

    async fn container_wait(&self, id: TaskId, condition: &str) -> Result<WaitedExit> {
        let condition = WaitFor::parse(condition)?;
        let mut containers = self.standalone.subscribe();
        let before = containers.borrow().get(&id).map_or(0, |own| own.exits);
        let holds = |containers: &Containers| {
            let own = containers.get(&id);
            own.is_none_or(|own| condition.holds(own.activity, own.exits > before))
        };
        let found = containers.wait_for(holds).await;
        let found = found.map_err(|error| Error::internal(error.to_string()))?;
        let last = found.get(&id).and_then(|own| own.record.last_run.clone());
        Ok(WaitedExit {
            code: last.unwrap_or_default().exit_code,
            error: String::new(),
        })
    }

    async fn container_rename(&self, id: TaskId, name: &str) -> Result<()> {
        let name = names::check(name)?.to_owned();
        if let Some(owner) = self.container_named(&name) {
            return Err(names::taken(&name, owner));
        }
        let old = self.change(id, |own| std::mem::replace(&mut own.record.name, name))?;
        self.emit(id, What::Renamed { old });
        Ok(())
    }

    async fn container_unlink(&self, id: TaskId, alias: &str) -> Result<()> {
        self.change(id, |own| {
            let name = own.record.name.clone();
            Arc::make_mut(&mut own.record.settings).unlink(&name, alias)
        })?
    }

    async fn container_update(&self, id: TaskId, update: ResourceUpdate) -> Result<Vec<String>> {
        self.change(id, |own| {
            let settings = Arc::make_mut(&mut own.record.settings);
            let limits = &mut settings.spec.resources.limits;
            limits.memory_bytes = update.memory_bytes.unwrap_or(limits.memory_bytes);
            settings.restart = update.restart.unwrap_or(settings.restart);
        })?;
        self.emit(id, What::Updated);
        Ok(Vec::new())
    }

    async fn container_remove(&self, id: TaskId, force: bool, _volumes: bool) -> Result<()> {
        let is_running = self.change(id, |own| own.activity == Activity::Running)?;
        if is_running && !force {
            return Err(Error::conflict("container is running"));
        }
        self.end_standalone(id, 137);
        self.change(id, |own| own.activity = Activity::Removed)?;
        self.emit(id, What::Destroyed);
        Ok(())
    }
}
