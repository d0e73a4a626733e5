//! `/wsw/swarm/suspended` and `/wsw/swarm/confirm`: what a restore has suspended.

use crate::call::{self, Call};
use crate::error::Answer;
use crate::rule::Object;
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_engine_types::swarm::{ConfirmRequest, Suspended, SuspendedList};
use wsw_planner::control::suspensions;

/// `GET /wsw/swarm/suspended`.
pub async fn list(call: Call) -> Answer {
    let view = call.view().await?;
    let items = suspensions::list(&view).into_iter().map(|it| Suspended {
        name: it.name,
        rights: it.rights,
    });
    call::ok(&SuspendedList {
        items: items.collect(),
        has_old_unlock_key: (view.cluster()).is_some_and(|it| it.suspended.has_old_unlock_key),
    })
}

/// `POST /wsw/swarm/confirm`.
pub async fn confirm(mut call: Call) -> Answer {
    let request: ConfirmRequest = call.json().await?;
    let names = request.names.unwrap_or_default();
    // A leader of an earlier version could not read the write.
    call.view().await?.require(Feature::Suspensions)?;
    call.trail.set_object(Object {
        name: names.join(" "),
        stack: None,
    });
    call.write(Write::Confirm { names }).await?;
    call::empty()
}
