//! Tests of service specs: each refusal with its message.

use super::{port, refused};
use crate::fixture::{World, spec};
use expect_test::{Expect, expect};
use std::sync::Arc;
use wsw_api::control::{Rollback, Write};
use wsw_api::entry::Change;
use wsw_api::error::Class;
use wsw_api::id::ServiceId;
use wsw_api::spec::{
    EndpointMode, Mount, MountKind, PublishMode, ServiceMode, ServiceSpec, UpdateConfig,
};

fn check_spec(change: impl FnOnce(&mut ServiceSpec), class: Class, want: Expect) {
    let mut wanted = spec("web", 1);
    change(&mut wanted);
    let (got, message) = refused(
        &mut World::new(1),
        Write::CreateService {
            spec: Box::new(wanted),
        },
    );
    want.assert_eq(&message);
    assert_eq!(got, class);
}

#[test]
fn service_names_follow_swarm_rules() {
    let invalid = Class::InvalidArgument;
    check_spec(
        |s| s.annotations.name.clear(),
        invalid,
        expect!["rpc error: code = InvalidArgument desc = meta: name must be provided"],
    );
    for name in ["-a", "a-", "a b", "a.b", "ä", "_a"] {
        let want = expect![
            "rpc error: code = InvalidArgument desc = name must be valid as a DNS name component"
        ];
        check_spec(|s| s.annotations.name = name.into(), invalid, want);
    }
    let want =
        expect!["rpc error: code = InvalidArgument desc = name must be 63 characters or fewer"];
    check_spec(|s| s.annotations.name = "a".repeat(64), invalid, want);
    let mut world = World::new(1);
    world.create(spec("infinite_service", 0));
    world.create(spec(&"a".repeat(63), 0));
}

#[test]
fn specs_are_checked_field_by_field() {
    let bad = Class::InvalidArgument;
    check_spec(
        |s| {
            s.mode = ServiceMode::Replicated {
                replicas: 1_000_000_000,
            }
        },
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = replicas: 1000000000 is too many; use a number up to 1000000"
        ],
    );
    check_spec(
        |s| s.mode = ServiceMode::Replicated { replicas: u64::MAX },
        bad,
        expect!["rpc error: code = InvalidArgument desc = Number of replicas must be non-negative"],
    );
    let job = |max_concurrent, total_completions| ServiceMode::ReplicatedJob {
        max_concurrent,
        total_completions,
    };
    for (mode, want) in [
        (
            job(u64::MAX, 1),
            expect![
                "rpc error: code = InvalidArgument desc = Maximum concurrent jobs must not be negative"
            ],
        ),
        (
            job(1, u64::MAX),
            expect![
                "rpc error: code = InvalidArgument desc = Total completed jobs must not be negative"
            ],
        ),
        (
            job(1, 1_000_001),
            expect![
                "rpc error: code = InvalidArgument desc = total completions: 1000001 is too many; use a number up to 1000000"
            ],
        ),
    ] {
        check_spec(|s| s.mode = mode, bad, want);
    }
    for mode in [job(1, 1), ServiceMode::GlobalJob] {
        let with_update =
            |s: &mut ServiceSpec| (s.mode, s.update) = (mode, Some(UpdateConfig::default()));
        check_spec(
            with_update,
            bad,
            expect!["rpc error: code = InvalidArgument desc = Jobs may not have an update config"],
        );
    }
    check_spec(
        |s| s.task.container.image.clear(),
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = ContainerSpec: image reference must be provided"
        ],
    );
    check_spec(
        |s| s.task.container.image = "No Image".into(),
        bad,
        expect![[
            r#"rpc error: code = InvalidArgument desc = ContainerSpec: "No Image" is not a valid repository/tag"#
        ]],
    );
    check_spec(
        |s| s.task.resources.limits.nano_cpus = 500_000,
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = invalid cpu value 0.0005: Must be at least 0.001"
        ],
    );
    check_spec(
        |s| s.task.resources.reservations.memory_bytes = 1024,
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = invalid memory value 1024: Must be at least 4MiB"
        ],
    );
}

#[test]
fn refuses_host_names_beyond_the_kernels_limit() {
    let message = |hostname: String| {
        let mut wanted = spec("web", 1);
        wanted.task.container.hostname = hostname;
        let write = Write::CreateService {
            spec: Box::new(wanted),
        };
        let refusal = World::new(1).write(write).err();
        refusal.map_or_else(String::new, |error| error.message)
    };
    assert_eq!(message("h".repeat(64)), "");
    // The shortest name of a node counts: the service may run elsewhere.
    assert_eq!(
        message(format!("{}{{{{.Node.Hostname}}}}", "h".repeat(63))),
        ""
    );
    for name in [
        "h".repeat(65),
        format!("{}{{{{.Node.Hostname}}}}", "h".repeat(64)),
    ] {
        let message = message(name);
        assert!(
            message.ends_with("is too long (maximum 64 bytes)"),
            "{message}"
        );
    }
}

