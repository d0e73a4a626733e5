//! Who owns what. **A thing belongs to the stack that is on record for it, never to one that can spell its name.**
//!
//! [`Store::owner`] reads the record, and [`Store::may_use`] adds the shares. A share allows the use of a thing,
//! and no decision about it. A name gets an owner only while nothing stands behind it (`names`), and the record
//! outlives its object as long as anything may (`store/remains.rs`).
//!
//! | thing | its record | asked by |
//! |---|---|---|
//! | service, network, secret, config | the stack's label, which no update changes | `users`, `needs`, `store/restricted.rs` |
//! | task, log, event, route | those of its service, by its id | the same, `hosts`, and `dockerapi`'s guard |
//! | access log of a host | the stack and generation of the route that got the request | `hosts::access_log` |
//! | release, source | the stack that it is stored under | `users`; each step looks its service up by `Store::service_in` |
//! | store, volume, its old copies and its standby | the table of owners | `names`, `users`, `store/restricted.rs` |
//! | a volume's backups, standby, failover and moves | the same: only its owner's labels count | [`borrowed`], [`steers`] |
//! | name of a deleted volume | its owner, its remains, or else the repository | `names`, `dockerapi`'s `ownership` |
//! | snapshot | its tag | [`snapshot_owner`] for pruning, [`has_snapshot`] for lists and restores |
//! | name of an image | the table of owners, or its remains | [`image_rules`] |
//! | tag of a restored image | the owner of the name, or else the tag as the backup has saved it | [`decides_tag`] |
//! | the image behind a tag, digest or ID | who built it, how it came to a node, or the answer of its registry | `Images::check_use`, for services, releases, builds, `inspect`, `history` and `tag` |
//! | what the tag of a user's service means later | the digest that the service got with it | `dockerapi`'s `service_images` |
//! | the parts of an image | the repositories in which a node has had them | `images`: `store/sharing.rs`, for every pull and copy |
//! | cache of builds | the stack and its generation | [`build_rules`] |
//!
//! A user can write a name before others do, as an object or as a reference. `references` has the rule for both orders.
//!
//! | reference | a user's object came first | a user's reference came first |
//! |---|---|---|
//! | joined service | `check_reference` | `check_unclaimed` refuses the service |
//! | `wsw.after`, service in a route | `Store::full_name`, `check_reference` | `Store::service_of_label`, at each lookup |
//! | original of a one-off task | `check_reference` | read only when the copy is written |
//! | network of a service or standalone container | `check_reference` | it is an id |
//! | secret or config of a service | `check_reference` | it is an id |
//! | their versions | `check_family`, and a rollover stays with one owner | `Store::may_read` |
//! | secret or config in a label | `Store::full_name`, `check_reference` | it has to exist, and `Store::may_read` |
//! | secret of the swarm's backups, alerts or ACME account | `check_reference`, and `names` keeps it taken | users write none |
//! | secret of a source | `secret_of_source`, at each lookup | users write none |
//! | volume, store, image, pattern of volumes | `check_reference` | the reference takes the name; one that begins with a placeholder, all without a stack's prefix |
//! | DNS name | `check_unclaimed`, for the full name of a service | `hosts`; a short name in a shared network is anybody's |
//! | host of a route | `hosts`: it needs a grant, and yields to better claims (`store/routes/precedence.rs`) | the same |
//! | stack, project, source, standalone container | only administrators name them | users name none |
//!
//! `Node::check_meant` applies the same rule outside of the state, on a worker by [`super::taken_names`]. Its callers are
//! the image store (`store/names.rs`), the bases of builds, the creation of a standalone container, and `dockerapi`'s
//! `ownership::check_meant` for what an administrator writes to a volume, store, secret or config.

use super::asks::Asks;
use crate::Store;
use std::collections::BTreeSet;
use wsw_api::access::{
    BuildRules, Grant, ImageRules, Kind, Name, identity, nearest_stack, stack_of,
};
use wsw_api::feature::Feature;
use wsw_api::host_labels;
use wsw_api::labels::ONE_OFF;
use wsw_api::spec::{Mount, ServiceSpec};
use wsw_api::volume::Snapshot;
use wsw_api::volume::settings::{StandbySettings, moves_on_drain};

