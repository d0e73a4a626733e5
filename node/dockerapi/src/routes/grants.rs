//! `/wsw/grants` and `/wsw/stacks/{name}/grants`: what stacks may ask for.

use super::users;
use crate::call::{self, Call};
use crate::error::{Answer, ApiError};
use crate::rule::Object;
use wsw_api::Error;
use wsw_api::access::Grant;
use wsw_api::control::Write;
use wsw_api::entry::Outcome;
use wsw_engine_types::Updated;
use wsw_engine_types::access::{GrantChange, StackGrants};
use wsw_planner::{Store, access, release};

fn text(grant: &Grant) -> String {
    let (flag, value) = grant.parts();
    format!("{flag}={value}")
}

fn read(texts: &[String]) -> Result<Vec<Grant>, Error> {
    let parts = texts
        .iter()
        .map(|text| text.split_once('=').unwrap_or((text, "")));
    parts
        .map(|(flag, value)| Grant::parse(flag, value))
        .collect()
}

fn summary(store: &Store, stack: &str) -> StackGrants {
    let granted = store
        .grants()
        .get(stack)
        .into_iter()
        .flat_map(|it| it.iter().cloned());
    let owned = store.owners().iter().filter(|(_, owner)| *owner == stack);
    let all = granted.chain(owned.map(|(name, _)| Grant::Own(name.clone())));
    StackGrants {
        stack: stack.to_owned(),
        grants: all.map(|grant| text(&grant)).collect(),
        missing: Vec::new(),
    }
}

/// `GET /wsw/grants`.
pub async fn list(call: Call) -> Answer {
    let store = call.view().await?;
    call::ok(&Vec::from_iter(
        store.grants().keys().map(|stack| summary(&store, stack)),
    ))
}

/// `GET /wsw/stacks/{name}/grants`: also those that its services lack, or would lack with a first grant.
pub async fn inspect(call: Call) -> Answer {
    let mut copy = users::view(&call).await?;
    let known = summary(&copy, &call.name);
    let first = Write::ChangeGrants {
        stack: call.name.clone(),
        add: Vec::new(),
        remove: Vec::new(),
    };
    release::try_out(&mut copy, &first, call.backend.now(), &mut rand::random)?;
    let missing = access::missing(&copy, &call.name)?;
    // The first grant makes the data of its services its own.
    let adopted = summary(&copy, &call.name).grants.into_iter();
    let adopted = adopted.filter(|it| !known.grants.contains(it));
    let missing = missing.iter().map(text).chain(adopted).collect();
    call::ok(&StackGrants { missing, ..known })
}

/// `POST /wsw/stacks/{name}/grants`.
pub async fn change(mut call: Call) -> Answer {
    let change: GrantChange = call.json().await?;
    let (add, remove) = (read(change.add())?, read(change.remove())?);
    let shown = |sign, grant: &Grant| match grant.parts() {
        // A place may contain a password.
        (flag @ ("backup-to" | "privileged"), _) => format!("{sign}{flag}"),
        _ => format!("{sign}{}", text(grant)),
    };
    let names = add.iter().map(|it| shown('+', it));
    let names = names.chain(remove.iter().map(|it| shown('-', it)));
    let stack = call.name.clone();
    call.trail.set_object(Object {
        name: Vec::from_iter(names).join(" "),
        stack: Some(stack.clone()),
    });
    let write = Write::ChangeGrants { stack, add, remove };
    users::view(&call).await?;
    match call.write(write).await? {
        Outcome::Warnings(warnings) => call::ok(&Updated {
            warnings: Some(warnings),
        }),
        other => Err(ApiError::from(Error::internal(format!(
            "a grant was answered with {other:?}"
        )))),
    }
}

/// `DELETE /wsw/stacks/{name}/grants`.
pub async fn remove(call: Call) -> Answer {
    users::view(&call).await?;
    let stack = call.name.clone();
    call.write(Write::RemoveGrants { stack }).await?;
    call::empty()
}
