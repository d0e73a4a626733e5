//! `/networks`: networks of the cluster and of this node, and the predefined ones of each node and
//! swarm. [`super::connections`] changes the networks of containers.

use super::containers;
use crate::backend::SwarmState;
use crate::call::{self, Call};
use crate::convert::network::{self, members, status};
use crate::convert::predefined;
use crate::error::{Answer, ApiError};
use crate::filters::Filters;
use crate::resolve;
use axum::response::IntoResponse;
use http::StatusCode;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::access::{self, Role};
use wsw_api::control::Write;
use wsw_api::entry::Outcome;
use wsw_api::event::Kind;
use wsw_api::feature::Feature;
use wsw_api::network::{CONFIG_ONLY, Network, NetworkScope, NetworkSpec};
use wsw_api::overlay::NetworkRow;
use wsw_api::standalone::LocalNetwork;
use wsw_api::{Class, Error, NetworkId, Time};
use wsw_engine_types::network as api;
use wsw_planner::Store;

const FILTERS: &[&str] = &["dangling", "driver", "id", "label", "name", "scope", "type"];
const PRUNE_FILTERS: &[&str] = &["label", "label!", "until"];
/// Names that cannot be given to a network, in addition to those of existing ones.
const RESERVED: [&str; 2] = [predefined::NONE, "default"];

/// Finds a network that a user created on this node, by id, name or the unique beginning of its id.
pub fn find_local(call: &Call, text: &str) -> Option<LocalNetwork> {
    resolve::local_network(call.local_networks(), text)
}

/// Returns the networks that this node's running containers are in.
fn in_use(call: &Call) -> BTreeSet<NetworkId> {
    let tasks = call.backend.tasks().into_iter();
    let sandboxes = tasks.filter_map(|task| call.backend.task_sandbox(task.id));
    let links = sandboxes.flat_map(|sandbox| sandbox.networks);
    links.map(|link| link.network.id).collect()
}

/// Returns the error for the network of a request when the swarm's state cannot be read: `cause` if
/// this node knows of the network, else "not found". Compose creates a network only after that
/// answer, and `docker inspect` continues with other kinds of objects, also without a leader.
pub async fn unavailable(call: &Call, cause: ApiError) -> ApiError {
    let is_known = match call.known().await {
        Ok(store) => {
            let error = resolve::network(&store, &call.name).err();
            error.is_none_or(|error| error.status != StatusCode::NOT_FOUND)
                || find_own(call, Some(&store)).is_some()
                || find_of_swarm(call, Some(&store)).is_some()
        }
        Err(_) => known(call).await.is_some(),
    };
    if is_known {
        cause
    } else {
        ApiError::not_found(format!("network {} not found", call.name))
    }
}

/// Returns the predefined networks.
fn own(call: &Call, store: Option<&Store>) -> Vec<api::Network> {
    let local = predefined::local(&call.backend.local(), call.backend.bridge().as_ref());
    let cluster = store
        .and_then(Store::cluster)
        .map(|cluster| predefined::ingress(cluster));
    local.into_iter().chain(cluster).collect()
}

