//! `/networks/{id}/connect` and `disconnect`: changes of the networks of a single container.
//!
//! Owns: the choice by the kind of network. A container of a service can be in networks of this
//! node until it exits; its networks in the swarm belong to its service. Other containers can be in
//! attachable networks of the swarm.

use super::containers;
use super::networks::{find_local, find_own, unavailable};
use crate::backend::SwarmState;
use crate::call::Call;
use crate::convert::create::networks::endpoint;
use crate::convert::predefined::{BRIDGE, HOST, NONE};
use crate::error::{Answer, ApiError};
use crate::resolve;
use axum::response::IntoResponse;
use http::StatusCode;
use wsw_api::network::NetworkScope;
use wsw_api::{Class, Error, LocalTask, TaskId};
use wsw_engine_types::create::Connection;

/// moby's error texts.
const PRIVATE: &str = "container cannot be connected to multiple networks with one of the networks in private (none) mode";
const ON_HOST: &str =
    "container cannot be disconnected from host network or connected to host network";

/// Network that a request names.
enum Target {
    /// The node's own bridge, or one that a user created on this node.
    Local(String),
    OfSwarm {
        name: String,
        is_attachable: bool,
    },
    /// It may have been removed while a stopped container has it in its settings.
    Unknown(ApiError),
}

async fn target(call: &Call) -> Result<Target, ApiError> {
    let store = call.view().await;
    if let Some(found) = find_own(call, store.as_ref().ok()) {
        let name = found.name.unwrap_or_default();
        return match name.as_str() {
            BRIDGE => Ok(Target::Local(name)),
            HOST => Err(ApiError::invalid(ON_HOST)),
            NONE => Err(ApiError::invalid(PRIVATE)),
            _ => Ok(Target::OfSwarm {
                name,
                is_attachable: false,
            }),
        };
    }
    if let Some(found) = find_local(call, &call.name) {
        return Ok(Target::Local(found.spec.annotations.name));
    }
    let store = match store {
        Ok(store) => store,
        // A worker does not know the networks of its swarm: a manager decides.
        Err(_) if matches!(call.backend.local().swarm, SwarmState::Worker { .. }) => {
            return Ok(Target::OfSwarm {
                name: call.name.clone(),
                is_attachable: true,
            });
        }
        Err(cause) => return Ok(Target::Unknown(unavailable(call, cause).await)),
    };
    Ok(match resolve::network(&store, &call.name) {
        Ok(found) => Target::OfSwarm {
            name: found.name().to_owned(),
            is_attachable: found.spec.scope == NetworkScope::Swarm && found.spec.attachable,
        },
        Err(error) => Target::Unknown(error),
    })
}

async fn container(mut call: Call, body: &Connection) -> Result<TaskId, ApiError> {
    call.name = body.container.clone().unwrap_or_default();
    containers::find(&call).await
}

/// Returns true for a container without a service.
fn is_standalone(task: Option<&LocalTask>) -> bool {
    task.is_some_and(|task| task.standalone.is_some())
}

/// `POST /networks/{id}/connect`.
pub async fn connect(mut call: Call) -> Answer {
    let mut body = call.json::<Connection>().await?;
    let backend = call.backend.clone();
    let (network, is_of_swarm) = match target(&call).await? {
        Target::Local(network) => (network, false),
        Target::OfSwarm {
            name,
            is_attachable,
        } => {
            // As in moby, a network that is not attachable is refused first.
            if !is_attachable {
                return Err(Error::forbidden(format!(
                    "Could not attach to network {name}: rpc error: code = PermissionDenied desc = network {name} not manually attachable"
                ))
                .into());
            }
            (name, true)
        }
        Target::Unknown(error) => return Err(error),
    };
    let endpoint = endpoint(&network, body.endpoint.take().unwrap_or_default())?;
    endpoint.check()?;
    let container = container(call, &body).await?;
    if is_of_swarm {
        let task = backend.task(container);
        if !is_standalone(task.as_ref()) {
            return Err(refuse_change(task, &network, true));
        }
    }
    backend.network_connect(container, endpoint).await?;
    Ok(StatusCode::OK.into_response())
}

/// `POST /networks/{id}/disconnect`.
pub async fn disconnect(mut call: Call) -> Answer {
    let body = call.json::<Connection>().await?;
    let backend = call.backend.clone();
    let force = body.force.unwrap_or_default();
    let (network, is_of_swarm) = match target(&call).await? {
        Target::Local(network) => (network, false),
        Target::OfSwarm { name, .. } => (name, true),
        Target::Unknown(error) => {
            let name = call.name.clone();
            let container = container(call, &body).await?;
            if !is_standalone(backend.task(container).as_ref()) {
                return Err(error);
            }
            let done = backend.network_disconnect(container, &name, force).await;
            return match done {
                Ok(()) => Ok(StatusCode::OK.into_response()),
                Err(cause) if cause.class == Class::NotFound => Err(error),
                Err(cause) => Err(cause.into()),
            };
        }
    };
    let container = container(call, &body).await?;
    if is_of_swarm {
        let task = backend.task(container);
        if !is_standalone(task.as_ref()) {
            return Err(refuse_change(task, &network, false));
        }
    }
    backend
        .network_disconnect(container, &network, force)
        .await?;
    Ok(StatusCode::OK.into_response())
}

/// Refuses to change the networks that a service's container has in the swarm, and names the command
/// that changes them for the service.
fn refuse_change(task: Option<LocalTask>, network: &str, connects: bool) -> ApiError {
    let (what, flag) = if connects {
        ("connecting a container to a network", "--network-add")
    } else {
        ("disconnecting a container from a network", "--network-rm")
    };
    let template = task.and_then(|task| task.template);
    let service = template.map_or_else(String::new, |found| found.annotations.name.clone());
    let why = format!(
        "a container is in the networks of its service; use docker service update {flag} {network} {service}"
    );
    ApiError::missing(what, &why)
}
