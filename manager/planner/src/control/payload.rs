//! Writes to secrets and configs: create, new versions, labels, remove.
//!
//! Owns: the checks of SwarmKit's `controlapi/secret.go` and `config.go`, with their messages, and
//! the versions of a family.
//! Invariants: content never changes; a name that passes to a new version always names the newest
//! content.
//! Never: puts content into an error text.

use super::Decision;
use crate::access::{check_family, check_same_stack};
use crate::refusal::{Code, invalid, out_of_sequence, refuse};
use crate::{Mint, Store};
use std::sync::Arc;
use wsw_api::entry::{Change, Guard, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::PayloadId;
use wsw_api::object::Meta;
use wsw_api::payload::{Payload, PayloadKind, PayloadSpec, VERSION_OF};
use wsw_api::spec::Annotations;

/// Maximum length of a name that a user chooses; a replaced version gets a longer one.
const MAX_NAME: usize = 64;
/// Size limit of the encoded labels: besides the largest config, an entry has room for the labels
/// of two versions.
const MAX_LABEL_BYTES: usize = 8 * 1024;
/// Label of the objects of a stack.
pub(super) const STACK: &str = "com.docker.stack.namespace";

pub(super) fn create(
    view: &Store,
    kind: PayloadKind,
    spec: &PayloadSpec,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    view.require(Feature::Payloads)?;
    check_annotations(&spec.annotations)?;
    check_data(view, kind, spec)?;
    let name = spec.annotations.name.as_str();
    let earlier = spec
        .annotations
        .labels
        .get(VERSION_OF)
        .map(|label| find_earlier(view, kind, label))
        .transpose()?;
    if let Some(earlier) = earlier {
        check_same_stack(
            view,
            &earlier.spec.annotations.labels,
            &spec.annotations.labels,
        )?;
    }
    let rollover = earlier.is_some();
    if let Some(earlier) = earlier.filter(|earlier| earlier.name() == name) {
        if is_same(&earlier.spec, spec) && !super::gateway::is_passed_over(view, earlier) {
            return Ok(unchanged(earlier));
        }
        return Ok(replace(view, earlier, spec, rollover, mint));
    }
    if view.payload_by_name(kind, name).is_some() {
        return Err(refuse(
            Code::AlreadyExists,
            format!("{} {name} already exists", kind.as_str()),
        ));
    }
    // A name that is used again belongs to the family that began with it, if versions of it exist.
    if earlier.is_none() {
        check_family(view, (kind, name), &spec.annotations.labels)?;
    }
    let family = earlier.map_or(name, |earlier| earlier.family.as_str());
    let payload = next_version(view, (kind, family), spec, rollover, mint);
    let id = payload.id;
    Ok(Decision {
        guards: vec![Guard::PayloadNameAbsent(kind, name.to_owned())],
        changes: vec![Change::PutPayload(Arc::new(payload))],
        outcome: Outcome::PayloadCreated { id },
    })
}

/// Changes the labels. New content for an object of a stack is stored as a new version, because
/// `docker stack deploy` sends the content of its files this way; it updates the services itself.
pub(super) fn update(
    view: &Store,
    id: &PayloadId,
    version: u64,
    spec: &PayloadSpec,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    view.require(Feature::Payloads)?;
    let old = find(view, id)?;
    check_same_stack(view, &old.spec.annotations.labels, &spec.annotations.labels)?;
    let has_data = !spec.data.reveal().is_empty();
    let is_other_data = has_data && spec.data != old.spec.data;
    let is_of_stack = old.spec.annotations.labels.contains_key(STACK);
    if spec.annotations.name != old.name() || (is_other_data && !is_of_stack) {
        return Err(invalid("only updates to Labels are allowed"));
    }
    if old.meta.version != version {
        return Err(out_of_sequence());
    }
    check_labels(&spec.annotations)?;
    let is_other_template = has_data && spec.templated != old.spec.templated;
    if is_of_stack && (is_other_data || is_other_template) {
        check_data(view, old.kind, spec)?;
        let decision = replace(view, old, spec, false, mint);
        return Ok(Decision {
            outcome: Outcome::Done,
            ..decision
        });
    }
    // The mark of a version that a user has stored keeps routes from going back to an earlier one.
    let mut annotations = spec.annotations.clone();
    let mark = old
        .spec
        .annotations
        .labels
        .get(VERSION_OF)
        .filter(|_| is_of_stack);
    (annotations.labels).extend(mark.map(|it| (VERSION_OF.to_owned(), it.clone())));
    Ok(Decision {
        guards: vec![Guard::PayloadVersion(*id, version)],
        changes: vec![Change::DescribePayload {
            id: *id,
            annotations,
            rollover: old.rollover,
        }],
        outcome: Outcome::Done,
    })
}

pub(super) fn remove(view: &Store, id: &PayloadId) -> Result<Decision> {
    view.require(Feature::Payloads)?;
    super::gateway::check_unused(view, find(view, id)?)?;
    if let Some(reason) = view.payload_in_use(id) {
        return Err(invalid(reason));
    }
    super::alerts::check_unused(view, find(view, id)?)?;
    super::sources::check_unused(view, find(view, id)?)?;
    super::swarm_backups::check_unused(view, find(view, id)?)?;
    super::release::check_unused(view, find(view, id)?)?;
    super::service_volumes::check_unused(view, find(view, id)?)?;
    Ok(Decision {
        guards: vec![Guard::PayloadExists(*id), Guard::PayloadUnused(*id)],
        changes: vec![Change::RemovePayload(*id)],
        outcome: Outcome::Done,
    })
}

/// Stores the next version under the name of `old`, which gets a name with its version number.
fn replace(
    view: &Store,
    old: &Payload,
    spec: &PayloadSpec,
    rollover: bool,
    mint: &mut Mint<'_>,
) -> Decision {
    let payload = next_version(view, (old.kind, &old.family), spec, rollover, mint);
    let id = payload.id;
    let name = (old.version..)
        .map(|number| format!("{}.v{number}", old.name()))
        .find(|name| view.payload_by_name(old.kind, name).is_none())
        .unwrap_or_default();
    let renamed = Change::DescribePayload {
        id: old.id,
        annotations: Annotations {
            name: name.clone(),
            labels: old.spec.annotations.labels.clone(),
        },
        rollover: old.rollover,
    };
    Decision {
        guards: vec![
            Guard::PayloadVersion(old.id, old.meta.version),
            Guard::PayloadNameAbsent(old.kind, name),
        ],
        changes: vec![renamed, Change::PutPayload(Arc::new(payload))],
        outcome: Outcome::PayloadCreated { id },
    }
}

/// True if a new version would equal the current one: a script that stores the same file every day
/// must not restart services every day.
fn is_same(current: &PayloadSpec, new: &PayloadSpec) -> bool {
    let labels = |spec: &PayloadSpec| {
        let mut labels = spec.annotations.labels.clone();
        labels.remove(VERSION_OF);
        labels
    };
    current.data == new.data && current.templated == new.templated && labels(current) == labels(new)
}

/// Answers with the current version and changes nothing.
fn unchanged(current: &Payload) -> Decision {
    Decision {
        guards: vec![Guard::PayloadVersion(current.id, current.meta.version)],
        changes: Vec::new(),
        outcome: Outcome::PayloadCreated { id: current.id },
    }
}

fn next_version(
    view: &Store,
    (kind, family): (PayloadKind, &str),
    spec: &PayloadSpec,
    rollover: bool,
    mint: &mut Mint<'_>,
) -> Payload {
    let last = view
        .payload_versions(kind, family)
        .map(|payload| payload.version)
        .max();
    Payload {
        id: PayloadId::from_bytes(mint()),
        kind,
        meta: Meta::default(),
        spec: spec.clone(),
        family: family.to_owned(),
        version: last.unwrap_or(0).saturating_add(1),
        rollover,
    }
}

fn find<'a>(view: &'a Store, id: &PayloadId) -> Result<&'a Arc<Payload>> {
    view.payload(id)
        .ok_or_else(|| Error::not_found(format!("secret or config {id} not found")))
}

