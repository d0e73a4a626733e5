//! Prepares everything that a container needs besides its process.
//!
//! Owns: the order of preparation, the `Create` request.
//! Invariant: the record is written last; anything made before it is found by name and removed
//! ([`super::removal`]).

use crate::executor::TaskRequest;
use crate::oci::bundle::spec::{self, BundleInputs};
use crate::oci::bundle::{self, Record};
use crate::oci::bundle::{config_file, confine, image_mounts, mounts, rootfs, users};
use crate::oci::devices::cdi::Registry;
use crate::oci::host::tools;
use crate::oci::io::stdin;
use crate::oci::network::standalone;
use crate::oci::removal::undo;
use crate::oci::shim::groups::STANDALONE;
use crate::oci::{Containers, cgroup, devices, exited_files, joined};
use crate::payloads::Readers;
use containerd_shim_protos::api::CreateTaskRequest;
use containerd_shim_protos::protobuf::MessageField;
use containerd_shim_protos::protobuf::well_known_types::any::Any;
use oci_spec::runtime::{Mount, Spec};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::generic::GenericResource;
use wsw_api::health::HealthConfig;
use wsw_api::image::Image;
use wsw_api::labels;
use wsw_api::overlay::shim::OwnDns;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{DeviceRequest, NetworkMode, Standalone};
use wsw_archive::files;
use wsw_container_net::overlay::Attachments;

const SIGTERM: u32 = 15;

/// Unpacked layers of the images that a container uses, the lowest first.
pub(super) struct ImageLayers {
    pub own: Vec<PathBuf>,
    /// Those of mounted images, in the order of the settings.
    pub mounted: Vec<Vec<PathBuf>>,
}

impl ImageLayers {
    /// Unpacks what is missing.
    pub(super) async fn find(
        oci: &Containers,
        request: &TaskRequest,
        image: &Image,
    ) -> Result<Self> {
        let host = request.host();
        if host.is_some_and(|host| host.storage_bytes > 0) {
            // Error text of moby.
            return Err(Error::Invalid(
                "--storage-opt is supported only for overlay over xfs with 'pquota' mount option"
                    .into(),
            ));
        }
        let mounts = host.map(|host| host.image_mounts.as_slice());
        Ok(Self {
            own: oci.images.layers(image).await?,
            mounted: image_mounts::layers(&oci.images, mounts.unwrap_or_default()).await?,
        })
    }
}

/// Makes everything but the container itself.
pub(super) async fn prepare(
    oci: &Arc<Containers>,
    request: &TaskRequest,
    image: &Image,
) -> Result<Record> {
    let permit = oci
        .preparing
        .acquire()
        .await
        .map_err(|_| Error::Temporary("the runtime is closed".into()))?;
    let layers = ImageLayers::find(oci, request, image).await?;
    let task = request.task;
    let is_standalone = request.standalone.is_some();
    // Leftovers of an interrupted attempt.
    undo(
        oci,
        task,
        oci.network.bridge.address_of(task),
        is_standalone,
    )
    .await?;
    oci.image_uses.begin(task, &image.digest);
    oci.removals.finished(task).await;
    if request
        .standalone
        .as_deref()
        .is_some_and(has_fixed_endpoint)
    {
        // An exited container may have had the same address.
        oci.removals.all_finished().await;
    }
    // Files of a standalone container may be copied at this moment.
    let root_lock = if is_standalone {
        Some(oci.exited_roots.lock_root(task).await)
    } else {
        None
    };
    let copied = oci.exited_roots.of(task);
    let own = oci.clone();
    let request = request.clone();
    let image = image.clone();
    let mut made = files::blocking(move || {
        let mounted = copied
            .as_ref()
            .map(|(mount_point, _)| mount_point.as_path());
        make(&own, &request, &image, &layers, mounted)
    })
    .await?;
    drop(root_lock);
    // Overlay networks that are not ready must not keep other containers from being prepared.
    drop(permit);
    if made.is_ok()
        && let Err(error) = oci.router.ready(task).await
    {
        made = Err(error);
    }
    match made {
        Ok(record) => Ok(record),
        Err(error) => {
            let address = oci.network.bridge.address_of(task);
            if let Err(other) = undo(oci, task, address, is_standalone).await {
                tracing::warn!(%task, error = %other, "cannot remove preparations of container");
            }
            Err(error)
        }
    }
}

