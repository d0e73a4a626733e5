//! Differences between two templates of a service that matter for its tasks (SwarmKit's
//! `IsTaskDirty`).
//!
//! Owns: the comparison, for the planner and for readers (`_up-to-date` of Docker's API).
//! Invariant: a change of the placement alone does not replace tasks whose node satisfies the new
//! constraints.

use crate::Store;
use crate::constraint::Constraint;
use std::borrow::Cow;
use std::sync::Arc;
use wsw_api::object::{Service, Template};
use wsw_api::spec::{ContainerSpec, ServiceSpec, TaskSpec, VolumeOptions};
use wsw_api::task::Task;

/// Difference between the template of a task and the current one of its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Difference {
    /// Only the placement differs, or settings of volumes.
    Placement,
    /// The content differs.
    Content,
}

impl Difference {
    /// Compares two templates of different versions.
    pub(super) fn of(old: Option<&Arc<Template>>, new: Option<&Arc<Template>>) -> Self {
        let (Some(old), Some(new)) = (old, new) else {
            return Self::Content;
        };
        match is_same_content(&old.spec, &new.spec) && old.endpoint == new.endpoint {
            true => Self::Placement,
            false => Self::Content,
        }
    }
}

fn is_same_content(old: &TaskSpec, new: &TaskSpec) -> bool {
    // Destructured by name, so that a new field causes a compile error here.
    let TaskSpec {
        container,
        resources,
        restart,
        placement: _,
        force_update,
        networks,
        log_driver,
        host_network,
    } = old;
    without_volume_settings(container) == without_volume_settings(&new.container)
        && *resources == new.resources
        && *restart == new.restart
        && *force_update == new.force_update
        && *networks == new.networks
        && *log_driver == new.log_driver
        && *host_network == new.host_network
}

/// True if a change of the spec replaces all tasks, wherever they run.
pub(crate) fn replaces_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    !is_same_content(&old.task, &new.task) || old.endpoint != new.endpoint
}

/// Leaves out the labels of mounts that only the cluster reads.
fn without_volume_settings(container: &ContainerSpec) -> Cow<'_, ContainerSpec> {
    if container.mounts.iter().all(|mount| mount.volume.is_none()) {
        return Cow::Borrowed(container);
    }
    let mut container = container.clone();
    for mount in &mut container.mounts {
        if let Some(options) = &mut mount.volume {
            options
                .labels
                .retain(|name, _| !name.starts_with(wsw_api::labels::VOLUME_PREFIX));
        }
        mount
            .volume
            .take_if(|options| *options == VolumeOptions::default());
    }
    Cow::Owned(container)
}

/// True when the task matches what its service specifies now, including its placement.
pub fn is_current(view: &Store, service: &Service, task: &Task) -> bool {
    if task.template == service.template {
        return true;
    }
    let new = view.template(&service.id, service.template);
    if Difference::of(view.template(&task.service, task.template), new) == Difference::Content {
        return false;
    }
    let constraints =
        new.and_then(|new| Constraint::parse_all(&new.spec.placement.constraints).ok());
    let node = task
        .node
        .filter(|_| task.is_placed())
        .and_then(|id| view.node(&id));
    node.zip(constraints).is_some_and(|(node, constraints)| {
        constraints
            .iter()
            .all(|constraint| constraint.matches(node))
    })
}