/// `GET /networks`: on a node that is no manager, the node's own and those of its containers.
pub async fn list(call: Call) -> Answer {
    let filters = call.query.filters(FILTERS)?;
    if let Some(value) = filters
        .get("type")
        .find(|value| !["custom", "builtin"].contains(value))
    {
        return Err(filters.bad("type", value));
    }
    let dangling = filters.bool("dangling")?;
    let store = call.view().await;
    // Clients take an empty result of a search by name or id for "not found".
    let is_search = filters.get("name").chain(filters.get("id")).count() > 0;
    if let Err(cause) = &store
        && is_search
        && let Ok(stale) = call.known().await
        && stale
            .networks()
            .any(|found| matches(&network::write(found), &filters))
    {
        return Err(cause.clone());
    }
    let store = store.ok();
    let unused = |found: &Network| {
        store
            .as_ref()
            .is_some_and(|store| !store.is_network_used(&found.id))
    };
    let made = store
        .iter()
        .flat_map(Store::networks)
        .map(|found| (network::write(found), unused(found)));
    let known = if store.is_none() {
        containers::known_networks(&call)
    } else {
        Vec::new()
    };
    let local = call.local_networks();
    let used = if dangling.is_some() && !local.is_empty() {
        in_use(&call)
    } else {
        BTreeSet::new()
    };
    let is_local = |row: &&Arc<NetworkRow>| local.iter().any(|found| found.id == row.id);
    let known = known.iter().filter(|row| !is_local(row));
    let all = own(&call, store.as_ref())
        .into_iter()
        .chain(known.map(|row| network::of_row(row)))
        .map(|found| (found, false))
        .chain(
            local
                .iter()
                .map(|found| (network::of_local(found), !used.contains(&found.id))),
        )
        .chain(made);
    let shown = all.filter(|(found, unused)| {
        matches(found, &filters) && dangling.is_none_or(|dangling| *unused == dangling)
    });
    call::ok(&shown.map(|(found, _)| found).collect::<Vec<_>>())
}

fn matches(found: &api::Network, filters: &Filters) -> bool {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    // As in moby, the swarm's own networks count as custom.
    let kind = if found.scope() == "local" && is_predefined(&text(&found.name)) {
        "builtin"
    } else {
        "custom"
    };
    filters.prefix("id", &text(&found.id))
        && filters.matches_name(&text(&found.name))
        && filters.exact("driver", &text(&found.driver))
        && filters.exact("scope", found.scope())
        && filters.exact("type", kind)
        && filters.labels(
            "label",
            found.labels.as_ref().unwrap_or(&Default::default()),
        )
}

fn is_predefined(name: &str) -> bool {
    [predefined::BRIDGE, predefined::HOST, predefined::NONE].contains(&name)
}

/// Finds a predefined network by name, id or id prefix. A network with such a name that an earlier
/// version created takes precedence.
pub fn find_own(call: &Call, store: Option<&Store>) -> Option<api::Network> {
    let text = call.name.as_str();
    if text.is_empty() || store.is_some_and(|store| store.network_by_name(text).is_some()) {
        return None;
    }
    own(call, store).into_iter().find(|found| {
        found.name.as_deref() == Some(text)
            || found.id.as_ref().is_some_and(|id| id.starts_with(text))
    })
}

/// Finds a predefined network of the swarm by its id, which is in the specs of services.
fn find_of_swarm(call: &Call, store: Option<&Store>) -> Option<api::Network> {
    let cluster = store?.cluster()?;
    let names = [predefined::HOST, predefined::BRIDGE].into_iter();
    let mut all = names.filter_map(|name| predefined::of_swarm(cluster, name));
    all.find(|found| found.id.as_ref() == Some(&call.name))
}

/// `GET /networks/{id}`.
pub async fn inspect(call: Call) -> Answer {
    let not_found = || ApiError::not_found(format!("network {} not found", call.name));
    let store = call.view().await;
    let scope = call.query.get("scope").unwrap_or_default();
    let built_in = find_own(&call, store.as_ref().ok());
    let built_in = built_in.or_else(|| find_of_swarm(&call, store.as_ref().ok()));
    let local = find_local(&call, &call.name).filter(|_| built_in.is_none() && scope != "swarm");
    if let Some(found) = local {
        let found = api::Network {
            containers: Some(containers::in_network(&call, Some(found.id)).await),
            ..network::of_local(&found)
        };
        return call::ok(&with_status(&call, found, &[]));
    }
    let found = match (built_in, &store) {
        (_, Err(cause)) if scope == "swarm" && is_manager(&call) => return Err(cause.clone()),
        (Some(found), Ok(store)) if scope == "swarm" && found.scope() == "local" => store
            .cluster()
            .and_then(|cluster| {
                predefined::of_swarm(cluster, found.name.as_deref().unwrap_or_default())
            })
            .ok_or_else(not_found)?,
        (Some(found), _) if is_bridge(&found) => {
            let containers = Some(containers::in_network(&call, None).await);
            with_status(
                &call,
                api::Network {
                    containers,
                    ..found
                },
                &[],
            )
        }
        (Some(found), _) => found,
        (None, Ok(store)) => {
            let found = resolve::network(store, &call.name)?;
            // Clients ask with this scope for the id only.
            if scope == "swarm" {
                network::write(&found)
            } else {
                detailed(&call, store, &found).await
            }
        }
        (None, Err(cause)) => match known(&call).await {
            Some(found) => found,
            None => return Err(unavailable(&call, cause.clone()).await),
        },
    };
    if scope.is_empty() || scope == found.scope() {
        call::ok(&found)
    } else {
        Err(not_found())
    }
}

