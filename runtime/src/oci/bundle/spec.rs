//! Builds the OCI runtime spec from an image and a task's spec, by Docker's rules.
//!
//! Owns: masked and read-only paths, namespaces, command and environment; the additional settings of
//! standalone containers. Pure: values that depend on the node (user, mounts, folders) are passed in.

use crate::executor::TaskRequest;
use crate::images::Image;
use crate::oci::bundle::resources::{self, KernelLimits};
use crate::oci::bundle::users::User;
use crate::oci::bundle::{confine, seccomp};
use crate::process_spec::{args, cwd, hostname, merged};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use wsw_api::confine::{MASKED_PATHS, READ_ONLY_PATHS, Ulimit};
use wsw_api::generic;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::Seccomp;
use wsw_api::standalone::{HostOptions, Namespace};

const SEARCH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Docker's size of `/dev/shm`.
pub(crate) const SHM_BYTES: u64 = 64 << 20;

/// Values that depend on the node or on files of the image.
pub(crate) struct BundleInputs<'a> {
    pub user: User,
    pub root: PathBuf,
    /// Binds, volumes, tmpfs.
    pub mounts: Vec<Value>,
    /// Folder of `hosts`, `hostname` and `resolv.conf`.
    pub files: &'a Path,
    /// Its network namespace; none in the network of the node.
    pub netns: Option<PathBuf>,
    /// The network namespace is that of another container.
    pub shares_network: bool,
    /// Namespaces of other containers, by their type in the runtime spec.
    pub joined: BTreeMap<&'static str, PathBuf>,
    /// Additional devices and their rules.
    pub devices: Vec<Value>,
    pub device_rules: Vec<Value>,
    /// Limits for block devices, by their names in the runtime spec.
    pub device_limits: Map<String, Value>,
    /// The node's init program, if requested (`--init`).
    pub init: Option<PathBuf>,
    pub cgroup: String,
    pub limits: KernelLimits,
    /// Resource limits of processes that the service does not set.
    pub ulimits: &'a [Ulimit],
    pub kernel: &'a str,
    /// Name of the node's AppArmor profile.
    pub apparmor: Option<&'a str>,
    /// Paths of this machine that are masked besides [`MASKED_PATHS`].
    pub masked: &'a [String],
    /// Options of a container that belongs to a service.
    pub service_options: HostOptions,
}

/// Command line; an image may have none.
fn command(request: &TaskRequest, image: &Image) -> Result<Vec<String>> {
    let words = args(&request.spec.container, image);
    // Error text of moby.
    if words.is_empty() {
        Err(Error::Invalid("no command specified".into()))
    } else {
        Ok(words)
    }
}

fn env(request: &TaskRequest, image: &Image, hostname: &str) -> Vec<String> {
    let container = &request.spec.container;
    let mut first = vec![SEARCH.to_owned(), format!("HOSTNAME={hostname}")];
    if container.tty {
        first.push("TERM=xterm".into());
    }
    let secrets = request.secret_env.iter();
    let secrets = secrets.map(|line| String::from_utf8_lossy(line.reveal()).into_owned());
    let secrets: Vec<String> = secrets.collect();
    merged(
        first
            .iter()
            .chain(&image.env)
            .chain(&container.env)
            .chain(&generic::environment(&request.generic))
            .chain(&secrets),
    )
}

