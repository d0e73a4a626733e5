//! Builds the OCI runtime spec of a Wasm task from its image and spec.
//!
//! Owns: the `WSW_*` variables and the annotations of `wsw_api::shim`.
//! Never: reads or writes a file.

use crate::error::{Error, Result};
use crate::executor::TaskRequest;
use crate::images::Image;
use crate::mounts::GuestFolder;
use crate::payloads;
use crate::process_spec::{args, cwd, fields, hostname, merged};
use oci_spec::runtime::{Linux, LinuxCpu, LinuxMemory, LinuxResources, Mount, Process, Root, Spec};
use std::collections::HashMap;
use std::path::Path;
use wsw_api::generic;
use wsw_api::labels::{self, WasmLabels};
use wsw_api::shim;

/// Version of the runtime spec that the bundle follows.
const OCI_VERSION: &str = "1.0.2";

/// Parses the labels of a task. Refuses runtimes other than ours, which run no Wasm.
pub(crate) fn labels(request: &TaskRequest) -> Result<WasmLabels> {
    let labels =
        labels::parse(&request.spec.container.labels).map_err(|error| match error.class {
            wsw_api::Class::Unimplemented => Error::Unsupported(error.message),
            _ => Error::Invalid(error.message),
        })?;
    match labels.runtime.as_deref().map(shim::canonical_runtime) {
        None | Some(shim::RUNTIME_NAME) => Ok(labels),
        Some(other) => {
            let name = request.runtime_setting();
            let own = shim::RUNTIME_NAME;
            Err(Error::Unsupported(format!(
                "{name}: runtime {other} runs no Wasm images; use {own}, or leave it out"
            )))
        }
    }
}

/// Builds the bundle's `config.json`.
pub(crate) fn runtime_spec(
    request: &TaskRequest,
    image: &Image,
    labels: &WasmLabels,
    artifact: &Path,
    mounts: &[GuestFolder],
) -> Result<Vec<u8>> {
    let container = &request.spec.container;
    if let Some(field) = container.confinement.for_containers_only().first() {
        return Err(Error::Unsupported(format!(
            "ContainerSpec.{field}: means nothing to a Wasm task, which has none of it; leave it out"
        )));
    }
    if request
        .spec
        .networks
        .iter()
        .any(|own| own.on_node.is_some())
    {
        return Err(Error::Unsupported(
            "Networks: a Wasm task has no interface for a macvlan network; publish its ports"
                .into(),
        ));
    }
    if request.spec.host_network {
        return Err(Error::Unsupported(
            "Networks: a Wasm task cannot share the network of its node; leave out host, and publish its ports".into(),
        ));
    }
    let mut process = Process::default();
    process
        .set_args(Some(args(container, image)))
        .set_env(Some(env(request, image)))
        .set_cwd(cwd(container, image).into());
    process
        .set_capabilities(None)
        .set_rlimits(None)
        .set_no_new_privileges(Some(true));
    let mut root = Root::default();
    root.set_path("rootfs".into()).set_readonly(Some(true));
    let mut spec = Spec::default();
    spec.set_version(OCI_VERSION.into())
        .set_process(Some(process))
        .set_root(Some(root))
        .set_mounts(some_mounts(mounts));
    spec.set_hostname(Some(hostname(request)))
        .set_linux(linux(request)?)
        .set_annotations(Some(annotations(request, image, labels, artifact)?));
    serde_json::to_vec(&spec).map_err(|error| Error::Invalid(format!("runtime spec: {error}")))
}

/// Folders as OCI bind mounts: the shim opens their sources.
fn some_mounts(ready: &[GuestFolder]) -> Option<Vec<Mount>> {
    let one = |ready: &GuestFolder| {
        let mut mount = Mount::default();
        let access = if ready.read_only { "ro" } else { "rw" };
        mount
            .set_destination(ready.target.clone().into())
            .set_source(Some(ready.source.clone()));
        mount
            .set_typ(Some("bind".into()))
            .set_options(Some(vec!["bind".into(), access.into()]));
        mount
    };
    (!ready.is_empty()).then(|| ready.iter().map(one).collect())
}

/// Environment variables: the image's, the user's, ours, then those for generic resources; a later
/// one replaces an earlier one of the same name.
fn env(request: &TaskRequest, image: &Image) -> Vec<String> {
    // A standalone container has a name of its own, and no slot.
    let name = match request.standalone {
        Some(_) => request.service_name.clone(),
        None => fields(request).task_name(),
    };
    let own = [
        format!("WSW_TASK_ID={}", request.task),
        format!("WSW_TASK_NAME={name}"),
        format!("WSW_TASK_SLOT={}", request.slot),
        format!("WSW_SERVICE_NAME={}", request.service_name),
        format!("WSW_NODE_ID={}", request.node),
        format!("WSW_NODE_HOSTNAME={}", request.hostname),
    ];
    // WASI preview 1 has no working directory; Go reads it from this variable.
    let directory = cwd(&request.spec.container, image);
    let pwd = (directory != "/").then(|| format!("PWD={directory}"));
    merged(
        pwd.iter()
            .chain(&image.env)
            .chain(&request.spec.container.env)
            .chain(&own)
            .chain(&generic::environment(&request.generic)),
    )
}

/// Docker's period of a CPU limit, in microseconds. A limit of 0.01 CPUs is still a whole number in
/// it.
const CPU_PERIOD: u64 = 100_000;
/// Billionths of a CPU.
const WHOLE_CPU: u64 = 1_000_000_000;