/// Returns the version that the label of a new one names.
fn find_earlier<'a>(view: &'a Store, kind: PayloadKind, label: &str) -> Result<&'a Payload> {
    view.payload_by_name(kind, label)
        .map(|payload| &**payload)
        .ok_or_else(|| {
            Error::not_found(format!(
                "label {VERSION_OF}: {} {label} not found",
                kind.as_str()
            ))
        })
}

fn check_annotations(annotations: &Annotations) -> Result<()> {
    let name = annotations.name.as_str();
    if name.is_empty() {
        return Err(invalid("name must be provided"));
    }
    let is_end = |byte: Option<u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric());
    let is_valid = name.len() <= MAX_NAME
        && is_end(name.bytes().next())
        && is_end(name.bytes().next_back())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if !is_valid {
        return Err(invalid(
            "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]",
        ));
    }
    check_labels(annotations)
}

fn check_labels(annotations: &Annotations) -> Result<()> {
    let bytes = crate::encoding::size(&annotations.labels);
    if bytes > MAX_LABEL_BYTES {
        return Err(invalid(format!(
            "Labels: {bytes} bytes are too many; use at most {MAX_LABEL_BYTES}"
        )));
    }
    Ok(())
}

fn check_data(view: &Store, kind: PayloadKind, spec: &PayloadSpec) -> Result<()> {
    let (bytes, limit) = (spec.data.reveal().len(), kind.max_bytes());
    if (1..limit).contains(&bytes) {
        super::alerts::check_payload(view, kind, spec)?;
        super::swarm_backups::check_payload(view, kind, spec)?;
        return super::gateway::check_payload(view, kind, spec);
    }
    Err(invalid(format!(
        "{} data must be larger than 0 and less than {limit} bytes",
        kind.as_str()
    )))
}

#[cfg(test)]
mod tests;
