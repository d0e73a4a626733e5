//! Claims of volumes, which the seventh feature level added. They have the numbered encoding only.

use super::objects::node_id;
use super::stored::store;
use super::{Form, How, form};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::id::{JobId, VolumeId};
use wsw_api::session::{Assignments, WorkerFrame};
use wsw_api::time::Time;
use wsw_api::volume::{
    Backup, BackupProgress, Backups, ClaimState, CopyState, Failure, Move, MovePhase, MoveProgress,
    Repository, StrayCopy, VolumeClaim, VolumeReport, WantedImage,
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
    let id = JobId::from_bytes([0x3b; 16]);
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
            restore: None,
            standby: None,
        }),
        failed_move: Some(Failure {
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
    let mut forms = vec![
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
    ];
    forms.extend(backups());
    forms.extend(strays());
    forms.extend(standbys());
    forms.extend(partings());
    forms
}

/// Planned absences, paths and the times of images, of the thirteenth feature level.
fn partings() -> Vec<Form> {
    use wsw_api::presence::Goodbye;
    use wsw_api::volume::lease::Request;
    let goodbyes = [Goodbye::Leaving, Goodbye::Restarting, Goodbye::ShuttingDown];
    let statuses = goodbyes.map(|goodbye| wsw_api::object::NodeStatus {
        goodbye: Some(goodbye),
        ..super::objects::node_status()
    });
    let found = [Request::Refuse, Request::Inherit(Time(3))].map(|it| CopyState::Lease(5, it));
    let mut claim = claim(ClaimState::Confirmed);
    (claim.restored_over, claim.replication.has_last_changes) = (2, true);
    let service = wsw_api::object::Service {
        images_since: Some(Time(9)),
        ..super::objects::service()
    };
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "statuses.goodbyes", &statuses),
        form(stored, "reports.partings", &found),
        form(stored, "claims.partings", &claim),
        form(stored, "services.images_since", &service),
    ]
}

/// Stray copies, of the twelfth feature level.
fn strays() -> Vec<Form> {
    let (node, stamp) = (node_id(), claim(ClaimState::Confirmed).copy);
    let rows = [None, Some(".old-1-0-data".to_owned())].map(|aside| StrayCopy {
        name: "data".into(),
        stamp,
        aside,
    });
    let snapshot = Snapshot {
        strays: vec![(node, rows.clone().into())],
        ..store().to_snapshot()
    };
    let image = WantedImage {
        name: "db:1".into(),
        auth: None,
        from_home: None,
        paths: Vec::new(),
    };
    let assignments = Assignments {
        volume_images: vec![("data".into(), vec![image])],
        superseded: Some(vec![stamp]),
        ..Assignments::default()
    };
    let arriving = VolumeClaim {
        is_arriving: true,
        ..claim(ClaimState::Confirmed)
    };
    let (frame, rows) = (WorkerFrame::Strays(rows.clone().into()), rows.into());
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "changes.strays", &Change::SetStrays { node, rows }),
        form(stored, "snapshot.strays", &snapshot),
        form(stored, "claims.arriving", &arriving),
        form(How::Named, "worker.strays", &frame),
        form(How::Named, "assignments.strays", &assignments),
    ]
}

/// Standbys, of the twelfth feature level.
fn standbys() -> Vec<Form> {
    use wsw_api::volume::lease::{Phase, Protection, Request};
    use wsw_api::volume::{Promotion, Replication, Standby, StandbyProgress};
    let (id, node) = (JobId::from_bytes([0x3b; 16]), node_id());
    let states = [
        (Phase::Unprotected, StandbyProgress::Copying),
        (Phase::Protected, StandbyProgress::Current),
        (Phase::Promoting, StandbyProgress::Unfenced("no nft".into())),
        (
            Phase::Expired(Time(3)),
            StandbyProgress::Behind("full".into()),
        ),
    ];
    let claims = states.map(|(phase, progress)| VolumeClaim {
        moving: Some(Move {
            id,
            to: node,
            phase: MovePhase::Copying,
            progress: MoveProgress::Copied,
            restore: None,
            standby: Some(id),
        }),
        replication: Box::new(Replication {
            has_last_changes: false,
            standby: Some(Standby {
                id,
                node,
                volumes: vec!["data".into()],
                interval: 10,
                pause: 2,
                window: Some(60),
                templates: 4,
                knows_partings: false,
            }),
            progress,
            obstacle: Some("no quorum".into()),
            protection: Protection { round: 5, phase },
            was_protected: true,
            source: Some(id),
            dismissed: Some((id, node)),
            promotion: Some(Promotion {
                from: node,
                epoch: 1,
                at: Time(9),
                snapshot: Some(Time(8)),
            }),
        }),
        ..claim(ClaimState::Confirmed)
    });
    let requests = [
        Request::Protect,
        Request::Release(2),
        Request::Expire(Time(3)),
        Request::Decline,
    ];
    let mut found = Vec::from(requests.map(|request| CopyState::Lease(5, request)));
    found.extend([
        CopyState::Standby(id, StandbyProgress::Current),
        CopyState::Dismissed(id),
    ]);
    let (stored, name) = (How::Stored(Encoding::Numbered), "data".into());
    vec![
        form(stored, "claims.standbys", &claims),
        form(stored, "reports.standbys", &found),
        form(How::Named, "writes.promote", &Write::PromoteVolume { name }),
    ]
}

fn backups() -> Vec<Form> {
    let (id, node, name) = (JobId::from_bytes([0x3b; 16]), node_id(), || {
        "data".to_owned()
    });
    let repository = || Repository {
        url: "/backups/data".into(),
        secret: "keys".into(),
    };
    let snapshot = || "0123abcd".to_owned();
    let mut claim = claim(ClaimState::Confirmed);
    claim.moving = Some(Move {
        id,
        to: node,
        phase: MovePhase::Copying,
        progress: MoveProgress::Copied,
        restore: Some((repository(), snapshot())),
        standby: None,
    });
    *claim.backups = Backups {
        since: Some(Time(1)),
        running: Some(Backup {
            owner: None,
            hooks: Vec::new(),
            longest_pause: 0,
            id,
            at: Time(4),
            repository: repository(),
            keep: vec!["--keep-daily=7".into()],
            before: Some("dump".into()),
            pause: 5,
            sent: 6,
        }),
        last: Some((
            repository(),
            wsw_api::volume::Snapshot {
                id: snapshot(),
                at: Time(2),
                owner: None,
            },
        )),
        failure: Some(Failure {
            reason: "full".into(),
            at: Time(3),
        }),
        warning: Some("locked".into()),
        is_overdue: true,
        ..Backups::default()
    };
    let progress = [
        BackupProgress::Sending(9),
        BackupProgress::Done {
            snapshot: snapshot(),
            warning: Some("locked".into()),
        },
        BackupProgress::Failed("full".into()),
    ];
    let found = progress.map(|progress| CopyState::Backup(id, progress));
    let writes = [
        Write::BackUpVolume {
            name: name(),
            repository: repository(),
        },
        Write::RestoreVolume {
            name: name(),
            node,
            repository: repository(),
            snapshot: snapshot(),
        },
        Write::CancelVolume { name: name() },
    ];
    let assignments = Assignments {
        volumes: vec![Arc::new(claim.clone())],
        volume_secrets: vec![(name(), wsw_api::payload::PayloadData::new(b"word".to_vec()))],
        ..Assignments::default()
    };
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "claims.backups", &claim),
        form(stored, "reports.backups", &found),
        form(How::Named, "writes.backups", &writes),
        form(How::Named, "assignments.backups", &assignments),
    ]
}
