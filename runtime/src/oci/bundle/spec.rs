//! Builds the OCI runtime spec from an image and a task's spec, by Docker's rules.
//!
//! Owns: masked and read-only paths, namespaces, command and environment; the additional settings of
//! standalone containers. Pure: values that depend on the node (user, mounts, directories) are passed in.

use crate::executor::TaskRequest;
use crate::oci::bundle::entries::{self, has_option, mount, non_empty};
use crate::oci::bundle::resources::{self, KernelLimits};
use crate::oci::bundle::users::User;
use crate::oci::bundle::{confine, seccomp};
use crate::oci::devices::Devices;
use crate::process_spec::{args, cwd, hostname, merged};
use oci_spec::runtime::{Linux, LinuxNamespace, LinuxNamespaceType, Mount, Process, Root, Spec};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use wsw_api::confine::{MASKED_PATHS, READ_ONLY_PATHS, Ulimit};
use wsw_api::generic;
use wsw_api::image::Image;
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
    pub mounts: Vec<Mount>,
    /// Directory of `hosts`, `hostname` and `resolv.conf`.
    pub files: &'a Path,
    /// Its network namespace; none in the network of the node.
    pub netns: Option<PathBuf>,
    /// The network namespace is that of another container.
    pub shares_network: bool,
    /// Namespaces of other containers, by their type in the runtime spec.
    pub joined: BTreeMap<&'static str, PathBuf>,
    pub devices: Devices,
    /// The node's init binary, if requested (`--init`).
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
) -> Result<Spec> {
    let container = &request.spec.container;
    let host = request.host().unwrap_or(&inputs.service_options);
    let capabilities = if host.privileged {
        confine::own()
    } else {
        confine::names(&container.confinement)
    };
    let mut root = Root::default();
    root.set_path(inputs.root.clone())
        .set_readonly(Some(container.read_only));
    let mut spec = Spec::default();
    spec.set_version("1.0.2".into())
        .set_process(Some(process(request, image, host, &capabilities, &inputs)?))
        .set_root(Some(root))
        .set_mounts(Some(mounts(host, container.read_only, &inputs)))
        .set_linux(Some(linux(request, host, &capabilities, &inputs)?))
        // The runtime refuses to change the name of the node.
        .set_hostname((host.uts != Namespace::Host).then(|| hostname(request)))
        .set_annotations(non_empty(host.annotations.clone().into_iter().collect()));
    Ok(spec)
}

fn process(
    request: &TaskRequest,
    image: &Image,
    host: &HostOptions,
    capabilities: &[&str],
    inputs: &BundleInputs<'_>,
) -> Result<Process> {
    let container = &request.spec.container;
    let asked = &container.confinement;
    let mut words = command(request, image)?;
    if inputs.init.is_some() {
        words.splice(0..0, [confine::INIT.to_owned(), "--".into()]);
    }
    let console = host.console.filter(|_| container.tty);
    let is_confined = !asked.apparmor_disabled && !host.privileged;
    let oom_score = i32::try_from(asked.oom_score_adj).map_err(entries::invalid)?;
    let mut process = Process::default();
    process
        .set_terminal(Some(container.tty))
        .set_console_size(console.map(entries::console_size).transpose()?)
        .set_user(entries::user(&inputs.user))
        .set_args(Some(words))
        .set_env(Some(env(request, image, &hostname(request))))
        .set_cwd(cwd(container, image).into())
        .set_capabilities(Some(confine::capabilities(capabilities, inputs.user.uid)?))
        .set_oom_score_adj(Some(oom_score))
        .set_no_new_privileges(Some(asked.no_new_privileges))
        .set_rlimits(Some(confine::rlimits(&asked.ulimits, inputs.ulimits)?))
        .set_apparmor_profile(inputs.apparmor.filter(|_| is_confined).map(str::to_owned));
    Ok(process)
}

fn linux(
    request: &TaskRequest,
    host: &HostOptions,
    capabilities: &[&str],
    inputs: &BundleInputs<'_>,
) -> Result<Linux> {
    let asked = &request.spec.container.confinement;
    let of_machine = inputs.masked.iter().map(String::as_str);
    let masked: Vec<&str> = MASKED_PATHS.into_iter().chain(of_machine).collect();
    let read_only = hidden(host, host.read_only_paths.as_deref(), &READ_ONLY_PATHS);
    let mut sysctls = confine::sysctls(asked, inputs.netns.is_some() && !inputs.shares_network);
    if !host.domain.is_empty() && host.uts != Namespace::Host {
        // The domain of the runtime spec is newer than this kernel parameter.
        sysctls.insert("kernel.domainname".into(), host.domain.clone());
    }
    let resources = resources::build(request, inputs.limits, &inputs.devices)?;
    let mut linux = Linux::default();
    linux
        .set_namespaces(Some(namespaces(host, inputs)))
        .set_cgroups_path(Some(inputs.cgroup.clone().into()))
        .set_resources(Some(resources))
        .set_masked_paths(Some(hidden(host, host.masked_paths.as_deref(), &masked)))
        .set_readonly_paths(Some(read_only))
        .set_sysctl(Some(sysctls))
        .set_devices(non_empty(inputs.devices.nodes.clone()))
        .set_rootfs_propagation(root_propagation(&inputs.mounts).map(str::to_owned));
    // A privileged container has a profile only if it names one.
    if !(host.privileged && asked.seccomp == Seccomp::Default) {
        linux.set_seccomp(seccomp::profile(
            &asked.seccomp,
            capabilities,
            inputs.kernel,
        )?);
    }
    Ok(linux)
}

