//! Events of this node's images.

use super::Node;
use crate::host;
use wsw_api::event::Action;

/// Sends an event of an image; `tag` is the name that it was given.
pub(crate) fn send_event(node: &Node, action: Action, id: &str, tag: Option<&str>) {
    let labels = node
        .runtime
        .images()
        .resolve(id)
        .map(|image| image.labels)
        .unwrap_or_default();
    // An error means that nobody subscribes.
    let _ = node.local_events.send(wsw_dockerapi::image_event(
        host::now(),
        action,
        id,
        tag,
        labels,
    ));
}
