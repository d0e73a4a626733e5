//! Tests of automation labels: refusals, warnings and cycles of dependencies.

use super::refused;
use crate::fixture::{World, spec};
use wsw_api::control::{Rollback, Write};
use wsw_api::entry::Outcome;
use wsw_api::id::ServiceId;
use wsw_api::spec::{PortConfig, ServiceMode, ServiceSpec};

const STACK: &str = "com.docker.stack.namespace";

fn labeled(name: &str, labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = spec(name, 1);
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    spec.annotations.labels = labels.iter().map(owned).collect();
    spec
}

fn creation(spec: ServiceSpec) -> Write {
    Write::CreateService {
        spec: Box::new(spec),
    }
}

fn update(world: &World, id: ServiceId, spec: ServiceSpec, rollback: Rollback) -> Write {
    let version = world.store.service(&id).unwrap().meta.version;
    Write::UpdateService {
        id,
        version,
        spec: Box::new(spec),
        rollback,
        is_scaling: false,
    }
}

#[test]
fn labels_need_a_fitting_mode() {
    let mut world = World::latest(1);
    let job = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let rule = [("wsw.scale.target", "rate=5"), ("wsw.scale.max", "3")];
    for (labels, mode, wanted) in [
        (&[("wsw.cron", "60 * * * *")][..], job, "minute: \"60\""),
        (&[("wsw.cron", "@daily")], ServiceMode::Global, "only jobs"),
        (&rule, job, "wsw.scale.target: only services of the mode"),
        (&rule, ServiceMode::Global, "wsw.scale.target: only"),
        (&[("wsw.rebalance", "true")], job, "wsw.rebalance: only"),
    ] {
        let mut spec = labeled("web", labels);
        spec.mode = mode;
        let (_, message) = refused(&mut world, creation(spec));
        assert!(message.contains(wanted), "{message}");
    }
    let mut nightly = labeled("nightly", &[("wsw.cron", "@daily")]);
    nightly.mode = job;
    world.create(nightly);
    world.create(labeled("web", &rule));
}

#[test]
fn unknown_labels_are_accepted_with_a_warning() {
    let mut world = World::latest(1);
    let wanted = labeled("web", &[("wsw.scale.maximum", "3"), ("tier", "front")]);
    let Outcome::ServiceCreated { id, warnings } = world.write(creation(wanted.clone())).unwrap()
    else {
        panic!("no service was created");
    };
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].contains("label wsw.scale.maximum has no effect"));
    let again = update(&world, id, wanted, Rollback::No);
    assert_eq!(world.write(again), Ok(Outcome::Warnings(Vec::new())));
}

#[test]
fn scaling_warns_while_managers_are_old() {
    let mut world = World::new(1);
    let labels = [("wsw.scale.target", "rate=5"), ("wsw.scale.max", "3")];
    let created = world.write(creation(labeled("web", &labels))).unwrap();
    assert!(
        matches!(created, Outcome::ServiceCreated { warnings, .. } if warnings[0].contains("every manager"))
    );
}

#[test]
fn cycles_of_dependencies_are_refused() {
    let mut world = World::latest(1);
    let (_, message) = refused(&mut world, creation(labeled("a", &[("wsw.after", "a")])));
    assert!(message.ends_with("each other: a -> a"), "{message}");

    let first = world.create(spec("a", 1));
    world.create(labeled("b", &[("wsw.after", "a, later")]));
    world.create(labeled("c", &[("wsw.after", "b:started")]));
    let closing = labeled("a", &[("wsw.after", "c")]);
    let closing = update(&world, first, closing, Rollback::No);
    let (_, message) = refused(&mut world, closing);
    assert!(
        message.ends_with("each other: a -> c -> b -> a"),
        "{message}"
    );
    // `b` waits for a service of this name already.
    let (_, message) = refused(
        &mut world,
        creation(labeled("later", &[("wsw.after", "b")])),
    );
    assert!(message.ends_with("later -> b -> later"), "{message}");
}

#[test]
fn cycles_are_found_by_names_within_a_stack() {
    let mut world = World::latest(1);
    let shop = (STACK, "shop");
    world.create(spec("db", 1));
    world.create(labeled("shop_db", &[shop, ("wsw.after", "web")]));
    let (_, message) = refused(
        &mut world,
        creation(labeled("shop_web", &[shop, ("wsw.after", "db")])),
    );
    assert!(
        message.ends_with("shop_web -> shop_db -> shop_web"),
        "{message}"
    );
}

#[test]
fn rollback_that_closes_a_cycle_is_refused() {
    let mut world = World::latest(1);
    let first = world.create(labeled("a", &[("wsw.after", "b")]));
    let free = update(&world, first, spec("a", 1), Rollback::No);
    world.write(free).unwrap();
    world.create(labeled("b", &[("wsw.after", "a")]));
    let back = update(&world, first, spec("a", 1), Rollback::Previous);
    let (_, message) = refused(&mut world, back);
    assert!(message.ends_with("a -> b -> a"), "{message}");
}

#[test]
fn replicas_outside_the_bounds_cause_a_warning() {
    let mut world = World::latest(1);
    let bounds = [
        ("wsw.scale.target", "rate=5"),
        ("wsw.scale.min", "2"),
        ("wsw.scale.max", "3"),
    ];
    for (replicas, wanted) in [(1, Some("at least 2")), (2, None), (4, Some("at most 3"))] {
        let mut spec = labeled(&format!("web{replicas}"), &bounds);
        spec.mode = ServiceMode::Replicated { replicas };
        let Outcome::ServiceCreated { warnings, .. } = world.write(creation(spec)).unwrap() else {
            panic!("no service was created");
        };
        assert_eq!(warnings.len(), usize::from(wanted.is_some()));
        assert!(warnings.iter().all(|text| text.ends_with(wanted.unwrap())));
    }
}

#[test]
fn services_that_nothing_wakes_cause_a_warning() {
    let mut world = World::latest(1);
    let bounds = [
        ("wsw.scale.target", "rate=5"),
        ("wsw.scale.min", "0"),
        ("wsw.scale.max", "3"),
    ];
    let mut published = labeled("web", &bounds);
    published.endpoint.ports = vec![PortConfig {
        target: 80,
        published: 8080,
        ..PortConfig::default()
    }];
    for (spec, count) in [(labeled("worker", &bounds), 1), (published, 0)] {
        let Outcome::ServiceCreated { warnings, .. } = world.write(creation(spec)).unwrap() else {
            panic!("no service was created");
        };
        assert_eq!(warnings.len(), count, "{warnings:?}");
        assert!(warnings.iter().all(|text| text.contains("wsw.scale.min")));
    }
}
