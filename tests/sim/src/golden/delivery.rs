//! Stages, sources and followed tags, of the twelfth feature level.

use super::stored::store;
use super::{Form, How, form};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::{Change, Entry};
use wsw_api::follow::{Followed, Phase};
use wsw_api::gateway::requests::{Judged, Requests, Tally};
use wsw_api::id::{SourceId, UserId};
use wsw_api::object::{Stage, UpdateProgress, UpdateState, UpdateStatus};
use wsw_api::session::WorkerFrame;
use wsw_api::source::{Attempt, Outcome, Request, Settings, Source, SourceWrite};
use wsw_api::time::Time;
use wsw_planner::Encoding;

fn source() -> Source {
    Source {
        id: SourceId::from_bytes([0x3c; 16]),
        stack: "shop".into(),
        version: 1,
        settings: Settings {
            address: "https://git.example/shop.git#main".into(),
            login_secret: Some("git".into()),
            env_secret: Some("env".into()),
            registry_secret: Some("registry".into()),
            files: vec!["compose.yaml".into()],
            profiles: vec!["all".into()],
            interval: 2,
            max_size: 3,
            known_hosts: "key".into(),
            login_for: Vec::new(),
        },
        is_paused: true,
        request: Some(Request::Forced),
        error: Some("down".into()),
        attempt: Some(Attempt {
            commit: "abc".into(),
            at: Time(4),
            user: Arc::default(),
            first_release: 5,
            is_forced: true,
            outcome: Some(Outcome::Released(6)),
        }),
        baseline: 7,
        variables: Default::default(),
    }
}

fn source_writes() -> impl Iterator<Item = Write> {
    let ends = [
        Outcome::Unchanged,
        Outcome::Failed("build".into()),
        Outcome::Postponed("registry".into()),
    ];
    let user = UserId::from_bytes([0x3d; 16]);
    let others = [
        SourceWrite::Add(source().settings),
        SourceWrite::Update(source().settings),
        SourceWrite::Remove,
        SourceWrite::Sync(Request::Again),
        SourceWrite::SetPaused(true),
        SourceWrite::Asked {
            version: 1,
            error: Some("down".into()),
            known_hosts: "key".into(),
        },
        SourceWrite::Begin {
            version: 1,
            commit: "abc".into(),
        },
    ];
    let all = (others.into_iter()).chain(ends.map(|outcome| SourceWrite::End { user, outcome }));
    all.map(|write| Write::Source {
        stack: "shop".into(),
        write: Box::new(write),
    })
}

fn report() -> Requests {
    let tally = |requests| Tally {
        requests,
        errors: 1,
    };
    Requests {
        judged: Judged {
            new: 2,
            old: 1,
            since: Time(3),
        },
        new: tally(4),
        old: tally(5),
        history: tally(6),
        failures: vec![("GET a/ (500)".into(), 1)],
        has_outage: true,
        refused_for: Some(7),
    }
}

pub fn all() -> Vec<Form> {
    let mut store = store();
    let id = store.services().next().unwrap().id;
    let followed = Followed {
        version: 1,
        name: "app:1".into(),
        asked_at: Time(2),
        is_requested: true,
        failures: 3,
        found: Some(("sha256:b".into(), Time(4))),
        tried: "sha256:a".into(),
        known: "sha256:c".into(),
        phase: Phase::Due(Time(5)),
        error: Some("429".into()),
    };
    let stage = Some(Stage {
        number: 1,
        since: Time(2),
        held_since: Some(Time(3)),
    });
    let status = Some(UpdateStatus {
        state: UpdateState::Updating,
        started_at: Time(1),
        completed_at: None,
        message: "update in progress".into(),
        progress: Some(UpdateProgress {
            stage,
            ..UpdateProgress::default()
        }),
    });
    let entry = Entry {
        changes: vec![
            Change::SetSource("shop".into(), Some(Arc::new(source()))),
            Change::SetFollowed(vec![(id, Some(Arc::new(followed.clone())))]),
            Change::ServiceUpdateStatus { id, status },
        ],
        ..Entry::default()
    };
    store.apply(store.index() + 1, &entry);
    let mut writes = vec![
        Write::PromoteService { id },
        Write::SetFollowed {
            rows: vec![(id, 1, Some(followed))],
            write: Some(Box::new(Write::RefreshImage { id })),
        },
    ];
    writes.extend(source_writes());
    let frames = [
        WorkerFrame::Requests(vec![(id, report())]),
        WorkerFrame::Webhook(source().id),
    ];
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "changes.delivery", &entry.changes),
        form(stored, "snapshot.delivery", &store.to_snapshot()),
        form(How::Named, "writes.delivery", &writes),
        form(How::Named, "frames.delivery", &frames),
    ]
}