/// Digits of the ID of a snapshot that an old restic reports.
const SHORT_ID: usize = 8;

/// True if a stack with grants uses a volume or service that is another's.
pub(crate) fn is_borrowed(view: &Store, spec: &ServiceSpec, name: &Name) -> bool {
    let stack = view.guarded(stack_of(&spec.annotations.labels));
    stack.is_some_and(|stack| match view.owner(name) {
        Some(owner) => owner != stack,
        None => view.is_granted(stack, &Grant::Share(name.clone())),
    })
}

/// Returns what has to be on one node with the tasks of a service: itself, its volumes, and whom it joins.
fn ties(view: &Store, spec: &ServiceSpec) -> Vec<Name> {
    if spec.mode.is_global() {
        return Vec::new();
    }
    let volumes = Asks::of(view, spec).names();
    let services = (spec.task.container.joins()).chain([spec.annotations.name.as_str()]);
    (volumes.filter(|it| it.kind == Kind::Volume))
        .chain(services.map(|it| Name::new(Kind::Service, it)))
        .collect()
}

/// Returns a volume or service of others that would follow the volumes of a service to another node. The tie
/// may lead through the other services of its stack.
pub(super) fn borrowed(view: &Store, spec: &ServiceSpec, stack: &[&ServiceSpec]) -> Option<Name> {
    let mut unreached = Vec::from_iter(stack.iter().map(|it| ties(view, it)));
    let mut open = ties(view, spec);
    while let Some(name) = open.pop() {
        let is_new = || name.kind == Kind::Service && view.service_by_name(&name.name).is_none();
        if is_borrowed(view, spec, &name) && !is_new() {
            return Some(name);
        }
        let reached = unreached.extract_if(.., |own| own.iter().any(|it| it.overlaps(&name)));
        open.extend(reached.flatten());
    }
    None
}

/// True if labels of the service ask for a standby or for moves.
pub(super) fn wants_to_steer(spec: &ServiceSpec) -> bool {
    let own = &spec.annotations.labels;
    let mounts = spec.task.container.mounts.iter().filter_map(Mount::labels);
    let mut places = mounts.chain([own]).map(|labels| [labels, own]);
    places.any(|it| StandbySettings::read(&it).is_some() || moves_on_drain(it))
}

/// True if the labels of a service decide where its volumes are. A write refuses those that would not, but a
/// volume can get another owner later.
pub(crate) fn steers(view: &Store, spec: &ServiceSpec) -> bool {
    let stack = view.guarded(stack_of(&spec.annotations.labels));
    stack.filter(|_| wants_to_steer(spec)).is_none_or(|stack| {
        let all = Vec::from_iter(view.services_of(stack).map(|it| &*it.spec));
        borrowed(view, spec, &all).is_none()
    })
}

/// Returns the images that a service has been given, now or in a release. A one-off task has those of its
/// original. No other service gets them from there: their login or share may have been withdrawn.
pub fn images_of(view: &Store, stack: &str, spec: &ServiceSpec) -> BTreeSet<String> {
    let name = spec.annotations.name.as_str();
    let of_stack = |name: &str| {
        let service = view.service_by_name(name);
        service.filter(|it| stack_of(&it.spec.annotations.labels) == Some(stack))
    };
    let own = of_stack(name).into_iter();
    let original = (spec.task.container.labels.get(ONE_OFF)).and_then(|it| of_stack(it));
    let parts = view.releases_of(stack).filter_map(|it| it.parts.get(name));
    let specs = (own.flat_map(|it| it.previous_spec.iter().chain([&it.spec])))
        .chain(original.map(|it| &it.spec))
        .chain(parts.filter_map(|it| it.spec.as_ref()));
    specs
        .flat_map(|it| host_labels::images(&it.task.container))
        .collect()
}

