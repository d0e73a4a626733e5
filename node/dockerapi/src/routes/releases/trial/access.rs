//! The grants of a stack in the trial of its release.
//!
//! Invariant: they are checked before any node is asked about paths, and before any object of another stack is
//! compared with one of the request.

use super::{Trial, Wanted, is_of};
use crate::call::Call;
use crate::error::ApiError;
use crate::resolve;
use crate::routes::ownership;
use wsw_api::Error;
use wsw_api::access::{Kind, Name, stack_of};
use wsw_api::control::Write;
use wsw_api::payload::PayloadKind;
use wsw_api::spec::ServiceSpec;
use wsw_engine_types::Map;
use wsw_engine_types::release::ReleaseRequest;
use wsw_planner::{Store, access, release};

/// Refuses the objects of a user's request that are not of its stack.
pub(super) fn check_objects(
    call: &Call,
    view: &Store,
    request: &ReleaseRequest,
) -> Result<(), Error> {
    if call.restricted().is_none() {
        return Ok(());
    }
    let stack = call.name.as_str();
    let check = |kind: Kind, name: &str, labels: &Map, exists: bool| {
        let is_own = !exists || view.owner(&Name::new(kind, name)) == Some(stack);
        let refusal = || {
            format!(
                "{} {name} is not of stack {stack}; choose another name",
                kind.as_str()
            )
        };
        (is_own && stack_of(labels) == Some(stack))
            .then_some(())
            .ok_or_else(|| Error::forbidden(refusal()))
    };
    for (kind, all) in [
        (PayloadKind::Secret, request.secrets()),
        (PayloadKind::Config, request.configs()),
    ] {
        for body in all {
            let exists = view.payload_by_name(kind, body.name()).is_some();
            check(kind.into(), body.name(), body.labels(), exists)?;
        }
    }
    // One that exists is used as it is, if it is shared.
    (request.networks().iter())
        .try_for_each(|it| check(Kind::Network, it.name(), it.labels(), false))?;
    for spec in request.services().iter().map(|service| service.spec()) {
        let exists = view.service_by_name(spec.name()).is_some();
        check(Kind::Service, spec.name(), spec.labels(), exists)?;
        // The refusal would name the network whose id begins like this.
        for target in spec
            .task()
            .networks()
            .iter()
            .chain(spec.networks())
            .map(|it| it.target())
        {
            let is_new = request.networks().iter().any(|it| it.name() == target);
            if !is_new && resolve::network(view, target).is_ok_and(|it| it.name() != target) {
                return Err(Error::not_found(format!("network {target} not found")));
            }
        }
    }
    Ok(())
}

impl Trial {
    /// Takes the names of new volumes and stores, and refuses what the stack has no grants for.
    pub(super) async fn check_grants(
        &mut self,
        call: &Call,
        copy: &mut Store,
        wanted: &Wanted,
    ) -> Result<(), ApiError> {
        let Some(stack) = copy.guarded(Some(&call.name)) else {
            return Ok(());
        };
        let is_changed = |spec: &&ServiceSpec| {
            let current = copy.service_by_name(&spec.annotations.name);
            is_of(spec, stack)
                && current.is_none_or(|it| !release::difference(&it.spec, spec).is_empty())
        };
        let specs: Vec<_> = wanted
            .values()
            .filter_map(|it| it.0.as_ref())
            .filter(is_changed)
            .collect();
        if let Some(write) = ownership::for_services(call, copy, stack, &specs).await {
            self.write(call, copy, write)?;
        }
        Ok(access::check_services(copy, stack, &specs)?)
    }

    /// Gives the stack the anonymous volume of one of its tasks, which a release is about to claim.
    pub(super) fn take_left_behind(
        &mut self,
        call: &Call,
        copy: &mut Store,
        volume: &str,
    ) -> Result<(), ApiError> {
        let (stack, name) = (call.name.clone(), Name::new(Kind::Volume, volume));
        let is_anonymous = volume.len() == 64 && wsw_api::reference::is_hex(volume);
        if !is_anonymous || copy.guarded(Some(&stack)).is_none() || copy.may_use(&stack, &name) {
            return Ok(());
        }
        let names = vec![name];
        self.write(call, copy, Write::TakeNames { stack, names })
    }
}
