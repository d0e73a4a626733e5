//! Content of the log and of snapshots: one value of each guard, change and table.

use super::change_names::name;
use super::objects::{
    annotations, cluster, description, generic, network, network_id, node, node_id, node_status,
    payload, payload_id, payload_ref, service, service_id, status, task, task_id, template,
};
use super::{Form, How, containers, fifth_level, form, networks, scale};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::Error;
use wsw_api::entry::{Change, Entry, Guard, NewTask, NewTasks, Outcome};
use wsw_api::id::{RequestId, SessionId};
use wsw_api::object::{Template, UpdateProgress, UpdateState, UpdateStatus};
use wsw_api::payload::PayloadKind;
use wsw_api::registry::{RegistryAuth, ServiceAuth};
use wsw_api::spec::{Protocol, TaskSpec};
use wsw_api::task::{DesiredState, Task};
use wsw_api::time::Time;
use wsw_manager::raft::snapshot::Meta;
use wsw_manager::raft::stored::{self, State, StoredId, StoredVote};
use wsw_manager::raft::types::{
    Command, Membership, Payload, RaftEntry, SnapshotMeta, StoredMembership,
};
use wsw_planner::store::Snapshot;
use wsw_planner::{Encoding, Store};

fn request() -> RequestId {
    RequestId::from_bytes([0x9e; 16])
}

fn session() -> SessionId {
    SessionId::from_bytes([0x5e; 16])
}

pub fn membership() -> Membership {
    let addr = |id: u64| openraft::impls::BasicNode {
        addr: format!("10.0.0.{id}:2377"),
    };
    let nodes: BTreeMap<u64, _> = (1..=4).map(|id| (id, addr(id))).collect();
    Membership::new(vec![[1, 2].into(), [2, 3].into()], nodes).unwrap()
}

pub fn snapshot_meta() -> SnapshotMeta {
    let at = StoredId(3, 9, 41).log_id();
    SnapshotMeta {
        last_log_id: Some(at),
        last_membership: StoredMembership::new(Some(StoredId(2, 9, 30).log_id()), membership()),
    }
}

fn guards() -> Vec<Guard> {
    vec![
        Guard::RequestNew(request()),
        Guard::ClusterVersion(1),
        Guard::ServiceExists(service_id()),
        Guard::ServiceVersion(service_id(), 2),
        Guard::ServiceNameAbsent("web".into()),
        Guard::PortFree(service_id(), Protocol::Sctp, 80),
        Guard::TemplateExists(service_id(), 3),
        Guard::NodeExists(node_id()),
        Guard::NodeVersion(node_id(), 4),
        Guard::TaskExists(task_id(1)),
        Guard::NetworkNameAbsent("front".into()),
        Guard::NetworkExists(network_id()),
        Guard::NetworkUnused(network_id()),
    ]
}

fn new_tasks() -> NewTasks {
    NewTasks {
        service: service_id(),
        template: 3,
        desired: DesiredState::Ready,
        restart_at: Some(Time(9)),
        job_iteration: 4,
        nodes: vec![node_id()],
        rows: vec![NewTask {
            id: task_id(1),
            slot: 7,
            node: Some(0),
            replaces: Some(task_id(2)),
        }],
        attempts: 2,
    }
}

fn update_status(progress: Option<UpdateProgress>) -> UpdateStatus {
    UpdateStatus {
        state: UpdateState::Paused,
        started_at: Time(5),
        completed_at: None,
        message: "update paused".into(),
        progress,
    }
}

/// One value of each change; [`name`] makes the compiler report a missing one.
fn changes() -> Vec<Change> {
    let auth = |text: &str| Some(RegistryAuth::new(text));
    let mut changes = vec![
        Change::PutCluster(Box::new(cluster())),
        Change::PutNode(Box::new(node())),
        Change::NodeStatus {
            id: node_id(),
            status: node_status(),
        },
        Change::NodeDescription {
            id: node_id(),
            description: description(),
        },
        Change::RemoveNode(node_id()),
        Change::NodeSession {
            id: node_id(),
            session: session(),
        },
        Change::PutTemplate(Arc::new(template())),
        Change::PutService(Box::new(service())),
        Change::ServiceUpdateStatus {
            id: service_id(),
            status: Some(update_status(None)),
        },
        Change::RemoveService(service_id()),
        Change::RegistryAuth {
            service: service_id(),
            auth: Arc::new(ServiceAuth {
                current: auth("e30="),
                previous: auth("e31="),
            }),
        },
        Change::CreateTasks(new_tasks()),
        Change::AssignTasks {
            nodes: vec![node_id()],
            rows: vec![(task_id(1), 0)],
        },
        Change::SetDesired {
            desired: DesiredState::Remove,
            tasks: vec![task_id(1)],
        },
        Change::Explain {
            reason: "no suitable node".into(),
            tasks: vec![task_id(1)],
        },
        Change::RemoveTasks(vec![task_id(1)]),
        Change::Statuses {
            node: node_id(),
            session: session(),
            rows: vec![(task_id(1), status())],
        },
        Change::Judge {
            status: status(),
            tasks: vec![task_id(1)],
        },
        Change::PutNetwork(Box::new(network())),
        Change::RemoveNetwork(network_id()),
        Change::CreateWaiting(new_tasks()),
        Change::Claim {
            resources: generic().into(),
            tasks: vec![task_id(1)],
        },
        Change::FinishRotation {
            root_ca: "new PEM".into(),
        },
        Change::PutPayload(Arc::new(payload())),
        Change::DescribePayload {
            id: payload_id(),
            annotations: annotations("site"),
            rollover: true,
        },
        Change::RemovePayload(payload_id()),
    ];
    changes.extend(networks::changes());
    changes.extend(containers::changes());
    changes.push(scale::change());
    changes
}

