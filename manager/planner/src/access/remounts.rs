//! Requests of users for which a node looks up the paths of an existing task again.
//!
//! A task that began before its stack had grants, or under version 0.4.0, has its paths by name, and may have
//! replaced one of them by a symbolic link since. The state does not tell such a task from others.

use crate::Store;
use wsw_api::error::{Error, Result};
use wsw_api::feature::{Feature, announced};
use wsw_api::spec::MountKind;
use wsw_api::task::Task;

/// True if a task has a bind mount or a named volume. Only its node knows whether such a volume stands for a path.
fn has_paths(view: &Store, task: &Task) -> bool {
    let template = view.template(&task.service, task.template);
    template.is_none_or(|template| {
        let mut mounts = template.spec.container.mounts.iter();
        mounts.any(|mount| match mount.kind {
            MountKind::Bind => true,
            MountKind::Volume => !mount.source.is_empty(),
            MountKind::Tmpfs => false,
        })
    })
}

/// Refuses a restart in place, in which the runtime mounts the paths again.
pub fn check_restart(view: &Store, task: &Task) -> Result<()> {
    match has_paths(view, task) {
        true => Err(Error::forbidden(
            "only an administrator restarts a task with bind mounts or named volumes in place; use wsw service restart",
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
            "the task has bind mounts or named volumes, so only an administrator copies its files until its node is upgraded",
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
        let with_mount = |name: &str, kind, source: &str| {
            let mut spec = service("old", name);
            spec.task.container.mounts.push(Mount {
                kind,
                source: source.into(),
                target: "/srv".into(),
                read_only: kind == MountKind::Bind,
                ..Mount::default()
            });
            spec
        };
        let specs = [
            with_mount("files", MountKind::Bind, "/srv"),
            with_mount("db", MountKind::Volume, "rows"),
            with_mount("web", MountKind::Volume, ""),
        ];
        let services = specs.map(|spec| world.create(spec));
        world.settle();
        let allowed = |view: &Store, check: fn(&Store, &Task) -> Result<()>| {
            services.map(|id| check(view, view.tasks_of_service(&id).next().unwrap()).is_ok())
        };
        assert_eq!(allowed(&world.store, check_restart), [false, false, true]);
        assert_eq!(allowed(&world.store, check_copy), [true; 3]);

        world.set_node(1, |node| {
            wsw_api::feature::announce(std::sync::Arc::make_mut(&mut node.description), 12);
        });
        assert_eq!(allowed(&world.store, check_copy), [false, false, true]);
    }
}