fn mounts(host: &HostOptions, read_only: bool, inputs: &BundleInputs<'_>) -> Vec<Mount> {
    let mut mounts = default_mounts(inputs.files, host);
    if let Some(init) = &inputs.init {
        mounts.push(entries::bind(
            confine::INIT,
            init,
            &["bind", "ro", "rprivate"],
        ));
    }
    mounts.retain(|mount| !inputs.mounts.iter().any(|own| replaces(own, mount)));
    if host.ipc == Namespace::WithoutMemory {
        mounts.retain(|mount| target(mount) != "/dev/shm");
    }
    if read_only {
        mounts.iter_mut().for_each(protect);
    }
    mounts.extend_from_slice(&inputs.mounts);
    // A mount has to follow those of its parent directories.
    mounts.sort_by_key(|mount| {
        let target = target(mount);
        (
            super::proc::is_mounted_last(target),
            target.matches('/').count(),
        )
    });
    mounts
}

fn namespaces(host: &HostOptions, inputs: &BundleInputs<'_>) -> Vec<LinuxNamespace> {
    use LinuxNamespaceType as Type;
    let mut all = Vec::new();
    let mut add = |kind, path: Option<&PathBuf>| {
        let mut namespace = LinuxNamespace::default();
        namespace.set_typ(kind).set_path(path.cloned());
        all.push(namespace);
    };
    for (kind, name, asked) in [
        (Type::Pid, "pid", &host.pid),
        (Type::Ipc, "ipc", &host.ipc),
        (Type::Uts, "uts", &host.uts),
    ] {
        if *asked != Namespace::Host {
            add(kind, inputs.joined.get(name));
        }
    }
    add(Type::Mount, None);
    if let Some(path) = &inputs.netns {
        add(Type::Network, Some(path));
    }
    if (inputs.limits.cgroup2 || host.private_cgroups_on_v1) && host.cgroup != Namespace::Host {
        add(Type::Cgroup, None);
    }
    all
}

/// Paths that the container cannot read or write: its own list, else Docker's. A privileged container
/// has none.
fn hidden(host: &HostOptions, own: Option<&[String]>, defaults: &[&str]) -> Vec<String> {
    match own {
        _ if host.privileged => Vec::new(),
        Some(paths) => paths.to_vec(),
        None => defaults.iter().map(|path| (*path).to_owned()).collect(),
    }
}

/// Propagation that the root needs for its mounts to have theirs.
fn root_propagation(mounts: &[Mount]) -> Option<&'static str> {
    let has = |names: [&str; 2]| {
        let mut binds = mounts
            .iter()
            .filter(|mount| entries::has_type(mount, "bind"));
        binds.any(|mount| names.iter().any(|name| has_option(mount, name)))
    };
    if has(["shared", "rshared"]) {
        Some("shared")
    } else {
        has(["slave", "rslave"]).then_some("rslave")
    }
}

fn target(mount: &Mount) -> &str {
    mount
        .destination()
        .to_str()
        .unwrap_or_default()
        .trim_end_matches('/')
}

/// True if a mount of the user's replaces a default one: the same target, or `/dev` for everything
/// below it.
fn replaces(own: &Mount, mount: &Mount) -> bool {
    target(own) == target(mount) || target(own) == "/dev" && target(mount).starts_with("/dev/")
}

/// Makes a default mount read-only for containers with a read-only root, except those that programs
/// have to write to.
fn protect(mount: &mut Mount) {
    let stays = ["/proc", "/dev", "/dev/pts", "/dev/shm", "/dev/mqueue"].contains(&target(mount));
    if !stays && !has_option(mount, "ro") {
        mount
            .options_mut()
            .get_or_insert_default()
            .push("ro".into());
    }
}

fn default_mounts(files: &Path, host: &HostOptions) -> Vec<Mount> {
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
        all.push(entries::bind(
            format!("/etc/{name}"),
            files.join(name),
            &["rbind", "rprivate"],
        ));
    }
    all
}

#[cfg(test)]
mod tests;