/// Returns true for a manager, also for one that is locked or cannot use its state.
fn is_manager(call: &Call) -> bool {
    let state = call.backend.local().swarm;
    !matches!(state, SwarmState::Inactive | SwarmState::Worker { .. })
}

/// Returns true for the node's own network.
fn is_bridge(found: &api::Network) -> bool {
    found.name.as_deref() == Some(predefined::BRIDGE) && found.scope() == "local"
}

/// Converts a network with its members: this node's containers, the nodes with tasks in it and, if
/// the client asks for them, the services.
async fn detailed(call: &Call, store: &Store, found: &Network) -> api::Network {
    let peers = members::peers(store, &found.id);
    let is_verbose = call.query.flag("verbose");
    let shown = api::Network {
        containers: Some(containers::in_network(call, Some(found.id)).await),
        peers: (!peers.is_empty()).then_some(peers),
        services: is_verbose.then(|| members::services(store, &found.id)),
        ..network::write(found)
    };
    with_status(call, shown, &members::addresses(store, &found.id))
}

fn with_status(call: &Call, found: api::Network, assigned: &[Ipv4Addr]) -> api::Network {
    let status = call
        .version
        .has(52)
        .then(|| status::write(&found, assigned));
    api::Network { status, ..found }
}

/// Finds a network of this node's containers by name, id or id prefix.
async fn known(call: &Call) -> Option<api::Network> {
    let name = call.name.as_str();
    let rows = containers::known_networks(call);
    let named = rows.iter().find(|row| row.name == name);
    let row = named.or_else(|| {
        let mut rows = rows.iter();
        rows.find(|row| row.id.to_string().starts_with(name))
    })?;
    Some(api::Network {
        containers: Some(containers::in_network(call, Some(row.id)).await),
        ..network::of_row(row)
    })
}

/// Refuses reserved names and those of other networks, like moby.
pub(super) async fn check_new(call: &Call, spec: &NetworkSpec) -> Result<(), ApiError> {
    let name = spec.annotations.name.as_str();
    if RESERVED.contains(&name) {
        return Err(Error::forbidden(format!(
            "operation is not permitted on predefined {name} network"
        ))
        .into());
    }
    let store = match call.view().await {
        Ok(store) => Some(store),
        Err(_) => call.known().await.ok(),
    };
    let mut own = own(call, store.as_ref()).into_iter();
    let is_own = own.any(|own| own.name.as_deref() == Some(name));
    let local = call.backend.local_networks();
    let mut local = local.iter().map(|found| &found.spec.annotations.name);
    let of_swarm = || store.is_some_and(|store| store.network_by_name(name).is_some());
    if is_own || local.any(|local| local == name) || of_swarm() {
        return Err(Error::conflict(format!("network with name {name} already exists")).into());
    }
    Ok(())
}

fn created(id: NetworkId, warning: String) -> Answer {
    let created = api::NetworkCreated {
        id: Some(id.to_string()),
        warning: Some(warning),
    };
    call::json(StatusCode::CREATED, &created)
}

