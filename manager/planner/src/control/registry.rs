//! Writes to services that include credentials for a registry.
//!
//! Owns: the credentials of a service after a write.
//! Invariant: they are in no spec and no template; a new password replaces no task.

use super::{Decision, handle};
use crate::refusal::invalid;
use crate::{Mint, Store};
use std::sync::Arc;
use wsw_api::control::{Rollback, Write};
use wsw_api::entry::{Change, Outcome};
use wsw_api::error::Result;
use wsw_api::registry::{AuthFrom, MAX_REGISTRY_AUTH, RegistryAuth, ServiceAuth};
use wsw_api::time::Time;

pub(super) fn write_with_auth(
    view: &Store,
    write: &Write,
    auth: Option<&RegistryAuth>,
    from: AuthFrom,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    if auth.is_some_and(|auth| auth.size() > MAX_REGISTRY_AUTH) {
        return Err(invalid(format!(
            "X-Registry-Auth: longer than {MAX_REGISTRY_AUTH} bytes"
        )));
    }
    let (id, spec, rollback) = match write {
        Write::CreateService { spec } => (None, spec, Rollback::No),
        Write::UpdateService {
            id, spec, rollback, ..
        } => (Some(*id), spec, *rollback),
        _ => return Err(invalid("credentials for a registry belong to a service")),
    };
    let mut decision = handle(view, write, now, mint)?;
    let service = match (id, &decision.outcome) {
        (Some(id), _) => id,
        (None, Outcome::ServiceCreated { id, .. }) => *id,
        (None, _) => return Ok(decision),
    };
    let old = view.registry_auth(&service).unwrap_or_default();
    let given = auth.map(|auth| auth.clone().or_for_image(&spec.task.container.image));
    let mut new = old.next(given.as_ref(), from);
    // A version in its stages does not become the previous one.
    if from == AuthFrom::Spec && view.service(&service).is_some_and(|it| it.is_staged()) {
        new.previous.clone_from(&old.previous);
    }
    // The stored row may lack its places, and would then be read as one for the new images.
    let has_new_image = rollback != Rollback::No
        || (view.service(&service)).is_some_and(|it| it.spec.task.container != spec.task.container);
    if new != old || (has_new_image && old != ServiceAuth::default()) {
        decision.changes.push(Change::RegistryAuth {
            service,
            auth: Arc::new(new),
        });
    }
    Ok(decision)
}

#[cfg(test)]
mod tests {
    use crate::fixture::{World, spec};
    use wsw_api::automation::STACK;
    use wsw_api::control::{Rollback, Write};
    use wsw_api::credential::Destination;
    use wsw_api::id::ServiceId;
    use wsw_api::registry::{AuthFrom, RegistryAuth, ServiceAuth};
    use wsw_api::spec::ServiceSpec;

    fn update_without_login(world: &mut World, id: ServiceId, spec: Box<ServiceSpec>) {
        let write = Box::new(Write::UpdateService {
            id,
            version: world.store.service(&id).unwrap().meta.version,
            spec,
            rollback: Rollback::No,
            is_scaling: false,
        });
        let (auth, from) = (None, AuthFrom::Spec);
        (world.write(Write::WithRegistryAuth { write, auth, from })).unwrap();
    }

    #[test]
    fn a_stored_login_without_a_server_stays_with_its_registry() {
        let with_image = |image: &str| {
            let mut spec = spec("web", 1);
            spec.task.container.image = image.into();
            Box::new(spec)
        };
        let mut world = World::new(1);
        let spec = with_image("a.test/web");
        world.write(Write::CreateService { spec }).unwrap();
        let id = world.store.service_by_name("web").unwrap().id;
        // `{"username":"u"}`
        let login = Some(RegistryAuth::new("eyJ1c2VybmFtZSI6InUifQ=="));
        let mut snapshot = world.store.to_snapshot();
        let (current, previous) = (login.clone(), login);
        snapshot.auths = vec![(id, ServiceAuth { current, previous }.into())];
        world.store = crate::Store::from_snapshot(snapshot).unwrap();
        for image in ["b.test/web", "c.test/web"] {
            update_without_login(&mut world, id, with_image(image));
            let row = world.store.registry_auth(&id).unwrap();
            for login in [row.current, row.previous] {
                assert_eq!(login.unwrap().server().unwrap(), "a.test");
            }
        }
    }

    #[test]
    fn in_a_stack_with_grants_a_login_stays_with_its_repository() {
        let with_image = |image: &str| {
            let mut spec = spec("shop_web", 1);
            (spec.annotations.labels).insert(STACK.into(), "shop".into());
            spec.task.container.image = image.into();
            Box::new(spec)
        };
        let mut world = World::latest(1);
        let (stack, add, remove) = ("shop".into(), Vec::new(), Vec::new());
        (world.write(Write::ChangeGrants { stack, add, remove })).unwrap();
        let spec = with_image("a.test/shop:1");
        let write = Box::new(Write::CreateService { spec });
        // `{"username":"u"}`
        let auth = Some(RegistryAuth::new("eyJ1c2VybmFtZSI6InUifQ=="));
        let from = AuthFrom::Spec;
        (world.write(Write::WithRegistryAuth { write, auth, from })).unwrap();
        let id = world.store.service_by_name("shop_web").unwrap().id;
        for (image, is_sent) in [("a.test/pay:1", false), ("a.test/shop:2", true)] {
            update_without_login(&mut world, id, with_image(image));
            let stored = world.store.registry_auth(&id).unwrap().current.unwrap();
            let login = stored.login().unwrap();
            let found = login.reveal_to(&Destination::of_image(image));
            assert_eq!(found.is_some(), is_sent, "{image}");
        }
    }

    #[test]
    fn new_credentials_keep_the_template() {
        let mut world = World::new(1);
        let auth = |text: &str| Some(RegistryAuth::new(text));
        let with = |write, auth, from| Write::WithRegistryAuth {
            write: Box::new(write),
            auth,
            from,
        };
        world
            .write(with(
                Write::CreateService {
                    spec: Box::new(spec("web", 1)),
                },
                auth("a"),
                AuthFrom::Spec,
            ))
            .unwrap();
        let service = world.store.service_by_name("web").unwrap().clone();
        let current = |world: &World| {
            world
                .store
                .registry_auth(&service.id)
                .and_then(|row| row.current)
        };
        assert_eq!(current(&world), auth("a"));
        let update = |world: &World, given, from| {
            let version = world.store.service(&service.id).unwrap().meta.version;
            with(
                Write::UpdateService {
                    id: service.id,
                    version,
                    spec: Box::new(spec("web", 1)),
                    rollback: Rollback::No,
                    is_scaling: false,
                },
                given,
                from,
            )
        };
        let write = update(&world, auth("b"), AuthFrom::Spec);
        world.write(write).unwrap();
        assert_eq!(current(&world), auth("b"));
        assert_eq!(
            world.store.service(&service.id).unwrap().template,
            service.template,
            "a new password replaces no task"
        );
        let write = update(&world, None, AuthFrom::PreviousSpec);
        world.write(write).unwrap();
        assert_eq!(current(&world), auth("a"));
        let snapshot = world.store.to_snapshot();
        assert!(
            !format!("{snapshot:?}").contains("\"a\"")
                && crate::Store::from_snapshot(snapshot)
                    .unwrap()
                    .registry_auth(&service.id)
                    .is_some()
        );
        let refused = world.write(with(
            Write::RemoveService { id: service.id },
            auth("x"),
            AuthFrom::Spec,
        ));
        assert!(refused.unwrap_err().message.contains("belong to a service"));
    }
}
