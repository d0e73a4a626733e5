//! Removes the names of other stacks from a message for a user. Ports, routes and data are contested in the
//! whole swarm, so decisions and nodes mention services that the user must not learn of.

use crate::Store;
use crate::gateway::Routing;
use crate::store::places;
use std::cell::LazyCell;
use wsw_api::access::{User, stack_of};
use wsw_api::object::Service;

const HIDDEN: &str = "(hidden)";

/// Replaces the services and routes of others, where the text calls them so: a service may be named like any
/// word. Also replaces the place of the swarm's backups.
pub fn conceal(view: &Store, user: &User, text: &str) -> String {
    let is_foreign =
        |service: &Service| !user.has_stack(stack_of(&service.spec.annotations.labels));
    let is_service = |word: &str| {
        let by_id = word.parse().ok().and_then(|id| view.service(&id));
        // The name of a task begins with that of its service.
        let by_name = || view.service_by_name(word.split('.').next()?);
        by_id.or_else(by_name).is_some_and(|it| is_foreign(it))
    };
    let routing = LazyCell::new(|| Routing::of(view));
    let is_route = |word: &str| {
        let mut named = routing.routes().filter(|(_, route)| route.name == word);
        named.any(|(id, _)| view.service(&id).is_some_and(|it| is_foreign(it)))
    };
    let (mut shown, mut before) = (String::new(), "");
    for piece in text.split_inclusive(' ') {
        let word = piece.trim_matches(|c: char| !c.is_ascii_alphanumeric());
        let is_hidden = match before {
            "service" | "services" | "task" | "container" | HIDDEN => is_service(word),
            "route" => is_route(word),
            _ => false,
        };
        match is_hidden {
            true => shown.push_str(&piece.replacen(word, HIDDEN, 1)),
            false => shown.push_str(piece),
        }
        // A list of services goes on after a comma.
        let is_in_list = matches!(before, "services" | HIDDEN) && piece.ends_with(", ");
        before = if is_hidden || is_in_list {
            HIDDEN
        } else {
            word
        };
    }
    places::all(view).fold(shown, |text, place| places::without_place(&text, place))
}
