//! Changes of mounts that keep all data, but probably part a service from it, or give it a second writer.
//!
//! Never: refuses a release. A client that nobody watches asks for `--force`.

use crate::{Store, kept};
use wsw_api::access::stack_of;
use wsw_api::labels::{BACKUP_PATHS, SCOPE};
use wsw_api::spec::{Mount, MountKind, ServiceSpec};

fn written(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.task.container.mounts.iter();
    mounts.filter(|it| !it.read_only && it.kind != MountKind::Tmpfs && !it.source.is_empty())
}

/// Compares the mounts of two versions of a service.
fn of_mounts(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let mut doubts = Vec::new();
    let is_added = |it: &&Mount| kept::mount_at(old, &it.target).is_none();
    for before in written(old) {
        let is_vacated = kept::mount_at(new, &before.target).is_none();
        for after in written(new).filter(is_added) {
            let (from, to) = (before.target.trim_end_matches('/'), &after.target);
            if is_vacated && after.source == before.source {
                doubts.push(format!("its data moves from {from} to {to}"));
            }
            // An earlier release may have had the volumes of its image without naming them.
            let is_complete = old.annotations.labels.contains_key(SCOPE);
            let is_below = to.strip_prefix(from).is_some_and(|it| it.starts_with('/'));
            if !is_vacated && is_below && is_complete {
                doubts.push(format!("the new mount at {to} hides what {from} has there"));
            }
        }
    }
    doubts
}

/// Returns the paths of a project that a service begins to write to, while another project does.
fn taken_paths(view: &Store, old: Option<&ServiceSpec>, new: &ServiceSpec) -> Vec<String> {
    let writes = |spec: &ServiceSpec, path: &str| written(spec).any(|it| it.source == path);
    let is_project = |spec: &ServiceSpec| spec.annotations.labels.contains_key(BACKUP_PATHS);
    let is_taken = |path: &str| {
        view.services().any(|it| {
            is_project(&it.spec)
                && stack_of(&it.spec.annotations.labels) != stack_of(&new.annotations.labels)
                && kept::pinned(&it.spec) == kept::pinned(new)
                && writes(&it.spec, path)
        })
    };
    let paths = written(new).filter(|it| it.kind == MountKind::Bind && is_project(new));
    let paths = paths.map(|it| it.source.as_str());
    paths
        .filter(|path| !old.is_some_and(|old| writes(old, path)) && is_taken(path))
        .map(|path| format!("another stack writes to {path}"))
        .collect()
}

/// Returns what is doubtful about the next version of a service.
pub fn doubts(view: &Store, new: &ServiceSpec) -> Vec<String> {
    let name = &new.annotations.name;
    let old = view.service_by_name(name).map(|it| &*it.spec);
    let mut all = old.map(|old| of_mounts(old, new)).unwrap_or_default();
    all.extend(taken_paths(view, old, new));
    let named = all.into_iter().map(|it| format!("service {name}: {it}"));
    named.collect()
}
