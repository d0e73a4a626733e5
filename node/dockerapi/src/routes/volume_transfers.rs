//! `POST /wsw/volumes/{name}/import` and `…/export`: the connection becomes an exchange of files.
//!
//! Owns: the choice of the node, and the parameters `node`, `path` (a directory of that node in place of
//! the client's), `force` and `labels`.
//! Invariant: the files of a claimed volume are those on its home.

use super::hijack;
use crate::call::Call;
use crate::error::{Answer, ApiError};
use crate::resolve;
use std::path::PathBuf;
use tokio::sync::Semaphore;
use wsw_api::feature::{Feature, announced};
use wsw_api::volume::transfer::{Direction, Transfer};
use wsw_api::{Error, NodeId};
use wsw_planner::volumes::node_name;

/// Imports and exports of a node at a time; each has a thread or two.
const MAX_TRANSFERS: usize = 16;
/// Size of the names and digests of a path's files.
const MAX_MANIFEST_BYTES: usize = 64 << 20;
static PERMITS: Semaphore = Semaphore::const_new(MAX_TRANSFERS);

/// Returns the node that has the volume, or is to get it, unless that is this one.
pub async fn other_node(call: &Call) -> Result<Option<NodeId>, ApiError> {
    let (name, own) = (&call.name, call.backend.node_id());
    let named = call.query.get("node").filter(|it| !it.is_empty());
    if call.backend.applied().is_err() {
        // A worker does not know whether another node is the volume's home.
        let is_here = own.is_none() || call.backend.volume(name).is_some_and(|it| it.is_claimed);
        return match is_here && named.is_none_or(|it| it == "self") {
            true => Ok(None),
            false => Err(ApiError::invalid(
                "this node is not a manager; it serves only the volumes whose home it is, as the node self",
            )),
        };
    }
    let store = call.view().await?;
    let named = named.map(|text| resolve::node(&store, &*call.backend, text).map(|it| it.id));
    let home = store.volume_claim(name).filter(|claim| claim.binds());
    let node = match (named.transpose()?, home.map(|claim| claim.node)) {
        (Some(named), Some(home)) if named != home => {
            let (named, home) = (node_name(&store, &named), node_name(&store, &home));
            let why = format!("volume {name} is on {home}, not on {named}; see `wsw volume move`");
            return Err(Error::conflict(why).into());
        }
        (named, home) => named.or(home).filter(|node| Some(*node) != own),
    };
    match node.and_then(|id| store.node(&id)) {
        Some(old) if announced(&old.description) < Feature::Compose.level() => {
            let old = &old.description.hostname;
            Err(Error::conflict(format!("the version of wsw on {old} is too old for this")).into())
        }
        _ => Ok(node),
    }
}

pub async fn import(call: Call) -> Answer {
    let labels = serde_json::from_str(call.query.get("labels").unwrap_or("{}"));
    let direction = Direction::Import {
        replaces: call.query.flag("force"),
        labels: labels.map_err(|_| ApiError::invalid("labels: use a JSON object of texts"))?,
    };
    serve(call, direction)
}

pub async fn export(call: Call) -> Answer {
    serve(call, Direction::Export)
}

/// `POST /wsw/volumes/{name}/compare[?accept=1]`: what the files of a project would change in a volume.
pub async fn compare(mut call: Call) -> Answer {
    let body = call.bytes(MAX_MANIFEST_BYTES).await?;
    let version = serde_json::from_slice(&body);
    let version = version.map_err(|error| ApiError::invalid(format!("invalid JSON: {error}")))?;
    let accepts = call.query.flag("accept");
    crate::call::ok(
        &call
            .backend
            .volume_compare(&call.name, version, accepts)
            .await?,
    )
}

fn serve(mut call: Call, direction: Direction) -> Answer {
    let path = call.query.get("path").map(PathBuf::from);
    if path.as_ref().is_some_and(|path| !path.is_absolute()) {
        return Err(ApiError::invalid("path: it must be absolute"));
    }
    let permit = PERMITS.try_acquire().map_err(|_| {
        Error::unavailable(format!(
            "this node imports and exports {MAX_TRANSFERS} volumes already"
        ))
    })?;
    let (backend, volume) = (call.backend.clone(), call.name.clone());
    let transfer = Transfer {
        volume,
        direction,
        path,
    };
    hijack::take(&mut call, "application/octet-stream", |client| async move {
        backend.volume_transfer(transfer, client).await;
        drop(permit);
    })
}
