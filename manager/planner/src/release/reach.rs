//! How far a complete release has got, since it does not wait for nodes that are offline.

use super::data::node_names;
use crate::Store;
use crate::plan::behind;
use wsw_api::object::Service;
use wsw_api::release::{Failure, Release, State};

/// Why a release that has ended does not run on all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reach {
    /// Some nodes get it when they return.
    Pending(String),
    /// It has failed on a node that has returned.
    TurnedBack(String),
}

/// Says for which nodes a service waits, if it does.
pub(super) fn pending_on(view: &Store, service: &Service) -> Option<String> {
    let nodes = behind(view, service).pending;
    (!nodes.is_empty()).then(|| format!("waits for {}", node_names(view, &nodes)))
}

/// Returns the running release with the failure on a node that has returned, which its services are about to forget.
pub(super) fn with_late_failure(view: &Store, stack: &str) -> Option<Release> {
    let running = &view.running_release(stack)?.head;
    let Reach::TurnedBack(message) = reach(view, running).filter(|_| running.failure.is_none())?
    else {
        return None;
    };
    Some(Release {
        failure: Some(Failure {
            message,
            ..Failure::default()
        }),
        ..Release::clone(running)
    })
}

/// Returns none for a release that runs everywhere, has not completed, or was replaced before it failed anywhere.
pub fn reach(view: &Store, head: &Release) -> Option<Reach> {
    let running = view.running_release(&head.stack)?;
    if running.head.number != head.number {
        let failure = head
            .failure
            .clone()
            .filter(|_| head.state == State::Complete);
        return failure.map(|it| Reach::TurnedBack(it.message));
    }

    let names = running.parts.keys();
    let services = Vec::from_iter(names.filter_map(|name| view.service_in(&head.stack, name)));
    let first = |of: &dyn Fn(&Service) -> Option<String>| {
        (services.iter()).find_map(|it| Some(format!("{}: {}", it.name(), of(it)?)))
    };
    let failure = first(&|it| behind(view, it).failure).map(Reach::TurnedBack);
    failure.or_else(|| first(&|it| pending_on(view, it)).map(Reach::Pending))
}
