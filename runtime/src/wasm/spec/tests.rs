//! Environment, annotations and limits in the runtime spec of a Wasm task.

use super::*;
use crate::process_spec::tests::request;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::NetworkId;
use wsw_api::overlay::{Attachment, NetworkRow, PoolRow};
use wsw_api::shim::Kind;
use wsw_api::spec::ContainerSpec;

fn image() -> Image {
    Image {
        digest: "sha256:i".into(),
        wasm_kind: Some(Kind::Http),
        module_digest: "sha256:m".into(),
        entrypoint: vec!["app.wasm".into()],
        cmd: vec!["default".into()],
        env: vec!["A=image".into(), "B=image".into(), "C=image".into()],
        ..Image::default()
    }
}

/// Attachment to the network 10.0.1.0/24.
pub(in crate::wasm) fn attachment() -> Attachment {
    let pool = PoolRow {
        subnet: "10.0.1.0/24".parse().unwrap(),
        gateway: Ipv4Addr::new(10, 0, 1, 1),
    };
    Attachment {
        network: Arc::new(NetworkRow {
            id: NetworkId::from_bytes([1; 16]),
            name: "front".into(),
            pools: vec![pool],
            ipv6: None,
            mtu: 1_400,
            internal: false,
            number: 4_097,
            plain: false,
        }),
        address: Ipv4Addr::new(10, 0, 1, 5),
    }
}

#[test]
fn later_variables_replace_earlier_ones() {
    let container = ContainerSpec {
        env: vec![
            "B=own".into(),
            "C".into(),
            "WSW_TASK_SLOT=9".into(),
            "D=x=y".into(),
        ],
        ..ContainerSpec::default()
    };
    let env = env(&request(container), &image());
    assert_eq!(env.first().map(String::as_str), Some("A=image"));
    for wanted in [
        "B=own",
        "D=x=y",
        "WSW_TASK_SLOT=3",
        "WSW_SERVICE_NAME=web",
        "WSW_NODE_HOSTNAME=host",
    ] {
        assert!(
            env.iter().any(|variable| variable == wanted),
            "{wanted} in {env:?}"
        );
    }
    assert!(!env.iter().any(|variable| variable.starts_with("C=")));
    assert!(
        env.iter()
            .any(|variable| variable.starts_with("WSW_TASK_NAME=web.3."))
    );
    let mut given = request(ContainerSpec {
        env: vec!["DOCKER_RESOURCE_GPU=mine".into()],
        ..ContainerSpec::default()
    });
    given.generic = wsw_api::generic::parse(&["gpu=a,gpu=b".to_owned()]).unwrap();
    let env = super::env(&given, &image());
    assert_eq!(
        env.iter()
            .filter(|variable| variable.starts_with("DOCKER_RESOURCE_"))
            .collect::<Vec<_>>(),
        ["DOCKER_RESOURCE_GPU=a,b"]
    );
}

#[test]
fn refuses_a_runtime_for_containers() {
    let with = |runtime: &str| {
        let labels = BTreeMap::from([(labels::RUNTIME.to_owned(), runtime.to_owned())]);
        super::labels(&request(ContainerSpec {
            labels,
            ..ContainerSpec::default()
        }))
        .map_err(|error| error.to_string())
    };
    assert!(with("io.wsw.wasm.v1").is_ok());
    let error = with("io.containerd.runc.v2").unwrap_err();
    assert!(
        error.contains("wsw.runtime")
            && error
                .contains("runtime io.containerd.runc.v2 runs no Wasm images; use io.wsw.wasm.v1"),
        "{error}"
    );
}

