//! `/swarm`: inspect, init, join, leave, update, the unlock key, backups.

use crate::backend::RestoreRequest;
use crate::call::{self, Call};
use crate::convert::swarm;
use crate::error::Answer;
use axum::response::IntoResponse;
use http::header;
use wsw_api::Error;
use wsw_api::control::Rotation;
use wsw_engine_types::swarm as api;

/// Size limit of a backup, which is read into memory like the state itself.
const MAX_BACKUP_BYTES: usize = 1 << 30;

/// `GET /swarm`.
pub async fn inspect(call: Call) -> Answer {
    let store = call.view().await?;
    let cluster = store.cluster().ok_or_else(not_ready)?;
    call::ok(&swarm::object(cluster))
}

fn not_ready() -> Error {
    Error::unavailable("the cluster's state is not there yet; try again")
}

/// `POST /swarm/init`: returns the node's id as a JSON string.
pub async fn init(mut call: Call) -> Answer {
    let request = swarm::read_init(call.json::<api::InitRequest>().await?)?;
    call::ok(&call.backend.swarm_init(request).await?.to_string())
}

/// `POST /swarm/join`.
pub async fn join(mut call: Call) -> Answer {
    let request = swarm::read_join(call.json::<api::JoinRequest>().await?)?;
    call.backend.swarm_join(request).await?;
    call::empty()
}

/// `GET /wsw/swarm/backup`.
pub async fn backup(call: Call) -> Answer {
    let archive = call.backend.swarm_backup().await?;
    Ok(([(header::CONTENT_TYPE, "application/gzip")], archive).into_response())
}

/// `POST /wsw/swarm/restore`: the body is a backup. Returns the node's id as a JSON string.
pub async fn restore(mut call: Call) -> Answer {
    let archive = call.bytes(MAX_BACKUP_BYTES).await?;
    let text = |name: &str| call.query.get(name).unwrap_or_default().to_owned();
    let key = call.headers.get(api::UNLOCK_KEY_HEADER);
    let request = RestoreRequest {
        listen_addr: text("listenAddr"),
        advertise_addr: text("advertiseAddr"),
        archive,
        unlock_key: key.map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned()),
    };
    call::ok(&call.backend.swarm_restore(request).await?.to_string())
}

/// `POST /swarm/leave`.
pub async fn leave(call: Call) -> Answer {
    call.backend.swarm_leave(call.query.flag("force")).await?;
    call::empty()
}

/// `POST /swarm/update`: changes the spec and rotates join tokens, unlock key and root certificate.
pub async fn update(mut call: Call) -> Answer {
    let version = call.query.version("swarm")?;
    let body = call.json::<api::SwarmSpec>().await?;
    let rotation = Rotation {
        worker_token: call.query.flag("rotateWorkerToken"),
        manager_token: call.query.flag("rotateManagerToken"),
        unlock_key: call.query.flag("rotateManagerUnlockKey"),
        root: swarm::read_root(&body),
    };
    let store = call.view().await?;
    let spec = swarm::read(body, &store.cluster().ok_or_else(not_ready)?.spec)?;
    call.backend.swarm_update(version, spec, rotation).await?;
    call::empty()
}

/// `GET /swarm/unlockkey`: returns an empty key while autolock is off.
pub async fn unlock_key(call: Call) -> Answer {
    let store = call.view().await?;
    let key = store
        .cluster()
        .ok_or_else(not_ready)?
        .unlock_key
        .as_ref()
        .map(|key| key.text().to_owned());
    call::ok(&api::UnlockKey {
        key: Some(key.unwrap_or_default()),
    })
}

/// `POST /swarm/unlock`.
pub async fn unlock(mut call: Call) -> Answer {
    let request = call.json::<api::UnlockRequest>().await?;
    call.backend
        .swarm_unlock(&request.key.unwrap_or_default())
        .await?;
    call::empty()
}
