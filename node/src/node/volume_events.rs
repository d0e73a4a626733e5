//! Events of this node's volumes.

use crate::host;
use wsw_api::event::{Action, Event};
use wsw_dockerapi::{container_id, volume_event};
use wsw_runtime::volumes::Change;

/// Converts a change of a volume to an event in moby's form.
pub fn event(name: &str, change: Change<'_>) -> Event {
    let container = |task| ("container", container_id(task));
    match change {
        Change::Created => volume_event(host::now(), Action::Create, name, &[]),
        Change::Removed => volume_event(host::now(), Action::Destroy, name, &[]),
        Change::Unmounted { task } => {
            volume_event(host::now(), Action::Unmount, name, &[container(task)])
        }
        Change::Mounted {
            task,
            target,
            read_only,
        } => {
            let details = [
                container(task),
                ("destination", target.to_owned()),
                ("propagation", String::new()),
                ("read/write", (!read_only).to_string()),
            ];
            volume_event(host::now(), Action::Mount, name, &details)
        }
    }
}
