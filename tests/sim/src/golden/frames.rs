//! Messages between nodes, and between the daemon and its shims: one value of each variant.

use super::managers::{asks, managers, replies, writes};
use super::objects::{
    description, generic, node_id, payload_id, payload_spec, port, service_id, status, task_id,
    template,
};
use super::{Form, How, containers, form, tables};
use std::net::SocketAddr;
use std::sync::Arc;
use wsw_api::automation::Load;
use wsw_api::code::{CodeOffer, CodeRequest, CodeTarget};
use wsw_api::id::SessionId;
use wsw_api::join::{BlobAnswer, BlobRequest, JoinAnswer, JoinRequest, MemberCertificate};
use wsw_api::log::{Line, Query, Stream};
use wsw_api::log_stream::{LogFrame, LogRequest, LogSelector};
use wsw_api::payload::{AssignedPayload, PayloadKind};
use wsw_api::registry::RegistryAuth;
use wsw_api::relay::{Answer, Opening};
use wsw_api::session::{
    AssignedTask, Assignments, Goodbye, PeerNode, ServiceEndpoint, WorkerFrame,
};
use wsw_api::shim::{
    CompileReport, ExitReport, Handover, HandoverAnswer, HandoverOutcome, Kind, OLDEST_HANDOVER,
};
use wsw_api::spec::{Availability, NodeRole, Protocol};
use wsw_api::task::DesiredState;
use wsw_api::time::Time;
use wsw_api::{Error, ServiceId};

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

