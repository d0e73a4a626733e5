//! Tests of the secrets and configs that are sent with a worker's tasks.

use super::Desk;
use crate::fixture::{bytes, cluster_object, node_id, spec};
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::id::PayloadId;
use wsw_api::object::{Cluster, Meta};
use wsw_api::payload::{
    DEFAULT_MODE, Payload, PayloadData, PayloadFile, PayloadKind, PayloadRef, PayloadSpec,
};
use wsw_api::session::{Assignments, MAX_MANAGER_FRAME};
use wsw_api::spec::{Annotations, ServiceMode, ServiceSpec};
use wsw_api::task::TaskState;

/// A desk in a swarm whose managers know secrets and configs.
fn desk(nodes: u64) -> Desk {
    let mut desk = Desk::new(nodes);
    let cluster = Cluster {
        feature_level: LATEST_LEVEL,
        ..cluster_object()
    };
    desk.world
        .apply(vec![Change::PutCluster(Box::new(cluster))]);
    desk
}

/// Stores a config of this size.
fn config(desk: &mut Desk, number: u64, size: usize) -> PayloadRef {
    let (id, name) = (
        PayloadId::from_bytes(bytes(10, number)),
        format!("config{number}"),
    );
    let spec = PayloadSpec {
        annotations: Annotations {
            name: name.clone(),
            ..Annotations::default()
        },
        data: PayloadData::new(vec![b'x'; size]),
        templated: false,
    };
    let payload = Payload {
        id,
        kind: PayloadKind::Config,
        meta: Meta::default(),
        spec,
        family: name.clone(),
        version: 1,
        rollover: false,
    };
    desk.world
        .apply(vec![Change::PutPayload(Arc::new(payload))]);
    PayloadRef {
        kind: PayloadKind::Config,
        id,
        name: name.clone(),
        file: PayloadFile {
            target: name,
            uid: "0".into(),
            gid: "0".into(),
            mode: DEFAULT_MODE,
        },
    }
}

fn with_configs(
    name: &str,
    replicas: u64,
    configs: impl IntoIterator<Item = PayloadRef>,
) -> ServiceSpec {
    let mut wanted = spec(name, replicas);
    wanted.task.container.payloads.extend(configs);
    wanted
}

fn sent(frames: &[Assignments]) -> Vec<PayloadId> {
    let payloads = frames.iter().flat_map(|frame| &frame.payloads);
    payloads.map(|payload| payload.id).collect()
}

#[test]
fn payload_reaches_only_nodes_with_its_task() {
    let mut desk = desk(2);
    let config = config(&mut desk, 1, 10);
    let service = desk.world.create(with_configs("web", 1, [config.clone()]));
    desk.world.create(spec("other", 4));
    let task = desk.world.store.tasks_of_service(&service).next().unwrap();
    let home = task.node;
    for number in [1, 2] {
        desk.hello(number);
        let frames = desk.frames(number);
        assert!(!frames[0].tasks.is_empty());
        let wanted = if home == Some(node_id(number)) {
            vec![config.id]
        } else {
            Vec::new()
        };
        assert_eq!(sent(&frames), wanted, "node {number}");
    }
}

#[test]
fn shared_payload_is_sent_once() {
    let mut desk = desk(1);
    let config = config(&mut desk, 1, 10);
    desk.world
        .create(with_configs("first", 3, [config.clone()]));
    desk.hello(1);
    assert_eq!(sent(&desk.frames(1)), [config.id]);
    desk.world.create(with_configs("second", 1, [config]));
    desk.all_touched();
    let frames = desk.frames(1);
    assert_eq!((frames[0].tasks.len(), frames[0].templates.len()), (1, 1));
    assert!(sent(&frames).is_empty());
}

#[test]
fn payload_returns_with_its_template() {
    let mut desk = desk(1);
    let config = config(&mut desk, 1, 10);
    let web = desk.world.create(with_configs("web", 1, [config.clone()]));
    desk.hello(1);
    assert_eq!(sent(&desk.frames(1)), [config.id]);
    let task = desk.world.store.tasks_of_service(&web).next().unwrap().id;
    desk.commit(vec![Change::RemoveTasks(vec![task])]);
    assert_eq!(desk.frames(1)[0].removed, [task]);
    desk.world.update(web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 }
    });
    desk.all_touched();
    let frames = desk.frames(1);
    assert_eq!((frames[0].tasks.len(), frames[0].templates.len()), (2, 1));
    assert_eq!(sent(&frames), [config.id]);
}

#[test]
fn new_session_gets_all_payloads() {
    let mut desk = desk(1);
    let configs = [config(&mut desk, 1, 10), config(&mut desk, 2, 10)];
    desk.world.create(with_configs("web", 2, configs.clone()));
    for _ in 0..2 {
        desk.hello(1);
        let frames = desk.frames(1);
        assert!(frames[0].complete);
        assert_eq!(sent(&frames), [configs[0].id, configs[1].id]);
    }
}

#[test]
fn large_payloads_are_split_over_frames() {
    let mut desk = desk(1);
    let size = PayloadKind::Config.max_bytes() - 1;
    let configs: Vec<PayloadRef> = (1..=3)
        .map(|number| config(&mut desk, number, size))
        .collect();
    desk.world.create(with_configs("web", 1, configs));
    desk.hello(1);
    let frames = desk.frames(1);
    let shapes: Vec<_> = frames
        .iter()
        .map(|frame| (frame.payloads.len(), frame.tasks.len(), frame.more))
        .collect();
    assert_eq!(shapes, [(1, 0, true), (1, 0, true), (1, 1, false)]);
    for frame in &frames {
        assert!(crate::encoding::size(frame) < MAX_MANAGER_FRAME);
    }
}

#[test]
fn ended_tasks_need_no_payload() {
    let mut desk = desk(1);
    let config = config(&mut desk, 1, 10);
    let web = desk.world.create(with_configs("web", 1, [config.clone()]));
    let task = desk.world.store.tasks_of_service(&web).next().cloned();
    desk.world.say(&task.unwrap(), TaskState::Failed);
    desk.hello(1);
    let frames = desk.frames(1);
    assert_eq!((frames[0].tasks.len(), frames[0].templates.len()), (1, 1));
    assert!(sent(&frames).is_empty());
    // Its replacement does.
    desk.world.plan();
    desk.all_touched();
    assert_eq!(sent(&desk.frames(1)), [config.id]);
}
