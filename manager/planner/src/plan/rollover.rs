//! Rollover: updates services to a new version of a secret or config that they use.
//!
//! Owns: the new specs. The services' own update configs decide how their tasks are replaced.
//! Invariants: a new version is rolled over once, so that a user's rollback remains; a service is
//! one piece, and a rollover that was interrupted continues with the services that are missing. A
//! rollover joins an update that is not complete: a rollback undoes both.
//! Never: changes a job, because an update would run it again.

use super::Piece;
use super::loops::Input;
use crate::revision::{next_version, template};
use crate::{Mint, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::entry::{Change, Guard};
use wsw_api::id::ServiceId;
use wsw_api::object::{Service, UpdateState};
use wsw_api::payload::{Payload, PayloadKind, PayloadRef};
use wsw_api::registry::AuthFrom;

/// Newest version of each family that has one to roll over to.
type Newest<'a> = BTreeMap<(PayloadKind, &'a str), &'a Arc<Payload>>;

/// True if services have to be updated to a new version.
pub(crate) fn is_due(view: &Store) -> bool {
    view.payload_rollovers().next().is_some()
}

pub(super) fn pieces(Input { view, .. }: Input<'_>, _: &mut Mint<'_>) -> Vec<Piece> {
    match is_due(view) {
        true => updates(view),
        false => Vec::new(),
    }
}

/// Returns the updates of all services, and then the end of the rollover.
fn updates(view: &Store) -> Vec<Piece> {
    let mut newest = Newest::new();
    for payload in view.payload_rollovers() {
        let best = newest
            .entry((payload.kind, payload.family.as_str()))
            .or_insert(payload);
        if payload.version > best.version {
            *best = payload;
        }
    }
    let services: BTreeSet<ServiceId> = newest
        .keys()
        .flat_map(|(kind, family)| view.payload_versions(*kind, family))
        .flat_map(|payload| view.payload_services(&payload.id))
        .collect();
    let updates = services
        .iter()
        .filter_map(|id| update(view, view.service(id)?, &newest));
    updates
        .chain(view.payload_rollovers().map(|payload| end(payload)))
        .collect()
}

/// Returns the update of a service, if it uses an earlier version.
fn update(view: &Store, old: &Arc<Service>, newest: &Newest<'_>) -> Option<Piece> {
    if old.pending_delete || old.spec.mode.is_job() {
        return None;
    }
    let mut references = old.spec.task.container.payloads.clone();
    let mut guards = vec![
        Guard::ServiceExists(old.id),
        Guard::ServiceVersion(old.id, old.meta.version),
    ];
    for payload in newest.values().filter(|it| view.may_read(&old.spec, it)) {
        if replace(view, &mut references, payload) {
            guards.push(Guard::PayloadExists(payload.id));
        }
    }
    if references == old.spec.task.container.payloads {
        return None;
    }
    let mut spec = (*old.spec).clone();
    spec.task.container.payloads = references;
    let version = next_version(view, &old.id);
    let mut service = Service {
        spec: Arc::new(spec),
        template: version,
        update_status: None,
        ..(**old).clone()
    };
    let joins = old.previous_spec.is_some() && is_updating(old);
    if !joins {
        service.previous_spec = Some(old.spec.clone());
        service.previous_template = Some(old.template);
    }
    let mut changes = vec![
        Change::PutTemplate(template(&service, version)),
        Change::PutService(Box::new(service)),
    ];
    if let Some(auth) = view.registry_auth(&old.id).filter(|_| !joins) {
        // A rollback takes the credentials of the previous spec.
        changes.push(Change::RegistryAuth {
            service: old.id,
            auth: Arc::new(auth.next(None, AuthFrom::Spec)),
        });
    }
    Some(Piece { guards, changes })
}

/// True if an update of the service is in progress or paused.
fn is_updating(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.is_some_and(|status| matches!(status.state, UpdateState::Updating | UpdateState::Paused))
}

/// Points the references at the new version; returns false if none refers to an earlier one. If a
/// spec uses several versions side by side, only the latest of them is replaced: the others were
/// chosen on purpose.
fn replace(view: &Store, references: &mut [PayloadRef], new: &Payload) -> bool {
    let version = |reference: &PayloadRef| {
        view.payload(&reference.id)
            .filter(|known| known.kind == new.kind && known.family == new.family)
            // Version 0.4.0 let the versions of two stacks become one family.
            .filter(|known| {
                view.has_same_owner(&known.spec.annotations.labels, &new.spec.annotations.labels)
            })
            .map(|known| known.version)
    };
    let latest = references.iter().filter_map(version).max();
    if latest.is_none_or(|latest| latest >= new.version) {
        return false;
    }
    for reference in references {
        if version(reference) == latest {
            reference.id = new.id;
            reference.name = new.name().to_owned();
        }
    }
    true
}

