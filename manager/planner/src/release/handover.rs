//! Data that passes from one service of a release to another, as when a service is renamed.
//!
//! Owns: which services have to let go of data before another one is written.
//! Invariant: the same rule holds in both directions, for a release and for its rollback.

use crate::{Store, kept};
use std::sync::Arc;
use wsw_api::release::{Part, Step};
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::ServiceSpec;
use wsw_api::volume::data::{self, Data, Use};

/// The services that still write to data which they will not have at the end.
pub(super) struct Handover<'a> {
    givers: Vec<Giver<'a>>,
    /// Each service that is still to be written, with the data that it has now and the data that it gets.
    takers: Vec<(&'a str, Vec<Use>, Vec<Use>)>,
}

struct Giver<'a> {
    part: &'a Part,
    is_removed: bool,
    given: Vec<Use>,
}

fn uses(spec: Option<&Arc<ServiceSpec>>) -> Vec<Use> {
    spec.map(|spec| kept::uses(spec)).unwrap_or_default()
}

impl<'a> Handover<'a> {
    /// Looks at the services of a release; with `is_back`, at those of its rollback.
    pub(super) fn new(
        view: &Store,
        parts: impl IntoIterator<Item = &'a Arc<Part>>,
        is_back: bool,
    ) -> Self {
        let (mut givers, mut takers) = (Vec::new(), Vec::new());
        for part in parts {
            let current = view.service_by_name(&part.name).map(|it| &it.spec);
            let (new, old) = (part.spec.as_ref(), part.before.as_ref());
            let (from, to, is_written) = match (part.step, is_back) {
                (Step::Waiting, false) => (current, new, false),
                (Step::Applied(_), false) => (old, new, true),
                (Step::Applied(_), true) => (new, old, false),
                (Step::Reverted(_), true) => (new, old, true),
                _ => continue,
            };
            let (had, gets) = (uses(from), uses(to));
            let is_given = |it: &&Use| {
                it.writes
                    && !gets
                        .iter()
                        .any(|own| own.writes && own.data.overlaps(&it.data))
            };
            let given: Vec<Use> = had.iter().filter(is_given).cloned().collect();
            let may_start =
                !is_written && current.is_some_and(|it| !is_stopped(&it.annotations.labels));
            if !given.is_empty() && (may_start || has_writer(view, &part.name, &given)) {
                givers.push(Giver {
                    part,
                    is_removed: to.is_none(),
                    given,
                });
            }
            if !is_written && !gets.is_empty() {
                takers.push((part.name.as_str(), had, gets));
            }
        }
        Self { givers, takers }
    }

    /// Returns each service that has to wait, with a service that it waits for and their data. Services
    /// that stay and have shared the data before do not wait for each other.
    pub(super) fn waits(&self) -> impl Iterator<Item = (&'a str, &'a Part, &Data)> {
        self.givers.iter().flat_map(|giver| {
            let others = self
                .takers
                .iter()
                .filter(|(name, ..)| *name != giver.part.name);
            others.filter_map(|(name, had, gets)| {
                let is_new = |data: &&Data| !had.iter().any(|own| own.data.overlaps(data));
                let mut taken = data::contested(gets, &giver.given);
                Some((
                    *name,
                    giver.part,
                    taken.find(|data| giver.is_removed || is_new(data))?,
                ))
            })
        })
    }

    /// Returns the services that one has to wait for.
    pub(super) fn givers(&self, taker: &str) -> impl Iterator<Item = (&'a Part, &Data)> {
        let own = self.waits().filter(move |(name, ..)| *name == taker);
        own.map(|(_, giver, data)| (giver, data))
    }
}

/// True if a task of a service with this name, even a removed one, can write to some of the data. A node
/// that is down is not waited for: when it returns, it starts no task before the old one has exited.
fn has_writer(view: &Store, name: &str, given: &[Use]) -> bool {
    let services = view.all_services().filter(|service| service.name() == name);
    let mut tasks = services.flat_map(|service| view.tasks_of_service(&service.id));
    tasks.any(|task| {
        let is_reached = task.node.is_none_or(|node| !view.is_down(&node));
        let template = view.template(&task.service, task.template);
        let live = template.filter(|_| task.status.state.is_live() && is_reached);
        live.is_some_and(|own| {
            let written = data::uses(&own.spec.container, &own.annotations.labels);
            data::contested(given, &written).next().is_some()
        })
    })
}
