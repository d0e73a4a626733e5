//! Guards for the networks, secrets, configs and ports that a service uses.

use crate::Store;
use crate::refusal::invalid;
use std::collections::BTreeSet;
use wsw_api::entry::Guard;
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::{PayloadId, ServiceId};
use wsw_api::network::{NetworkAttachment, NetworkScope};
use wsw_api::object::Service;
use wsw_api::overlay::shim::{MAX_ALIAS_BYTES, alias_bytes};
use wsw_api::payload::{PayloadKind, PayloadRef};
use wsw_api::spec::{PortConfig, PublishMode, TaskSpec};

/// Maximum networks of one service.
const MAX_ATTACHMENTS: usize = 64;

/// Returns the guards for everything that the service uses, or the reason why it cannot use it.
pub(crate) fn guards(view: &Store, service: &Service) -> Result<Vec<Guard>> {
    let task = &service.spec.task;
    let mut guards = networks(view, &task.networks)?;
    guards.extend(payloads(view, task)?);
    guards.extend(ports(service.id, &service.ports));
    Ok(guards)
}

/// Returns the guards of a service's attachments, or the reason why one is refused.
fn networks(view: &Store, attachments: &[NetworkAttachment]) -> Result<Vec<Guard>> {
    if attachments.len() > MAX_ATTACHMENTS {
        return Err(invalid(format!(
            "Networks: {} are too many; use at most {MAX_ATTACHMENTS}",
            attachments.len()
        )));
    }
    for (at, attachment) in attachments.iter().enumerate() {
        let network = view
            .network(&attachment.network)
            .ok_or_else(|| Error::not_found(format!("network {} not found", attachment.network)))?;
        if network.spec.scope != NetworkScope::Swarm {
            let name = network.name();
            return Err(Error::forbidden(format!(
                "The network {name} cannot be used with services. Only networks scoped to the swarm can be used, such as those created with the overlay driver."
            )));
        }
        if attachments
            .iter()
            .take(at)
            .any(|other| other.network == attachment.network)
        {
            return Err(invalid(format!(
                "Networks: {} is named twice",
                network.name()
            )));
        }
        let aliases = attachment.aliases.iter();
        let bytes: usize = aliases.map(|alias| alias_bytes(alias)).sum();
        if bytes > MAX_ALIAS_BYTES {
            return Err(invalid(format!(
                "Networks.Aliases: {bytes} bytes are too many in network {}; use at most {MAX_ALIAS_BYTES}",
                network.name()
            )));
        }
    }
    Ok(attachments
        .iter()
        .map(|attachment| Guard::NetworkExists(attachment.network))
        .collect())
}

/// Returns guards for the references of a spec, or the error for those that name nothing.
fn payloads(view: &Store, task: &TaskSpec) -> Result<Vec<Guard>> {
    let references = &task.container.payloads;
    if references.is_empty() {
        return Ok(Vec::new());
    }
    view.require(Feature::Payloads)?;
    for kind in [PayloadKind::Secret, PayloadKind::Config] {
        let missing: Vec<&str> = references
            .iter()
            .filter(|reference| reference.kind == kind && !exists(view, reference))
            .map(|reference| reference.name.as_str())
            .collect();
        if !missing.is_empty() {
            let plural = if missing.len() == 1 { "" } else { "s" };
            return Err(invalid(format!(
                "{}{plural} not found: {}",
                kind.as_str(),
                missing.join(", ")
            )));
        }
    }
    let ids: BTreeSet<PayloadId> = references.iter().map(|reference| reference.id).collect();
    Ok(ids.into_iter().map(Guard::PayloadExists).collect())
}

/// True if the payload exists and has, or had before a newer version replaced it, the name in the
/// reference: clients send the references of a service back as they were made.
fn exists(view: &Store, reference: &PayloadRef) -> bool {
    view.payload(&reference.id).is_some_and(|payload| {
        let rest = payload.name().strip_prefix(reference.name.as_str());
        payload.kind == reference.kind
            && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(".v"))
    })
}

fn ports(id: ServiceId, ports: &[PortConfig]) -> impl Iterator<Item = Guard> + '_ {
    ports
        .iter()
        .filter(|port| port.mode == PublishMode::Ingress)
        .map(move |port| Guard::PortFree(id, port.protocol, port.published))
}
