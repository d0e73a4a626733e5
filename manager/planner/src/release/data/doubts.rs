//! Changes of mounts that keep all data, but probably part a service from it, or give it a second writer.
//!
//! Never: refuses a release. A client that nobody watches asks for `--force`.

use super::{Fate, Line, Placed, Survey};
use crate::{Store, kept, local_data, volumes};
use std::collections::BTreeSet;
use wsw_api::access::{Kind, Name, nearest_stack, stack_of};
use wsw_api::labels::{BACKUP_PATHS, SCOPE};
use wsw_api::local_data::{Content, LocalData, NameDigest};
use wsw_api::spec::{Mount, MountKind, ServiceSpec};
use wsw_api::volume::data::Data;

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

/// Returns the targets at which a rollback gives a service the data that it had earlier, in place of the current data.
fn exchanged(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let pairs = written(old).filter_map(|now| {
        let earlier = written(new).find(|it| it.target == now.target)?;
        Some((now, earlier)).filter(|_| earlier.source != now.source)
    });
    let describe = |(now, earlier): (&Mount, &Mount)| {
        format!(
            "its data at {} changes from {} to {}",
            now.target, now.source, earlier.source
        )
    };
    pairs.map(describe).collect()
}

/// Returns the paths of a project that a service begins to write to, while another project does.
fn taken_paths(
    (view, survey): (&Store, &Survey),
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Vec<String> {
    let writes = |spec: &ServiceSpec, path: &str| written(spec).any(|it| it.source == path);
    let is_project = |spec: &ServiceSpec| spec.annotations.labels.contains_key(BACKUP_PATHS);
    let node = kept::pinned(new);
    let is_taken = |path: &str| {
        let names = survey.names_of(&Data::Path(path.to_owned()), node);
        view.services().map(|it| &*it.spec).any(|it| {
            is_project(it)
                && stack_of(&it.annotations.labels) != Some(&survey.stack)
                && kept::pinned(it) == node
                && names.iter().any(|name| writes(it, name.name()))
        })
    };

    let paths = written(new).filter(|it| it.kind == MountKind::Bind && is_project(new));
    let paths = paths.map(|it| it.source.as_str());
    paths
        .filter(|path| !old.is_some_and(|old| writes(old, path)) && is_taken(path))
        .map(|path| format!("another stack writes to {path}"))
        .collect()
}

/// Returns the paths that have other files than a removed service has left there.
fn replaced_paths(survey: &Survey, placed: &Placed) -> Vec<String> {
    let describe = |line: &Line| {
        let mut holders = survey.holders(&line.data);
        let (_, found) = holders.find(|it| Some(it.0) == line.node)?;
        let is_replaced = found.has_files && found.loss.is_some();
        is_replaced.then(|| format!("{} lacks the files that services have had there", line.data))
    };
    placed.lines.iter().filter_map(describe).collect()
}

/// Finds the volumes of a removed stack that its next release leaves unused, while it begins others.
fn forgotten(view: &Store, stack: &str, placed: &Placed) -> Option<String> {
    let mut lines = placed.lines.iter();
    let new = lines.find(|it| it.fate == Fate::New && matches!(it.data, Data::Volume(_)))?;
    if view.services_of(stack).next().is_some() {
        return None;
    }

    let (mut uses, mut stacks) = (volumes::Uses::new(view), view.stacks());
    stacks.insert(stack);
    // Without grants no owner is on record. With them a user must not learn the names of others.
    let goes_by_name = view.guarded(Some(stack)).is_none();
    let mut claims = view.volume_claims().filter(|it| it.has_data());
    let unused = claims.find(|claim| {
        let name = Name::new(Kind::Volume, &*claim.name);
        let heir = || view.remains().get(&name)?.heir.as_deref();
        let nearest = || {
            let fits = goes_by_name && name.has_prefix(stack);
            fits.then(|| nearest_stack(&name, stacks.iter().copied()))?
        };
        view.owner(&name).or_else(heir).or_else(nearest) == Some(stack)
            && placed.lines.iter().all(|it| it.data.name() != claim.name)
            && uses.of(&claim.name).services.is_empty()
    })?;
    Some(format!(
        "{} starts empty, and the stack's earlier volume {} stays unused",
        new.data, unused.name
    ))
}

/// Finds a path of a removed stack that its next release leaves unused, as one from another directory does.
fn forgotten_path(view: &Store, survey: &Survey, placed: &Placed) -> Option<String> {
    let is_new = |line: &&Line| match line.data {
        Data::Path(_) => {
            matches!(line.fate, Fate::New | Fate::Kept)
                && !survey.holders(&line.data).any(|(_, found)| found.is_known)
        }
        _ => line.fate == Fate::New,
    };
    let is_removed = view.services_of(&survey.stack).next().is_none();
    let earlier = survey.earlier_paths.first().filter(|_| is_removed)?;
    let new = &placed.lines.iter().find(is_new)?.data;
    Some(format!(
        "{new} begins anew, and the stack's data in {earlier} stays unused"
    ))
}

/// Finds the data that removed services have left in a path of a node that does not answer, while a release
/// begins with that path on another node, or with other data.
fn unreachable_path(
    view: &Store,
    (survey, placed): (&Survey, &Placed),
    specs: &[&ServiceSpec],
) -> Option<String> {
    let running = view.services_of(&survey.stack);
    let in_use = BTreeSet::from_iter(running.flat_map(|it| kept::written_paths(&it.spec)));
    let written = BTreeSet::from_iter(specs.iter().flat_map(|it| kept::written_paths(it)));
    let is_removed = view.services_of(&survey.stack).next().is_none();
    let begins = |line: &&Line| match line.data {
        Data::Path(_) => {
            matches!(line.fate, Fate::New | Fate::Kept)
                && written.contains(&line.data)
                && !in_use.contains(&line.data)
        }
        _ => line.fate == Fate::New,
    };

    placed.lines.iter().filter(begins).find_map(|line| {
        let digest = NameDigest::of(line.data.name());
        let is_left = |used: &LocalData| {
            let is_of_stack = is_removed && used.stack.as_ref() == Some(&survey.stack);
            used.content != Content::Missing
                && view.service(&used.service).is_none()
                && (is_of_stack || used.name == digest)
        };
        let silent = view
            .nodes()
            .filter(|it| !survey.answers.contains_key(&it.id));
        let mut others = silent.filter(|it| Some(it.id) != line.node);
        let node = others.find(|it| local_data::rows(view, it).any(|row| is_left(&row)))?;
        Some(format!(
            "{} begins anew, and the earlier data is in a path on {}, from where no answer comes",
            line.data,
            volumes::node_name(view, &node.id)
        ))
    })
}

/// Returns what is doubtful about the next versions of a stack's services.
pub fn doubts<'a>(
    view: &Store,
    (survey, placed): (&Survey, &Placed),
    specs: impl IntoIterator<Item = &'a ServiceSpec>,
    is_rollback: bool,
) -> Vec<String> {
    let compare = if is_rollback { exchanged } else { of_mounts };
    let of_service = |new: &ServiceSpec| {
        let name = &new.annotations.name;
        let old = view.service_by_name(name).map(|it| &*it.spec);
        let mut all = old.map(|old| compare(old, new)).unwrap_or_default();
        all.extend(taken_paths((view, survey), old, new));
        Vec::from_iter(all.iter().map(|it| format!("service {name}: {it}")))
    };
    let specs = Vec::from_iter(specs);
    let all = specs.iter().copied().flat_map(of_service);
    let all = all.chain(unreachable_path(view, (survey, placed), &specs));
    let all = all.chain(replaced_paths(survey, placed));
    let all = all.chain(forgotten_path(view, survey, placed));
    all.chain(forgotten(view, &survey.stack, placed)).collect()
}