pub fn all() -> Vec<Form> {
    [
        workers(),
        managers(),
        asks(),
        writes(),
        replies(),
        others(),
        containers::forms(),
        vec![form(How::Named, "tables.rows", &tables::rows())],
        shims(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn workers() -> Vec<Form> {
    let load = Load {
        in_flight: 3,
        begun: 50,
        cpu: 7_000_000,
        elapsed: 1_000_000_000,
    };
    let frames = [
        (
            "incarnation",
            WorkerFrame::Incarnation {
                manager: Some(2),
                heard: 3,
            },
        ),
        (
            "hello",
            WorkerFrame::Hello {
                node: node_id(),
                boot: SessionId::from_bytes([0xb0; 16]),
                description: description(),
                held: Vec::new(),
            },
        ),
        ("heartbeat", WorkerFrame::Heartbeat),
        ("describe", WorkerFrame::Describe(description())),
        (
            "statuses",
            WorkerFrame::Statuses {
                seq: 5,
                rows: vec![(task_id(1), status())],
            },
        ),
        ("load", WorkerFrame::Load(vec![(service_id(), load)])),
        ("wake", WorkerFrame::Wake(service_id())),
        ("leaving", WorkerFrame::Goodbye(Goodbye::Leaving)),
        ("restarting", WorkerFrame::Goodbye(Goodbye::Restarting)),
    ];
    frames
        .iter()
        .map(|(name, frame)| form(How::Named, &format!("worker.{name}"), frame))
        .collect()
}

pub(super) fn assignments() -> Assignments {
    let task = AssignedTask {
        id: task_id(1),
        service: service_id(),
        template: 3,
        slot: 7,
        desired: DesiredState::Running,
        generic: generic(),
        addresses: Vec::new(),
        offline: Default::default(),
        has_run: false,
        blocks_metadata: false,
        has_grants: false,
        routed_ports: None,
        origin: None,
    };
    Assignments {
        gateway: Vec::new(),
        volume_images: Vec::new(),
        superseded: None,
        exposed_paths: Vec::new(),
        fetches: None,
        complete: true,
        more: true,
        templates: vec![Arc::new(template())],
        tasks: vec![task],
        auths: vec![(service_id(), Some(RegistryAuth::new("e30=")))],
        payloads: Vec::new(),
        removed: vec![task_id(2)],
        endpoints: vec![ServiceEndpoint {
            service: service_id(),
            name: "web".into(),
            ports: vec![port()],
            nodes: vec![(node_id(), 3)],
            is_asleep: false,
            is_measured: false,
            restricted: Vec::new(),
        }],
        removed_endpoints: vec![ServiceId::from_bytes([6; 16])],
        peers: vec![PeerNode {
            node: node_id(),
            addr: address("10.0.0.3:2377"),
            role: NodeRole::Worker,
        }],
        removed_peers: vec![node_id()],
        networks: Box::default(),
        tables: Vec::new(),
        held: Vec::new(),
        endpoint_changes: Vec::new(),
        serving: Vec::new(),
        number: None,
        volumes: Vec::new(),
        removed_volumes: Vec::new(),
        volume_secrets: Vec::new(),
    }
}

/// Assignments with a payload, which the first feature level did not have.
pub(super) fn payloads() -> Assignments {
    let payload = AssignedPayload {
        id: payload_id(),
        kind: PayloadKind::Secret,
        name: "site".into(),
        data: payload_spec().data,
        templated: true,
    };
    Assignments {
        payloads: vec![Arc::new(payload)],
        ..Assignments::default()
    }
}

pub(super) fn others() -> Vec<Form> {
    let join = JoinRequest {
        token: "SWMTKN-1-a-b".into(),
        csr: "CSR".into(),
        hostname: "host".into(),
        addr: "10.0.0.3:2377".into(),
        availability: Availability::Active,
        feature_level: wsw_api::feature::FIRST_LEVEL,
        clock: None,
        worker_only: false,
    };
    let joined = MemberCertificate {
        node: node_id(),
        cluster: super::objects::cluster_id(),
        role: NodeRole::Manager,
        certificate: "PEM".into(),
        managers: vec!["10.0.0.1:2377".into()],
        manager_nodes: vec![node_id()],
    };
    let query = Query {
        follow: true,
        stdout: true,
        stderr: true,
        tail: Some(5),
        since: Some(Time(1)),
        until: Some(Time(2)),
    };
    let line = Line {
        time: Time(3),
        stream: Stream::Stderr,
        node: node_id(),
        service: service_id(),
        task: task_id(1),
        text: b"text\n".to_vec(),
    };
    let opening = Opening {
        service: service_id(),
        port: 80,
        protocol: Protocol::Udp,
        client: address("[fe80::1]:4000"),
        hit: address("10.0.0.1:80"),
        task: None,
        may_bypass: false,
    };
    vec![
        form(How::Named, "join.request", &join),
        form::<JoinAnswer>(How::Named, "join.joined", &Ok(joined)),
        form::<JoinAnswer>(
            How::Named,
            "join.refused",
            &Err(Error::forbidden("A valid join token is necessary")),
        ),
        form(
            How::Named,
            "blob.request",
            &BlobRequest {
                digest: "sha256:00".into(),
                offset: 3,
                look: true,
                ..BlobRequest::default()
            },
        ),
        form(
            How::Named,
            "blob.request-name",
            &BlobRequest {
                look: true,
                name: "docker.io/library/a:1".into(),
                ..BlobRequest::default()
            },
        ),
        form(
            How::Named,
            "blob.request-code",
            &BlobRequest {
                look: true,
                code: Some(CodeRequest {
                    module: "sha256:00".into(),
                    target: CodeTarget {
                        triple: "x86_64-unknown-linux-gnu".into(),
                        features: vec!["has_avx".into()],
                    },
                    engine: "48-x".into(),
                }),
                ..BlobRequest::default()
            },
        ),
        form(
            How::Named,
            "blob.code",
            &BlobAnswer::Code(CodeOffer {
                kind: Kind::Http,
                digest: "sha256:01".into(),
                size: 1 << 33,
            }),
        ),
        form(
            How::Named,
            "blob.refused",
            &BlobAnswer::Refused("not valid".into()),
        ),
        form(
            How::Named,
            "blob.found",
            &BlobAnswer::Found { size: 1 << 40 },
        ),
        form(How::Named, "blob.missing", &BlobAnswer::Missing),
        form(How::Named, "blob.busy", &BlobAnswer::Busy),
        form(
            How::Named,
            "blob.named",
            &BlobAnswer::Named {
                digest: "sha256:00".into(),
                tagged_at: Time(7),
                provenance: None,
                is_renamed: false,
                is_own: false,
            },
        ),
        form(How::Named, "relay.opening", &opening),
        form(
            How::Named,
            "relay.answer",
            &Answer::from(HandoverOutcome::None),
        ),
        form(
            How::Named,
            "logs.of-service",
            &LogRequest {
                of: LogSelector::Service(service_id()),
                query: query.clone(),
            },
        ),
        form(
            How::Named,
            "logs.of-task",
            &LogRequest {
                of: LogSelector::Task(task_id(1)),
                query,
            },
        ),
        form(How::Named, "logs.lines", &LogFrame::Lines(vec![line])),
        form(
            How::Named,
            "logs.trouble",
            &LogFrame::Trouble("its worker is not there yet".into()),
        ),
    ]
}

fn shims() -> Vec<Form> {
    assert_eq!(
        OLDEST_HANDOVER, 2,
        "another contract has other stored bytes"
    );
    let handover = Handover {
        contract: OLDEST_HANDOVER,
        seq: 9,
        loan: None,
        service: service_id(),
        port: 80,
        protocol: Protocol::Udp,
        client: address("10.0.0.9:4000"),
        task: None,
        is_probe: false,
    };
    vec![
        form(How::Named, "shim.handover", &handover),
        form(
            How::Named,
            "shim.taken",
            &HandoverAnswer {
                seq: 9,
                outcome: HandoverOutcome::Taken,
            },
        ),
        form(
            How::Named,
            "shim.none",
            &HandoverAnswer {
                seq: 9,
                outcome: HandoverOutcome::None,
            },
        ),
        form(
            How::Named,
            "shim.full",
            &HandoverAnswer {
                seq: 9,
                outcome: HandoverOutcome::Full,
            },
        ),
        form(
            How::Json,
            "shim.exit",
            &ExitReport {
                code: 137,
                reason: Some("out of memory".into()),
                ran: true,
            },
        ),
        form(
            How::Json,
            "compiler.ok",
            &CompileReport::Ok(Kind::Module.into()),
        ),
        form(
            How::Json,
            "compiler.err",
            &CompileReport::Err {
                message: "no export".into(),
            },
        ),
    ]
}
