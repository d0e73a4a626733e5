//! Creation of events from what happens to tasks, images, volumes and networks, with moby's
//! attributes.

use crate::convert::container::swarm_labels;
use crate::convert::task::container_id;
use std::collections::BTreeMap;
use wsw_api::access::stack_of;
use wsw_api::event::{Action, CopyStep, Event, ExecStep, Kind, TaskEvent, What};
use wsw_api::mount::LOCAL_DRIVER;
use wsw_api::reference::{repository, with_tag};
use wsw_api::standalone::Owner;
use wsw_api::time::SECOND;
use wsw_api::{TaskId, Time};

/// Converts the event of a task to that of its container, with the container's labels as
/// attributes.
pub fn of_task(event: &TaskEvent) -> Event {
    let (action, detail) = match &event.what {
        What::Created => (Action::Create, None),
        What::Started => (Action::Start, None),
        What::Signalled(signal) => (Action::Kill, Some(("signal", signal.to_string()))),
        What::Exited { code, .. } => (Action::Die, Some(("exitCode", code.to_string()))),
        What::Stopped => (Action::Stop, None),
        What::OutOfMemory => (Action::Oom, None),
        What::Paused => (Action::Pause, None),
        What::Unpaused => (Action::Unpause, None),
        What::Restarted => (Action::Restart, None),
        What::Listed => (Action::Top, None),
        What::Resized(_) => (Action::Resize, None),
        What::Exec { step, .. } => match step {
            ExecStep::Created => (Action::ExecCreate, None),
            ExecStep::Started => (Action::ExecStart, None),
            ExecStep::Detached => (Action::ExecDetach, None),
            ExecStep::Exited { code } => (Action::ExecDie, Some(("exitCode", code.to_string()))),
        },
        What::Attached => (Action::Attach, None),
        What::Detached => (Action::Detach, None),
        What::Copied(CopyStep::Out) => (Action::ArchivePath, None),
        What::Copied(CopyStep::In) => (Action::ExtractToDir, None),
        What::Committed { .. } => (Action::Commit, None),
        What::Exported => (Action::Export, None),
        What::Health(_) => (Action::HealthStatus, None),
        What::Renamed { old } => (Action::Rename, Some(("oldName", format!("/{old}")))),
        What::Updated => (Action::Update, None),
        What::Destroyed => (Action::Destroy, None),
    };
    let is_standalone = Owner::of(event.task, event.service) == Owner::Standalone;
    let service = event
        .template
        .as_ref()
        .map_or("", |template| &template.annotations.name);
    let slot = if event.slot == 0 {
        event.node.to_string()
    } else {
        event.slot.to_string()
    };
    let name = if is_standalone {
        service.to_owned()
    } else if service.is_empty() {
        event.task.to_string()
    } else {
        format!("{service}.{slot}.{}", event.task)
    };
    let spec = event
        .template
        .as_ref()
        .map(|template| &template.spec.container);
    let mut attributes = spec.map(|spec| spec.labels.clone()).unwrap_or_default();
    if !is_standalone {
        attributes.extend(swarm_labels(
            event.task,
            event.service,
            Some(event.node),
            service,
            &name,
        ));
    }
    attributes.insert(
        "image".into(),
        spec.map(|spec| spec.image.clone()).unwrap_or_default(),
    );
    attributes.insert("name".into(), name);
    if let What::Exited { ran_for, .. } = &event.what {
        attributes.insert("execDuration".into(), (ran_for / SECOND).to_string());
    }
    attributes.extend(detail.map(|(key, value)| (key.to_owned(), value)));
    if let What::Exec { id, .. } = &event.what {
        attributes.insert("execID".into(), id.clone());
    }
    if let What::Committed {
        image,
        name,
        comment,
    } = &event.what
    {
        attributes.extend(
            [("comment", comment), ("imageID", image), ("imageRef", name)]
                .map(|(key, value)| (key.to_owned(), value.clone())),
        );
    }
    if let What::Resized(size) = &event.what {
        attributes.extend(
            [("height", size.height), ("width", size.width)]
                .map(|(key, value)| (key.to_owned(), value.to_string())),
        );
    }
    let of_service = event.template.as_ref().filter(|_| !is_standalone);
    let detail_text = match &event.what {
        What::Exec {
            line,
            step: ExecStep::Created | ExecStep::Started,
            ..
        } => line.clone(),
        What::Health(state) => (*state).to_owned(),
        _ => String::new(),
    };
    Event {
        time: event.at,
        kind: Kind::Container,
        action,
        id: container_id(event.task),
        detail: detail_text,
        stack: of_service
            .and_then(|it| stack_of(&it.annotations.labels))
            .map(str::to_owned),
        attributes,
    }
}

/// Creates the event of a volume, with moby's `details` as attributes.
pub fn of_volume(at: Time, action: Action, name: &str, details: &[(&str, String)]) -> Event {
    let mut attributes = BTreeMap::from([("driver".to_owned(), LOCAL_DRIVER.to_owned())]);
    attributes.extend(
        details
            .iter()
            .map(|(key, value)| ((*key).to_owned(), value.clone())),
    );
    Event {
        time: at,
        kind: Kind::Volume,
        action,
        id: name.to_owned(),
        detail: String::new(),
        stack: None,
        attributes,
    }
}

/// Creates the event of an image. As in moby, a pulled or pushed image is identified by its
/// reference, any other by its id.
pub fn of_image(
    at: Time,
    action: Action,
    id: &str,
    tag: Option<&str>,
    labels: BTreeMap<String, String>,
) -> Event {
    let own = if matches!(action, Action::Pull | Action::Push) {
        repository(id)
    } else {
        id
    };
    let mut attributes = labels;
    attributes.insert(
        "name".to_owned(),
        tag.map_or_else(|| own.to_owned(), with_tag),
    );
    Event {
        time: at,
        kind: Kind::Image,
        action,
        id: id.to_owned(),
        detail: String::new(),
        stack: None,
        attributes,
    }
}

/// Creates the event of a container that joins or leaves a network.
pub fn of_network(
    at: Time,
    action: Action,
    (network, name, driver): (&str, &str, &str),
    container: TaskId,
) -> Event {
    let attributes = [
        ("container", container_id(container)),
        ("name", name.to_owned()),
        ("type", driver.to_owned()),
    ]
    .map(|(key, value)| (key.to_owned(), value));
    Event {
        time: at,
        kind: Kind::Network,
        action,
        id: network.to_owned(),
        detail: String::new(),
        stack: None,
        attributes: attributes.into(),
    }
}

/// Creates the event of a completed prune.
pub fn of_prune(at: Time, kind: Kind, reclaimed: u64) -> Event {
    let attributes = BTreeMap::from([("reclaimed".to_owned(), reclaimed.to_string())]);
    Event {
        time: at,
        kind,
        action: Action::Prune,
        id: String::new(),
        detail: String::new(),
        stack: None,
        attributes,
    }
}
