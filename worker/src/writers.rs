//! Tasks of this node that use data, and the rule that keeps two of them from overlapping by accident.
//!
//! Invariant: no task starts on a claimed volume, on the data of its slot, or on any data of a service with the scope
//! `cluster`, while a task that was told to stop can still write to it. No time limit applies.
//! The node enforces this, and not the planner, because only the node knows every task that stops: also
//! an unhealthy one, and one that the swarm has forgotten after a restore or a long outage.

use crate::step::Target;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use wsw_api::volume::data::{self, Data, Use};
use wsw_api::volume::settings;
use wsw_api::{ServiceId, TaskId};
use wsw_runtime::TaskRequest;
use wsw_runtime::volumes::Volumes;

const ANONYMOUS: &str = "its anonymous volumes";

/// See the module's documentation.
pub struct Writers {
    volumes: Option<Volumes>,
    tasks: Mutex<BTreeMap<TaskId, Arc<User>>>,
    exited: Notify,
}

/// A task with data.
struct User {
    name: String,
    /// None for a task whose assignment is lost: it may write to anything.
    uses: Option<Vec<Use>>,
    has_cluster_scope: bool,
    /// The task whose anonymous volumes it has.
    origin: TaskId,
    /// None if the service has the scope `node`.
    slot: Option<(ServiceId, u32)>,
    /// None once the node itself stops the task.
    target: Mutex<Option<watch::Receiver<Target>>>,
}

impl User {
    fn is_stopping(&self) -> bool {
        let target = self.target.lock().as_ref().map(|target| *target.borrow());
        target.is_none_or(|target| target.kill || !target.desired.wants_run())
    }
}

/// Registration of a task, until its process is gone.
pub struct Access {
    writers: Arc<Writers>,
    task: TaskId,
    user: Arc<User>,
}

impl Writers {
    pub fn new(volumes: Option<Volumes>) -> Arc<Self> {
        Arc::new(Self {
            volumes,
            tasks: Mutex::default(),
            exited: Notify::new(),
        })
    }

    /// Registers a task. Even one without mounts may have the anonymous volumes of its image.
    pub fn add(
        self: &Arc<Self>,
        request: &TaskRequest,
        target: &watch::Receiver<Target>,
    ) -> Option<Access> {
        let (container, labels) = (&request.spec.container, &request.service_labels);
        let fields = request.fields();
        let mut uses = data::uses(container, labels);
        if !uses.is_empty() {
            // A task whose placeholders are wrong is rejected by its executor.
            uses = data::uses(&container.expanded(&fields).ok()?, labels);
        }

        let user = User {
            name: fields.task_name(),
            uses: Some(uses),
            has_cluster_scope: settings::has_one_home([labels]),
            origin: request.origin.unwrap_or(request.task),
            slot: Some((request.service, request.slot))
                .filter(|_| !settings::is_per_node([labels])),
            target: Mutex::new(Some(target.clone())),
        };
        Some(self.insert(request.task, user))
    }

    /// Registers a running task that is being removed without a driver.
    pub fn add_unknown(self: &Arc<Self>, task: TaskId) -> Access {
        let user = User {
            name: task.to_string(),
            uses: None,
            has_cluster_scope: false,
            origin: task,
            slot: None,
            target: Mutex::new(None),
        };
        self.insert(task, user)
    }

    fn insert(self: &Arc<Self>, task: TaskId, user: User) -> Access {
        let (writers, user) = (Arc::clone(self), Arc::new(user));
        self.tasks.lock().insert(task, Arc::clone(&user));
        Access {
            writers,
            task,
            user,
        }
    }

    fn is_claimed(&self, data: &Data) -> bool {
        let (Data::Volume(name), Some(volumes)) = (data, &self.volumes) else {
            return false;
        };
        volumes.get(name).is_some_and(|volume| volume.is_claimed)
    }
}

impl Access {
    /// Records that the node stops the task although it is wanted.
    pub fn mark_stopping(&self) {
        *self.user.target.lock() = None;
    }

    /// Returns the reason why the task must not start now.
    pub fn obstacle(&self) -> Option<String> {
        let inherits = self.user.origin != self.task;
        let has_data = |own: &&[Use]| !own.is_empty() || inherits;
        let own = self.user.uses.as_deref().filter(has_data)?;
        let stopping: Vec<Arc<User>> = (self.writers.tasks.lock().iter())
            .filter(|(task, user)| **task != self.task && user.is_stopping())
            .map(|(_, user)| Arc::clone(user))
            .collect();
        stopping.iter().find_map(|other| {
            let is_guarded = |data: &&Data| {
                self.user.has_cluster_scope
                    || other.has_cluster_scope
                    || (self.user.slot.is_some() && self.user.slot == other.slot)
                    || self.writers.is_claimed(data)
            };
            let data = match &other.uses {
                Some(_) if other.origin == self.user.origin => ANONYMOUS.to_owned(),
                None if inherits => ANONYMOUS.to_owned(),
                Some(uses) => data::contested(own, uses).find(is_guarded)?.to_string(),
                None => (own.iter().map(|it| &it.data).find(is_guarded))?.to_string(),
            };
            let name = &other.name;
            Some(format!(
                "waiting for the exit of task {name}, which can still write to {data}"
            ))
        })
    }

    /// Waits until the task may start. `report` gets each reason to wait, and an empty one at the end of
    /// a wait.
    pub async fn wait(&self, report: impl Fn(String)) {
        let mut reported = String::new();
        loop {
            let exited = self.writers.exited.notified();
            let why = self.obstacle().unwrap_or_default();
            if why != reported {
                report(why.clone());
                reported = why;
            }
            if reported.is_empty() {
                return;
            }
            exited.await;
        }
    }
}

impl Drop for Access {
    fn drop(&mut self) {
        let mut tasks = self.writers.tasks.lock();
        // A node without a manager starts a task again under its id.
        if tasks
            .get(&self.task)
            .is_some_and(|it| Arc::ptr_eq(it, &self.user))
        {
            tasks.remove(&self.task);
        }
        self.writers.exited.notify_waiters();
    }
}
