//! Alerts and the swarm's own backups, of the twelfth feature level.

use super::stored::store;
use super::{Form, How, form};
use std::sync::Arc;
use wsw_api::alert::{Alert, Told};
use wsw_api::control::Write;
use wsw_api::entry::{Change, Entry};
use wsw_api::id::JobId;
use wsw_api::problem::Object;
use wsw_api::time::Time;
use wsw_api::volume::{BackupProgress, Backups, Repository, SwarmBackups};
use wsw_planner::Encoding;

pub fn all() -> Vec<Form> {
    let alert = Alert {
        subject: Object::Service.with("web"),
        name: "web".into(),
        summary: "web is crashing".into(),
        detail: "0 of 1".into(),
        advice: "look".into(),
        stacks: ["shop".into()].into(),
        since: Time(1),
        ended: Some(Time(2)),
        told: [("A".into(), Told::Open(Time(3))), ("B".into(), Told::End)].into(),
    };
    let rows = vec![
        (alert.subject.clone(), Some(Arc::new(alert))),
        (Object::Notice.with("shop/1"), None),
    ];
    let backups = SwarmBackups {
        homes: 0,
        repository: Repository {
            url: "/backups/_swarm".into(),
            secret: "keys".into(),
        },
        saves: Backups {
            since: Some(Time(5)),
            ..Backups::default()
        },
        checks: Backups::default(),
        is_requested: true,
    };
    let entry = Entry {
        changes: vec![
            Change::SetAlerts(rows.clone()),
            Change::SetMutes(vec![("web".into(), Some(Time(4))), (String::new(), None)]),
            Change::SetSwarmBackups(Some(Arc::new(backups))),
        ],
        ..Entry::default()
    };
    let mut store = store();
    store.apply(store.index() + 1, &entry);
    let writes = [
        Write::SetAlerts(rows),
        Write::MuteAlerts {
            name: "web".into(),
            period: 6,
        },
        Write::BackUpSwarm { is_check: true },
        Write::EndSwarmBackup {
            id: JobId::from_bytes([0x3b; 16]),
            result: BackupProgress::Failed("full".into()),
        },
    ];
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "changes.alerts", &entry.changes),
        form(stored, "snapshot.alerts", &store.to_snapshot()),
        form(How::Named, "writes.alerts", &writes),
    ]
}