/// True for a container whose user has chosen its address in a network.
fn has_fixed_endpoint(container: &Standalone) -> bool {
    let mut endpoints = container.settings.endpoints.iter();
    endpoints.any(|endpoint| {
        endpoint.ipv4.is_some() || endpoint.ipv6.is_some() || endpoint.mac.is_some()
    })
}

/// `mounted`: path where the container's root is mounted for a copy of its files.
fn make(
    oci: &Containers,
    request: &TaskRequest,
    image: &Image,
    layers: &ImageLayers,
    mounted: Option<&Path>,
) -> Result<Record> {
    let record = record(oci, request, image)?;
    let request = &standalone::with_default_dns(oci, request);
    let container = &request.spec.container;
    let bundle = oci.bundles.make(request.task)?;
    let root = bundle.join(bundle::ROOT);
    let writable = oci.writable.join(request.task.to_string());
    // The volumes of a standalone container got their files when it was created.
    let fills = !writable.join(exited_files::NOTE).exists();
    // One that removes itself does so after a failure of the machine, too.
    let standalone = request.standalone.as_ref();
    let is_temporary = standalone.is_some_and(|one| one.settings.auto_remove);
    match mounted {
        Some(mount_point) => rootfs::share(mount_point, &root)?,
        None if is_temporary => rootfs::mount_unsynced(&layers.own, &writable, &root)?,
        None => rootfs::mount(&layers.own, &writable, &root)?,
    }
    let mut listed = mounts::list(
        request,
        &exited_files::inherited(request, &writable)?,
        &image.volumes,
    );
    let api_sockets = oci.api_sockets.redirect(request, &mut listed);
    let mut mounts = mounts::find(
        &mounts::MountInputs {
            volumes: &oci.volumes,
            request,
            bundle: &bundle,
            fills,
            starts: true,
            has_rro: &|| {
                oci.tools.options(&record.runtime).is_some() && oci.tools.oci_runtime.has_rro()
            },
            roots: &oci.roots,
            paths: &oci.paths,
        },
        &listed,
    )?;
    let directories = oci.payloads.write(request, Readers::OfSpec)?;
    mounts.extend(mounts::payloads(&directories));
    oci.check_needs(request)?;
    let mut wanted = Attachments::new(&request.networks, &container.confinement.dns);
    wanted.own = OwnDns::new(&container.confinement.dns, &standalone::links(request));
    wanted.options = standalone::endpoint_options(request);
    let reaches_outside = !wanted.is_internal();
    let overlay = if request.spec.host_network {
        Attachments::default()
    } else {
        wanted
    };
    let joined = joined::network(oci, request, &bundle)?;
    let owns_files = joined.is_none();
    // Programs on the network of the node are reached on its loopback address.
    let (address, netns) = if request.spec.host_network {
        (Some(Ipv4Addr::LOCALHOST), None)
    } else if let Some(path) = joined {
        (None, Some(path))
    } else {
        let (address, path) = standalone::attach(oci, request, &overlay, reaches_outside)?;
        oci.check_way_out(request)?;
        oci.isolate(request)?;
        if request.blocks_metadata && oci.network.bridge.address_of(request.task).is_some() {
            oci.network.block_metadata(request.task)?;
        }
        if !wsw_api::outside::Outside::Outbound.is_allowed(&request.service_labels) {
            oci.network.block_outbound(request.task)?;
        }
        (address, Some(path))
    };
    if owns_files {
        standalone::write_files(oci, request, &bundle, address, &overlay)?;
    }
    bundle::init_files::add(&root);
    let request = &standalone::finish(oci, request)?;
    for name in ["stdout", "stderr"] {
        bundle::fifo(&bundle, name)?;
    }
    if record.stdin {
        stdin::make(&bundle)?;
    }
    let parts = Parts {
        bundle: &bundle,
        root,
        mounts,
        netns,
        cgroup: cgroup::task_path(&oci.tools, &record),
    };
    let spec = write_spec(oci, request, image, layers, parts)?;
    let donated = mounts::to_donate(request, &listed);
    let mounts = spec.mounts().as_deref().unwrap_or_default();
    let process = spec.process().as_ref();
    let user = process.and_then(|process| exited_files::user(process.user()));
    exited_files::note(&writable, &image.digest, mounts, user, &bundle, donated)?;
    let router_address = overlay.addresses().next().map(IpAddr::V4);
    let record = Record {
        address,
        api_sockets,
        router_address,
        overlay,
        volumes: oci.volumes.used_by(request.task),
        ..record
    };
    bundle::write_record(&bundle, &record)?;
    Ok(record)
}

