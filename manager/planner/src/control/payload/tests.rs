//! Writes to secrets and configs: checks, versions, labels, removal.

use super::*;
use crate::Draft;
use crate::fixture::{World, bytes, counter, payload_spec};
use expect_test::expect;
use std::collections::BTreeMap;
use wsw_api::control::{Request, Write};
use wsw_api::entry::{ApplyResult, MAX_ENTRY_BYTES};
use wsw_api::error::Class;
use wsw_api::id::RequestId;
use wsw_api::payload::PayloadData;

fn create(kind: PayloadKind, spec: PayloadSpec) -> Write {
    Write::CreatePayload {
        kind,
        spec: Box::new(spec),
    }
}

fn update(old: &Payload, spec: PayloadSpec) -> Write {
    Write::UpdatePayload {
        id: old.id,
        version: old.meta.version,
        spec: Box::new(spec),
    }
}

/// Name, family, version and content of all payloads.
fn show(world: &World) -> String {
    let all: BTreeMap<(String, u64), &Arc<Payload>> = world
        .store
        .payloads()
        .map(|payload| ((payload.family.clone(), payload.version), payload))
        .collect();
    all.values()
        .map(|payload| {
            let data = String::from_utf8_lossy(payload.spec.data.reveal());
            format!(
                "{} = {} {}: {data}\n",
                payload.name(),
                payload.family,
                payload.version
            )
        })
        .collect()
}

#[test]
fn refusals_match_swarm() {
    let mut world = World::latest(1);
    world.create_secret("pw", "one", &[]);
    let long = "a".repeat(65);
    let wide = "v".repeat(MAX_LABEL_BYTES);
    let big = |kind: PayloadKind| "x".repeat(kind.max_bytes());
    let (secret, config) = (PayloadKind::Secret, PayloadKind::Config);
    let refused = [
        (secret, payload_spec("", "x", &[])),
        (secret, payload_spec("a/b", "x", &[])),
        (secret, payload_spec("-a", "x", &[])),
        (config, payload_spec(&long, "x", &[])),
        (secret, payload_spec("a", "", &[])),
        (secret, payload_spec("a", &big(secret), &[])),
        (config, payload_spec("a", &big(config), &[])),
        (secret, payload_spec("pw", "x", &[])),
        (secret, payload_spec("a", "x", &[(VERSION_OF, "nobody")])),
        (secret, payload_spec("a", "x", &[("k", wide.as_str())])),
    ]
    .map(|(kind, spec)| world.write(create(kind, spec)).unwrap_err().message);
    expect![[r#"
        rpc error: code = InvalidArgument desc = name must be provided
        rpc error: code = InvalidArgument desc = invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]
        rpc error: code = InvalidArgument desc = invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]
        rpc error: code = InvalidArgument desc = invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]
        rpc error: code = InvalidArgument desc = secret data must be larger than 0 and less than 512000 bytes
        rpc error: code = InvalidArgument desc = secret data must be larger than 0 and less than 512000 bytes
        rpc error: code = InvalidArgument desc = config data must be larger than 0 and less than 1024000 bytes
        rpc error: code = AlreadyExists desc = secret pw already exists
        label wsw.version-of: secret nobody not found
        rpc error: code = InvalidArgument desc = Labels: 8198 bytes are too many; use at most 8192
    "#]]
    .assert_eq(&(refused.join("\n") + "\n"));
    world
        .write(create(config, payload_spec("pw", "x", &[])))
        .unwrap();
    assert_eq!(world.store.payloads().count(), 2);
}

#[test]
fn older_managers_are_named() {
    let mut world = World::new(1);
    let write = create(PayloadKind::Secret, payload_spec("pw", "x", &[]));
    let error = world.write(write).unwrap_err();
    assert_eq!(error.class, Class::Unavailable);
}

#[test]
fn only_labels_can_be_updated() {
    let mut world = World::latest(1);
    let old = world.create_secret("pw", "one", &[]);
    for spec in [
        payload_spec("pw", "two", &[]),
        payload_spec("other", "one", &[]),
    ] {
        assert_eq!(
            world.write(update(&old, spec)).unwrap_err().message,
            "rpc error: code = InvalidArgument desc = only updates to Labels are allowed"
        );
    }
    for (data, label) in [("", "a"), ("one", "b")] {
        let now = world.store.payload(&old.id).unwrap().clone();
        world
            .write(update(&now, payload_spec("pw", data, &[("tier", label)])))
            .unwrap();
        let new = world.store.payload(&old.id).unwrap();
        assert_eq!(new.spec.annotations.labels["tier"], label);
        assert_eq!((&new.spec.data, new.version), (&old.spec.data, 1));
        assert!(new.meta.version > now.meta.version);
    }
    assert_eq!(
        world
            .write(update(&old, payload_spec("pw", "", &[])))
            .unwrap_err()
            .message,
        "rpc error: code = Unknown desc = update out of sequence"
    );
}

