//! Clients: they write services through any manager, read them, and record the answers (`history`).
//!
//! Invariants: a write is retried under one id; an answer that is neither a refusal nor a success
//! leaves the outcome open; each update adds a label and sets the number of replicas in one write;
//! a read is compared with the writes that were acknowledged before it began.

use crate::bugs::Bug;
use crate::chance;
use crate::history::{Fate, History};
use crate::host::Common;
use crate::trace::event;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::sleep;
use wsw_api::control::{Request, Rollback, Write};
use wsw_api::entry::Outcome;
use wsw_api::error::Class;
use wsw_api::id::RequestId;
use wsw_api::labels::{SCALE_MAX, SCALE_MIN, SCALE_TARGET};
use wsw_api::object::Service;
use wsw_api::spec::{
    Annotations, ContainerSpec, EndpointSpec, Placement, PortConfig, RestartPolicy, ServiceMode,
    ServiceSpec, TaskSpec, UpdateConfig, UpdateOrder,
};
use wsw_api::time::SECOND;
use wsw_planner::Store;

/// Attempts of one write.
const TRIES: usize = 4;
/// Answers in a thousand that are lost.
const LOST: u64 = 30;
/// Largest number of services.
const SERVICES: usize = 5;

/// Sends a write to a manager, and to others when that one has no answer.
pub async fn ask(common: &Common, write: Write) -> Fate {
    let mut request = Request {
        id: RequestId::from_bytes(chance::id()),
        write,
    };
    let has_new_id = common.bug == Some(Bug::RetriesWithNewId);
    let lost = if has_new_id { 250 } else { LOST };
    for _ in 0..TRIES {
        if has_new_id {
            request.id = RequestId::from_bytes(chance::id());
        }
        let doors: Vec<_> = (0..16).filter_map(|host| common.net.door(host)).collect();
        if let Some(door) = chance::one(&doors) {
            let (manager, request) = (door.manager.clone(), request.clone());
            let asked = door
                .machine
                .spawn(async move { manager.request(request).await });
            drop((door, doors));
            match asked.await {
                // The answer may be lost: then the same request must get the same answer.
                Ok(Ok(outcome)) if !chance::per_mille(lost) => return Fate::Done(outcome),
                Ok(Err(error)) if error.class != Class::Unavailable => {
                    return Fate::Refused(error.message);
                }
                Ok(_) | Err(_) => {}
            }
        }
        sleep(chance::millis(50, 800)).await;
    }
    Fate::Open
}

/// Writes until it is aborted.
pub async fn run(common: Arc<Common>, history: Arc<History>, number: usize) {
    let mut next = 0;
    loop {
        sleep(chance::millis(30, 900)).await;
        let doors: Vec<_> = (0..16).filter_map(|host| common.net.door(host)).collect();
        let Some(store) = chance::one(&doors).map(|door| door.manager.store()) else {
            continue;
        };
        drop(doors);
        let services: Vec<Arc<Service>> = store
            .services()
            .filter(|service| !service.pending_delete)
            .cloned()
            .collect();
        next += 1;
        if next % 3 == 0 {
            move_volume(&common, &store).await;
        }
        let name = format!("s{number}-{next}");
        match (chance::one(&services), chance::below(10)) {
            (Some(service), 0) => remove(&common, &history, &service).await,
            (Some(service), roll) if roll < 7 || services.len() >= SERVICES => {
                update(&common, &history, &service, &name).await
            }
            (None, _) | (Some(_), _) => {
                let has_volume = store.claims_volumes() && next % 2 == 0;
                create(&common, &history, name, has_volume).await
            }
        }
    }
}

async fn create(common: &Common, history: &History, name: String, has_volume: bool) {
    let mut spec = spec(&name);
    // With a maximum for each node, slots that share a home could wait for ever.
    let is_replicated = matches!(spec.mode, ServiceMode::Replicated { .. });
    if has_volume && is_replicated && spec.task.placement.max_replicas == 0 {
        let is_unclaimed = common.bug == Some(Bug::UnclaimedVolumes);
        let scope = if is_unclaimed { "node" } else { "cluster" };
        spec.task.container.mounts = vec![crate::volumes::mount(scope)];
        common.checks.writers.ask_for(&[&spec]);
    }
    history.note(&name, |record| record.created = Some(Fate::Open));
    let fate = ask(
        common,
        Write::CreateService {
            spec: Box::new(spec),
        },
    )
    .await;
    event!(common.trace, "create {name}: {fate:?}");
    history.note(&name, |record| {
        if let Fate::Done(Outcome::ServiceCreated { id, .. }) = &fate {
            record.id = Some(*id);
        }
        record.created = Some(fate);
    });
}