/// Parts of a container that its runtime spec names.
struct Parts<'a> {
    bundle: &'a Path,
    root: PathBuf,
    mounts: Vec<Mount>,
    netns: Option<PathBuf>,
    cgroup: String,
}

/// Writes the runtime spec into the bundle and returns it.
fn write_spec(
    oci: &Containers,
    request: &TaskRequest,
    image: &Image,
    layers: &ImageLayers,
    parts: Parts<'_>,
) -> Result<Spec> {
    let shares_network = matches!(request.network_mode(), Some(NetworkMode::Container(_)));
    // Containers with one network have one host name, too.
    let renamed = shares_network.then(|| joined::rename(request, parts.bundle));
    let renamed = renamed.transpose()?;
    let request = renamed.as_ref().unwrap_or(request);
    let container = &request.spec.container;
    let user = if container.user.is_empty() {
        &image.user
    } else {
        &container.user
    };
    let user = users::find(&parts.root, user, &container.groups)?;
    let none = oci.defaults.node.service_options();
    let host = request.host().unwrap_or(&none);
    let writable = oci.writable.join(request.task.to_string());
    let mut mounts = parts.mounts;
    mounts.extend(image_mounts::find(
        &host.image_mounts,
        &layers.mounted,
        parts.bundle,
        &writable,
    )?);
    let shm = joined::shm(oci, host, parts.bundle)?;
    // A mount of the user's at the same path replaces it.
    let is_free = |shm: &Mount| {
        mounts
            .iter()
            .all(|mount| mount.destination() != shm.destination())
    };
    let shm = shm.filter(is_free);
    mounts.extend(shm);
    bundle::proc::check(&parts.root, &mounts)?;
    let devices = devices::find(host)?;
    let found = BundleInputs {
        user,
        root: parts.root,
        mounts,
        files: parts.bundle,
        netns: parts.netns,
        shares_network,
        joined: joined::namespaces(oci, host, parts.bundle)?,
        devices,
        init: container
            .init
            .unwrap_or(false)
            .then(|| confine::init(&oci.tools.path))
            .transpose()?,
        cgroup: parts.cgroup,
        limits: cgroup::kernel_limits(&oci.tools),
        ulimits: &oci.defaults.ulimits,
        kernel: &oci.kernel,
        apparmor: oci.tools.apparmor.as_ref().ok().and_then(Option::as_deref),
        masked: &oci.tools.masked,
        service_options: none.clone(),
    };
    let mut spec = spec::runtime_spec(request, image, found)?;
    bundle::show_id(parts.bundle, request.task, &mut spec)?;
    let reserved = reserved_gpus(request);
    if !host.device_requests.is_empty() || reserved.is_some() {
        let directories = oci.defaults.node.cdi_directories.iter();
        let registry = Registry::read(&directories.map(PathBuf::from).collect::<Vec<_>>());
        // Without a description of the devices, the task only learns their names, as in Swarm.
        let reserved = reserved.filter(|gpus| registry.has(gpus));
        let requests = host.device_requests.iter().cloned().chain(reserved);
        registry.apply(&requests.collect::<Vec<_>>(), &mut spec)?;
    }
    if let Some(process) = spec.process_mut() {
        // A standalone container has got the default when it was created.
        if oci.defaults.node.no_new_privileges && request.standalone.is_none() {
            process.set_no_new_privileges(Some(true));
        }
        users::add_home(&parts.bundle.join(bundle::ROOT), process)?;
    }
    oci.filters.add_to(&mut spec, request.task);
    config_file::write(&oci.payloads, request, parts.bundle, &spec)?;
    Ok(spec)
}

/// Returns the request for the named resources of the kind `gpu` that are assigned to a task.
fn reserved_gpus(request: &TaskRequest) -> Option<DeviceRequest> {
    let ids = request
        .generic
        .iter()
        .filter_map(|resource| match resource {
            GenericResource::Named { kind, name } if kind.eq_ignore_ascii_case("gpu") => {
                Some(name.clone())
            }
            _ => None,
        });
    let ids: Vec<String> = ids.collect();
    (!ids.is_empty()).then(|| wsw_api::host_labels::gpu_request(0, ids))
}