/// Builds the bundle's `config.json`.
pub(crate) fn runtime_spec(
    request: &TaskRequest,
    image: &Image,
    inputs: BundleInputs<'_>,
) -> Result<Value> {
    let container = &request.spec.container;
    let name = hostname(request);
    let asked = &container.confinement;
    let host = request.host().unwrap_or(&inputs.service_options);
    let names = if host.privileged {
        confine::own()
    } else {
        confine::names(asked)
    };
    let mut words = command(request, image)?;
    if inputs.init.is_some() {
        words.splice(0..0, [confine::INIT.to_owned(), "--".into()]);
    }
    let mut process = json!({
        "terminal": container.tty,
        "user": {"uid": inputs.user.uid, "gid": inputs.user.gid, "additionalGids": inputs.user.groups},
        "args": words,
        "env": env(request, image, &name),
        "cwd": cwd(container, image),
        "capabilities": confine::capabilities(&names, inputs.user.uid),
        "oomScoreAdj": asked.oom_score_adj,
        "noNewPrivileges": asked.no_new_privileges,
        "rlimits": confine::rlimits(&asked.ulimits, inputs.ulimits),
    });
    if let Some(size) = host.console.filter(|_| container.tty) {
        process["consoleSize"] = json!({"height": size.height, "width": size.width});
    }
    let is_confined = !asked.apparmor_disabled && !host.privileged;
    if let Some(profile) = inputs.apparmor.filter(|_| is_confined) {
        process["apparmorProfile"] = profile.into();
    }
    let of_machine = inputs.masked.iter().map(String::as_str);
    let masked: Vec<&str> = MASKED_PATHS.into_iter().chain(of_machine).collect();
    let mut linux = json!({
        "namespaces": namespaces(host, &inputs),
        "cgroupsPath": inputs.cgroup,
        "resources": resources::of(request, inputs.limits, &inputs.device_rules)?,
        "maskedPaths": hidden(host, host.masked_paths.as_deref(), &masked),
        "readonlyPaths": hidden(host, host.read_only_paths.as_deref(), &READ_ONLY_PATHS),
        "sysctl": confine::sysctls(asked, inputs.netns.is_some() && !inputs.shares_network),
    });
    if !host.domain.is_empty() && host.uts != Namespace::Host {
        // The domain of the runtime spec is newer than this kernel parameter.
        linux["sysctl"]["kernel.domainname"] = host.domain.as_str().into();
    }
    for (limit, devices) in inputs.device_limits {
        if inputs.limits.has_device_limit(&limit) {
            linux["resources"]["blockIO"][limit] = devices;
        }
    }
    if !inputs.devices.is_empty() {
        linux["devices"] = inputs.devices.into();
    }
    if let Some(propagation) = root_propagation(&inputs.mounts) {
        linux["rootfsPropagation"] = propagation.into();
    }
    // A privileged container has a profile only if it names one.
    if !(host.privileged && asked.seccomp == Seccomp::Default)
        && let Some(profile) = seccomp::profile(&asked.seccomp, &names, inputs.kernel)?
    {
        linux["seccomp"] = profile;
    }
    let mut mounts = default_mounts(inputs.files, host);
    if let Some(init) = &inputs.init {
        mounts.push(json!({"destination": confine::INIT, "type": "bind", "source": init, "options": ["bind", "ro", "rprivate"]}));
    }
    mounts.retain(|mount| !inputs.mounts.iter().any(|own| replaces(own, mount)));
    if host.ipc == Namespace::WithoutMemory {
        mounts.retain(|mount| target(mount) != "/dev/shm");
    }
    if container.read_only {
        mounts.iter_mut().for_each(protect);
    }
    mounts.extend(inputs.mounts);
    // A mount has to follow those of its parent folders.
    mounts.sort_by_key(|mount| {
        mount["destination"].as_str().map_or(0, |target| {
            target.trim_end_matches('/').matches('/').count()
        })
    });
    let mut spec = json!({
        "ociVersion": "1.0.2",
        "process": process,
        "root": {"path": inputs.root, "readonly": container.read_only},
        "mounts": mounts,
        "linux": linux,
    });
    // The runtime refuses to change the name of the node.
    if host.uts != Namespace::Host {
        spec["hostname"] = name.into();
    }
    if !host.annotations.is_empty() {
        spec["annotations"] = json!(host.annotations);
    }
    Ok(spec)
}

