//! The first step of a release: the nodes fetch its images, while nothing has changed yet.

use super::{Action, Due, failure};
use crate::control::release::changed;
use crate::fetches::{self, Fetched};
use crate::plan::suitable_nodes;
use crate::store::StoredRelease;
use crate::volumes::node_name;
use crate::{Store, kept};
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::feature::Feature;
use wsw_api::fetch::{FetchProgress, Fetching};
use wsw_api::id::NodeId;
use wsw_api::release::{Failure, Part, Release, State, Step};
use wsw_api::service_labels::{fetches_late, is_stopped};
use wsw_api::spec::ServiceSpec;
use wsw_api::stages::Stages;
use wsw_api::time::{Nanos, SECOND, Time};
use wsw_api::{Task, host_labels};

/// Shortest interval between two writes of the progress. Most fetches have ended before the first.
const PROGRESS_INTERVAL: Nanos = SECOND;

enum Outcome {
    Ready,
    Fetching(BTreeMap<String, Fetching>),
    Failed(Failure),
}

fn has_new_images(view: &Store, spec: &ServiceSpec) -> bool {
    let current = view.service_by_name(&spec.annotations.name);
    let images = |spec: &ServiceSpec| host_labels::images(&spec.task.container);
    !is_stopped(&spec.annotations.labels)
        && current.is_none_or(|it| images(&it.spec) != images(spec))
}

/// Returns the nodes that are to have the images of a service before the release begins.
fn nodes(view: &Store, head: &Release, spec: &ServiceSpec) -> BTreeSet<NodeId> {
    if !has_new_images(view, spec) {
        return BTreeSet::new();
    }
    let current = view.service_by_name(&spec.annotations.name);
    let suitable = suitable_nodes(view, spec);
    let is_asked = |node: &NodeId| {
        suitable.contains_key(node) && !view.is_down(node) && fetches::can_be_asked(view, node)
    };

    let tasks = current.iter().flat_map(|it| view.tasks_of_service(&it.id));
    let is_replaced = |task: &&Task| fetches::needs_other_images(view, task, &spec.task.container);
    let running = tasks
        .map(|it| &**it)
        .filter(is_replaced)
        .filter_map(|it| it.node);
    let mut nodes = BTreeSet::from_iter(running.filter(is_asked));
    if nodes.is_empty() {
        let claims = kept::uses(spec).into_iter();
        let homes = claims.filter_map(|it| Some(view.volume_claim(it.data.name())?.node));
        nodes.extend(homes.filter(is_asked));
    }
    let has_places = !nodes.is_empty();
    if !has_places {
        let able = suitable
            .iter()
            .filter(|(node, can_now)| **can_now && is_asked(node));
        nodes.extend(able.map(|(node, _)| *node));
    }

    // One node shows that the images exist. The update fetches for each stage, and the scheduler has yet to choose.
    let is_open = !has_places && !spec.mode.is_global() && !head.is_preparing;
    if is_open || Stages::of_stored(&spec.annotations.labels).is_some() {
        let is_worker = |node: &NodeId| view.node(node).is_none_or(|it| it.manager.is_none());
        return nodes
            .into_iter()
            .min_by_key(is_worker)
            .into_iter()
            .collect();
    }
    nodes
}

fn ask(view: &Store, release: &StoredRelease, fetched: &Fetched, due: &mut Due) -> Outcome {
    let mut unfinished = BTreeMap::new();
    for part in release.parts.values().filter(|it| it.step == Step::Waiting) {
        let Some(spec) = &part.spec else { continue };
        let Some(row) = fetches::row(view, spec, part.auth.clone()) else {
            continue;
        };
        let mut sum = Fetching::default();
        for node in nodes(view, &release.head, spec) {
            match fetched.on(node, &row) {
                FetchProgress::Failed(why) => {
                    let why = format!("{} cannot fetch its image: {why}", node_name(view, &node));
                    due.fetches.clear();
                    return Outcome::Failed(failure(part, None, why));
                }
                progress => sum.add(&progress),
            }
            due.fetches.push((node, row.clone()));
        }
        unfinished.extend((!sum.is_done()).then(|| (part.name.clone(), sum)));
    }
    match unfinished.is_empty() {
        true => Outcome::Ready,
        false => Outcome::Fetching(unfinished),
    }
}