/// True if a restore may take a service's `NAME:TAG@DIGEST` for what the tag means. Nothing checks that tag when the
/// service is written, so a stack with grants decides only about its own images.
pub fn decides_tag(view: &Store, spec: &ServiceSpec, image: &str) -> bool {
    let name = Name::of_image(image);
    let owner = || (view.owner(&name)).or_else(|| nearest_stack(&name, view.stacks()));
    let stack = view.guarded(stack_of(&spec.annotations.labels));
    stack.is_none_or(|stack| owner() == Some(stack))
}

fn identity_of_owner(view: &Store, volume: &str) -> Option<String> {
    let stack = view.owner(&Name::new(Kind::Volume, volume))?;
    Some(identity(stack, view.generation(stack)))
}

/// Returns the owner with which the next snapshot of a volume is tagged. A volume whose snapshots have none goes on
/// so, since it would lose them otherwise.
pub(crate) fn snapshot_owner(view: &Store, volume: &str) -> Option<String> {
    let last = (view.volume_claim(volume)).and_then(|it| it.backups.last.as_ref());
    let is_tagged = last.is_none_or(|(_, it)| it.owner.is_some());
    identity_of_owner(view, volume).filter(|_| is_tagged && view.knows(Feature::Owners))
}

/// True if a snapshot in the repository of a volume belongs to that volume's stack.
pub fn has_snapshot(view: &Store, volume: &str, snapshot: &Snapshot) -> bool {
    let name = Name::new(Kind::Volume, volume);
    // The stack has deleted a volume of its own whose snapshots have no tags.
    let remains = view.remains().get(&name).filter(|it| it.has_untagged);
    let heir = remains.and_then(|it| it.heir.as_deref());
    let is_heir = heir.is_some() && heir == view.owner(&name);
    let owner = identity_of_owner(view, volume);
    // A home of version 0.4.0 writes no tag, but the claim says for whom its last snapshot was made.
    let last = (view.volume_claim(volume)).and_then(|it| it.backups.last.as_ref());
    let is_last = last.is_some_and(|(_, it)| {
        it.owner == owner && it.id.len() >= SHORT_ID && snapshot.id.starts_with(&it.id)
    });
    match &snapshot.owner {
        Some(_) => snapshot.owner == owner,
        None => is_heir || is_last || snapshot_owner(view, volume).is_none(),
    }
}

/// Returns the limits of a user's build for a stack.
pub fn build_rules(view: &Store, stack: &str, is_unattended: bool) -> BuildRules {
    BuildRules {
        images: image_rules(view, stack),
        is_privileged: view.is_granted(stack, &Grant::Privileged),
        is_unattended,
        reaches_metadata: view.is_granted(stack, &Grant::Metadata),
        memory_bytes: view.memory_grant(stack),
    }
}

/// Returns the rules for the images of a stack.
pub fn image_rules(view: &Store, stack: &str) -> ImageRules {
    let mut rules = ImageRules {
        stack: stack.to_owned(),
        generation: view.generation(stack),
        stacks: view.stacks().into_iter().map(str::to_owned).collect(),
        ..ImageRules::default()
    };
    for (name, owner) in view
        .owners()
        .iter()
        .filter(|(name, _)| name.kind == Kind::Image)
    {
        match owner == stack {
            true => rules.allowed.push(name.clone()),
            false => rules.foreign.push(name.clone()),
        }
    }
    let left = view.remains().iter();
    let left =
        left.filter(|(name, it)| name.kind == Kind::Image && it.heir.as_deref() != Some(stack));
    rules.foreign.extend(left.map(|(name, _)| name.clone()));
    for grant in view
        .grants()
        .get(stack)
        .into_iter()
        .flat_map(|it| it.iter())
    {
        match grant {
            Grant::Share(name) => rules.allowed.push(name.clone()),
            Grant::Registry(source) => rules.registries.push(source.clone()),
            _ => {}
        }
    }
    rules
}
