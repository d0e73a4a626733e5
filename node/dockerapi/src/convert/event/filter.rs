//! Filters of `docker events`.

use super::json::{action, action_text, kind, scope};
use crate::filters::Filters;
use wsw_api::event::{Event, Kind};
use wsw_api::reference::repository;

/// Supported keys of `docker events --filter`.
pub const FILTERS: &[&str] = &[
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
];

/// Filters that name an object. Like moby, they are compared with the id and name of every event,
/// whatever its kind.
const NAMED: [&str; 9] = [
    "config",
    "container",
    "daemon",
    "network",
    "node",
    "plugin",
    "secret",
    "service",
    "volume",
];

/// Returns true when the event matches the client's filters.
pub fn matches(event: &Event, filters: &Filters) -> bool {
    let attribute = |key: &str| {
        event
            .attributes
            .get(key)
            .map(String::as_str)
            .unwrap_or_default()
    };
    let name = attribute("name");
    let named = |key: &&str| {
        filters.any(key, |value| {
            event.id.starts_with(value) || name.starts_with(value)
        })
    };
    // An image matches by id or name, with or without its tag; a container by its image.
    let image = if event.kind == Kind::Image {
        name
    } else {
        attribute("image")
    };
    let of_image = |value: &str| {
        [event.id.as_str(), image]
            .into_iter()
            .any(|text| value == text || value == repository(text))
    };
    NAMED.iter().all(named)
        && filters.any("image", of_image)
        && filters.exact("type", kind(event.kind))
        && filters.exact("scope", scope(event))
        && filters.any("event", |value| {
            value == action(event.action) || value == action_text(event)
        })
        && filters.labels("label", &event.attributes)
}
