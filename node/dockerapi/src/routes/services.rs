//! `/services`: services of the cluster.

use super::transfers;
use crate::call::{self, Call};
use crate::convert::changed_settings;
use crate::convert::service;
use crate::error::{Answer, ApiError};
use crate::filters::Filters;
use crate::names;
use crate::resolve;
use crate::routes::{gateway, hidden_passwords, ownership, payloads, service_networks};
use http::{HeaderMap, StatusCode, header};
use wsw_api::access::stack_of;
use wsw_api::control::{Rollback, Write};
use wsw_api::entry::Outcome;
use wsw_api::feature::Feature;
use wsw_api::labels::ONE_OFF;
use wsw_api::registry::{AuthFrom, RegistryAuth};
use wsw_api::spec::{ServiceMode, ServiceSpec, TaskSpec};
use wsw_api::{Error, Service};
use wsw_engine_types::{self as model, service as api};
use wsw_planner::plan::has_converged_by_load;

/// Beginning of the name with which docker's client introduces itself.
const DOCKER_CLIENT: &[u8] = b"Docker-Client/";
const FILTERS: &[&str] = &["id", "label", "mode", "name", "runtime"];

/// `GET /services`.
pub async fn list(call: Call) -> Answer {
    let filters = call.query.filters(FILTERS)?;
    let modes = ["replicated", "global", "replicated-job", "global-job"];
    if let Some(value) = filters.get("mode").find(|value| !modes.contains(value)) {
        return Err(filters.bad("mode", value));
    }
    let store = call.view().await?;
    let (defaults, status) = (call.query.flag("insertDefaults"), call.query.flag("status"));
    let found = store.services().filter(|found| matches(found, &filters));
    let problems = match status {
        true => super::problems::of(&call, &store).await,
        false => Default::default(),
    };
    let problem = |found: &Service| {
        let problem = *problems.of_service(&found.id).first()?;
        Some(api::Problem {
            kind: Some(problem.kind.as_str().to_owned()),
            reason: Some(problem.explanation()),
        })
    };
    let services: Vec<_> = found
        .map(|found| api::Service {
            problem: problem(found),
            ..service::object(&store, found, defaults, status)
        })
        .collect();
    call::ok(&services)
}

fn matches(found: &Service, filters: &Filters) -> bool {
    let mode = match found.spec.mode {
        ServiceMode::Replicated { .. } => "replicated",
        ServiceMode::Global => "global",
        ServiceMode::ReplicatedJob { .. } => "replicated-job",
        ServiceMode::GlobalJob => "global-job",
    };
    filters.id(&found.id)
        && filters.prefix("name", found.name())
        && filters.exact("mode", mode)
        && filters.exact("runtime", "container")
        && filters.labels("label", &found.spec.annotations.labels)
}

/// `GET /services/{id}`.
pub async fn inspect(call: Call) -> Answer {
    let store = call.view().await?;
    let found = resolve::service(&store, &call.name)?;
    let defaults = call.query.flag("insertDefaults");
    let mut shown = service::object(&store, &found, defaults, false);
    // `docker service inspect` asks for the defaults; the commands that wait for a service do not.
    let may_wait = !defaults && is_docker_client(&call.headers);
    if may_wait && has_converged_by_load(&store, &found) {
        shown.update_status = Some(service::converged_by_load(&found));
    }
    call::ok(&shown)
}

fn is_docker_client(headers: &HeaderMap) -> bool {
    let name = headers.get(header::USER_AGENT);
    name.is_some_and(|name| name.as_bytes().starts_with(DOCKER_CLIENT))
}

/// Returns the stored login of the service whose image a one-off task runs. No client can read it.
async fn login_of_original(
    call: &Call,
    copy: &ServiceSpec,
) -> Result<Option<RegistryAuth>, ApiError> {
    let Some(name) = copy.task.container.labels.get(ONE_OFF) else {
        return Ok(None);
    };
    let state = call.backend.view().await?;
    let original = state.service_by_name(name).filter(|original| {
        let stack = stack_of(&original.spec.annotations.labels);
        let is_of_same_stack = stack.is_some() && stack == stack_of(&copy.annotations.labels);
        original.spec.task.container.image == copy.task.container.image
            && (call.restricted()).is_none_or(|user| is_of_same_stack && user.has_stack(stack))
    });
    Ok(original.and_then(|it| state.registry_auth(&it.id)?.current))
}