/// Returns the name of the tasks that share shims with this one, and the binary of the shim.
pub(super) fn group_and_runtime(
    oci: &Containers,
    request: &TaskRequest,
) -> Result<(String, PathBuf)> {
    let labels = labels::parse(&request.spec.container.labels)
        .map_err(|error| Error::Invalid(error.message))?;
    let named = labels.runtime.as_deref().unwrap_or(tools::RUNTIME);
    let runtime = match oci.tools.runtime(named) {
        // Error text of moby.
        Err(_) if request.standalone.is_some() => {
            return Err(Error::Invalid(format!(
                "unknown or invalid runtime name: {named}"
            )));
        }
        found => found?,
    };
    let tasks = match request.standalone {
        Some(_) => STANDALONE.to_owned(),
        None => request.service.to_string(),
    };
    let group = if runtime == oci.tools.shim {
        tasks
    } else {
        format!("{tasks}-{}", short(&runtime))
    };
    Ok((group, runtime))
}

fn record(oci: &Containers, request: &TaskRequest, image: &Image) -> Result<Record> {
    let container = &request.spec.container;
    let labels = labels::parse(&container.labels).map_err(|error| Error::Invalid(error.message))?;
    let (group, runtime) = group_and_runtime(oci, request)?;
    let signal = if container.stop_signal.is_empty() {
        &image.stop_signal
    } else {
        &container.stop_signal
    };
    let stop_signal = match signal.as_str() {
        "" => SIGTERM,
        text => wsw_api::signal::parse(text)
            .map_err(|why| Error::Invalid(format!("StopSignal: {why}")))?,
    };
    let limits = wsw_api::log::driver(request.spec.log_driver.as_ref())
        .map_err(|error| Error::Invalid(error.message))?
        .limits;
    Ok(Record {
        task: request.task,
        service: request.service,
        slot: request.slot,
        template: request.template,
        image: image.digest.clone(),
        group,
        runtime,
        boot: oci.boot.clone(),
        volumes: Vec::new(),
        address: None,
        overlay: Attachments::default(),
        tty: container.tty,
        stdin: container.open_stdin,
        stop_signal,
        log_size: limits.max_size,
        log_files: limits.max_files,
        log_buffer: limits.buffer,
        proxy_protocol: labels.proxy_protocol,
        started: false,
        groups: container.groups.clone(),
        check: HealthConfig::check(
            container.healthcheck.as_ref(),
            image.healthcheck.as_ref(),
            &image.shell,
        ),
        router_address: None,
        stdin_once: (request.standalone.as_ref())
            .map_or(container.is_one_off(), |one| one.settings.stdin_once),
        api_sockets: Vec::new(),
        cgroup_parent: request
            .host()
            .map(|host| host.cgroup_parent.clone())
            .unwrap_or_default(),
        cgroup_has_id: true,
    })
}

fn short(path: &Path) -> String {
    use sha2::Digest;
    hex::encode(sha2::Sha256::digest(path.as_os_str().as_encoded_bytes()))
        .chars()
        .take(8)
        .collect()
}

pub(super) fn request(
    id: &str,
    bundle: &Path,
    record: &Record,
    options: Option<(String, Vec<u8>)>,
) -> CreateTaskRequest {
    let stream = |name: &str| bundle.join(name).to_string_lossy().into_owned();
    CreateTaskRequest {
        id: id.into(),
        bundle: bundle.to_string_lossy().into_owned(),
        stdin: if record.stdin {
            stream(stdin::NAME)
        } else {
            String::new()
        },
        stdout: stream("stdout"),
        // With a terminal there is one stream.
        stderr: if record.tty {
            String::new()
        } else {
            stream("stderr")
        },
        terminal: record.tty,
        options: MessageField::from_option(options.map(|(type_url, value)| Any {
            type_url,
            value,
            ..Default::default()
        })),
        ..Default::default()
    }
}

/// Sets the OOM score of the first process of a created container that is not started yet. crun
/// does not set a score of 0, so the process would inherit the shim's (the daemon's plus one).
pub(super) fn score(pid: u32, wanted: i64) {
    // If the process is gone, its start reports a better error.
    if let Err(error) = std::fs::write(format!("/proc/{pid}/oom_score_adj"), wanted.to_string()) {
        tracing::debug!(pid, %error, "cannot set OOM score of container");
    }
}