async fn update(common: &Common, history: &History, service: &Service, label: &str) {
    let mut spec = (*service.spec).clone();
    spec.annotations
        .labels
        .insert(label.to_owned(), String::new());
    if let ServiceMode::Replicated { replicas } = &mut spec.mode {
        *replicas = chance::below(6) as u64;
        spec.annotations
            .labels
            .insert("replicas".into(), replicas.to_string());
    }
    if chance::below(5) == 0 {
        spec.task.container.image = format!("app:{label}");
    }
    history.note(service.name(), |record| {
        drop(record.labels.insert(label.to_owned(), Fate::Open))
    });
    let (id, version) = (service.id, service.meta.version);
    let fate = ask(
        common,
        Write::UpdateService {
            id,
            version,
            spec: Box::new(spec),
            rollback: Rollback::No,
            is_scaling: false,
        },
    )
    .await;
    event!(
        common.trace,
        "update {} with {label}: {fate:?}",
        service.name()
    );
    history.note(service.name(), |record| {
        drop(record.labels.insert(label.to_owned(), fate))
    });
}

async fn remove(common: &Common, history: &History, service: &Service) {
    history.note(service.name(), |record| {
        record.removed = record.removed.take().or(Some(Fate::Open))
    });
    let fate = ask(common, Write::RemoveService { id: service.id }).await;
    event!(common.trace, "remove {}: {fate:?}", service.name());
    history.note(service.name(), |record| {
        if matches!(fate, Fate::Done(_)) {
            record.removed = Some(fate);
        }
    });
}

fn spec(name: &str) -> ServiceSpec {
    let replicas = chance::below(5) as u64;
    let mode = match chance::below(8) {
        0 => ServiceMode::Global,
        1 => ServiceMode::ReplicatedJob {
            max_concurrent: 1 + replicas,
            total_completions: 1 + 2 * replicas,
        },
        _ => ServiceMode::Replicated { replicas },
    };
    let mut labels = BTreeMap::new();
    if matches!(mode, ServiceMode::Replicated { .. }) {
        labels.insert("replicas".to_owned(), replicas.to_string());
        if chance::below(3) == 0 {
            labels.insert(SCALE_MIN.to_owned(), chance::below(2).to_string());
            labels.insert(SCALE_MAX.to_owned(), "6".to_owned());
            labels.insert(SCALE_TARGET.to_owned(), "inflight=10".to_owned());
        }
    }
    if !mode.is_job() && chance::below(4) == 0 {
        labels.insert(wsw_api::labels::OFFLINE.to_owned(), "keep".to_owned());
    }
    let restart = RestartPolicy {
        delay: chance::below(3) as u64 * SECOND / 2,
        ..RestartPolicy::default()
    };
    let max_replicas = if chance::below(6) == 0 && !mode.is_global() {
        4
    } else {
        0
    };
    let order = if chance::below(2) == 0 {
        UpdateOrder::StopFirst
    } else {
        UpdateOrder::StartFirst
    };
    let update = Some(UpdateConfig {
        parallelism: chance::below(3) as u64,
        delay: chance::below(2) as u64 * SECOND,
        monitor: SECOND,
        order,
        ..UpdateConfig::default()
    });
    let published = if chance::below(4) == 0 {
        vec![PortConfig {
            target: 80,
            published: 8_000 + chance::below(3) as u16,
            ..PortConfig::default()
        }]
    } else {
        Vec::new()
    };
    ServiceSpec {
        annotations: Annotations {
            name: name.to_owned(),
            labels,
        },
        task: TaskSpec {
            container: ContainerSpec {
                image: "app:1".into(),
                ..ContainerSpec::default()
            },
            restart,
            placement: Placement {
                max_replicas,
                ..Placement::default()
            },
            ..TaskSpec::default()
        },
        mode,
        update: update.filter(|_| !mode.is_job()),
        rollback: None,
        endpoint: EndpointSpec {
            ports: if mode.is_job() { Vec::new() } else { published },
            ..EndpointSpec::default()
        },
        sent: None,
    }
}

/// Reads until it is aborted; everything that was acknowledged before must be there.
pub async fn read(common: Arc<Common>, history: Arc<History>) {
    loop {
        sleep(chance::millis(20, 700)).await;
        let doors: Vec<_> = (0..16).filter_map(|host| common.net.door(host)).collect();
        let Some(door) = chance::one(&doors) else {
            continue;
        };
        drop(doors);
        let (before, manager, stale) = (
            history.acknowledged(),
            door.manager.clone(),
            common.bug == Some(Bug::ReadsStale),
        );
        let asked = door.machine.spawn(async move {
            if stale {
                Ok(manager.store())
            } else {
                manager.read().await
            }
        });
        drop(door);
        if let Ok(Ok(store)) = asked.await
            && let Some(missing) = history.missing(&before, &store)
        {
            common.checks.fail(format!(
                "a read at index {} does not see {missing}",
                store.index()
            ));
        }
    }
}

/// Asks for the move of some volume to some node.
async fn move_volume(common: &Common, store: &Store) {
    let names: Vec<String> = store
        .volume_claims()
        .map(|claim| claim.name.clone())
        .collect();
    let nodes: Vec<_> = store.nodes().map(|node| node.id).collect();
    if let Some((name, node)) = chance::one(&names).zip(chance::one(&nodes)) {
        let fate = ask(
            common,
            Write::MoveVolume {
                name,
                node,
                force: false,
            },
        )
        .await;
        event!(common.trace, "move: {fate:?}");
    }
}
