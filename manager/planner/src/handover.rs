//! Data that passes from one service of a release to another, as when a service is renamed.
//!
//! Owns: which services have to let go of data before another one is written.
//! Invariant: the same rule holds in both directions, for a release and for its rollback.

use crate::{Store, kept};
use std::sync::Arc;
use wsw_api::error::{Error, Result};
use wsw_api::release::{Part, State, Step};
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::ServiceSpec;
use wsw_api::volume::data::{self, Data, Use};

/// The services that still write to data which they will not have at the end.
pub(crate) struct Handover<'a> {
    givers: Vec<Giver<'a>>,
    /// Each service that is still to be written, with the data that it has now and the data that it gets.
    takers: Vec<(&'a str, Vec<Use>, Vec<Use>)>,
}

struct Giver<'a> {
    part: &'a Part,
    is_removed: bool,
    given: Vec<Use>,
}

impl Giver<'_> {
    /// True if a service that has `had` so far waits for this part of the data. Services that stay and
    /// have shared it before do not wait for each other.
    fn holds_up(&self, had: &[Use], data: &Data) -> bool {
        self.is_removed || !had.iter().any(|own| own.data.overlaps(data))
    }
}

fn uses(spec: Option<&Arc<ServiceSpec>>) -> Vec<Use> {
    spec.map(|spec| kept::uses(spec)).unwrap_or_default()
}

/// Returns what only the tasks write to that an update has not reached, as on a node that was down during the last
/// release.
fn given_earlier(view: &Store, name: &str, gets: &[Use]) -> Vec<Use> {
    let service = view.service_by_name(name).into_iter();
    let templates = service.flat_map(|it| view.stored_templates(it.id));
    let had = templates.flat_map(|it| data::uses(&it.spec.container, &it.annotations.labels));
    let mut all = given(&Vec::from_iter(had), gets);
    all.retain(|it| has_writer(view, name, std::slice::from_ref(it)));
    all
}

/// Returns what a service writes to now, and not at the end.
fn given(had: &[Use], gets: &[Use]) -> Vec<Use> {
    let is_kept = |it: &Use| (gets.iter()).any(|own| own.writes && own.data.overlaps(&it.data));
    let given = had.iter().filter(|it| it.writes && !is_kept(it));
    given.cloned().collect()
}

impl<'a> Handover<'a> {
    /// Looks at the services of a release; with `is_back`, at those of its rollback.
    pub(crate) fn new(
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
                (Step::Unchanged, false) => (None, new, true),
                (Step::Applied(_), false) => (old, new, true),
                (Step::Applied(_), true) => (new, old, false),
                (Step::Reverted(_), true) => (new, old, true),
                (Step::Cleared, _) => (None, if is_back { old } else { new }, false),
                _ => continue,
            };
            // A replaced service has exited before any other is written.
            let from = from.filter(|_| !part.is_replaced);
            let (had, gets) = (uses(from), uses(to));
            let mut given = given(&had, &gets);
            if !is_back && !part.is_replaced {
                given.extend(given_earlier(view, &part.name, &gets));
            }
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

    /// Returns each service that has to wait, with a service that it waits for and their data.
    pub(crate) fn waits(&self) -> impl Iterator<Item = (&'a str, &'a Part, &Data)> {
        self.givers.iter().flat_map(|giver| {
            let others = self
                .takers
                .iter()
                .filter(|(name, ..)| *name != giver.part.name);
            others.filter_map(|(name, had, gets)| {
                let mut taken = data::contested(gets, &giver.given);
                Some((
                    *name,
                    giver.part,
                    taken.find(|data| giver.holds_up(had, data))?,
                ))
            })
        })
    }

    /// Returns the services that one has to wait for.
    pub(crate) fn givers(&self, taker: &str) -> impl Iterator<Item = (&'a Part, &Data)> {
        let own = self.waits().filter(move |(name, ..)| *name == taker);
        own.map(|(_, giver, data)| (giver, data))
    }
}

/// Refuses to start a stopped service while a release hands its data over, to it or from it: the release
/// has not ordered it with the other service.
pub(crate) fn check_start(view: &Store, old: &ServiceSpec, new: &Arc<ServiceSpec>) -> Result<()> {
    if !is_stopped(&old.annotations.labels) || is_stopped(&new.annotations.labels) {
        return Ok(());
    }
    let (name, wanted) = (&new.annotations.name, uses(Some(new)));
    for release in view.releases().filter(|it| it.head.state.is_in_progress()) {
        let (head, parts) = (&release.head, &release.parts);
        let Some(own) = parts.get(name) else { continue };
        let is_back = head.state == State::RollingBack;
        let at =
            |part: &Part, is_old| uses(if is_old { &part.before } else { &part.spec }.as_ref());
        let lost = given(&wanted, &at(own, is_back));
        let taker = parts.values().find_map(|part| {
            let data = data::contested(&at(part, is_back), &lost).next()?.clone();
            Some((&part.name, data))
        });
        let had = at(own, !is_back);
        let givers = Handover::new(view, parts.values(), is_back).givers;
        let giver = givers
            .iter()
            .filter(|it| it.part.name != *name)
            .find_map(|giver| {
                let mut taken = data::contested(&wanted, &giver.given);
                let data = taken.find(|data| giver.holds_up(&had, data))?;
                Some((&giver.part.name, data.clone()))
            });
        if let Some((other, data)) = taker.or(giver) {
            return Err(Error::conflict(format!(
                "release {} of stack {} is handing {data} over between this service and {other}; wait for it to end",
                head.number, head.stack
            )));
        }
    }
    Ok(())
}

/// True if a task of a service with this name, even a removed one, can write to some of the data. On a node
/// that is down, it is enough that the task was told to stop: when the node returns, it starts no task before
/// that one has exited. A replica that a rolling update has not reached yet would keep running.
fn has_writer(view: &Store, name: &str, given: &[Use]) -> bool {
    let services = view.all_services().filter(|service| service.name() == name);
    let mut tasks = services.flat_map(|service| view.tasks_of_service(&service.id));
    tasks.any(|task| {
        let is_down = task.node.is_some_and(|node| view.is_down(&node));
        let is_awaited = !is_down || task.desired.wants_run();
        let template = view.template(&task.service, task.template);
        let live = template.filter(|_| task.status.state.is_live() && is_awaited);
        live.is_some_and(|own| {
            let written = data::uses(&own.spec.container, &own.annotations.labels);
            data::contested(given, &written).next().is_some()
        })
    })
}