/// `POST /services/create`.
pub async fn create(mut call: Call) -> Answer {
    let mut body = call.json::<api::ServiceSpec>().await?;
    let has_host = resolve_names(&call, &mut body).await?;
    let mut spec = service::read(body)?;
    spec.task.host_network = has_host;
    service_networks::add_specs(&call, &mut spec.task).await?;
    if spec.annotations.name.is_empty() {
        let store = call.view().await?;
        spec.annotations.name =
            names::choose(rand::random(), |name| store.service_by_name(name).is_some());
    }
    ownership::label_service(&call, &mut spec)?;
    hidden_passwords::of_new_service(&call, &mut spec.task).await?;
    changed_settings::check(&spec.task, None)?;
    check_features(&call, &spec).await?;
    let auth = match transfers::auth(&call.headers, &spec.task.container.image)? {
        None => login_of_original(&call, &spec).await?,
        given => given,
    };
    super::service_images::admit(&call, &mut spec, auth.clone()).await?;
    check_image(&call, &spec.task, auth.as_ref()).await?;
    let mut advice = review_image(&call, &spec.task).await?;
    advice.extend(super::restrictions::check(&call, &spec, None, auth.as_ref()).await?);
    advice.extend(gateway::check_certificates(&call, None, &spec).await?);
    let write = Write::CreateService {
        spec: Box::new(spec.clone()),
    };
    let write = match auth {
        Some(auth) => Write::WithRegistryAuth {
            write: Box::new(write),
            auth: Some(auth),
            from: AuthFrom::Spec,
        },
        None => write,
    };
    match ownership::write_service(&call, &spec, write).await? {
        Outcome::ServiceCreated { id, mut warnings } => {
            warnings.extend(advice);
            let warnings = (!warnings.is_empty()).then_some(warnings);
            call::json(
                StatusCode::CREATED,
                &model::Created {
                    id: Some(id.to_string()),
                    warnings: Some(warnings),
                },
            )
        }
        other => {
            Err(Error::internal(format!("creating a service was answered with {other:?}")).into())
        }
    }
}

/// Refuses settings that a leader of an earlier version would drop or ignore.
async fn check_features(call: &Call, spec: &ServiceSpec) -> Result<(), ApiError> {
    let mounts = &spec.task.container.mounts;
    if mounts.iter().any(|mount| !mount.propagation().is_default()) {
        call.view().await?.require(Feature::BindPropagation)?;
    }
    if !spec.task.resources.swap.is_default() {
        call.view().await?.require(Feature::Swap)?;
    }
    for feature in spec.task.feature().into_iter().chain(spec.feature()) {
        call.view().await?.require(feature)?;
    }
    Ok(())
}

