//! Tests of the frames that a session sends, and of the sets that it puts together.

use super::*;
use crate::clock;
use crate::tests::fake::{assigned, node_id, service_id, task_id};
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::overlay::TableChange;
use wsw_api::{DesiredState, NetworkId, TaskState, TaskStatus};

fn open() -> (Session, Board, Arc<NodeDescription>) {
    let description = Arc::new(NodeDescription::default());
    let board = Board::default();
    (1..=3).for_each(|n| board.add(&assigned(n, DesiredState::Running), true));
    let mut session = Session::new(node_id(1), SessionId::default(), MAX_STATUSES);
    assert!(matches!(
        session.next(&board, &description),
        Some(WorkerFrame::Hello { .. })
    ));
    let welcome = ManagerFrame::Welcome {
        session: SessionId::default(),
        heartbeat_ns: 1_000_000_000,
        feature_level: LATEST_LEVEL,
    };
    assert_eq!(session.receive(welcome), SessionEvent::Opened);
    (session, board, description)
}

fn post(board: &Board, n: u8) {
    board.post(
        task_id(n),
        TaskStatus::new(TaskState::Running, clock::now(), "started"),
    );
}

#[test]
fn sends_only_the_hello_before_the_welcome() {
    let board = Board::default();
    board.add(&assigned(1, DesiredState::Running), true);
    post(&board, 1);
    let mut session = Session::new(node_id(1), SessionId::default(), MAX_STATUSES);
    session.next(&board, &Arc::default());
    session.schedule_heartbeat();
    session.describe();
    assert!(!session.has_frame(&board, false) && session.next(&board, &Arc::default()).is_none());
}

#[test]
fn keeps_one_status_batch_in_flight() {
    let (mut session, board, description) = open();
    post(&board, 1);
    let Some(WorkerFrame::Statuses { seq: 1, rows }) = session.next(&board, &description) else {
        panic!("no statuses")
    };
    assert_eq!(rows.len(), 1);
    post(&board, 2);
    post(&board, 3);
    assert!(!session.has_frame(&board, false) && session.next(&board, &description).is_none());
    assert_eq!(
        session.receive(ManagerFrame::Committed { seq: 0 }),
        SessionEvent::Nothing
    );
    assert!(
        matches!(session.receive(ManagerFrame::Committed { seq: 1 }), SessionEvent::Committed(rows) if rows.len() == 1)
    );
    assert!(
        matches!(session.next(&board, &description), Some(WorkerFrame::Statuses { seq: 2, rows }) if rows.len() == 2)
    );
    assert_eq!(session.unconfirmed().count(), 2);
}

#[test]
fn batches_shrink_until_one_is_confirmed() {
    let description = Arc::new(NodeDescription::default());
    let board = Board::default();
    for n in 1..=200 {
        board.add(&assigned(n, DesiredState::Running), true);
        post(&board, n);
    }
    let mut batch = MAX_STATUSES;
    let mut sizes = Vec::new();
    for is_confirmed in [false, false, false, false, true] {
        let mut session = Session::new(node_id(1), SessionId::default(), batch);
        session.next(&board, &description);
        session.receive(ManagerFrame::Welcome {
            session: SessionId::default(),
            heartbeat_ns: 1_000_000_000,
            feature_level: LATEST_LEVEL,
        });
        let Some(WorkerFrame::Statuses { seq, rows }) = session.next(&board, &description) else {
            panic!("no statuses")
        };
        sizes.push(rows.len());
        if is_confirmed {
            session.receive(ManagerFrame::Committed { seq });
        }
        batch = session.next_batch();
        board.requeue(session.unconfirmed());
    }
    assert_eq!(sizes, [200, 200, 31, 16, 16]);
    assert_eq!(batch, 32);
}

#[test]
fn delays_only_statuses_between_batches() {
    let (mut session, board, description) = open();
    post(&board, 1);
    assert!(
        session.has_statuses(&board)
            && !session.has_frame(&board, true)
            && session.has_frame(&board, false)
    );
    session.schedule_heartbeat();
    assert!(session.has_frame(&board, true), "silence is broken in time");
    assert!(
        matches!(
            session.next(&board, &description),
            Some(WorkerFrame::Statuses { seq: 1, .. })
        ),
        "and statuses do that"
    );
    post(&board, 2);
    assert!(!session.has_statuses(&board), "one batch is in flight");
}

