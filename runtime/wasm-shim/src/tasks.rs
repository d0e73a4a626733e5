//! Table of the shim's tasks, with the operations of the Task API on them.
//!
//! Owns: the ids.
//! Invariants: an id stays in use until `Delete`. At most `capacity` tasks run at a time, and as
//! many more may have exited without being deleted. A task's capacity is released before its exit
//! becomes visible. Guests run on the guest runtime; nothing here waits for them, except for a
//! limited time for the first instance of a server's program.

use crate::{
    attached::Input,
    bundle, command,
    logs::Logs,
    modules::{self, Program, Programs},
    net,
    quota::Descriptors,
    server::{
        replica::{self, Replica, Services},
        request,
    },
    task::{CapacityPermit, NewTask, Stop, Task},
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicUsize},
};
use tokio::{
    runtime::Handle,
    sync::{Notify, oneshot},
};
use wsw_api::shim::{ExitReport, Kind, LOG_SCHEME};
use wsw_api::usage::ServedCount;

/// Reason why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("task {0}: already exists")]
    Exists(String),
    #[error("task {0}: not found")]
    NotFound(String),
    #[error("this shim is full: {0} tasks")]
    Full(usize),
    #[error("task {id}: {reason}")]
    State { id: String, reason: &'static str },
    #[error("{field}: {reason}")]
    Invalid { field: &'static str, reason: String },
    #[error(transparent)]
    Bundle(#[from] bundle::Error),
    #[error(transparent)]
    Program(#[from] modules::Error),
}

/// Arguments of `Create`.
pub struct CreateTask {
    pub id: String,
    pub bundle: PathBuf,
    pub stdout: String,
    pub stderr: String,
}

#[derive(Default)]
struct Table {
    /// `None` while `Create` loads the program.
    tasks: HashMap<String, Option<TaskEntry>>,
    /// Requests of the deleted tasks.
    deleted: ServedCount,
}

#[derive(Clone)]
struct TaskEntry {
    task: Arc<Task>,
    /// One for each component; moved to the running guest by `Start`.
    programs: Vec<Arc<Program>>,
}

/// Tasks of a shim.
pub struct Tasks {
    table: Mutex<Table>,
    capacity: usize,
    /// Number of tasks that have not exited.
    running: Arc<AtomicUsize>,
    programs: Arc<Programs>,
    logs: Arc<Logs>,
    services: Arc<Services>,
    net: Arc<net::Shared>,
    guests: Handle,
    descriptors: Descriptors,
    /// Notified when the table becomes empty.
    pub emptied: Notify,
}

impl Tasks {
    pub fn new(
        capacity: usize,
        programs: Programs,
        logs: Arc<Logs>,
        services: Arc<Services>,
        net: Arc<net::Shared>,
        guests: Handle,
        descriptors: Descriptors,
    ) -> Self {
        Self {
            table: Mutex::default(),
            capacity,
            running: Arc::default(),
            programs: Arc::new(programs),
            logs,
            services,
            net,
            guests,
            descriptors,
            emptied: Notify::new(),
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    pub fn is_empty(&self) -> bool {
        self.table().tasks.is_empty()
    }

    /// Returns the requests of all tasks since the shim was started.
    pub fn served(&self) -> ServedCount {
        let table = self.table();
        let loaded = table.tasks.values().flatten();
        loaded.fold(table.deleted, |sum, loaded| {
            sum.plus(loaded.task.activity.served())
        })
    }

    /// Counts the tasks that have the same compiled code, this one included.
    pub fn with_code_of(&self, task: &Task) -> u64 {
        let table = self.table();
        let all = table.tasks.values().flatten();
        all.filter(|loaded| loaded.task.spec.compiled == task.spec.compiled)
            .count() as u64
    }

    /// Returns the task with this id.
    pub fn get(&self, id: &str) -> Result<Arc<Task>, Error> {
        let table = self.table();
        let loaded = table.tasks.get(id).and_then(Option::as_ref);
        loaded
            .map(|loaded| loaded.task.clone())
            .ok_or_else(|| Error::NotFound(id.to_owned()))
    }

    /// Reads the bundle and loads the program, so that the task is ready to start.
    pub async fn create(&self, create: CreateTask) -> Result<(), Error> {
        let log = log_path(&create)?;
        if !create.bundle.is_absolute() {
            return Err(Error::Invalid {
                field: "bundle",
                reason: "must be an absolute path".to_owned(),
            });
        }
        let (reserved, capacity_permit) = self.reserve(&create.id)?;
        let spec = bundle::read(&create.bundle)?;
        let mut programs = Vec::new();
        for artefact in spec.artefacts() {
            programs.push(self.programs.get(artefact, spec.kind).await?);
        }
        let input = Input::open(&create.bundle).map_err(|error| Error::Invalid {
            field: "stdin",
            reason: error.to_string(),
        })?;
        let lease = crate::lease::Lease::open(&create.bundle).map_err(|error| Error::Invalid {
            field: "lease",
            reason: error.to_string(),
        })?;
        let CreateTask {
            id,
            bundle,
            stdout,
            stderr,
        } = create;
        let task = Arc::new(Task::new(
            NewTask {
                capacity_permit,
                lease,
                id,
                bundle,
                stdout,
                stderr,
                spec,
                input,
                log,
            },
            &self.logs,
            self.net.clone(),
            &self.descriptors,
        ));
        reserved.fill(TaskEntry { task, programs });
        Ok(())
    }

    fn reserve(&self, id: &str) -> Result<(Reservation<'_>, CapacityPermit), Error> {
        if id.is_empty() {
            return Err(Error::Invalid {
                field: "id",
                reason: "must not be empty".to_owned(),
            });
        }
        let mut table = self.table();
        if table.tasks.contains_key(id) {
            return Err(Error::Exists(id.to_owned()));
        }
        if table.tasks.len() >= self.capacity.saturating_mul(2) {
            return Err(Error::Full(self.capacity));
        }
        let capacity_permit =
            CapacityPermit::take(&self.running, self.capacity).ok_or(Error::Full(self.capacity))?;
        table.tasks.insert(id.to_owned(), None);
        Ok((
            Reservation {
                tasks: self,
                id: id.to_owned(),
                filled: false,
            },
            capacity_permit,
        ))
    }

    /// Starts the guest, or makes the server ready for requests. The first server of a program
    /// creates one instance beforehand ([`request::warm`]).
    pub async fn start(&self, id: &str) -> Result<(), Error> {
        let (task, first, programs) = {
            let mut table = self.table();
            let loaded = table
                .tasks
                .get_mut(id)
                .and_then(Option::as_mut)
                .ok_or_else(|| Error::NotFound(id.to_owned()))?;
            if loaded.task.exit().is_some() {
                return Err(Error::State {
                    id: id.to_owned(),
                    reason: "has ended",
                });
            }
            let programs = std::mem::take(&mut loaded.programs);
            match programs.first().cloned() {
                Some(first) if loaded.task.start() => (loaded.task.clone(), first, programs),
                _ => {
                    return Err(Error::State {
                        id: id.to_owned(),
                        reason: "was started before",
                    });
                }
            }
        };
        match (task.spec.kind, task.spec.service) {
            (Kind::Http, Some(service)) => {
                let (replica, (ready, is_ready)) =
                    (Replica::new(task, programs), oneshot::channel());
                let services = self.services.clone();
                tokio::spawn(replica.clone().optimize(self.programs.clone()));
                // Runs in a separate tokio task, so that the start completes even if the caller
                // disconnects.
                self.guests.spawn(async move {
                    if first.is_unused() {
                        // A panic of the guest will occur again with its first request.
                        let _ = tokio::spawn(request::warm(replica.clone())).await;
                    }
                    drop(first);
                    services.add(service, replica.clone());
                    let _ = ready.send(());
                    replica::run(services, service, replica).await;
                });
                let _ = is_ready.await;
            }
            _ => drop(self.guests.spawn(command::run(task, first))),
        }
        Ok(())
    }

    /// Lets a task in standby take clients.
    pub fn resume(&self, id: &str) -> Result<(), Error> {
        let task = self.get(id)?;
        if let (true, Some(service)) = (task.net.end_standby(), task.spec.service) {
            self.services.resume(service, id);
        }
        Ok(())
    }

    /// Requests a task to stop. A task that was not started exits at once.
    pub async fn kill(&self, id: &str, stop: Stop) -> Result<(), Error> {
        let task = self.get(id)?;
        if task.exit().is_some() {
            return Err(Error::State {
                id: id.to_owned(),
                reason: "has ended",
            });
        }
        if task.start() {
            if let Some(Some(loaded)) = self.table().tasks.get_mut(id) {
                loaded.programs.clear();
            }
            task.finish(ExitReport {
                code: stop.code(),
                reason: None,
                ran: false,
            })
            .await;
        } else {
            task.stop(stop);
        }
        Ok(())
    }

    /// Removes a task that has exited or was never started.
    pub fn delete(&self, id: &str) -> Result<Arc<Task>, Error> {
        let mut table = self.table();
        let task = table
            .tasks
            .get(id)
            .and_then(Option::as_ref)
            .ok_or_else(|| Error::NotFound(id.to_owned()))?
            .task
            .clone();
        // Marks the task as started, so that a concurrent `Start` fails.
        if task.exit().is_none() {
            if !task.start() {
                return Err(Error::State {
                    id: id.to_owned(),
                    reason: "is running",
                });
            }
            task.release_capacity();
        }
        table.tasks.remove(id);
        table.deleted = table.deleted.plus(task.activity.served());
        let empty = table.tasks.is_empty();
        drop(table);
        task.sink.close();
        if empty {
            self.emptied.notify_waiters();
        }
        Ok(task)
    }
}

/// Id reserved by `Create`; released if it fails.
struct Reservation<'a> {
    tasks: &'a Tasks,
    id: String,
    filled: bool,
}

impl Reservation<'_> {
    fn fill(mut self, loaded: TaskEntry) {
        self.filled = true;
        self.tasks
            .table()
            .tasks
            .insert(std::mem::take(&mut self.id), Some(loaded));
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if self.filled {
            return;
        }
        let mut table = self.tasks.table();
        table.tasks.remove(&self.id);
        let empty = table.tasks.is_empty();
        drop(table);
        if empty {
            self.tasks.emptied.notify_waiters();
        }
    }
}

fn log_path(create: &CreateTask) -> Result<PathBuf, Error> {
    let path = create
        .stdout
        .strip_prefix(LOG_SCHEME)
        .map(Path::new)
        .filter(|path| path.is_absolute());
    let path = path.ok_or_else(|| Error::Invalid {
        field: "stdout",
        reason: format!("must be {LOG_SCHEME}<absolute path>"),
    })?;
    if create.stderr != create.stdout {
        return Err(Error::Invalid {
            field: "stderr",
            reason: "must name the same log as stdout".to_owned(),
        });
    }
    Ok(path.to_owned())
}
