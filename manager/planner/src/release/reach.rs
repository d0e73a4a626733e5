//! How far a complete release has got, since it does not wait for nodes that are offline.

use super::data::node_names;
use crate::Store;
use crate::plan::behind;
use wsw_api::object::Service;
use wsw_api::release::{Release, State};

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

/// Returns none for a release that runs everywhere, has not completed, or has a complete successor.
pub fn reach(view: &Store, head: &Release) -> Option<Reach> {
    let mut releases = view.releases_of(&head.stack);
    let running = releases.rfind(|it| it.head.state == State::Complete)?;
    if running.head.number != head.number {
        return None;
    }

    let names = running.parts.keys();
    let services = Vec::from_iter(names.filter_map(|name| view.service_in(&head.stack, name)));
    let first = |of: &dyn Fn(&Service) -> Option<String>| {
        (services.iter()).find_map(|it| Some(format!("{}: {}", it.name(), of(it)?)))
    };
    let failure = first(&|it| behind(view, it).failure).map(Reach::TurnedBack);
    failure.or_else(|| first(&|it| pending_on(view, it)).map(Reach::Pending))
}
