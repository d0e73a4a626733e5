//! `/wsw/services/{name}/promote` and `…/image`: the hold of an update, and the tag that a service follows.

use crate::call::{self, Call};
use crate::error::Answer;
use crate::resolve;
use crate::time::rfc3339;
use wsw_api::access::stack_of;
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_api::follow::{Follow, Phase};
use wsw_api::labels::FOLLOW;
use wsw_api::release::State;
use wsw_api::{Error, ServiceId};
use wsw_engine_types::source::FollowedImage;
use wsw_planner::follow::new_image;

async fn write(call: Call, write: fn(ServiceId) -> Write) -> Answer {
    let view = call.view().await?;
    let id = resolve::service(&view, &call.name)?.id;
    // A leader of an earlier version could not read it.
    view.require(Feature::Delivery)?;
    call.write(write(id)).await?;
    call::empty()
}

/// `POST /wsw/services/{name}/promote`.
pub async fn promote(call: Call) -> Answer {
    write(call, |id| Write::PromoteService { id }).await
}

/// `POST /wsw/services/{name}/image`.
pub async fn refresh(call: Call) -> Answer {
    write(call, |id| Write::RefreshImage { id }).await
}

/// `GET /wsw/services/{name}/image`.
pub async fn image(call: Call) -> Answer {
    let view = call.view().await?;
    let service = resolve::service(&view, &call.name)?;
    let missing = || Error::invalid(format!("service {} has no label {FOLLOW}", service.name()));
    let follow = Follow::of_stored(&service.spec.annotations.labels).ok_or_else(missing)?;
    let own = view.followed(&service.id).cloned().unwrap_or_default();
    // A release fetches its images before it writes the service.
    let is_on_its_way = |digest: &str| {
        let release =
            stack_of(&service.spec.annotations.labels).and_then(|it| view.last_release(it));
        let release = release.filter(|it| it.head.state == State::Deploying);
        let spec = release.and_then(|it| it.parts.get(service.name())?.spec.as_ref());
        spec.is_some_and(|it| it.task.container.image.ends_with(digest))
    };
    let status = match new_image(&service, &own, &follow) {
        None if own.found.is_none() => "has not been looked up yet".to_owned(),
        None if own
            .found
            .as_ref()
            .is_some_and(|it| it.0 != own.known && it.0 == own.tried) =>
        {
            format!("is {}, which is new; its release has begun", own.tried)
        }
        None => "is the image that the service has".to_owned(),
        Some((digest, _)) if is_on_its_way(digest) => {
            format!("is {digest}, which is new; its release has begun")
        }
        Some((digest, _)) if digest == own.tried => {
            format!("is {digest}, which was rolled back or replaced, and is not released again")
        }
        Some((digest, from)) if from > call.backend.now() => {
            format!("is {digest}, which is too young until {}", rfc3339(from))
        }
        Some((digest, _)) => format!("is {digest}, which is new"),
    };
    call::ok(&FollowedImage {
        name: own.name.clone(),
        is_asking: own.is_requested || matches!(own.phase, Phase::Due(_)),
        status,
        error: own.error.clone().unwrap_or_default(),
    })
}