#[test]
fn checks_requirements_of_tasks() {
    let bad = Class::InvalidArgument;
    let generic = |kind: &str| wsw_api::generic::GenericReservation {
        kind: kind.into(),
        value: 1,
    };
    check_spec(
        |s| s.task.resources.generic = vec![generic("gpu"), generic("a b")],
        bad,
        expect![[
            r#"rpc error: code = InvalidArgument desc = GenericResources: kind "a b" is not valid; use letters, digits and -_.:/"#
        ]],
    );
    check_spec(
        |s| s.task.resources.generic = (0..65).map(|n| generic(&format!("k{n}"))).collect(),
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = GenericResources: 65 kinds are too many; use at most 64"
        ],
    );
    check_spec(
        |s| s.task.placement.constraints = vec!["node.role=manager".into()],
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = constraint expected one operator from ==, !="
        ],
    );
    check_spec(
        |s| {
            _ = s
                .task
                .container
                .labels
                .insert("wsw.wasm.queue".into(), "many".into())
        },
        bad,
        expect![[r#"label wsw.wasm.queue: "many" is not valid; use a number from 0 to 100000"#]],
    );
    check_spec(
        |s| {
            s.update = Some(UpdateConfig {
                max_failure_ratio_ppm: 1_000_001,
                ..UpdateConfig::default()
            })
        },
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1"
        ],
    );
    // The limit applies to the whole spec, so that the number grows with every field.
    let mut large = spec("web", 1);
    large.task.container.env = vec!["x".repeat(300_000)];
    let bytes = crate::encoding::size(&large);
    let (class, message) = refused(
        &mut World::new(1),
        Write::CreateService {
            spec: Box::new(large),
        },
    );
    assert_eq!(
        message,
        format!(
            "rpc error: code = InvalidArgument desc = service spec: {bytes} bytes are too many; use at most 262144"
        )
    );
    assert!(class == bad && bytes > 300_000);
}

#[test]
fn endpoints_are_checked() {
    let bad = Class::InvalidArgument;
    check_spec(
        |s| s.endpoint.ports = vec![port(80, 0, PublishMode::Ingress)],
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = EndpointSpec: a published port needs a target port from 1 to 65535"
        ],
    );
    check_spec(
        |s| {
            s.endpoint.ports = vec![
                port(80, 80, PublishMode::Ingress),
                port(80, 81, PublishMode::Host),
            ]
        },
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = EndpointSpec: duplicate published ports provided"
        ],
    );
    check_spec(
        |s| {
            s.endpoint.mode = EndpointMode::DnsRoundRobin;
            s.endpoint.ports = vec![port(80, 80, PublishMode::Ingress)];
        },
        bad,
        expect![
            "rpc error: code = InvalidArgument desc = EndpointSpec: port published with ingress mode can't be used with dnsrr mode"
        ],
    );
}

/// Sets a label, and returns the warnings or the refusal.
fn set_label(world: &mut World, id: ServiceId, name: &str, value: &str) -> String {
    let old = world.store.service(&id).unwrap();
    let (version, mut spec) = (old.meta.version, (*old.spec).clone());
    spec.annotations.labels.insert(name.into(), value.into());
    let write = Write::UpdateService {
        id,
        version,
        spec: Box::new(spec),
        rollback: Rollback::No,
        is_scaling: false,
    };
    format!("{:?}", world.write(write))
}

#[test]
fn label_of_an_earlier_version_is_checked_when_it_changes() {
    for label in ["wsw.compose", "wsw.placement", "wsw.vip", "wsw.publish.80"] {
        let mut world = World::latest(1);
        let id = world.create(spec("web", 1));
        let mut stored = (**world.store.service(&id).unwrap()).clone();
        let labels = &mut Arc::make_mut(&mut stored.spec).annotations.labels;
        labels.insert(label.into(), "mine".into());
        world.apply(vec![Change::PutService(Box::new(stored))]);
        world.update(id, |spec| {
            spec.task.container.image = "web:2".into();
            spec.annotations.labels.insert("team".into(), "a".into());
        });
        let said = set_label(&mut world, id, label, "yours");
        assert!(said.starts_with("Err") && said.contains(label), "{said}");
    }
}

#[test]
fn replicas_with_their_own_copies_are_not_said_to_share_one() {
    for (nodes, shares) in [(1, true), (2, false)] {
        let mut world = World::latest(nodes);
        let mut web = spec("web", 2);
        web.task.container.mounts.push(Mount {
            kind: MountKind::Volume,
            source: "rows".into(),
            target: "/data".into(),
            ..Mount::default()
        });
        let id = world.create(web);
        world.settle();
        let said = set_label(&mut world, id, "wsw.volume.scope", "cluster");
        assert_eq!(said.contains("run on one node"), shares, "{said}");
    }
}