fn namespaces(host: &HostOptions, inputs: &BundleInputs<'_>) -> Vec<Value> {
    let mut all = Vec::new();
    for (kind, asked) in [("pid", &host.pid), ("ipc", &host.ipc), ("uts", &host.uts)] {
        match (asked, inputs.joined.get(kind)) {
            (Namespace::Host, _) => {}
            (_, Some(path)) => all.push(json!({"type": kind, "path": path})),
            (_, None) => all.push(json!({"type": kind})),
        }
    }
    all.push(json!({"type": "mount"}));
    if let Some(path) = &inputs.netns {
        all.push(json!({"type": "network", "path": path}));
    }
    if (inputs.limits.cgroup2 || host.private_cgroups_on_v1) && host.cgroup != Namespace::Host {
        all.push(json!({"type": "cgroup"}));
    }
    all
}

/// Paths that the container cannot read or write: its own list, else Docker's. A privileged container
/// has none.
fn hidden(host: &HostOptions, own: Option<&[String]>, defaults: &[&str]) -> Value {
    match own {
        _ if host.privileged => json!([]),
        Some(paths) => json!(paths),
        None => json!(defaults),
    }
}

/// Propagation that the root needs for its mounts to have theirs.
fn root_propagation(mounts: &[Value]) -> Option<&'static str> {
    let has = |names: [&str; 2]| {
        let options = mounts
            .iter()
            .flat_map(|mount| mount["options"].as_array().into_iter().flatten());
        options
            .filter_map(Value::as_str)
            .any(|option| names.contains(&option))
    };
    if has(["shared", "rshared"]) {
        Some("shared")
    } else {
        has(["slave", "rslave"]).then_some("rslave")
    }
}

fn target(mount: &Value) -> &str {
    mount["destination"]
        .as_str()
        .unwrap_or_default()
        .trim_end_matches('/')
}

/// True if a mount of the user's replaces a default one: the same target, or `/dev` for everything
/// below it.
fn replaces(own: &Value, mount: &Value) -> bool {
    target(own) == target(mount) || target(own) == "/dev" && target(mount).starts_with("/dev/")
}

/// Makes a default mount read-only for containers with a read-only root, except those that programs
/// have to write to.
fn protect(mount: &mut Value) {
    let stays = ["/proc", "/dev", "/dev/pts", "/dev/shm", "/dev/mqueue"].contains(&target(mount));
    if let Some(options) = mount["options"]
        .as_array_mut()
        .filter(|options| !stays && !options.contains(&json!("ro")))
    {
        options.push(json!("ro"));
    }
}

fn default_mounts(files: &Path, host: &HostOptions) -> Vec<Value> {
    let mount = |target: &str, kind: &str, source: &str, options: &[&str]| json!({"destination": target, "type": kind, "source": source, "options": options});
    let shm = match host.shm_bytes {
        0 => SHM_BYTES,
        bytes => bytes,
    };
    let access = if host.privileged { "rw" } else { "ro" };
    let mut all = vec![
        mount("/proc", "proc", "proc", &["nosuid", "noexec", "nodev"]),
        mount(
            "/dev",
            "tmpfs",
            "tmpfs",
            &["nosuid", "strictatime", "mode=755", "size=65536k"],
        ),
        mount(
            "/dev/pts",
            "devpts",
            "devpts",
            &[
                "nosuid",
                "noexec",
                "newinstance",
                "ptmxmode=0666",
                "mode=0620",
                "gid=5",
            ],
        ),
        mount(
            "/sys",
            "sysfs",
            "sysfs",
            &["nosuid", "noexec", "nodev", access],
        ),
        mount(
            "/sys/fs/cgroup",
            "cgroup",
            "cgroup",
            &[access, "nosuid", "noexec", "nodev"],
        ),
        mount(
            "/dev/mqueue",
            "mqueue",
            "mqueue",
            &["nosuid", "noexec", "nodev"],
        ),
        mount(
            "/dev/shm",
            "tmpfs",
            "shm",
            &[
                "nosuid",
                "noexec",
                "nodev",
                "mode=1777",
                &format!("size={shm}"),
            ],
        ),
    ];
    for name in ["hosts", "hostname", "resolv.conf"] {
        all.push(json!({"destination": format!("/etc/{name}"), "type": "bind", "source": files.join(name), "options": ["rbind", "rprivate"]}));
    }
    all
}

#[cfg(test)]
mod tests;
