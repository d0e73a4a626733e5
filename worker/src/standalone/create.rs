//! Creation and names of containers.
//!
//! Owns: the reservation of names, and the order in which a new container comes into being: name,
//! record, files, then the container that others see.
//! Invariants: a creation that fails leaves nothing; a name is free only once no record on disk has it.

use super::container::Container;
use super::stop::no_such;
use super::{Shared, Standalones, store};
use crate::clock;
use std::io;
use std::sync::Arc;
use wsw_api::event::What;
use wsw_api::standalone::{RestartPolicy, Settings, Standalone, names};
use wsw_api::{Error, Result, TaskId};

/// Containers of one node, running or not. Each takes a few kilobytes of memory and a directory; a client
/// that creates them in a loop without removing any meets this before the disk is full.
const MAX_CONTAINERS: usize = 20_000;

impl Standalones {
    /// Creates a container of the image with this digest; without a name it gets one.
    pub async fn create(
        &self,
        name: Option<String>,
        mut settings: Settings,
        image: String,
    ) -> Result<TaskId> {
        if settings.auto_remove && settings.restart != RestartPolicy::No {
            return Err(Error::invalid(
                "can't create 'AutoRemove' container with restart policy",
            ));
        }
        let shared = Arc::clone(&self.0);
        shared.ready().await;
        shared.bind_new(&mut settings)?;
        let id = TaskId::from_bytes(rand::random());
        let name = shared.reserve(id, name.as_deref())?;
        let record = Standalone {
            id,
            name,
            created: clock::now(),
            settings: Arc::new(settings),
            image,
            last_run: None,
            restarts: 0,
            is_stopped: false,
        };
        // Continues when the client has gone: it finds the container by its name.
        let creation = tokio::spawn(async move { shared.create(record).await });
        let broken = |error| Error::internal(format!("the creation ended with a fault: {error}"));
        creation.await.map_err(broken)??;
        Ok(id)
    }

    /// Gives a container another name. If its record cannot be written, it keeps the old one.
    pub async fn rename(&self, id: TaskId, name: &str) -> Result<()> {
        let (shared, container) = (Arc::clone(&self.0), self.0.container(id)?);
        if name.trim_start_matches('/').is_empty() {
            return Err(Error::invalid("Neither old nor new names may be empty"));
        }
        let name = names::check(name)?.to_owned();
        Shared::complete(async move { shared.rename(&container, name).await }).await
    }
}

impl Shared {
    async fn rename(&self, container: &Arc<Container>, name: String) -> Result<()> {
        let _permit = self.renaming.lock().await;
        let id = container.id;
        let old = container.record().name.clone();
        if old == name {
            return Err(Error::invalid(
                "Renaming a container with the same name as its current name",
            ));
        }
        {
            let mut registry = self.registry();
            if let Some(owner) = registry.names.get(&name) {
                return Err(names::taken(&name, *owner));
            }
            if !registry.containers.contains_key(&id) {
                return Err(no_such(&names::container_id(id)));
            }
            // The old name stays reserved: until the new one is on disk, a restart would bring it back.
            registry.names.insert(name.clone(), id);
            self.set_name(container, &name);
        }
        if let Err(error) = container.try_save(&self.directory).await {
            self.set_name(container, &old);
            self.registry().free(&name, id);
            // The write may have failed after it had replaced the record.
            container.save(&self.directory).await;
            return Err(unwritten(&error));
        }
        self.registry().free(&old, id);
        self.board.emit(id, What::Renamed { old });
        Ok(())
    }

    fn set_name(&self, container: &Container, name: &str) {
        container.change(&self.board, |state| {
            name.clone_into(&mut Arc::make_mut(&mut state.record).name);
        });
    }

    /// Reserves a name for a new container.
    fn reserve(&self, id: TaskId, name: Option<&str>) -> Result<String> {
        let mut registry = self.registry();
        if registry.names.len() >= MAX_CONTAINERS {
            return Err(Error::unavailable(format!(
                "this node has {MAX_CONTAINERS} containers; remove some of them"
            )));
        }
        let name = match name.filter(|name| !name.is_empty()) {
            Some(name) => {
                let name = names::check(name)?;
                if let Some(owner) = registry.names.get(name) {
                    return Err(names::taken(name, *owner));
                }
                name.to_owned()
            }
            None => names::generate(id, rand::random::<u32>, |name| {
                registry.names.contains_key(name)
            }),
        };
        registry.names.insert(name.clone(), id);
        Ok(name)
    }

    async fn create(&self, record: Standalone) -> Result<()> {
        let (id, directory) = (record.id, self.directory.clone());
        let record = Arc::new(record);
        let first = Arc::clone(&record);
        let path = directory.clone();
        let written = blocking(move || store::create(&path, &first)).await;
        let made = match written {
            Ok(()) => {
                let first = Arc::clone(&record);
                let (synced, made) = tokio::join!(
                    blocking(move || store::sync_first(&directory, &first)),
                    self.executor.create_files(self.request(&record)),
                );
                made.map_err(Error::from).and(synced)
            }
            Err(error) => Err(error),
        };
        if let Err(error) = made {
            self.undo(id).await;
            return Err(error);
        }
        let container = Container::new(Arc::unwrap_or_clone(record), &self.board);
        self.registry().insert(container);
        self.board.emit(id, What::Created);
        Ok(())
    }

    /// Removes what a failed creation left.
    async fn undo(&self, id: TaskId) {
        if let Err(error) = self.executor.discard(id).await {
            tracing::warn!(container = %id, %error, "cannot remove the files of a failed creation");
        }
        self.executor.forget(id, true).await;
        let directory = self.directory.clone();
        // The next start of the daemon removes a directory without a record.
        let _ = tokio::task::spawn_blocking(move || store::remove(&directory, id)).await;
        self.registry().remove(id);
    }
}

/// Writes a record outside of the async threads.
async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<()> {
    let written = tokio::task::spawn_blocking(work).await;
    let written = written.unwrap_or_else(|error| Err(error.into()));
    written.map_err(|error| unwritten(&error))
}

fn unwritten(error: &io::Error) -> Error {
    Error::internal(format!("cannot write the record of the container: {error}"))
}