#[test]
fn sends_a_heartbeat_only_without_other_frames() {
    let (mut session, board, description) = open();
    session.schedule_heartbeat();
    session.describe();
    assert!(matches!(
        session.next(&board, &description),
        Some(WorkerFrame::Describe(_))
    ));
    assert!(!session.has_frame(&board, false));
    session.schedule_heartbeat();
    assert_eq!(
        session.next(&board, &description),
        Some(WorkerFrame::Heartbeat)
    );
    assert!(!session.has_frame(&board, false));
}

#[test]
fn applies_a_new_heartbeat_period_immediately() {
    let (mut session, board, description) = open();
    assert_eq!(
        session.receive(ManagerFrame::Heartbeat {
            heartbeat_ns: 5_000_000_000
        }),
        SessionEvent::Nothing
    );
    assert_eq!(
        session.heartbeat_interval(),
        Some(Duration::from_millis(2_500))
    );
    assert_eq!(
        session.next(&board, &description),
        Some(WorkerFrame::Heartbeat)
    );
}

#[test]
fn applies_a_set_after_its_last_frame() {
    let (mut session, ..) = open();
    let part = |n, more| {
        ManagerFrame::Assignments(Assignments {
            complete: true,
            more,
            tasks: vec![assigned(n, DesiredState::Running)],
            ..Assignments::default()
        })
    };
    assert_eq!(session.receive(part(1, true)), SessionEvent::Nothing);
    assert!(
        matches!(session.receive(part(2, false)), SessionEvent::Set(set) if set.complete && set.tasks.len() == 2)
    );
    assert!(
        matches!(session.receive(part(3, false)), SessionEvent::Set(set) if set.tasks.len() == 1)
    );
}

#[test]
fn complete_set_replaces_all_networks() {
    let (mut session, ..) = open();
    let part = |complete, more, network| {
        ManagerFrame::Assignments(Assignments {
            complete,
            more,
            networks: Box::new(TableChange {
                removed_networks: vec![NetworkId::from_bytes([network; 16])],
                ..TableChange::default()
            }),
            ..Assignments::default()
        })
    };
    for complete in [true, false] {
        session.receive(part(complete, true, 1));
        let SessionEvent::Set(set) = session.receive(part(complete, false, 2)) else {
            panic!("no set")
        };
        assert_eq!(set.networks.complete, complete);
        assert_eq!(set.networks.removed_networks.len(), 2);
    }
}

#[test]
fn missing_assignments_end_the_session() {
    let (mut session, ..) = open();
    let frame = |number| {
        ManagerFrame::Assignments(Assignments {
            number,
            ..Assignments::default()
        })
    };
    for number in [Some(1), Some(2), None, Some(4)] {
        let event = session.receive(frame(number));
        assert!(matches!(event, SessionEvent::Set(_)), "{number:?}");
    }
    let SessionEvent::Closed(reason) = session.receive(frame(Some(6))) else {
        panic!("frame 5 was not received")
    };
    assert!(reason.contains("frame 5"), "{reason}");
}

#[test]
fn limits_the_heartbeat_period() {
    for (asked, got) in [(0, HEARTBEAT_PERIOD.0), (u64::MAX, HEARTBEAT_PERIOD.1)] {
        let mut session = Session::new(node_id(1), SessionId::default(), MAX_STATUSES);
        session.receive(ManagerFrame::Welcome {
            session: SessionId::default(),
            heartbeat_ns: asked,
            feature_level: LATEST_LEVEL,
        });
        assert_eq!(session.heartbeat_interval(), Some(got / 2));
    }
}

#[test]
fn reports_load_only_to_leaders_that_know_it() {
    for (level, knows) in [(LATEST_LEVEL, true), (Feature::Scaling.level() - 1, false)] {
        let (mut session, board, description) = open();
        session.receive(ManagerFrame::Welcome {
            session: SessionId::default(),
            heartbeat_ns: 1_000_000_000,
            feature_level: level,
        });
        let (service, load) = (service_id(1), Load::default());
        let _held = board.waking.hold(service).unwrap();
        board.loads.add([(service, load)].into());
        assert_eq!(session.has_frame(&board, true), knows);
        session.schedule_heartbeat();
        let frames = [(); 2].map(|()| session.next(&board, &description));
        let expected = if knows {
            let load = WorkerFrame::Load(vec![(service, load)]);
            [Some(WorkerFrame::Wake(service)), Some(load)]
        } else {
            [Some(WorkerFrame::Heartbeat), None]
        };
        assert_eq!(frames, expected, "level {level}");
    }
}