/// `POST /networks/create`.
pub async fn create(mut call: Call) -> Answer {
    let mut body = call.json::<api::NetworkCreate>().await?;
    if !body.has_config_from() {
        let driver = body.driver.as_deref().filter(|driver| !driver.is_empty());
        let mut options = call.backend.network_options(driver.unwrap_or("bridge"));
        options.extend(body.options.take().unwrap_or_default());
        body.options = Some(options);
    }
    let mut spec = network::read(body)?;
    super::ownership::label(&call, access::Kind::Network, &mut spec.annotations)?;
    check_new(&call, &spec).await?;
    wsw_api::network_options::refuse_restrictions(&spec)?;
    let warning = wsw_api::network_options::check(&spec)?.join("; ");
    if spec.scope == NetworkScope::Local {
        if let Some(user) = &call.user {
            user.require(Role::Admin, "a network without --driver overlay")?;
        }
        call.trail.begin().await?;
        let made = call.backend.local_network_create(spec).await?;
        return created(made.id, warning);
    }
    if !spec.is_overlay() {
        // The leader may have an earlier version, which would create an overlay network.
        call.view().await?.require(Feature::NodeNetworks)?;
    }
    match call
        .write(Write::CreateNetwork {
            spec: Box::new(spec),
        })
        .await?
    {
        Outcome::NetworkCreated { id } => created(id, warning),
        other => {
            Err(Error::internal(format!("creating a network was answered with {other:?}")).into())
        }
    }
}

/// `DELETE /networks/{id}`.
pub async fn remove(call: Call) -> Answer {
    let store = call.view().await;
    if let Some(name) = find_own(&call, store.as_ref().ok()).and_then(|found| found.name) {
        return Err(Error::forbidden(format!(
            "{name} is a pre-defined network and cannot be removed"
        ))
        .into());
    }
    if let Some(found) = find_local(&call, &call.name) {
        call.backend.local_network_remove(found.id).await?;
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let store = match store {
        Ok(store) => store,
        // `rm --force` takes "not found" for success.
        Err(cause) if is_manager(&call) => return Err(cause),
        Err(cause) => return Err(unavailable(&call, cause).await),
    };
    let id = resolve::network(&store, &call.name)?.id;
    call.write(Write::RemoveNetwork { id }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Returns true if a network was used, changed or removed while it was being removed.
fn is_passed_over(error: &Error) -> bool {
    matches!(
        error.class,
        Class::InvalidArgument | Class::NotFound | Class::Conflict | Class::Forbidden
    )
}

/// `POST /networks/prune`: removes the networks that no service and no running container uses.
pub async fn prune(call: Call) -> Answer {
    let filters = call.query.filters(PRUNE_FILTERS)?;
    let until = filters.until(call.backend.now())?;
    let is_wanted = |spec: &NetworkSpec, created: Time| {
        let labels = &spec.annotations.labels;
        filters.labels("label", labels)
            && filters.without_labels("label!", labels)
            && until.is_none_or(|until| created <= until)
    };
    let mut deleted = Vec::new();
    let used = in_use(&call);
    let local = call.backend.local_networks().into_iter();
    let unused =
        local.filter(|found| !used.contains(&found.id) && found.spec.driver != CONFIG_ONLY);
    for found in unused.filter(|found| is_wanted(&found.spec, found.created)) {
        match call.backend.local_network_remove(found.id).await {
            Ok(()) => deleted.push(found.spec.annotations.name),
            Err(error) if is_passed_over(&error) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // `system prune` must go on without a leader: a full disk may be the cause.
    let store = call.view().await.ok();
    let of_swarm: Vec<_> = store
        .iter()
        .flat_map(Store::networks)
        .filter(|found| is_wanted(&found.spec, found.meta.created_at))
        .cloned()
        .collect();
    let is_unused = |found: &Network| {
        let store = store.as_ref();
        store.is_some_and(|store| !store.is_network_used(&found.id))
    };
    for found in of_swarm.iter().filter(|found| is_unused(found)) {
        let write = Write::RemoveNetwork { id: found.id };
        match call.write(write).await {
            Ok(_) => deleted.push(found.name().to_owned()),
            Err(error) if is_passed_over(&error) => {}
            Err(error) => return Err(error.into()),
        }
    }
    call.backend.pruned(Kind::Network, 0);
    call::ok(&api::NetworksPruned {
        deleted: Some(deleted).filter(|deleted| !deleted.is_empty()),
    })
}
