//! Events as JSON: Docker's names of kinds, actions and scopes.

use wsw_api::event::{Action, Event, Kind};
use wsw_api::time::SECOND;
use wsw_engine_types::system as api;

pub(super) const fn kind(kind: Kind) -> &'static str {
    match kind {
        Kind::Service => "service",
        Kind::Node => "node",
        Kind::Network => "network",
        Kind::Secret => "secret",
        Kind::Config => "config",
        Kind::Image => "image",
        Kind::Container => "container",
        Kind::Volume => "volume",
        Kind::Builder => "builder",
        Kind::Plugin => "plugin",
    }
}

pub const fn action(action: Action) -> &'static str {
    match action {
        Action::Create => "create",
        Action::Update => "update",
        Action::Remove => "remove",
        Action::Load => "load",
        Action::Delete => "delete",
        Action::Start => "start",
        Action::Die => "die",
        Action::Pull => "pull",
        Action::Push => "push",
        Action::Tag => "tag",
        Action::Untag => "untag",
        Action::Import => "import",
        Action::Save => "save",
        Action::Kill => "kill",
        Action::Stop => "stop",
        Action::Connect => "connect",
        Action::Disconnect => "disconnect",
        Action::Destroy => "destroy",
        Action::Mount => "mount",
        Action::Unmount => "unmount",
        Action::Prune => "prune",
        Action::ExecCreate => "exec_create",
        Action::ExecStart => "exec_start",
        Action::ExecDie => "exec_die",
        Action::ExecDetach => "exec_detach",
        Action::HealthStatus => "health_status",
        Action::ArchivePath => "archive-path",
        Action::ExtractToDir => "extract-to-dir",
        Action::Attach => "attach",
        Action::Detach => "detach",
        Action::Pause => "pause",
        Action::Unpause => "unpause",
        Action::Restart => "restart",
        Action::Rename => "rename",
        Action::Oom => "oom",
        Action::Top => "top",
        Action::Resize => "resize",
        Action::Commit => "commit",
        Action::Export => "export",
        Action::Backup => "backup",
        Action::Move => "move",
        Action::Enable => "enable",
        Action::Disable => "disable",
    }
}

const fn is_local(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Image | Kind::Container | Kind::Volume | Kind::Builder | Kind::Plugin
    )
}

/// Drivers of networks that a single node has.
const LOCAL_DRIVERS: [&str; 3] = ["bridge", "host", "null"];

pub fn scope(event: &Event) -> &'static str {
    let is_local_network = event.kind == Kind::Network
        && event
            .attributes
            .get("type")
            .is_some_and(|driver| LOCAL_DRIVERS.contains(&driver.as_str()));
    // A prune concerns this node's networks alone, and a container joins a network on its node.
    let is_of_node = matches!(
        event.action,
        Action::Prune | Action::Connect | Action::Disconnect
    );
    let is_of_swarm = matches!(event.action, Action::Backup | Action::Move);
    if (is_local(event.kind) && !is_of_swarm) || is_local_network || is_of_node {
        "local"
    } else {
        "swarm"
    }
}

/// Returns the action with its detail, such as `exec_start: sh -c true`.
pub(super) fn action_text(event: &Event) -> String {
    let action = action(event.action);
    if event.detail.is_empty() {
        action.to_owned()
    } else {
        format!("{action}: {}", event.detail)
    }
}

/// Converts an event to its JSON type.
pub fn write(event: &Event) -> api::Event {
    // Deprecated fields, which moby only sets for these two kinds.
    let old = matches!(event.kind, Kind::Container | Kind::Image);
    api::Event {
        status: old.then(|| action_text(event)),
        id: (old && !event.id.is_empty()).then(|| event.id.clone()),
        from: if event.kind == Kind::Container {
            event.attributes.get("image").cloned()
        } else {
            None
        },
        kind: Some(kind(event.kind).into()),
        action: Some(action_text(event)),
        actor: Some(api::Actor {
            id: Some(event.id.clone()),
            attributes: Some(event.attributes.clone()),
        }),
        scope: Some(scope(event).into()),
        time: Some(event.time.0 / SECOND),
        time_nanos: Some(event.time.0),
    }
}
