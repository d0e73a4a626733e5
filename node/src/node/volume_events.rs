//! Events of this node's volumes.

use crate::host;
use wsw_api::event::{Action, Event};
use wsw_dockerapi::{container_id, volume_event};
use wsw_runtime::volumes::Change;

/// Converts a change of a volume to an event in moby's form.
pub fn event(name: &str, driver: &str, change: Change<'_>) -> Event {
    let container = |task| ("container", container_id(task));
    let (action, mut details) = match change {
        Change::Created => (Action::Create, Vec::new()),
        Change::Removed => (Action::Destroy, Vec::new()),
        Change::Unmounted { task } => (Action::Unmount, vec![container(task)]),
        Change::Mounted {
            task,
            target,
            read_only,
        } => {
            let details = vec![
                container(task),
                ("destination", target.to_owned()),
                ("propagation", String::new()),
                ("read/write", (!read_only).to_string()),
            ];
            (Action::Mount, details)
        }
    };
    details.push(("driver", driver.to_owned()));
    volume_event(host::now(), action, name, &details)
}