/// Resource limits, in the form of a container's bundle.
fn linux(request: &TaskRequest) -> Result<Option<Linux>> {
    let mut limits = request.spec.resources.limits;
    // `--cpu-quota` is another form of `--cpus`.
    if let Some(host) = request.host().filter(|host| host.cpu_quota > 0) {
        let period = Some(host.cpu_period).filter(|period| *period > 0);
        let quota = host.cpu_quota.unsigned_abs().saturating_mul(WHOLE_CPU);
        limits.nano_cpus = quota / period.unwrap_or(CPU_PERIOD);
    }
    if limits.memory_bytes == 0 && limits.nano_cpus == 0 {
        return Ok(None);
    }
    let mut resources = LinuxResources::default();
    resources.set_devices(None);
    if limits.memory_bytes > 0 {
        let limit = i64::try_from(limits.memory_bytes).map_err(|_| {
            Error::Invalid(format!(
                "memory limit: {} bytes is too large",
                limits.memory_bytes
            ))
        })?;
        let mut memory = LinuxMemory::default();
        memory.set_limit(Some(limit));
        resources.set_memory(Some(memory));
    }
    if limits.nano_cpus > 0 {
        let quota = u128::from(limits.nano_cpus) * u128::from(CPU_PERIOD) / u128::from(WHOLE_CPU);
        let quota = i64::try_from(quota.max(1)).map_err(|_| {
            Error::Invalid(format!(
                "CPU limit: {} billionths of a CPU is too large",
                limits.nano_cpus
            ))
        })?;
        let mut cpu = LinuxCpu::default();
        cpu.set_period(Some(CPU_PERIOD)).set_quota(Some(quota));
        resources.set_cpu(Some(cpu));
    }
    let mut linux = Linux::default();
    linux
        .set_resources(Some(resources))
        .set_namespaces(None)
        .set_masked_paths(None)
        .set_readonly_paths(None);
    Ok(Some(linux))
}

fn annotations(
    request: &TaskRequest,
    image: &Image,
    labels: &WasmLabels,
    artifact: &Path,
) -> Result<HashMap<String, String>> {
    let kind = image
        .wasm_kind
        .ok_or_else(|| Error::Unsupported(format!("image {} is not a Wasm image", image.digest)))?;
    let artifact = artifact
        .to_str()
        .ok_or_else(|| Error::Invalid(format!("data root: {} is not UTF-8", artifact.display())))?;
    let mut all = HashMap::from([
        (shim::MODULE_DIGEST.to_owned(), image.module_digest.clone()),
        (shim::COMPILED.to_owned(), artifact.to_owned()),
        (shim::KIND.to_owned(), kind.as_str().to_owned()),
        (shim::SERVICE.to_owned(), request.service.to_string()),
    ]);
    if !labels.outbound.is_empty() {
        all.insert(shim::ALLOW_OUTBOUND.to_owned(), labels.outbound.to_string());
    }
    let networks = shim::Ranges::of(&request.networks);
    if !networks.is_empty() && kind != shim::Kind::Module {
        all.insert(shim::NETWORKS.to_owned(), networks.to_string());
    }
    if kind != shim::Kind::Http {
        // An HTTP server is handed connections and sees the client's address; a command listens and
        // is connected to.
        let published = shim::Listen::of(&request.ports);
        let listen = if networks.is_empty() && !labels.loopback {
            published
        } else {
            published.and_all_tcp()
        };
        all.insert(shim::LISTEN.to_owned(), listen.to_string());
        if labels.proxy_protocol {
            all.insert(shim::PROXY_PROTOCOL.to_owned(), "v2".to_owned());
        }
    }
    if kind != shim::Kind::Module {
        if labels.keyvalue.is_some() {
            let target = shim::KEYVALUE_TARGET.to_owned();
            all.insert(shim::KEYVALUE.to_owned(), target);
        }
        let configs = payloads::config_paths(&request.spec.container)?;
        if !configs.is_empty() {
            let list = serde_json::to_string(&configs);
            let list = list.map_err(|error| Error::Invalid(format!("configs: {error}")))?;
            all.insert(shim::CONFIGS.to_owned(), list);
        }
    }
    if kind == shim::Kind::Http {
        if let Some(requests) = labels.reuse {
            all.insert(shim::REUSE.to_owned(), requests.to_string());
        }
        all.insert(
            shim::MAX_INSTANCES.to_owned(),
            labels.max_instances.to_string(),
        );
        all.insert(shim::QUEUE.to_owned(), labels.queue.to_string());
        all.insert(
            shim::REQUEST_TIMEOUT.to_owned(),
            labels.request_timeout_ns.to_string(),
        );
    }
    let log = wsw_api::log::driver(request.spec.log_driver.as_ref())
        .map_err(|error| Error::Invalid(error.message))?
        .limits;
    all.insert(shim::LOG_MAX_SIZE.to_owned(), log.max_size.to_string());
    all.insert(shim::LOG_MAX_FILES.to_owned(), log.max_files.to_string());
    if log.buffer > 0 {
        all.insert(shim::LOG_BUFFER.to_owned(), log.buffer.to_string());
    }
    Ok(all)
}

#[cfg(test)]
pub(super) mod tests {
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
                && error.contains(
                    "runtime io.containerd.runc.v2 runs no Wasm images; use io.wsw.wasm.v1"
                ),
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
                Path::new("/c"),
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
            super::annotations(&request, &image, &labels, Path::new("/c")).unwrap()
        };
        let http = annotations(Kind::Http);
        assert_eq!(http[shim::REUSE], "7");
        assert_eq!(http[shim::KEYVALUE], shim::KEYVALUE_TARGET);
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
        let mounts = [GuestFolder {
            target: "/data".into(),
            source: "/x/1/m/0".into(),
            read_only: true,
        }];
        let bytes = runtime_spec(
            &request,
            &image(),
            &WasmLabels::default(),
            Path::new("/c/m.cwasm"),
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
}