/// `POST /services/{id}/update`.
pub async fn update(mut call: Call) -> Answer {
    let version = call.query.version("service")?;
    let rollback = match call.query.get("rollback").unwrap_or_default() {
        "" | "none" => Rollback::No,
        "previous" => Rollback::Previous,
        other => {
            return Err(ApiError::invalid(format!(
                "unrecognized rollback option {other}"
            )));
        }
    };
    let mut body = call.json::<api::ServiceSpec>().await?;
    let has_host = resolve_names(&call, &mut body).await?;
    let mut spec = service::read(body)?;
    spec.task.host_network = has_host;
    service_networks::add_specs(&call, &mut spec.task).await?;
    let current = resolve::service(&call.view().await?, &call.name)?;
    hidden_passwords::of_service(&mut spec.task, Some(&current))?;
    changed_settings::check(&spec.task, Some(&current.spec.task))?;
    check_features(&call, &spec).await?;
    let auth = transfers::auth(&call.headers, &spec.task.container.image)?;
    let from = match call.query.get("registryAuthFrom").unwrap_or_default() {
        "" | "spec" => AuthFrom::Spec,
        "previous-spec" => AuthFrom::PreviousSpec,
        other => {
            return Err(ApiError::invalid(format!(
                "unsupported registryAuthFrom value: {other:?}; use spec or previous-spec"
            )));
        }
    };
    super::service_images::admit(&call, &mut spec, auth.clone()).await?;
    let has_new_image = spec.task.container.image != current.spec.task.container.image;
    if has_new_image && rollback == Rollback::No {
        check_image(&call, &spec.task, auth.as_ref()).await?;
    }
    let mut warnings = Vec::new();
    if spec.task.container != current.spec.task.container && rollback == Rollback::No {
        warnings = review_image(&call, &spec.task).await?;
    }
    if rollback == Rollback::No {
        let ignored = super::restrictions::check(&call, &spec, Some(&current), auth.as_ref());
        warnings.extend(ignored.await?);
        warnings.extend(gateway::check_certificates(&call, Some(&current), &spec).await?);
        warnings.extend(super::stopped_services::keep_volumes(&call, &current, &mut spec).await?);
    }
    let write = Write::UpdateService {
        id: current.id,
        version,
        spec: Box::new(spec.clone()),
        rollback,
        is_scaling: auth.is_none() && call.query.get("registryAuthFrom").is_none(),
    };
    let write = Write::WithRegistryAuth {
        write: Box::new(write),
        auth,
        from,
    };
    if let Outcome::Warnings(more) = ownership::write_service(&call, &spec, write).await? {
        warnings.extend(more);
    }
    call::ok(&model::Updated {
        warnings: (!warnings.is_empty()).then_some(warnings),
    })
}

/// Refuses a Wasm image at a registry that cannot run here, before anything is made of it. The content
/// of an image without a digest is not checked: its tag may change until a task pulls it, and a client
/// that did not resolve it could not reach the registry, or was not allowed to ask it.
pub(super) async fn check_image(
    call: &Call,
    task: &TaskSpec,
    auth: Option<&RegistryAuth>,
) -> Result<(), ApiError> {
    let image = &task.container.image;
    let lookup = call.lookup(image, auth.cloned()).await.ok();
    if !image.contains('@') {
        (call.backend.image_check_bare_tag(image, lookup.as_ref())).await?;
    } else if let Some(lookup) = lookup.filter(|_| !task.placement.is_for_containers()) {
        call.backend.image_check(&lookup).await?;
    }
    Ok(())
}

/// Compares a Wasm image with the service's settings, if this node has it. Returns warnings.
pub(super) async fn review_image(call: &Call, task: &TaskSpec) -> Result<Vec<String>, Error> {
    match call.backend.image(&task.container.image).await {
        Ok(image) => image.review(&task.container),
        Err(_) => Ok(Vec::new()),
    }
}

/// Replaces names of networks, secrets and configs by ids. Only a spec with any of them needs the
/// cluster's state for that. Returns true if the service shares the network of its nodes.
async fn resolve_names(call: &Call, body: &mut api::ServiceSpec) -> Result<bool, ApiError> {
    let in_task = body
        .task
        .as_ref()
        .and_then(|task| task.networks.as_ref())
        .is_some_and(|networks| !networks.is_empty());
    let outside_task = body
        .networks
        .as_ref()
        .is_some_and(|networks| !networks.is_empty());
    if in_task || outside_task || payloads::has_references(body) {
        let store = call.view().await?;
        let has_host = service_networks::resolve_targets(&call.backend.local(), &store, body)?;
        payloads::resolve_references(&store, body)?;
        return Ok(has_host);
    }
    Ok(false)
}

/// `DELETE /services/{id}`.
pub async fn remove(call: Call) -> Answer {
    let store = call.view().await?;
    let id = resolve::service(&store, &call.name)?.id;
    call.write(Write::RemoveService { id }).await?;
    call::empty()
}