#[test]
fn network_annotations_depend_on_the_guests_kind() {
    let labels = BTreeMap::from([
        (labels::ALLOW_OUTBOUND.to_owned(), "A.example".to_owned()),
        (labels::PROXY_PROTOCOL.to_owned(), "v2".to_owned()),
    ]);
    let mut request = request(ContainerSpec {
        labels,
        ..ContainerSpec::default()
    });
    request.ports = vec![wsw_api::spec::PortConfig {
        target: 8080,
        published: 9000,
        ..Default::default()
    }];
    let labels = super::labels(&request).unwrap();
    let annotations = |request: &TaskRequest, kind| {
        super::annotations(
            request,
            &Image {
                wasm_kind: Some(kind),
                ..image()
            },
            &labels,
            vec!["/c".into()],
        )
        .unwrap()
    };
    let command = annotations(&request, Kind::Command);
    assert_eq!(
        (
            command[shim::ALLOW_OUTBOUND].as_str(),
            command[shim::LISTEN].as_str(),
            command[shim::PROXY_PROTOCOL].as_str()
        ),
        ("a.example", "8080/tcp", "v2")
    );
    let http = annotations(&request, Kind::Http);
    assert!(
        http.contains_key(shim::ALLOW_OUTBOUND)
            && !http.contains_key(shim::LISTEN)
            && !http.contains_key(shim::PROXY_PROTOCOL)
            && !http.contains_key(shim::NETWORKS)
    );
    request.networks = vec![attachment()];
    let command = annotations(&request, Kind::Command);
    assert_eq!(command[shim::NETWORKS], "10.0.1.0/24");
    assert_eq!(command[shim::LISTEN], "8080/tcp,*/tcp");
    assert!(annotations(&request, Kind::Http).contains_key(shim::NETWORKS));
}

#[test]
fn components_learn_their_store_and_configs() {
    let labels = BTreeMap::from([
        (labels::REUSE.to_owned(), "7".to_owned()),
        (labels::KEYVALUE.to_owned(), "web-data".to_owned()),
    ]);
    let mut container = ContainerSpec {
        labels,
        ..ContainerSpec::default()
    };
    container.payloads = vec![payloads::tests::config("app/port")];
    let request = request(container);
    let labels = super::labels(&request).unwrap();
    let annotations = |kind| {
        let image = Image {
            wasm_kind: Some(kind),
            ..image()
        };
        super::annotations(&request, &image, &labels, vec!["/c".into()]).unwrap()
    };
    let http = annotations(Kind::Http);
    assert_eq!(http[shim::REUSE], "7");
    assert_eq!(http[shim::KEYVALUE], "/run/wsw/keyvalue");
    assert_eq!(http[shim::CONFIGS], r#"["/app/port"]"#);
    assert!(!annotations(Kind::Command).contains_key(shim::REUSE));
    assert!(!annotations(Kind::Module).contains_key(shim::KEYVALUE));
}

#[test]
fn a_cpu_quota_is_a_cpu_limit() {
    let mut container = wsw_api::standalone::Standalone::default();
    let host = &mut Arc::make_mut(&mut container.settings).host;
    (host.cpu_quota, host.cpu_period) = (10_000, 50_000);
    let mut request = request(ContainerSpec::default());
    request.standalone = Some(Arc::new(container));
    let written = serde_json::json!(linux(&request).unwrap());
    assert_eq!(written["resources"]["cpu"]["quota"], 20_000);
}

#[test]
fn spec_contains_only_documented_annotations() {
    let mut request = request(ContainerSpec::default());
    let mut spec = (*request.spec).clone();
    spec.resources.limits.memory_bytes = 1 << 20;
    spec.resources.limits.nano_cpus = 200_000_000;
    request.spec = Arc::new(spec);
    let mounts = [GuestDirectory {
        target: "/data".into(),
        source: "/x/1/m/0".into(),
        read_only: true,
    }];
    let bytes = runtime_spec(
        &request,
        &image(),
        &labels::parse(&BTreeMap::new()).unwrap(),
        vec!["/c/m.cwasm".into()],
        &mounts,
    )
    .unwrap();
    let json: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
    assert_eq!(json["annotations"]["wsw.wasm.kind"], "http");
    assert_eq!(json["annotations"]["wsw.wasm.compiled"], "/c/m.cwasm");
    assert_eq!(json["annotations"]["wsw.wasm.max-instances"], "64");
    assert_eq!(json["linux"]["resources"]["memory"]["limit"], 1 << 20);
    assert_eq!(
        json["linux"]["resources"]["cpu"],
        serde_json::json!({ "quota": 20_000, "period": 100_000 })
    );
    assert_eq!(json["process"]["cwd"], "/");
    assert_eq!(
        json["mounts"],
        serde_json::json!([{"destination": "/data", "type": "bind", "source": "/x/1/m/0", "options": ["bind", "ro"]}])
    );
    assert!(json["process"].get("capabilities").is_none());
    let unknown = json["annotations"]
        .as_object()
        .unwrap()
        .keys()
        .find(|key| !shim::ANNOTATIONS.contains(&key.as_str()));
    assert_eq!(unknown, None);
}
