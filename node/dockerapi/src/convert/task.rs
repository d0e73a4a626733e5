//! Tasks of the cluster, and the ids of their containers.
//!
//! Owns: the container id: 64 hexadecimal digits derived from the task's id, so that a prefix
//! always finds the same task.

use super::{service::write_ports, some_text, task_spec};
use crate::time;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::object::Template;
use wsw_api::spec::PublishMode;
use wsw_api::task::DesiredState;
use wsw_api::{ServiceId, Task, TaskId, TaskState, TaskStatus};
use wsw_engine_types::{self as model, task as api};
use wsw_planner::{Store, volumes};

/// Returns the container id of a task: its 16 bytes, then the same bytes inverted.
pub fn container_id(task: TaskId) -> String {
    wsw_api::standalone::names::container_id(task)
}

/// Converter for the tasks of a store. Converts the spec of each template only once.
pub struct Writer<'a> {
    store: &'a Store,
    specs: BTreeMap<(ServiceId, u64), Arc<api::TaskSpec>>,
}

impl<'a> Writer<'a> {
    /// Creates a converter for this state.
    pub fn new(store: &'a Store) -> Self {
        Self {
            store,
            specs: BTreeMap::new(),
        }
    }

    fn spec(&mut self, task: &Task) -> Arc<api::TaskSpec> {
        let store = self.store;
        let convert = || {
            let template = store.template(&task.service, task.template);
            // Every task has its template, but docker needs a ContainerSpec in any case.
            let spec = template.map_or_else(Default::default, |template| {
                task_spec::write(store, &template.spec, false)
            });
            Arc::new(api::TaskSpec {
                container: Some(spec.container.clone().unwrap_or_default()),
                runtime: None,
                ..spec
            })
        };
        self.specs
            .entry((task.service, task.template))
            .or_insert_with(convert)
            .clone()
    }

    /// Converts one task.
    pub fn task(&mut self, task: &Task) -> api::Task {
        api::Task {
            id: Some(task.id.to_string()),
            version: model::Version::of(task.meta.version),
            created_at: Some(time::rfc3339(task.meta.created_at)),
            updated_at: Some(time::rfc3339(task.meta.updated_at)),
            labels: Some(BTreeMap::new()),
            spec: Some(self.spec(task)),
            service: Some(task.service.to_string()),
            // Go omits a zero and reads an absent slot as zero; the slots of jobs start with it.
            slot: (task.slot > 0).then_some(task.slot),
            node: task.node.map(|node| node.to_string()),
            status: Some(self.status(task)),
            desired: Some(task.desired.as_str().into()),
            networks: self
                .template(task)
                .and_then(|template| super::network::of_task(self.store, task, &template.spec)),
            generic: super::generic::write_all(task.claims.as_deref().unwrap_or_default()),
            job_iteration: if self.is_job(task) {
                super::service::iteration(task.job_iteration)
            } else {
                None
            },
            volumes: Some(None),
        }
    }

    fn template(&self, task: &Task) -> Option<&'a Arc<Template>> {
        self.store.template(&task.service, task.template)
    }

    fn is_job(&self, task: &Task) -> bool {
        self.store
            .service(&task.service)
            .is_some_and(|service| service.spec.mode.is_job())
    }

    /// Returns the reason of a service that sleeps again because no task became ready. Only the last
    /// task of each slot is left then.
    fn wake_failure(&self, task: &Task) -> Option<&'a str> {
        if task.desired != DesiredState::Remove || task.status.state.is_live() {
            return None;
        }
        self.store.wake_failure(self.store.service(&task.service)?)
    }

    /// Converts the status. A live task on a node that is down is shown as orphaned, because its
    /// last reported state may be outdated.
    fn status(&self, task: &Task) -> api::TaskStatus {
        let is_live = task.is_placed() && task.status.state.is_live();
        let down = task.node.filter(|id| is_live && self.store.is_down(id));
        let down = down.and_then(|id| self.store.node(&id));
        let is_kept = task.desired.wants_run() && self.store.is_kept_offline(task);
        let orphaned = down.map(|node| TaskStatus {
            state: TaskState::Orphaned,
            at: node.meta.updated_at.max(task.status.at),
            message: "node is down".into(),
            err: (volumes::anchor(self.store, task).filter(|_| task.desired.wants_run()))
                .and_then(|claim| volumes::obstacle(self.store, claim))
                .or_else(|| is_kept.then(|| "its node is offline, and keeps it".to_owned()))
                .map_or_else(|| task.status.err.clone(), Into::into),
            ..task.status.clone()
        });
        let status = orphaned.as_ref().unwrap_or(&task.status);
        let host_ports = || {
            let template = self.store.template(&task.service, task.template)?;
            let ports: Vec<_> = template
                .endpoint
                .ports
                .iter()
                .filter(|port| port.mode == PublishMode::Host)
                .cloned()
                .collect();
            write_ports(&ports)
        };
        let ports = if status.state == TaskState::Running {
            host_ports()
        } else {
            None
        };
        let error: &str = match self.wake_failure(task) {
            Some(reason) => reason,
            None => &status.err,
        };
        api::TaskStatus {
            timestamp: Some(time::rfc3339(status.at)),
            state: Some(status.state.as_str().into()),
            message: some_text(&status.message),
            err: some_text(error),
            container: has_container(status).then(|| api::ContainerStatus {
                id: Some(container_id(task.id)),
                pid: Some(status.pid.unwrap_or_default()),
                exit_code: Some(status.exit_code.unwrap_or_default()),
            }),
            ports: Some(api::PortStatus { ports }),
        }
    }
}

/// Returns true once a node has started to create the container.
fn has_container(status: &TaskStatus) -> bool {
    let on_node = (TaskState::Ready..=TaskState::Failed).contains(&status.state);
    on_node || status.exit_code.is_some() || status.pid.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_container_ids_from_task_ids() {
        let mut bytes = [0; 16];
        bytes[0] = 0xab;
        let id = container_id(TaskId::from_bytes(bytes));
        assert_eq!(id.len(), 64);
        assert!(id.starts_with("ab00") && id[32..].starts_with("54ff"));
    }
}