#[test]
fn new_version_takes_over_the_name() {
    let mut world = World::latest(1);
    world.create_secret("pw", "one", &[("tier", "a")]);
    world.create_secret("pw.v2", "unrelated", &[]);
    world.create_secret("pw", "two", &[(VERSION_OF, "pw")]);
    world.create_secret("pw", "three", &[(VERSION_OF, "pw")]);
    world.create_secret("pw-next", "four", &[(VERSION_OF, "pw.v1")]);
    expect![[r#"
        pw.v1 = pw 1: one
        pw.v3 = pw 2: two
        pw = pw 3: three
        pw-next = pw 4: four
        pw.v2 = pw.v2 1: unrelated
    "#]]
    .assert_eq(&show(&world));
    let first = world
        .store
        .payload_by_name(PayloadKind::Secret, "pw.v1")
        .unwrap();
    assert_eq!(first.spec.annotations.labels["tier"], "a");
    world.store.assert_consistent();
}

#[test]
fn changed_stack_file_is_a_new_version() {
    let mut world = World::latest(1);
    let labels = [(STACK, "shop")];
    let old = world.create_secret("shop_pw", "one", &labels);
    let same = payload_spec("shop_pw", "one", &labels);
    world.write(update(&old, same)).unwrap();
    assert_eq!(world.store.payloads().count(), 1);
    let service = world.create_with("shop_web", &[&old]);
    let old = world.store.payload(&old.id).unwrap().clone();
    let other = payload_spec("shop_pw", "two", &labels);
    assert_eq!(world.write(update(&old, other)), Ok(Outcome::Done));
    expect![[r#"
        shop_pw.v1 = shop_pw 1: one
        shop_pw = shop_pw 2: two
    "#]]
    .assert_eq(&show(&world));
    assert_eq!(world.store.payload_rollovers().count(), 0);
    let spec = &world.store.service(&service).unwrap().spec;
    assert_eq!(spec.task.container.payloads[0].id, old.id);
}

#[test]
fn payload_in_use_is_not_removed() {
    let mut world = World::latest(1);
    let secret = world.create_secret("pw", "one", &[]);
    let remove = Write::RemovePayload { id: secret.id };
    let web = world.create_with("web", &[&secret]);
    let refused = |world: &mut World| world.write(remove.clone()).unwrap_err().message;
    let by = |users: &str| {
        format!(
            "rpc error: code = InvalidArgument desc = secret 'pw' is in use by the following {users}"
        )
    };
    assert_eq!(refused(&mut world), by("service: web"));
    let api = world.create_with("api", &[&secret]);
    assert_eq!(refused(&mut world), by("services: api, web"));
    world.write(Write::RemoveService { id: api }).unwrap();
    world.settle();
    world.update(web, |spec| {
        spec.task.container.payloads.clear();
        spec.update.get_or_insert_default().order = wsw_api::spec::UpdateOrder::StartFirst;
    });
    assert_eq!(refused(&mut world), by("service: web"), "running task");
    world.settle();
    world.store.assert_consistent();
    world.write(remove).unwrap();
    let service = world.store.service(&web).unwrap().clone();
    let rollback = crate::revision::automatic_rollback(&world.store, &service, world.now, "");
    assert!(
        rollback
            .unwrap_err()
            .message
            .ends_with("secret not found: pw")
    );
    assert_eq!(world.store.payloads().count(), 0);
    assert!(
        world
            .write(Write::RemovePayload { id: secret.id })
            .unwrap_err()
            .message
            .contains("not found")
    );
}

#[test]
fn secret_of_a_removed_service_is_free() {
    let mut world = World::latest(1);
    let secret = world.create_secret("pw", "one", &[]);
    let web = world.create_with("web", &[&secret]);
    world.settle();
    world.write(Write::RemoveService { id: web }).unwrap();
    assert!(world.store.task_count() > 0, "its task is still stopping");
    world.write(Write::RemovePayload { id: secret.id }).unwrap();
    world.settle();
    world.store.assert_consistent();
}

#[test]
fn largest_config_fits_into_an_entry() {
    let mut world = World::latest(1);
    let name = "n".repeat(MAX_NAME);
    let filler = "x".repeat(MAX_LABEL_BYTES - 128);
    for number in 1..=3 {
        let mut spec = payload_spec(&name, "", &[("k", filler.as_str())]);
        if number > 1 {
            let labels = &mut spec.annotations.labels;
            labels.insert(VERSION_OF.into(), name.clone());
        }
        spec.data = PayloadData::new(vec![number as u8; PayloadKind::Config.max_bytes() - 1]);
        let request = Request {
            id: RequestId::from_bytes(bytes(8, 1_000 + number)),
            write: create(PayloadKind::Config, spec),
        };
        let mut mint = counter(20 + number as u8);
        let mut draft = Draft::new(&world.store, world.now);
        draft.write(&request, &mut mint).unwrap();
        for entry in draft.finish() {
            let bytes = crate::encoding::size(&entry);
            assert!(bytes <= MAX_ENTRY_BYTES, "{bytes}");
            assert_eq!(world.commit(&entry), ApplyResult::Done);
        }
    }
    assert_eq!(world.store.payloads().count(), 3);
}

#[test]
fn content_is_in_no_error() {
    let mut world = World::latest(1);
    let old = world.create_secret("pw", "hunter2", &[]);
    let writes = [
        create(PayloadKind::Secret, payload_spec("pw", "hunter2", &[])),
        create(PayloadKind::Secret, payload_spec("a/b", "hunter2", &[])),
        update(&old, payload_spec("pw", "hunter22", &[])),
    ];
    for write in writes {
        let error = world.write(write).unwrap_err();
        assert!(!format!("{error:?}").contains("hunter2"), "{error}");
    }
    assert!(!format!("{:?}", world.store).contains("hunter2"));
}

#[test]
fn same_content_is_no_new_version() {
    let mut world = World::latest(1);
    world.create_secret("pw", "one", &[]);
    let second = world.create_secret("pw", "two", &[(VERSION_OF, "pw")]);
    let again = world.create_secret("pw", "two", &[(VERSION_OF, "pw")]);
    assert_eq!(again, second);
    assert_eq!(world.store.payloads().count(), 2);
    let labelled = world.create_secret("pw", "two", &[(VERSION_OF, "pw"), ("a", "b")]);
    assert_eq!(labelled.version, 3);
}
