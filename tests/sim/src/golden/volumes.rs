//! Claims of volumes, which the seventh feature level added. They have the numbered encoding only.

use super::objects::node_id;
use super::stored::store;
use super::{Form, How, form};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::id::{MoveId, VolumeId};
use wsw_api::session::{Assignments, WorkerFrame};
use wsw_api::time::Time;
use wsw_api::volume::{
    ClaimState, CopyState, Move, MoveFailure, MovePhase, MoveProgress, VolumeClaim, VolumeReport,
};
use wsw_planner::Encoding;
use wsw_planner::store::Snapshot;

fn claim(state: ClaimState) -> VolumeClaim {
    let id = VolumeId::from_bytes([0x7a; 16]);
    VolumeClaim::new(format!("{state:?}"), id, node_id(), state)
}

fn claims() -> Vec<Arc<VolumeClaim>> {
    let measured = VolumeClaim {
        bytes: Some(4_096),
        ..claim(ClaimState::Confirmed)
    };
    let states = [
        ClaimState::Reserved,
        ClaimState::Unconfirmed,
        ClaimState::Lost,
        ClaimState::PerNode,
    ];
    let claims = states.map(claim).into_iter().chain([measured]);
    claims.map(Arc::new).collect()
}

fn reports() -> Vec<VolumeReport> {
    let found = [
        CopyState::Present { bytes: Some(4_096) },
        CopyState::Missing,
        CopyState::Removed,
        CopyState::PerNode,
    ];
    let report = |found| claim(ClaimState::Confirmed).report(found).unwrap();
    found.map(report).into()
}

pub fn all() -> Vec<Form> {
    let (stored, node) = (How::Stored(Encoding::Numbered), node_id());
    let mut changes: Vec<Change> = claims().into_iter().map(Change::PutVolumeClaim).collect();
    changes.push(Change::RemoveVolumeClaim("data".into()));
    changes.push(Change::VolumeReports {
        node,
        rows: reports(),
    });
    let snapshot = Snapshot {
        volumes: claims(),
        ..store().to_snapshot()
    };
    let assignments = Assignments {
        volumes: claims(),
        removed_volumes: vec!["data".into()],
        ..Assignments::default()
    };
    let name = || "data".to_owned();
    let writes = [
        Write::ClaimVolume { name: name(), node },
        Write::ReleaseVolume { name: name() },
    ];
    let id = MoveId::from_bytes([0x3b; 16]);
    let steps = [
        (MovePhase::Copying, MoveProgress::Sending(9)),
        (MovePhase::Stopping, MoveProgress::Copied),
        (MovePhase::Finishing, MoveProgress::Transferred),
        (MovePhase::Finishing, MoveProgress::failed("full")),
    ];
    let moving = steps.map(|(phase, progress)| VolumeClaim {
        moving: Some(Move {
            id,
            to: node,
            phase,
            progress,
        }),
        failed_move: Some(MoveFailure {
            reason: "down".into(),
            at: Time(7),
        }),
        moved_from: Some(node),
        ..claim(ClaimState::Confirmed)
    });
    let found = [
        CopyState::Moving(id, MoveProgress::Copied),
        CopyState::SetAside,
    ];
    let write = Write::MoveVolume {
        name: name(),
        node,
        force: true,
    };
    vec![
        form(stored, "claims.moving", &moving),
        form(stored, "reports.moving", &found),
        form(How::Named, "writes.move", &write),
        form(stored, "changes.volumes", &changes),
        form(stored, "snapshot.volumes", &snapshot),
        form(How::Named, "assignments.volumes", &assignments),
        form(
            How::Named,
            "worker.volumes",
            &WorkerFrame::Volumes(reports()),
        ),
        form(How::Named, "writes.volumes", &writes),
    ]
}
