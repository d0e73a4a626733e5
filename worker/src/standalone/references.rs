//! Binds what a container's settings name to the containers and networks of this node.
//!
//! Owns: when that happens. Containers are bound at the creation and before each start, and in records
//! of earlier versions when they are read. Networks are bound once the container has joined them.

use super::container::{Container, State};
use super::{Registry, Shared, Standalones, store};
use std::sync::Arc;
use wsw_api::overlay::NetworkRow;
use wsw_api::standalone::names::container_id;
use wsw_api::standalone::state::Activity;
use wsw_api::standalone::{Settings, Standalone, bound};
use wsw_api::{Result, TaskId};
use wsw_runtime::{Controller, Error as Failure};

impl Registry {
    /// Finds a container by its id, its name or the unique beginning of its id.
    fn find(&self, text: &str) -> Option<&Arc<Container>> {
        let text = text.trim_start_matches('/');
        if let Some(id) = bound(text).or_else(|| self.names.get(text).copied()) {
            return self.containers.get(&id);
        }
        let all = self.containers.values();
        let mut found = all.filter(|it| !text.is_empty() && container_id(it.id).starts_with(text));
        found.next().filter(|_| found.next().is_none())
    }
}

impl Shared {
    fn find_record(&self, text: &str) -> Option<Arc<Standalone>> {
        self.registry().find(text).map(|found| found.record())
    }

    /// Binds the settings of a new container.
    pub(super) fn bind_new(&self, settings: &mut Settings) -> Result<()> {
        let find = |text: &str| self.find_record(text);
        settings.bind_containers(&find);
        settings.check_links(&find)
    }

    /// Binds a container's references to others. Returns true if its record has to be written.
    fn bind_containers(&self, container: &Container) -> bool {
        let old = Arc::clone(&container.record().settings);
        if !old.names_containers() {
            return false;
        }
        let mut new = Settings::clone(&old);
        new.bind_containers(&|text| self.find_record(text));
        container.change(&self.board, |state| {
            // Settings that a user has changed meanwhile are bound at the next start.
            let is_due = new != *old && Arc::ptr_eq(&old, &state.record.settings);
            if is_due {
                Arc::make_mut(&mut state.record).settings = Arc::new(new);
            }
            is_due
        })
    }

    /// Binds the references of a container that is about to start. As in Docker, the targets of its
    /// links on the default bridge have to run.
    pub(super) async fn bind_for_start(&self, container: &Arc<Container>) -> Result<(), Failure> {
        if self.bind_containers(container) {
            container.save(&self.directory).await;
        }
        let record = container.record();
        for (target, alias) in record.settings.bridge_links() {
            let link = format!("/{}/{alias}", record.name);
            let found = self.registry().find(target).cloned();
            let Some(state) = found.map(|found| found.state.borrow().clone()) else {
                return Err(Failure::Invalid(format!(
                    "Cannot link to a non running container: {target} was removed; remove the link with docker rm --link {link}"
                )));
            };
            if state.activity != Activity::Running {
                let name = &state.record.name;
                // Error text of moby.
                return Err(Failure::Invalid(format!(
                    "Cannot link to a non running container: /{name} AS {link}"
                )));
            }
        }
        Ok(())
    }

    /// Binds the names in records of earlier versions, before any container can be renamed. Blocking.
    pub(super) fn bind_stored(&self) {
        for container in self.all() {
            if self.bind_containers(&container)
                && let Err(error) = store::save(&self.directory, &container.record())
            {
                // The record is written again at its next start.
                tracing::warn!(container = %container.id, %error, "cannot write the record of a container");
            }
        }
    }

    /// Binds a running container to its networks, and writes its record if that has changed it.
    pub(super) async fn bind_joined(
        &self,
        container: &Arc<Container>,
        controller: &dyn Controller,
    ) {
        let joined = networks_of(controller);
        if container.change(&self.board, |state| bind_networks(state, &joined)) {
            container.save(&self.directory).await;
        }
    }
}

impl Standalones {
    /// Binds the references of a container that was connected to a network.
    pub async fn bind_connected(&self, id: TaskId) {
        let shared = &self.0;
        let Ok(container) = shared.container(id) else {
            return;
        };
        if shared.bind_containers(&container) {
            container.save(&shared.directory).await;
        }
        if let Ok(controller) = shared.board.controllers.of(id) {
            shared.bind_joined(&container, &*controller).await;
        }
    }
}

/// Returns the networks in which a running container has interfaces.
pub(super) fn networks_of(controller: &dyn Controller) -> Vec<Arc<NetworkRow>> {
    let container = controller.interactive().ok().flatten();
    let sandbox = container.and_then(|container| container.sandbox());
    let joined = sandbox.into_iter().flat_map(|sandbox| sandbox.networks);
    joined.map(|attachment| attachment.network).collect()
}

/// Binds a container to the networks that it has joined. Returns true if its record has changed.
pub(super) fn bind_networks(state: &mut State, joined: &[Arc<NetworkRow>]) -> bool {
    if joined.is_empty() {
        return false;
    }
    let mut settings = Settings::clone(&state.record.settings);
    settings.bind_networks(joined);
    let has_changed = settings != *state.record.settings;
    if has_changed {
        Arc::make_mut(&mut state.record).settings = Arc::new(settings);
    }
    has_changed
}
