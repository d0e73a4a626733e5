//! Keys of repositories, of the thirteenth feature level.

use super::{Form, How, form};
use wsw_api::control::Write;
use wsw_api::id::JobId;
use wsw_api::payload::PayloadData;
use wsw_api::volume::keys::RepositoryKey;
use wsw_api::volume::{Backups, Repository, SwarmBackups};
use wsw_planner::Encoding;

pub fn all() -> Vec<Form> {
    let (url, key) = ("/backups/_swarm", PayloadData::new(b"key".to_vec()));
    let volumes = [RepositoryKey::Awaited, RepositoryKey::Derived].map(|key| Backups {
        key,
        ..Backups::default()
    });
    let state = SwarmBackups {
        repository: Repository {
            url: url.into(),
            secret: "keys".into(),
        },
        saves: Backups::default(),
        checks: Backups::default(),
        is_requested: false,
        key: Some(key.clone()),
    };
    let writes = vec![
        Write::HandOverVolumeJob {
            id: JobId::from_bytes([0x3b; 16]),
            failures: [("Data".into(), "full".into())].into(),
        },
        Write::SetStateKey {
            url: url.into(),
            key,
        },
    ];
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "backup.volume-keys", &volumes.to_vec()),
        form(stored, "backup.state-key", &state),
        form(How::Named, "writes.backup-keys", &writes),
    ]
}
