//! How far a complete release has got, since it does not wait for nodes that are offline.

use super::data::node_names;
use crate::Store;
use crate::plan::behind;
use crate::store::StoredRelease;
use wsw_api::feature::Feature;
use wsw_api::object::Service;
use wsw_api::release::{Failure, Release, State};

/// Why a release that has ended does not run on all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reach {
    /// Some nodes get it when they return.
    Pending(String),
    /// It has failed on a node that has returned.
    TurnedBack(String),
    /// A later release has completed while this one was pending.
    Superseded(String),
}

/// Says for which nodes a service waits, if it does.
pub(super) fn pending_on(view: &Store, service: &Service) -> Option<String> {
    let nodes = behind(view, service).pending;
    (!nodes.is_empty()).then(|| format!("waits for {}", node_names(view, &nodes)))
}

/// Returns the running release with its reach, which its services are about to forget; none if that is stored.
pub(super) fn with_last_reach(view: &Store, stack: &str) -> Option<Release> {
    let running = view.running_release(stack)?;
    let mut head = Release::clone(&running.head);
    head.unreached = first_of(view, running, |it| {
        let nodes = behind(view, it).pending;
        (!nodes.is_empty()).then(|| format!("did not reach {}", node_names(view, &nodes)))
    });
    head.failure = head.failure.or_else(|| {
        Some(Failure {
            message: first_of(view, running, |it| behind(view, it).failure)?,
            ..Failure::default()
        })
    });
    (head != *running.head && view.knows(Feature::FetchAhead)).then_some(head)
}

/// Returns none for a release that has not completed, or has run everywhere.
pub fn reach(view: &Store, head: &Release) -> Option<Reach> {
    let running = view.running_release(&head.stack)?;
    if head.state != State::Complete {
        return None;
    }
    if running.head.number != head.number {
        let failure = head.failure.clone().map(|it| Reach::TurnedBack(it.message));
        return failure.or_else(|| head.unreached.clone().map(Reach::Superseded));
    }

    let failure = first_of(view, running, |it| behind(view, it).failure);
    let pending = || first_of(view, running, |it| pending_on(view, it));
    (failure.map(Reach::TurnedBack)).or_else(|| pending().map(Reach::Pending))
}

/// Returns the first remark about a service of the release, after the service's name.
fn first_of(
    view: &Store,
    release: &StoredRelease,
    remark: impl Fn(&Service) -> Option<String>,
) -> Option<String> {
    let names = release.parts.keys();
    let mut services = names.filter_map(|name| view.service_in(&release.head.stack, name));
    services.find_map(|it| Some(format!("{}: {}", it.name(), remark(it)?)))
}
