//! Releases of stacks, which the tenth feature level added.

use super::stored::store;
use super::{Form, How, form};
use crate::small_cluster::service;
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::release::{Failure, NetworkSwap, Part, Release, State, Step};
use wsw_api::spec::{ServiceMode, Swap};
use wsw_api::{NetworkId, TaskId, Time};
use wsw_planner::Encoding;
use wsw_planner::store::Snapshot;

pub fn all() -> Vec<Form> {
    let stack = || "shop".to_owned();
    let release = |state| Release {
        stack: stack(),
        number: 2,
        id: 3,
        state,
        created_at: Time(4),
        since: Time(5),
        user: "ada".into(),
        commit: "41ab66e".into(),
        timeout: 6,
        restores: Some(1),
        failure: Some(Failure {
            service: "web".into(),
            task: Some(TaskId::from_bytes([0x5c; 16])),
            message: "exit 1".into(),
        }),
        ..Release::default()
    };
    let spec = Some(Arc::new(service(ServiceMode::Global)));
    let part = |step| Part {
        name: "web".into(),
        spec: spec.clone(),
        auth: None,
        step,
        before: spec.clone(),
        is_replaced: false,
    };
    let parts = vec![Arc::new(part(Step::Unchanged))];
    let states = [
        State::Staged,
        State::Deploying,
        State::Complete,
        State::RollingBack,
        State::RolledBack,
        State::Paused,
    ];
    let steps = [
        Step::Waiting,
        Step::Applied(Time(7)),
        Step::Reverted(Time(8)),
    ]
    .map(|step| Change::ReleaseStep {
        stack: stack(),
        number: 2,
        service: "web".into(),
        step,
    });
    let mut changes =
        Vec::from(states.map(|state| Change::PutRelease(Arc::new(release(state)), Vec::new())));
    changes.extend(steps);
    changes.push(Change::RemoveRelease {
        stack: stack(),
        number: 2,
    });
    let snapshot = Snapshot {
        releases: vec![(Arc::new(release(State::Complete)), parts.clone())],
        ..store().to_snapshot()
    };
    let writes = [
        Write::StageRelease {
            release: Box::new(release(State::Staged)),
            parts,
            is_first: true,
        },
        Write::BeginRelease {
            stack: stack(),
            id: 3,
            versions: vec![("web".into(), Some(9))],
        },
        Write::CancelRelease { stack: stack() },
        Write::PruneReleases { stack: stack() },
    ];
    // Added by level 12.
    let mut swapping = service(ServiceMode::Global);
    swapping.task.resources.swap = Swap {
        bytes: Some(-1),
        swappiness: Some(10),
    };
    let network = |byte| {
        (
            NetworkId::from_bytes([byte; 16]),
            super::networks::network_spec(),
        )
    };
    let replacing = Release {
        networks: vec![NetworkSwap {
            old: network(1),
            new: network(2),
        }],
        ..release(State::Deploying)
    };
    let replaced = Part {
        is_replaced: true,
        ..part(Step::Cleared)
    };
    let replacing = Change::PutRelease(Arc::new(replacing), vec![Arc::new(replaced)]);
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "releases.changes", &changes),
        form(stored, "releases.replacing", &replacing),
        form(stored, "releases.snapshot", &snapshot),
        form(stored, "releases.swap", &swapping),
        form(How::Named, "releases.writes", &writes),
    ]
}