fn show(head: &Release, fetching: BTreeMap<String, Fetching>, now: Time, due: &mut Due) {
    // Each look costs services times nodes, so it waits for the end of a fetch, a change of a node, or this time.
    due.is_busy = false;
    due.has_come(now.after(PROGRESS_INTERVAL), now);
    if fetching != head.fetching && due.has_come(head.since.after(PROGRESS_INTERVAL), now) {
        let head = changed(head, head.state, None, now);
        due.actions
            .push(Action::Put(Box::new(Release { fetching, ..head })));
    }
}

/// True while no service of a release has been written.
pub(super) fn is_untouched(release: &StoredRelease) -> bool {
    (release.parts.values()).all(|it| matches!(it.step, Step::Waiting | Step::Unchanged))
}

/// True if a release has to wait for its images, or ends for lack of one. A stack that has no services yet can
/// lose nothing.
pub(super) fn holds(
    view: &Store,
    release: &StoredRelease,
    fetched: &Fetched,
    now: Time,
    due: &mut Due,
) -> bool {
    let exists = |part: &Part| view.service_in(&release.head.stack, &part.name).is_some();
    let is_at_stake = release.parts.values().any(|it| exists(it));
    if !is_at_stake || !view.knows(Feature::FetchAhead) || !is_untouched(release) {
        // The nodes keep what they have fetched.
        due.keeps_fetches = true;
        return false;
    }
    match ask(view, release, fetched, due) {
        Outcome::Ready => return false,
        Outcome::Fetching(fetching) => show(&release.head, fetching, now, due),
        Outcome::Failed(why) => due.end(&release.head, State::RolledBack, Some(why), now),
    }
    true
}

/// Says why a service lacks its images although all nodes that were asked have them.
fn left_out(view: &Store, head: &Release, part: &Part) -> Option<Failure> {
    let spec = part.spec.as_deref();
    let spec = spec.filter(|it| !fetches_late(&it.annotations.labels))?;
    let is_new = has_new_images(view, spec);
    let current = view.service_by_name(&part.name);
    let tasks = current.iter().flat_map(|it| view.tasks_of_service(&it.id));
    // A node can be behind the service.
    let lacks =
        |task: &Task| is_new || fetches::needs_other_images(view, task, &spec.task.container);
    let mut places = (tasks.filter(|it| it.is_runnable() && lacks(it))).filter_map(|it| it.node);

    let why = match places.find(|it| view.is_down(it) || !fetches::can_be_asked(view, it)) {
        Some(node) => format!("{} is down or not upgraded", node_name(view, &node)),
        None if is_new && nodes(view, head, spec).is_empty() => "no node can run it now".to_owned(),
        None => return None,
    };
    Some(failure(
        part,
        None,
        format!("its image is not fetched: {why}"),
    ))
}

/// Fetches the images of a release that never begins.
pub(super) fn prepare(
    view: &Store,
    release: &StoredRelease,
    fetched: &Fetched,
    now: Time,
    due: &mut Due,
) {
    let failure = match ask(view, release, fetched, due) {
        Outcome::Fetching(fetching) => return show(&release.head, fetching, now, due),
        Outcome::Ready => {
            (release.parts.values()).find_map(|part| left_out(view, &release.head, part))
        }
        Outcome::Failed(why) => Some(why),
    };
    due.actions.push(Action::Put(Box::new(Release {
        is_preparing: false,
        ..changed(&release.head, State::Staged, failure, now)
    })));
}
