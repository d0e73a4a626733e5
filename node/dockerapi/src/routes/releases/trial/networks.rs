//! The networks of a release in its trial.

use super::{Trial, of};
use crate::call::Call;
use crate::convert::network;
use crate::error::ApiError;
use crate::routes::networks;
use wsw_api::control::Write;
use wsw_api::network::{NetworkScope, NetworkSpec};
use wsw_engine_types::network::NetworkCreate;
use wsw_engine_types::release::Action;
use wsw_engine_types::release::ReleaseRequest;
use wsw_engine_types::service::ServiceSpec;
use wsw_planner::{Store, release};

fn read(call: &Call, mut body: NetworkCreate) -> Result<NetworkSpec, ApiError> {
    let mut options = call.backend.network_options(body.driver());
    options.extend(body.options.take().unwrap_or_default());
    body.options = Some(options);
    Ok(network::read(body)?)
}

/// Refuses a network of this node alone, which `network ls` lists although a service cannot use it.
pub(super) fn check_not_local(
    call: &Call,
    copy: &Store,
    spec: &ServiceSpec,
) -> Result<(), ApiError> {
    let mut targets = spec.task().networks().iter().map(|it| it.target());
    let local = call.backend.local_networks();
    let is_local = |name: &&str| {
        copy.network_by_name(name).is_none()
            && local.iter().any(|it| it.spec.annotations.name == *name)
    };
    targets.find(is_local).map_or(Ok(()), |name| {
        Err(ApiError::invalid(format!(
            "network {name} belongs to one node, and services need a network of the swarm; remove it, and run `wsw network create --driver overlay --attachable {name}`"
        )))
    })
}

impl Trial {
    /// Gives the copy the networks of the request, in the place of those that are in their way.
    pub(super) async fn add_networks(
        &mut self,
        call: &Call,
        copy: &mut Store,
        request: &ReleaseRequest,
    ) -> Result<(), ApiError> {
        let mut wanted = Vec::new();
        for body in request.networks() {
            let named = |error| of("network", body.name(), error);
            let spec = read(call, body.clone()).map_err(named)?;
            let known = copy.network_by_name(body.name());
            if known.is_none_or(|it| it.spec.options != spec.options) {
                wsw_api::network_options::refuse_restrictions(&spec)
                    .map_err(|it| named(it.into()))?;
            }
            wanted.push(spec);
        }
        self.swaps = match request.restores {
            Some(number) => release::swaps_back(copy, &call.name, number),
            None => release::swaps(
                copy,
                (&call.name, request.kept()),
                &wanted,
                &mut rand::random,
            ),
        };
        for swap in self.swaps.clone() {
            let [old, new] = [swap.old.1, swap.new.1].map(|it| it.annotations.name);
            let detail = match old == new {
                true => "replaced".to_owned(),
                false => format!("replaces {old}"),
            };
            self.note("network", &new, Action::Update, vec![detail]);
        }
        release::try_swaps(copy, &self.swaps, call.backend.now())?;
        for spec in wanted {
            let name = spec.annotations.name.clone();
            let added = self.add_network(call, copy, spec).await;
            added.map_err(|error| of("network", &name, error))?;
        }
        Ok(())
    }

    async fn add_network(
        &mut self,
        call: &Call,
        copy: &mut Store,
        spec: NetworkSpec,
    ) -> Result<(), ApiError> {
        let name = &spec.annotations.name;
        if let Some(known) = copy.network_by_name(name) {
            if release::is_another(&known.spec, &spec) {
                self.warnings.push(format!(
                    "network {name} exists with other settings, which it keeps: it is not this release's alone"
                ));
            }
            return Ok(());
        }
        if spec.scope == NetworkScope::Local {
            return Err(ApiError::invalid(
                "Scope: services need a network of the swarm",
            ));
        }
        networks::check_new(call, &spec).await.map_err(|mut error| {
            if error.status == http::StatusCode::CONFLICT {
                error.message += "; if it is that of Compose, run `docker compose down`, after you have named the anonymous volumes that you need as external ones";
            }
            error
        })?;
        self.note("network", name, Action::Create, Vec::new());
        let spec = Box::new(spec);
        self.write(call, copy, Write::CreateNetwork { spec })
    }
}
