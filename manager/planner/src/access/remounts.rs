//! Requests of users for which a node looks up the paths of an existing task again.
//!
//! A task that began before its stack had grants, or under version 0.4.0, has its paths by name, and may have
//! replaced one of them by a symbolic link since. The state does not tell such a task from others.

use crate::Store;
use wsw_api::error::{Error, Result};
use wsw_api::feature::{Feature, announced};
use wsw_api::spec::MountKind;
use wsw_api::task::Task;

/// True if a task has a bind mount, or a volume that may stand for a path.
fn has_paths(view: &Store, task: &Task) -> bool {
    let template = view.template(&task.service, task.template);
    template.is_none_or(|template| {
        let mut mounts = template.spec.container.mounts.iter();
        mounts.any(|mount| match mount.kind {
            MountKind::Bind => true,
            MountKind::Volume => !mount.source.is_empty() && !mount.is_plain_volume(),
            MountKind::Tmpfs => false,
        })
    })
}

/// Refuses a restart in place, in which the runtime mounts the paths again.
pub fn check_restart(view: &Store, task: &Task) -> Result<()> {
    match has_paths(view, task) {
        true => Err(Error::forbidden(
            "only an administrator restarts a task with paths of its node in place; use wsw service restart",
        )),
        false => Ok(()),
    }
}

/// Refuses a copy on a node that follows every link when it mounts the paths of an exited task. A task can exit
/// at any time.
pub fn check_copy(view: &Store, task: &Task) -> Result<()> {
    let node = task.node.and_then(|id| view.node(&id));
    let is_current = node.is_some_and(|it| announced(&it.description) >= Feature::Owners.level());
    match !is_current && has_paths(view, task) {
        true => Err(Error::forbidden(
            "the task has paths of its node, so only an administrator copies its files until that node is upgraded",
        )),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{service, world};
    use super::*;
    use wsw_api::spec::Mount;

    #[test]
    fn only_tasks_with_paths_are_refused() {
        let mut world = world();
        let mut spec = service("old", "files");
        spec.task.container.mounts.push(Mount {
            source: "/srv".into(),
            target: "/srv".into(),
            read_only: true,
            ..Mount::default()
        });
        let services = [spec, service("old", "web")].map(|spec| world.create(spec));
        world.settle();
        let allowed = |view: &Store, check: fn(&Store, &Task) -> Result<()>| {
            services.map(|id| check(view, view.tasks_of_service(&id).next().unwrap()).is_ok())
        };
        assert_eq!(allowed(&world.store, check_restart), [false, true]);
        assert_eq!(allowed(&world.store, check_copy), [true, true]);

        world.set_node(1, |node| {
            wsw_api::feature::announce(std::sync::Arc::make_mut(&mut node.description), 12);
        });
        assert_eq!(allowed(&world.store, check_copy), [false, true]);
    }
}