/// Marks the rollover of a payload as done.
fn end(payload: &Payload) -> Piece {
    Piece {
        guards: vec![Guard::PayloadVersion(payload.id, payload.meta.version)],
        changes: vec![Change::DescribePayload {
            id: payload.id,
            annotations: payload.spec.annotations.clone(),
            rollover: false,
        }],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{World, payload_ref, spec};
    use wsw_api::control::{Rollback, Write};
    use wsw_api::entry::{ApplyResult, Entry, MAX_ENTRY_BYTES};
    use wsw_api::payload::VERSION_OF;
    use wsw_api::registry::RegistryAuth;
    use wsw_api::spec::{FailureAction, ServiceMode, UpdateConfig};
    use wsw_api::task::TaskState;

    /// Applies the pieces, unless a plan has done so already.
    fn roll(world: &mut World) {
        for piece in updates(&world.store) {
            let entry = Entry {
                time: world.now,
                guards: piece.guards,
                changes: piece.changes,
                ..Entry::default()
            };
            assert!(crate::encoding::size(&entry) < MAX_ENTRY_BYTES);
            assert_eq!(world.commit(&entry), ApplyResult::Done);
        }
        assert!(!is_due(&world.store) && updates(&world.store).is_empty());
        world.store.assert_consistent();
    }

    /// Stores a new version of `pw` and updates the services.
    fn rotate(world: &mut World, data: &str) -> Arc<Payload> {
        let new = world.create_secret("pw", data, &[(VERSION_OF, "pw")]);
        roll(world);
        new
    }

    /// Lets the updates in progress run to their end.
    fn complete(world: &mut World) {
        world.settle();
        world.now = world.now.after(UpdateConfig::default().monitor);
        world.settle();
    }

    /// Content and target of the service's secrets.
    fn files(world: &World, id: ServiceId) -> Vec<(String, String)> {
        let service = world.store.service(&id).unwrap();
        let references = &service.spec.task.container.payloads;
        references
            .iter()
            .map(|reference| {
                let data = &world.store.payload(&reference.id).unwrap().spec.data;
                let data = String::from_utf8_lossy(data.reveal()).into_owned();
                (data, reference.file.target.clone())
            })
            .collect()
    }

    fn file(data: &str, target: &str) -> (String, String) {
        (data.into(), target.into())
    }

    #[test]
    fn services_get_the_new_version() {
        let mut world = World::latest(2);
        let old = world.create_secret("pw", "one", &[]);
        let other = world.create_secret("other", "x", &[]);
        let web = world.create_with("web", &[&other, &old]);
        let apart = world.create_with("apart", &[&other]);
        world.settle();
        let before = world.store.service(&web).unwrap().clone();
        let untouched = world.store.service(&apart).unwrap().clone();
        let new = rotate(&mut world, "two");
        assert_eq!(files(&world, web), [file("x", "other"), file("two", "pw")]);
        let service = world.store.service(&web).unwrap().clone();
        assert_eq!(service.previous_spec, Some(before.spec.clone()));
        assert_eq!(service.previous_template, Some(before.template));
        assert!(service.template > before.template);
        assert_eq!(world.store.service(&apart), Some(&untouched));
        world.settle();
        assert!(
            world
                .store
                .tasks_of_service(&web)
                .filter(|task| task.is_runnable())
                .all(|task| task.template == service.template)
        );
        assert_eq!(world.store.payload_users(&new.id), ["web"]);
        assert!(world.store.payload_users(&old.id).is_empty());
    }

    #[test]
    fn rollback_stays_until_the_next_version() {
        let mut world = World::latest(1);
        let old = world.create_secret("pw", "one", &[]);
        let web = world.create_with("web", &[&old]);
        world.settle();
        rotate(&mut world, "two");
        world.settle();
        let service = world.store.service(&web).unwrap().clone();
        world
            .write(Write::UpdateService {
                id: web,
                version: service.meta.version,
                spec: Box::new((*service.spec).clone()),
                rollback: Rollback::Previous,
                is_scaling: false,
            })
            .unwrap();
        roll(&mut world);
        world.settle();
        assert_eq!(files(&world, web)[0].0, "one");
        // Clients send the reference with its old name back, although the payload was renamed.
        world.update(web, |spec| {
            spec.mode = ServiceMode::Replicated { replicas: 2 }
        });
        assert_eq!(files(&world, web)[0].0, "one");
        rotate(&mut world, "three");
        assert_eq!(files(&world, web)[0].0, "three");
    }

    #[test]
    fn unused_version_can_be_removed() {
        let mut world = World::latest(1);
        let first = world.create_secret("pw", "one", &[]);
        world.create_with("web", &[&first]);
        world.settle();
        rotate(&mut world, "two");
        complete(&mut world);
        let remove = Write::RemovePayload { id: first.id };
        world.write(remove).unwrap();
        assert_eq!(world.store.payloads().count(), 1);
    }

    #[test]
    fn version_beside_a_later_one_is_kept() {
        let mut world = World::latest(1);
        let first = world.create_secret("pw", "one", &[]);
        let second = rotate(&mut world, "two");
        let mut wanted = spec("web", 1);
        let mut earlier = payload_ref(first.kind, first.id, "pw.v1");
        earlier.file.target = "previous".into();
        wanted.task.container.payloads = vec![earlier, payload_ref(second.kind, second.id, "pw")];
        let web = world.create(wanted);
        rotate(&mut world, "three");
        assert_eq!(
            files(&world, web),
            [file("one", "previous"), file("three", "pw")]
        );
    }

    #[test]
    fn two_rotations_are_one_update() {
        let mut world = World::latest(1);
        let old = world.create_secret("pw", "one", &[]);
        let web = world.create_with("web", &[&old]);
        let first = world.store.service(&web).unwrap().template;
        let mut mint = crate::fixture::counter(30);
        let mut draft = crate::Draft::new(&world.store, world.now);
        for (number, data) in [(900, "two"), (901, "three")] {
            let write = Write::CreatePayload {
                kind: PayloadKind::Secret,
                spec: Box::new(crate::fixture::payload_spec(
                    "pw",
                    data,
                    &[(VERSION_OF, "pw")],
                )),
            };
            let id = wsw_api::id::RequestId::from_bytes(crate::fixture::bytes(8, number));
            draft
                .write(&wsw_api::control::Request { id, write }, &mut mint)
                .unwrap();
        }
        for entry in draft.finish() {
            assert_eq!(world.commit(&entry), ApplyResult::Done);
        }
        roll(&mut world);
        assert_eq!(files(&world, web)[0].0, "three");
        let service = world.store.service(&web).unwrap();
        assert_eq!(service.previous_template, Some(first));
    }

    #[test]
    fn jobs_and_removed_services_stay() {
        let mut world = World::latest(1);
        let old = world.create_secret("pw", "one", &[]);
        let mut job = spec("job", 1);
        job.mode = ServiceMode::GlobalJob;
        job.task.container.payloads = vec![payload_ref(old.kind, old.id, "pw")];
        let job = world.create(job);
        let gone = world.create_with("gone", &[&old]);
        world.settle();
        world.write(Write::RemoveService { id: gone }).unwrap();
        rotate(&mut world, "two");
        for id in [job, gone] {
            assert_eq!(files(&world, id)[0].0, "one");
        }
    }
    #[test]
    fn rollback_undoes_an_update_and_its_rollover() {
        let mut world = World::latest(1);
        let old = world.create_secret("pw", "one", &[]);
        let web = world.create_with("web", &[&old]);
        world.settle();
        let before = world.store.service(&web).unwrap().clone();
        world.update(web, |spec| spec.task.container.image = "app:2".into());
        rotate(&mut world, "two");
        let service = world.store.service(&web).unwrap();
        assert_eq!(service.previous_spec, Some(before.spec.clone()));
        assert_eq!(service.previous_template, Some(before.template));
        assert_eq!(service.spec.task.container.image, "app:2");
        assert_eq!(files(&world, web)[0].0, "two");
    }

    #[test]
    fn failed_version_is_rolled_back_and_removable() {
        let mut world = World::latest(1);
        let old = world.create_secret("pw", "one", &[]);
        let mut wanted = spec("web", 1);
        wanted.task.container.payloads = vec![payload_ref(old.kind, old.id, "pw")];
        wanted.update = Some(UpdateConfig {
            failure_action: FailureAction::Rollback,
            ..UpdateConfig::default()
        });
        let auth = Some(RegistryAuth::new("login"));
        let create = Write::WithRegistryAuth {
            write: Box::new(Write::CreateService {
                spec: Box::new(wanted),
            }),
            auth: auth.clone(),
            from: AuthFrom::Spec,
        };
        world.write(create).unwrap();
        world.settle();
        let web = world.store.service_by_name("web").unwrap().id;
        let new = rotate(&mut world, "two");
        world.plan();
        let template = world.store.service(&web).unwrap().template;
        let failing = world
            .store
            .tasks_of_service(&web)
            .find(|task| task.template == template)
            .unwrap()
            .clone();
        world.say(&failing, TaskState::Failed);
        complete(&mut world);
        assert_eq!(files(&world, web)[0].0, "one");
        assert_eq!(world.store.registry_auth(&web).unwrap().current, auth);
        world.write(Write::RemovePayload { id: new.id }).unwrap();
    }
}
