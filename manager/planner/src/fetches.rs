//! The images that nodes are asked to fetch ahead, and their answers, during one leadership.
//!
//! Invariants: a row lasts as long as an update or a release asks for it, and its answer no longer. A node that has
//! not answered does not have the images, unless its version cannot be asked.

use crate::Store;
use imbl::OrdMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::feature::{Feature, announced};
use wsw_api::fetch::{Fetch, FetchKey, FetchProgress};
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::registry::RegistryAuth;
use wsw_api::service_labels::fetches_late;
use wsw_api::spec::{ContainerSpec, ServiceSpec};
use wsw_api::volume::cut;
use wsw_api::{Task, TaskState, host_labels};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Asker {
    Update(ServiceId),
    Release(String),
}

/// Rows for nodes.
pub type Asked = Vec<(NodeId, Arc<Fetch>)>;

type Place = (NodeId, FetchKey);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Row {
    fetch: Arc<Fetch>,
    askers: BTreeSet<Asker>,
    progress: FetchProgress,
}

/// A changed answer.
pub(crate) struct News {
    pub askers: BTreeSet<Asker>,
    pub is_end: bool,
    /// A failure has begun or ended, which changes the order of an update's slots.
    pub is_of_failure: bool,
}

/// The answers so far. A clone shares the memory of the original.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fetched(OrdMap<Place, Row>);

impl Fetched {
    pub(crate) fn on(&self, node: NodeId, fetch: &Fetch) -> FetchProgress {
        let row = self.0.get(&(node, fetch.key.clone()));
        row.map_or(FetchProgress::BEGUN, |it| it.progress.clone())
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Fetches {
    pub fetched: Fetched,
    places: BTreeMap<Asker, BTreeSet<Place>>,
    /// Nodes whose sessions lack a change.
    changed: BTreeSet<NodeId>,
}

impl Fetches {
    /// Adds rows. With `is_all` they replace the earlier ones of the asker.
    pub fn ask(&mut self, asker: &Asker, asked: &Asked, is_all: bool) {
        if asked.is_empty() && !is_all {
            return;
        }
        let mut places = self.places.remove(asker).unwrap_or_default();
        let mut withdrawn = if is_all {
            std::mem::take(&mut places)
        } else {
            BTreeSet::new()
        };
        for (node, fetch) in asked {
            let place = (*node, fetch.key.clone());
            let row = self.fetched.0.entry(place.clone()).or_insert_with(|| {
                self.changed.insert(*node);
                Row {
                    fetch: fetch.clone(),
                    askers: BTreeSet::new(),
                    progress: FetchProgress::BEGUN,
                }
            });
            // A user has corrected the login.
            if row.fetch.auth != fetch.auth && row.askers.iter().all(|it| it == asker) {
                (row.fetch, row.progress) = (fetch.clone(), FetchProgress::BEGUN);
                self.changed.insert(*node);
            }
            row.askers.insert(asker.clone());
            withdrawn.remove(&place);
            places.insert(place);
        }

        for place in withdrawn {
            let row = self.fetched.0.get_mut(&place);
            if row.is_some_and(|it| it.askers.remove(asker) && it.askers.is_empty()) {
                self.fetched.0.remove(&place);
                self.changed.insert(place.0);
            }
        }
        if !places.is_empty() {
            self.places.insert(asker.clone(), places);
        }
    }

    /// Withdraws the rows of services that are gone.
    pub fn prune(&mut self, view: &Store) {
        let is_gone = |it: &&Asker| matches!(it, Asker::Update(id) if view.service(id).is_none());
        for asker in Vec::from_iter(self.places.keys().filter(is_gone).cloned()) {
            self.ask(&asker, &Asked::new(), true);
        }
    }

    /// Stores an answer, unless nobody asks for it or it is no news.
    pub fn report(&mut self, place: &Place, mut progress: FetchProgress) -> Option<News> {
        if let FetchProgress::Failed(why) = &mut progress {
            *why = cut(why);
        }
        let row = (self.fetched.0.get_mut(place)).filter(|it| it.progress != progress)?;
        let has_failed = |it: &FetchProgress| matches!(it, FetchProgress::Failed(_));
        let news = News {
            askers: row.askers.clone(),
            is_end: !matches!(progress, FetchProgress::Fetching { .. }),
            is_of_failure: has_failed(&row.progress) || has_failed(&progress),
        };
        row.progress = progress;
        Some(news)
    }

    /// Takes the nodes whose rows have changed, each with all of its rows.
    pub fn take_changed(&mut self) -> Vec<(NodeId, Vec<Arc<Fetch>>)> {
        let rows_of = |node: NodeId| {
            let first = FetchKey {
                service: String::new(),
                images: Vec::new(),
            };
            let rows = self.fetched.0.range((node, first)..);
            let own = rows.take_while(|(place, _)| place.0 == node);
            (node, own.map(|(_, row)| row.fetch.clone()).collect())
        };
        let changed = std::mem::take(&mut self.changed);
        changed.into_iter().map(rows_of).collect()
    }
}

/// Returns the row for the next version of a service, unless the service wants its tasks to stop first.
pub(crate) fn row(
    view: &Store,
    spec: &ServiceSpec,
    auth: Option<RegistryAuth>,
) -> Option<Arc<Fetch>> {
    if fetches_late(&spec.annotations.labels) {
        return None;
    }
    let current = view.service_by_name(&spec.annotations.name).map(|it| it.id);
    let stored = || view.registry_auth(&current?)?.current;
    Some(Arc::new(Fetch {
        key: FetchKey {
            service: spec.annotations.name.clone(),
            images: host_labels::images(&spec.task.container),
        },
        auth: auth.or_else(stored),
        pinned_for: current.filter(|_| crate::access::is_confined(view, spec)),
    }))
}

pub(crate) fn can_be_asked(view: &Store, node: &NodeId) -> bool {
    let level = view.node(node).map(|it| announced(&it.description));
    level >= Some(Feature::FetchAhead.level())
}

/// True if a task runs, and its successor would need an image that it does not have.
pub(crate) fn needs_other_images(view: &Store, task: &Task, next: &ContainerSpec) -> bool {
    let template = view.template(&task.service, task.template);
    let own = template.map(|it| host_labels::images(&it.spec.container));
    let is_new = |image: &String| !own.iter().flatten().any(|own| own == image);
    task.is_runnable()
        && task.status.state == TaskState::Running
        && host_labels::images(next).iter().any(is_new)
}
