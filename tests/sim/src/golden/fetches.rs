//! Images that are fetched ahead, late updates and single variables, of the thirteenth feature level.

use super::{Form, How, form};
use std::sync::Arc;
use wsw_api::fetch::{Fetch, FetchKey, FetchProgress, Fetching};
use wsw_api::id::{ServiceId, TaskId};
use wsw_api::object::UpdateProgress;
use wsw_api::payload::PayloadData;
use wsw_api::release::Release;
use wsw_api::session::{Assignments, WorkerFrame};
use wsw_api::source::SourceWrite;
use wsw_planner::Encoding;

pub fn all() -> Vec<Form> {
    let stored = How::Stored(Encoding::Numbered);
    let key = FetchKey {
        service: "shop_db".into(),
        images: vec!["db:2".into()],
    };
    let assignments = Assignments {
        fetches: Some(vec![Arc::new(Fetch {
            key: key.clone(),
            auth: None,
            pinned_for: Some(ServiceId::from_bytes([0x50; 16])),
        })]),
        ..Assignments::default()
    };
    let answers = [
        FetchProgress::Fetching { bytes: 1, total: 2 },
        FetchProgress::Ready,
        FetchProgress::Failed("no such layer".into()),
    ];
    let answers = WorkerFrame::Fetches(answers.map(|it| (key.clone(), it)).into());

    let value = PayloadData::new(b"blue".to_vec());
    let fetching = Fetching {
        nodes: 2,
        ready: 1,
        bytes: 3,
        total: 4,
    };
    let release = Release {
        fetching: [("shop_db".into(), fetching)].into(),
        is_preparing: true,
        variables: [("COLOR".into(), value.clone())].into(),
        log: Some(TaskId::from_bytes([0x51; 16])),
        ..Release::default()
    };
    let superseded = Release {
        unreached: Some("shop_db: waits for site4".into()),
        ..Release::default()
    };
    let progress = UpdateProgress {
        is_fetching: true,
        is_late: true,
        way_back: Some(7),
        ..UpdateProgress::default()
    };
    let variables = [("COLOR".into(), Some(value)), ("SIZE".into(), None)];
    let write = SourceWrite::SetVariables(variables.into());
    vec![
        form(How::Named, "assignments.fetches", &assignments),
        form(How::Named, "worker.fetches", &answers),
        form(How::Named, "writes.variables", &write),
        form(stored, "release.fetching", &release),
        form(stored, "release.unreached", &superseded),
        form(stored, "update.late", &progress),
    ]
}
