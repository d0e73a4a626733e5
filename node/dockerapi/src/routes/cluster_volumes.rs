//! `/wsw/volumes`: claimed volumes of the swarm.

use crate::call::{self, Call};
use crate::convert::volume;
use crate::error::{Answer, ApiError};
use crate::resolve;
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_api::id::NodeId;
use wsw_planner::{Store, volumes};

/// `GET /wsw/volumes`.
pub async fn list(call: Call) -> Answer {
    let filters = call.query.filters(&["name"])?;
    let store = call.view().await?;
    let uses = volumes::uses(&store);
    let shown = (store.volume_claims())
        .filter(|claim| filters.matches_name(&claim.name))
        .map(|claim| volume::write_claim(&store, claim, uses.get(&claim.name)));
    call::ok(&shown.collect::<Vec<_>>())
}

/// `POST /wsw/volumes/{name}/claim?node=NODE`.
pub async fn claim(call: Call) -> Answer {
    let node = target(&call, &view(&call).await?)?;
    let name = call.name.clone();
    call.backend
        .write(Write::ClaimVolume { name, node })
        .await?;
    call::empty()
}

/// `POST /wsw/volumes/{name}/move?node=NODE`: begins a move. Returns the node's id as a JSON string.
pub async fn move_to(call: Call) -> Answer {
    let node = target(&call, &view(&call).await?)?;
    let (name, force) = (call.name.clone(), call.query.flag("force"));
    call.backend
        .write(Write::MoveVolume { name, node, force })
        .await?;
    call::ok(&node.to_string())
}

/// `DELETE /wsw/volumes/{name}`.
pub async fn release(call: Call) -> Answer {
    view(&call).await?;
    let name = call.name.clone();
    call.backend.write(Write::ReleaseVolume { name }).await?;
    call::empty()
}

/// Returns the state of a swarm whose leader can read writes about volumes.
async fn view(call: &Call) -> Result<Store, ApiError> {
    let store = call.view().await?;
    store.require(Feature::VolumeClaims)?;
    Ok(store)
}

fn target(call: &Call, store: &Store) -> Result<NodeId, ApiError> {
    let text = call.query.get("node").filter(|text| !text.is_empty());
    let text = text.ok_or_else(|| ApiError::invalid("node: name the volume's new home"))?;
    Ok(resolve::node(store, &*call.backend, text)?.id)
}
