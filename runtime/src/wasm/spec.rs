//! Builds the OCI runtime spec of a Wasm task from its image and spec.
//!
//! Owns: the `WSW_*` variables and the annotations of `wsw_api::shim`.
//! Never: reads or writes a file.

use crate::executor::TaskRequest;
use crate::mounts::GuestDirectory;
use crate::payloads;
use crate::process_spec::{args, cwd, hostname, merged};
use oci_spec::runtime::{Linux, LinuxCpu, LinuxMemory, LinuxResources, Mount, Process, Root, Spec};
use std::collections::HashMap;
use wsw_api::application::ApplicationBundle;
use wsw_api::generic;
use wsw_api::health::HealthConfig;
use wsw_api::image::Image;
use wsw_api::labels::{self, WasmLabels};
use wsw_api::payload::PayloadKind;
use wsw_api::runtime::{Error, Result};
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
    artifacts: Vec<String>,
    mounts: &[GuestDirectory],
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
        .set_annotations(Some(annotations(request, image, labels, artifacts)?));
    serde_json::to_vec(&spec).map_err(|error| Error::Invalid(format!("runtime spec: {error}")))
}

/// Directories as OCI bind mounts: the shim opens their sources.
fn some_mounts(ready: &[GuestDirectory]) -> Option<Vec<Mount>> {
    let one = |ready: &GuestDirectory| {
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
        None => request.fields().task_name(),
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
    artifacts: Vec<String>,
) -> Result<HashMap<String, String>> {
    let kind = image
        .wasm_kind
        .ok_or_else(|| Error::Unsupported(format!("image {} is not a Wasm image", image.digest)))?;
    let first = artifacts.first().cloned().unwrap_or_default();
    let mut all = HashMap::from([
        (shim::MODULE_DIGEST.to_owned(), image.module_digest.clone()),
        (shim::COMPILED.to_owned(), first),
        (shim::KIND.to_owned(), kind.as_str().to_owned()),
        (shim::SERVICE.to_owned(), request.service.to_string()),
    ]);
    if !labels.outbound.is_empty() {
        all.insert(shim::ALLOW_OUTBOUND.to_owned(), labels.outbound.to_string());
    }
    let attachments = request.networks.iter();
    let networks: shim::Ranges = attachments.flat_map(|to| to.network.subnets()).collect();
    if !networks.is_empty() && kind != shim::Kind::Module {
        all.insert(shim::NETWORKS.to_owned(), networks.to_string());
    }
    if kind != shim::Kind::Http {
        // An HTTP server is handed connections and sees the client's address; a command listens and
        // is connected to.
        let published = shim::Listen::of(&request.ports)
            .and_tcp(wsw_api::gateway::ports(&request.service_labels));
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
        all.extend(interfaces(request)?);
    }
    let variables = payloads::variables(&request.spec.container)?;
    if !variables.is_empty() {
        all.insert(shim::SECRET_ENV.to_owned(), json(&variables)?);
    }
    if let Some(manifest) = image.application.clone() {
        let bundle = ApplicationBundle {
            manifest,
            compiled: artifacts,
        };
        all.insert(shim::APPLICATION.to_owned(), json(&bundle)?);
    }
    let health = request.spec.container.healthcheck.as_ref();
    if health.is_some_and(HealthConfig::is_check) && request.standalone.is_none() {
        all.insert(shim::STANDBY.to_owned(), true.to_string());
    }
    if kind == shim::Kind::Http {
        if !labels.trusted_proxies.is_empty() {
            all.insert(
                shim::TRUSTED_PROXIES.to_owned(),
                labels.trusted_proxies.to_string(),
            );
        }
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

/// Annotations for the interfaces that components have beside WASI.
fn interfaces(request: &TaskRequest) -> Result<HashMap<String, String>> {
    let container = &request.spec.container;
    let volumes = labels::volumes(&container.labels);
    let mut all: HashMap<_, _> = volumes
        .map(|(label, _)| (label.to_owned(), shim::store_target(label)))
        .collect();
    if labels::swarm_store(&container.labels).is_some() {
        all.insert(shim::SWARM_STORE.to_owned(), true.to_string());
    }
    for (name, kind) in [
        (shim::CONFIGS, PayloadKind::Config),
        (shim::SECRETS, PayloadKind::Secret),
    ] {
        let paths = payloads::paths(container, kind)?;
        if !paths.is_empty() {
            all.insert(name.to_owned(), json(&paths)?);
        }
    }
    Ok(all)
}

fn json(value: &impl serde::Serialize) -> Result<String> {
    serde_json::to_string(value).map_err(|error| Error::Invalid(format!("annotation: {error}")))
}

#[cfg(test)]
pub(super) mod tests;
