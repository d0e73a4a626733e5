//! Tests of the file of assignments.

use super::*;
use crate::tests::fake::{assigned, endpoint, node_id, service_id, task_id, template};
use wsw_api::{DesiredState, TaskState};

fn stored(n: u8) -> StoredTask {
    StoredTask {
        task: assigned(n, DesiredState::Running),
        removed: false,
        status: None,
        created: Time(1),
        started: None,
        finished: None,
        container_removed: false,
        restarts: Default::default(),
    }
}

fn first() -> Record {
    Record {
        templates: vec![template(1)],
        tasks: vec![stored(1), stored(2)],
        endpoints: vec![endpoint(1, 8080)],
        ..Record::default()
    }
}

#[test]
fn reads_back_all_records() {
    let directory = tempfile::tempdir().unwrap();
    let (mut store, loaded) = Store::open(directory.path()).unwrap();
    assert_eq!(loaded, StoredState::default());
    store.append(&first(), true).unwrap();
    let exited = StoredTask {
        status: Some(TaskStatus::new(TaskState::Failed, Time(9), "started")),
        finished: Some(Time(9)),
        ..stored(2)
    };
    store
        .append(
            &Record {
                tasks: vec![exited.clone()],
                forgotten: vec![task_id(1)],
                ..Record::default()
            },
            true,
        )
        .unwrap();
    let (mut store, loaded) = Store::open(directory.path()).unwrap();
    assert_eq!(loaded.tasks, BTreeMap::from([(task_id(2), exited.clone())]));
    assert_eq!(loaded.set.endpoints.len() + loaded.set.templates.len(), 2);
    store
        .rewrite(&Record {
            tasks: vec![exited],
            ..Record::default()
        })
        .unwrap();
    store
        .append(
            &Record {
                endpoints: vec![endpoint(1, 81)],
                ..Record::default()
            },
            true,
        )
        .unwrap();
    let changed = EndpointChange {
        service: service_id(1),
        nodes: vec![(node_id(2), Some(3))],
    };
    let record = Record {
        endpoint_changes: vec![changed],
        ..Record::default()
    };
    store.append(&record, false).unwrap();
    let (_, loaded) = Store::open(directory.path()).unwrap();
    assert_eq!(loaded.tasks.len(), 1);
    let row = ServiceEndpoint {
        nodes: vec![(node_id(1), 1), (node_id(2), 3)],
        ..endpoint(1, 81)
    };
    assert_eq!(loaded.set.endpoints[&service_id(1)], row);
    assert!(loaded.set.templates.is_empty());
}

#[test]
fn cuts_off_an_incomplete_record() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("assignments");
    let (mut store, _) = Store::open(directory.path()).unwrap();
    store.append(&first(), true).unwrap();
    let whole = fs::read(&path).unwrap();
    store
        .append(
            &Record {
                tasks: vec![stored(3)],
                ..Record::default()
            },
            true,
        )
        .unwrap();
    let longer = fs::read(&path).unwrap();
    for cut in whole.len()..longer.len() {
        fs::write(&path, &longer[..cut]).unwrap();
        let (mut store, loaded) = Store::open(directory.path()).unwrap();
        assert_eq!(loaded.tasks.len(), 2, "cut at {cut}");
        store
            .append(
                &Record {
                    tasks: vec![stored(4)],
                    ..Record::default()
                },
                true,
            )
            .unwrap();
        assert_eq!(Store::open(directory.path()).unwrap().1.tasks.len(), 3);
    }
}

#[test]
fn refuses_newer_and_unknown_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("assignments");
    for (bytes, text) in [
        (b"wswtasks\x09\0\0\0".as_slice(), "newer version"),
        (b"something else", "not a file of assignments"),
        (b"x", "not a file"),
    ] {
        fs::write(&path, bytes).unwrap();
        let error = Store::open(directory.path()).unwrap_err().to_string();
        assert!(
            error.contains(text) && error.contains("assignments"),
            "{error}"
        );
    }
}

#[test]
fn requests_a_rewrite_of_outdated_content() {
    let directory = tempfile::tempdir().unwrap();
    let (mut store, _) = Store::open(directory.path()).unwrap();
    while !store.wants_rewrite() {
        store
            .append(
                &Record {
                    tasks: (0..200).map(stored).collect(),
                    ..Record::default()
                },
                true,
            )
            .unwrap();
    }
    store.rewrite(&first()).unwrap();
    assert!(!store.wants_rewrite());
    assert!(
        fs::metadata(directory.path().join("assignments"))
            .unwrap()
            .len()
            < REWRITE_SLACK
    );
}
