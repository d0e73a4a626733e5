//! What remains of names, and the grant for metadata, of the thirteenth feature level.

use super::stored::store;
use super::{Form, How, form};
use std::sync::Arc;
use wsw_api::access::{Grant, Kind, Name, Provenance, Remains};
use wsw_api::entry::Change;
use wsw_api::join::BlobAnswer;
use wsw_api::volume::{Hook, HookTasks};
use wsw_api::{ServiceId, Time};
use wsw_planner::Encoding;
use wsw_planner::store::Snapshot;

pub fn all() -> Vec<Form> {
    let left = |heir: Option<&str>| Remains {
        heir: heir.map(Into::into),
        index: 7,
        has_untagged: false,
    };
    let snapshot = Snapshot {
        remains: vec![
            (Name::new(Kind::Volume, "ledger"), left(None)),
            (Name::new(Kind::Image, "shop-web"), left(Some("shop"))),
        ],
        ..store().to_snapshot()
    };
    let grants = Change::SetGrants("shop".into(), Some(Arc::new([Grant::Metadata].into())));
    let provenances = [
        Provenance::Loaded,
        Provenance::Public,
        Provenance::Swarm,
        Provenance::Private,
    ];
    let answers = provenances.map(|provenance| BlobAnswer::Named {
        digest: "sha256:00".into(),
        tagged_at: Time(7),
        provenance: Some(provenance),
        is_renamed: provenance == Provenance::Private,
        is_own: false,
    });
    let own = BlobAnswer::Named {
        digest: "sha256:00".into(),
        tagged_at: Time(7),
        provenance: Some(Provenance::Loaded),
        is_renamed: false,
        is_own: true,
    };
    let hook = Hook {
        command: "dump".into(),
        tasks: vec![HookTasks {
            service: ServiceId::from_bytes([0x3c; 16]),
            template: Some(2),
        }],
    };
    let tagged = wsw_api::volume::Snapshot {
        id: "0123abcd".into(),
        at: Time(7),
        owner: Some("stack shop".into()),
    };
    let stored = || How::Stored(Encoding::Numbered);
    vec![
        form(stored(), "snapshot.remains", &snapshot),
        form(stored(), "backup.owner", &tagged),
        form(stored(), "changes.metadata", &grants),
        form(How::Named, "blob.provenance", &answers.to_vec()),
        form(How::Named, "blob.own", &own),
        form(stored(), "backup.hook", &hook),
    ]
}