/// Entries with what the second feature level added to guards, outcomes and existing objects.
fn second_level() -> [(&'static str, Entry); 3] {
    let guards = vec![
        Guard::PayloadNameAbsent(PayloadKind::Secret, "site".into()),
        Guard::PayloadExists(payload_id()),
        Guard::PayloadVersion(payload_id(), 4),
        Guard::PayloadUnused(payload_id()),
    ];
    let mut spec = TaskSpec::clone(&template().spec);
    spec.container.payloads.push(payload_ref());
    let template = Template {
        spec: Arc::new(spec),
        ..template()
    };
    let progress = UpdateProgress {
        slots: 70_000,
        failures: 3,
        ..UpdateProgress::default()
    };
    let of = |change| Entry {
        changes: vec![change],
        ..Entry::default()
    };
    [
        (
            "log.payload-guards",
            Entry {
                requests: vec![(request(), Outcome::PayloadCreated { id: payload_id() })],
                guards,
                ..Entry::default()
            },
        ),
        (
            "log.payload-references",
            of(Change::PutTemplate(Arc::new(template))),
        ),
        (
            "log.update-progress",
            of(Change::ServiceUpdateStatus {
                id: service_id(),
                status: Some(update_status(Some(progress))),
            }),
        ),
    ]
}

fn outcomes() -> Vec<(RequestId, Outcome)> {
    let created = Outcome::ServiceCreated {
        id: service_id(),
        warnings: vec!["w".into()],
    };
    let outcomes = [
        Outcome::Done,
        created,
        Outcome::Warnings(vec!["w".into()]),
        Outcome::NetworkCreated { id: network_id() },
    ];
    outcomes
        .into_iter()
        .map(|outcome| (request(), outcome))
        .collect()
}

/// Entries as the log stores them.
pub fn entries(encoding: Encoding) -> Vec<(String, RaftEntry)> {
    let entry = |payload| RaftEntry {
        log_id: StoredId(3, 9, 41).log_id(),
        payload,
    };
    let normal = |written: Entry| entry(Payload::Normal(Command::new(written, encoding)));
    let mut entries = vec![
        ("log.blank".to_owned(), entry(Payload::Blank)),
        (
            "log.membership".to_owned(),
            entry(Payload::Membership(membership())),
        ),
        (
            "log.guards".to_owned(),
            normal(Entry {
                time: Time(5),
                requests: outcomes(),
                guards: guards(),
                changes: Vec::new(),
            }),
        ),
    ];
    entries.extend(changes().into_iter().map(|change| {
        (
            format!("log.{}", name(&change)),
            normal(Entry {
                changes: vec![change],
                ..Entry::default()
            }),
        )
    }));
    let later = second_level().into_iter().chain(networks::entries());
    let later = later.chain(fifth_level::entries());
    entries.extend(later.map(|(name, written)| (name.to_owned(), normal(written))));
    let attached = Entry {
        requests: vec![(request(), containers::outcome())],
        ..Entry::default()
    };
    entries.push(("log.container-outcome".to_owned(), normal(attached)));
    entries
}

/// A snapshot with what the second feature level added.
fn second_level_snapshot() -> Snapshot {
    let mut snapshot = store().to_snapshot();
    snapshot.payloads = Some(vec![Arc::new(payload())]);
    snapshot.tasks = vec![Arc::new(Task {
        running_at: Some(Time(8)),
        ..task()
    })];
    snapshot
}

/// A snapshot with addresses of tasks, and without payloads.
fn third_level_snapshot() -> Snapshot {
    Snapshot {
        payloads: Some(Vec::new()),
        addresses: Some(vec![networks::of_task()]),
        ..store().to_snapshot()
    }
}

/// The same with a removed network in which a task is still stopping.
fn retired_network_snapshot() -> Snapshot {
    Snapshot {
        retired_networks: Some(vec![Arc::new(networks::allocated())]),
        ..third_level_snapshot()
    }
}

/// A snapshot with a standalone container, and without payloads and addresses of tasks.
fn fourth_level_snapshot() -> Snapshot {
    Snapshot {
        payloads: Some(Vec::new()),
        addresses: Some(Vec::new()),
        retired_networks: Some(Vec::new()),
        containers: Some(vec![containers::attachment()]),
        ..store().to_snapshot()
    }
}

/// A snapshot with a service that follows its load, and without containers.
fn scaled_snapshot() -> Snapshot {
    Snapshot {
        containers: Some(Vec::new()),
        scales: vec![scale::row()],
        ..fourth_level_snapshot()
    }
}

/// A snapshot with a failure on a node: the only stored map whose keys are IDs.
fn failures_snapshot() -> Snapshot {
    // The fields are private: the template, and the times of failures by node.
    let fields = (1, BTreeMap::from([(node_id(), [store().time()])]));
    let failures = rmp_serde::from_slice(&rmp_serde::to_vec(&fields).unwrap()).unwrap();
    Snapshot {
        failures: vec![(service_id(), failures)],
        ..store().to_snapshot()
    }
}

/// A state with a row in each table.
pub fn store() -> Store {
    let (mut own, mut service) = (task(), service());
    (own.replaces, service.previous_template) = (None, None);
    service.previous_spec = None;
    let mut store = Store::default();
    let first = vec![
        Change::PutCluster(Box::new(cluster())),
        Change::PutNode(Box::new(node())),
        Change::PutNetwork(Box::new(network())),
    ];
    let session = Change::NodeSession {
        id: node_id(),
        session: session(),
    };
    let auth = Change::RegistryAuth {
        service: service_id(),
        auth: Arc::new(ServiceAuth {
            current: Some(RegistryAuth::new("e30=")),
            previous: None,
        }),
    };
    let tasks = Change::CreateTasks(NewTasks {
        desired: DesiredState::Running,
        restart_at: None,
        rows: vec![NewTask {
            replaces: None,
            ..new_tasks().rows[0].clone()
        }],
        ..new_tasks()
    });
    let changes = [
        first,
        vec![
            session,
            Change::PutTemplate(Arc::new(template())),
            Change::PutService(Box::new(service)),
            auth,
            tasks,
        ],
    ]
    .concat();
    let entry = Entry {
        time: Time(5),
        requests: vec![(request(), Outcome::Done)],
        guards: Vec::new(),
        changes,
    };
    assert_eq!(store.apply(40, &entry), wsw_api::entry::ApplyResult::Done);
    store
}

fn entry_form(how: How, name: &str, entry: &RaftEntry) -> Form {
    let mut bytes = Vec::new();
    stored::write_entry(&mut bytes, entry).unwrap();
    let read = |bytes: &[u8]| {
        stored::read_entry(41, bytes)
            .map(|entry| format!("{entry:?}"))
            .map_err(|error| error.to_string())
    };
    Form {
        name: name.to_owned(),
        bytes,
        shown: format!("{entry:?}"),
        read: Box::new(read),
        how,
    }
}

/// Entries and snapshots in one encoding.
fn encoded(encoding: Encoding) -> Vec<Form> {
    let how = How::Stored(encoding);
    let snapshots = [
        ("snapshot.state", store().to_snapshot()),
        ("snapshot.payloads", second_level_snapshot()),
        ("snapshot.addresses", third_level_snapshot()),
        ("snapshot.retired-network", retired_network_snapshot()),
        ("snapshot.containers", fourth_level_snapshot()),
        ("snapshot.scales", scaled_snapshot()),
        ("snapshot.failures", failures_snapshot()),
    ];
    entries(encoding)
        .iter()
        .map(|(name, entry)| entry_form(how, name, entry))
        .chain(snapshots.map(|(name, snapshot)| form(how, name, &snapshot)))
        .collect()
}

pub fn all() -> Vec<Form> {
    let state = State {
        vote: Some(StoredVote(3, 9, true)),
        committed: Some(StoredId(3, 9, 41)),
        purged: Some(StoredId(2, 1, 7)),
    };
    let refused = wsw_api::entry::ApplyResult::Refused(Error::conflict("service exists"));
    let how = How::Stored(Encoding::Positional);
    let mut forms = vec![
        form(how, "log.state", &state),
        form(how, "snapshot.meta", &Meta::of(&snapshot_meta())),
        form(how, "answer.refused", &refused),
    ];
    forms.extend(encoded(Encoding::Positional));
    for mut form in encoded(Encoding::Numbered) {
        form.name += ".numbered";
        forms.push(form);
    }
    forms
}
