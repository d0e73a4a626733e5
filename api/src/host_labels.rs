//! Container labels that give the tasks of a service options of `docker run`, and secrets as
//! environment variables.
//!
//! Owns: their names and values. They become the [`HostOptions`] that standalone containers have.

use crate::api_socket;
use crate::confine::{Confinement, Seccomp};
use crate::error::{Error, Result};
use crate::hooks::{self, POST_START, PRE_STOP};
use crate::payload::{PayloadKind, PayloadRef};
use crate::reference::Parts;
use crate::spec::ContainerSpec;
use crate::standalone::{
    Device, DeviceRequest, HostOptions, ImageMount, Namespace, NetworkMode, device_rules,
    read_tmpfs, security_option,
};
use std::collections::BTreeMap;

pub const PRIVILEGED: &str = "wsw.privileged";
pub const DEVICES: &str = "wsw.devices";
pub const DEVICE_RULES: &str = "wsw.device-cgroup-rules";
pub const GPUS: &str = "wsw.gpus";
pub const SHM_SIZE: &str = "wsw.shm-size";
pub const SECURITY_OPT: &str = "wsw.security-opt";
pub const PID: &str = "wsw.pid";
pub const IPC: &str = "wsw.ipc";
pub const UTS: &str = "wsw.uts";
pub const CGROUPNS: &str = "wsw.cgroupns";
pub const CPUSET: &str = "wsw.cpuset";
pub const CPU_SHARES: &str = "wsw.cpu-shares";
pub const MEMORY_SWAP: &str = "wsw.memory-swap";
pub const DOMAINNAME: &str = "wsw.domainname";
/// `none`, or `service:NAME`.
pub const NETWORK_MODE: &str = "wsw.network-mode";
/// Beginning of a value that names the service whose namespace a task joins.
pub const SERVICE: &str = "service:";
/// Marks the task of `wsw service run`, and names the service that it was copied from. Such a task is
/// started by a client.
pub const ONE_OFF: &str = "wsw.one-off";
/// Beginning of `wsw.tmpfs.TARGET=OPTIONS`: further options of a tmpfs mount.
pub const TMPFS: &str = "wsw.tmpfs.";
/// Beginning of `wsw.image-mount.TARGET=IMAGE [PATH]`: files of an image, read-only.
pub const IMAGE_MOUNT: &str = "wsw.image-mount.";
/// Beginning of `wsw.secret-env.VARIABLE=SECRET`.
pub const SECRET_ENV: &str = "wsw.secret-env.";

const OPTIONS: [&str; 18] = [
    api_socket::LABEL,
    PRIVILEGED,
    DEVICES,
    DEVICE_RULES,
    GPUS,
    SHM_SIZE,
    SECURITY_OPT,
    PID,
    IPC,
    UTS,
    CGROUPNS,
    CPUSET,
    CPU_SHARES,
    MEMORY_SWAP,
    DOMAINNAME,
    NETWORK_MODE,
    POST_START,
    PRE_STOP,
];
/// Labels that can name a service to join.
const JOINS: [&str; 4] = [NETWORK_MODE, PID, IPC, UTS];

/// True for a label that only containers can have.
pub fn is_option(name: &str) -> bool {
    OPTIONS.contains(&name) || name.starts_with(IMAGE_MOUNT) || name.starts_with(TMPFS)
}

pub fn is_known(name: &str) -> bool {
    is_option(name) || name.starts_with(SECRET_ENV) || name == ONE_OFF
}

impl ContainerSpec {
    /// Returns the services whose namespaces its tasks join. The first one decides about their node.
    pub fn joins(&self) -> impl Iterator<Item = &str> {
        let values = JOINS.iter().filter_map(|name| self.labels.get(*name));
        values.filter_map(|value| value.strip_prefix(SERVICE))
    }

    pub fn is_one_off(&self) -> bool {
        self.labels.contains_key(ONE_OFF)
    }

    /// True if only nodes with [`Feature::Compose`](crate::feature::Feature) can run its tasks.
    pub fn has_compose_options(&self) -> bool {
        let is_new = |name: &String| {
            [NETWORK_MODE, POST_START, PRE_STOP, ONE_OFF].contains(&name.as_str())
                || name.starts_with(TMPFS)
        };
        self.labels.keys().any(is_new) || self.joins().next().is_some() || self.clears_entrypoint()
    }
}

/// Checks all of these labels of a container.
pub fn check(container: &ContainerSpec) -> Result<()> {
    let (mut host, mut confinement) = Default::default();
    apply(&container.labels, &mut host, &mut confinement)?;
    hooks::parse(&container.labels, POST_START)?;
    hooks::parse(&container.labels, PRE_STOP)?;
    secret_env(container).map(drop)
}

/// Adds the options of the labels. A joined service stands in the place of a container, by its name.
pub fn apply(
    labels: &BTreeMap<String, String>,
    host: &mut HostOptions,
    confinement: &mut Confinement,
) -> Result<()> {
    for (name, value) in labels.iter().filter(|(name, _)| is_option(name)) {
        set(name, value, host, confinement).map_err(|want| {
            Error::invalid(format!("label {name}: {value:?} is not valid; use {want}"))
        })?;
    }
    Ok(())
}

/// The error describes the valid values.
fn set(
    name: &str,
    value: &str,
    host: &mut HostOptions,
    confinement: &mut Confinement,
) -> Result<(), &'static str> {
    let items = || value.split(',').map(str::trim);
    let joined = value.strip_prefix(SERVICE).filter(|it| !it.is_empty());
    let namespace = || match value {
        _ if name != CGROUPNS
            && let Some(service) = joined =>
        {
            Ok(Namespace::Container(service.into()))
        }
        "host" => Ok(Namespace::Host),
        "private" => Ok(Namespace::Private),
        "shareable" if name == IPC => Ok(Namespace::Shareable),
        "none" if name == IPC => Ok(Namespace::WithoutMemory),
        _ if name == IPC => Err("host, private, shareable, none or service:NAME"),
        _ if name == CGROUPNS => Err("host or private"),
        _ => Err("host, private or service:NAME"),
    };
    match name {
        api_socket::LABEL if value == api_socket::DISCOVERY => {}
        api_socket::LABEL => return Err(api_socket::DISCOVERY),
        PRIVILEGED => host.privileged = value.parse().map_err(|_| "true or false")?,
        DEVICES => items()
            .try_for_each(|item| add_device(item, host))
            .ok_or("a list of PATH[:TARGET][:rwm] or of CDI names such as vendor.com/class=name")?,
        DEVICE_RULES => {
            let rules: Vec<String> = items().map(str::to_owned).collect();
            host.device_rules = device_rules(&rules).map_err(|_| "rules such as c 13:* rwm")?;
        }
        GPUS => {
            let request = gpus(value).ok_or("all, a number, or device=ID[,ID]")?;
            host.device_requests.push(request);
        }
        SHM_SIZE => host.shm_bytes = bytes(value).ok_or("a size such as 256m")?,
        SECURITY_OPT => {
            let before = confinement.seccomp.clone();
            let is_valid = |item| security_option(item, confinement, host) == Ok(Some(()));
            let is_profile = |now: &Seccomp| *now != before && matches!(now, Seccomp::Custom(_));
            if !items().all(is_valid) || is_profile(&confinement.seccomp) {
                return Err(
                    "a list of no-new-privileges, seccomp=unconfined, apparmor=unconfined, systempaths=unconfined or label=…",
                );
            }
        }
        PID => host.pid = namespace()?,
        IPC => host.ipc = namespace()?,
        UTS => host.uts = namespace()?,
        CGROUPNS => {
            host.cgroup = namespace()?;
            host.private_cgroups_on_v1 = host.cgroup == Namespace::Private;
        }
        CPUSET if value.split([',', '-']).all(|it| it.parse::<u16>().is_ok()) => {
            value.clone_into(&mut host.cpuset_cpus);
        }
        CPUSET => return Err("CPUs such as 0-3,6"),
        CPU_SHARES => {
            let shares = value.parse().ok().filter(|it| (2..=262_144).contains(it));
            host.cpu_shares = shares.ok_or("a number from 2 to 262144")?;
        }
        MEMORY_SWAP if value == "-1" => host.memory_swap = -1,
        MEMORY_SWAP => {
            let size = bytes(value).and_then(|size| i64::try_from(size).ok());
            host.memory_swap = size.ok_or("a size such as 2g, or -1")?;
        }
        DOMAINNAME if !value.contains(char::is_control) => value.clone_into(&mut host.domain),
        DOMAINNAME => return Err("a domain name"),
        NETWORK_MODE if value == "none" => host.network = Some(NetworkMode::None),
        NETWORK_MODE => {
            let service = joined.ok_or("none or service:NAME")?;
            host.network = Some(NetworkMode::Container(service.into()));
        }
        POST_START | PRE_STOP => {}
        _ if let Some(target) = name.strip_prefix(TMPFS) => {
            let want = "options such as exec,uid=1000, and an absolute target in the label's name";
            let (_, options) = read_tmpfs(target, value).map_err(|_| want)?;
            host.mount_options.insert(target.to_owned(), options);
        }
        _ => {
            let mount = image_mount(name, value);
            let want = "IMAGE or IMAGE PATH, and an absolute target in the label's name";
            host.image_mounts.push(mount.ok_or(want)?);
        }
    }
    Ok(())
}

fn add_device(text: &str, host: &mut HostOptions) -> Option<()> {
    if !text.starts_with('/') {
        let (kind, name) = text.split_once('=')?;
        host.device_requests.push(DeviceRequest {
            driver: "cdi".into(),
            ids: vec![text.to_owned()],
            ..DeviceRequest::default()
        });
        return (kind.contains('/') && !name.is_empty()).then_some(());
    }
    let (path, target, permissions) = match text.split(':').collect::<Vec<_>>()[..] {
        [path] => (path, path, "rwm"),
        [path, target] if target.starts_with('/') => (path, target, "rwm"),
        [path, permissions] => (path, path, permissions),
        [path, target, permissions] if target.starts_with('/') => (path, target, permissions),
        _ => return None,
    };
    host.devices.push(Device {
        path: path.to_owned(),
        target: target.to_owned(),
        permissions: permissions.to_owned(),
    });
    let is_valid = !permissions.is_empty() && permissions.chars().all(|it| "rwm".contains(it));
    is_valid.then_some(())
}

/// Returns the request of `--gpus` for these devices, or for a number of any; -1 for all.
pub fn gpu_request(count: i64, ids: Vec<String>) -> DeviceRequest {
    DeviceRequest {
        count,
        ids,
        capabilities: vec![vec!["gpu".into()]],
        ..DeviceRequest::default()
    }
}

fn gpus(value: &str) -> Option<DeviceRequest> {
    Some(match value.strip_prefix("device=") {
        Some(ids) if ids.split(',').any(str::is_empty) => return None,
        Some(ids) => gpu_request(0, ids.split(',').map(str::to_owned).collect()),
        None if value == "all" => gpu_request(-1, Vec::new()),
        None => gpu_request(value.parse().ok().filter(|it| *it > 0)?, Vec::new()),
    })
}

fn image_mount(name: &str, value: &str) -> Option<ImageMount> {
    let target = name.strip_prefix(IMAGE_MOUNT)?;
    let (image, subpath) = value.split_once(' ').unwrap_or((value, ""));
    let is_valid = target.starts_with('/') && !crate::mount::is_root(target);
    (is_valid && Parts::split(image).is_pullable()).then(|| ImageMount {
        image: image.to_owned(),
        target: target.to_owned(),
        subpath: subpath.to_owned(),
        read_only: true,
        digest: String::new(),
    })
}

fn bytes(text: &str) -> Option<u64> {
    crate::values::size(text).filter(|size| *size > 0)
}

/// Returns the images that a container's tasks need: its own, and those that it mounts.
pub fn images(container: &ContainerSpec) -> Vec<String> {
    let labels = container.labels.iter();
    let mounts = labels.filter_map(|(name, value)| image_mount(name, value));
    let own = std::iter::once(container.image.clone());
    own.chain(mounts.map(|mount| mount.image)).collect()
}

/// Returns the variables that get the content of a secret. A label names the secret or its target.
pub fn secret_env(container: &ContainerSpec) -> Result<Vec<(&str, &PayloadRef)>> {
    let mut all = Vec::new();
    for (name, value) in &container.labels {
        let Some(variable) = name.strip_prefix(SECRET_ENV) else {
            continue;
        };
        let refused = |why: String| Error::invalid(format!("label {name}: {why}"));
        if variable.is_empty() || variable.contains(['=', '\0']) {
            return Err(refused("it names no variable".into()));
        }
        let secret = container.payloads.iter().find(|it| {
            it.kind == PayloadKind::Secret && (it.name == *value || it.file.target == *value)
        });
        let missing = || format!("the service has no secret {value:?}; add it with --secret");
        all.push((variable, secret.ok_or_else(|| refused(missing()))?));
    }
    Ok(all)
}

/// Returns the value of a variable from the content of its secret, without a last line break.
pub fn secret_value(content: &[u8]) -> Result<&str, &'static str> {
    /// The kernel's limit for one variable, less room for its name.
    const LONGEST: usize = 127 << 10;
    let text = std::str::from_utf8(content).ok();
    let text = text.filter(|text| !text.contains('\0') && text.len() <= LONGEST);
    let text = text.ok_or("a variable needs a secret with text of at most 127 KiB")?;
    let line = text.strip_suffix('\n');
    Ok(line.map_or(text, |line| line.strip_suffix('\r').unwrap_or(line)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn options(labels: &[(&str, &str)]) -> Result<(HostOptions, Confinement)> {
        let labels = labels.iter().map(|(a, b)| (a.to_string(), b.to_string()));
        let (mut host, mut confinement) = Default::default();
        apply(&labels.collect(), &mut host, &mut confinement)?;
        Ok((host, confinement))
    }

    #[test]
    fn labels_become_the_options_of_docker_run() {
        let (host, confinement) = options(&[
            (DEVICES, "/dev/a, /dev/b:r,/dev/c:/dev/d:rw,a.com/b=c"),
            (GPUS, "device=1,2"),
            (SHM_SIZE, "1GB"),
            (IPC, "host"),
            (SECURITY_OPT, "no-new-privileges:true,seccomp=unconfined"),
            ("wsw.image-mount./www", "site:1 a b"),
        ])
        .unwrap();
        let devices = host.devices.iter();
        let devices: Vec<_> = devices.map(|it| (&*it.target, &*it.permissions)).collect();
        assert_eq!(
            devices,
            [("/dev/a", "rwm"), ("/dev/b", "r"), ("/dev/d", "rw")]
        );
        let ids: Vec<_> = host
            .device_requests
            .iter()
            .map(|it| it.ids.join(" "))
            .collect();
        assert_eq!(ids, ["a.com/b=c", "1 2"]);
        assert_eq!((host.shm_bytes, &host.ipc), (1 << 30, &Namespace::Host));
        assert!(confinement.no_new_privileges && confinement.seccomp == Seccomp::Unconfined);
        assert_eq!(host.image_mounts[0].subpath, "a b");
    }

    #[test]
    fn bad_values_are_refused_by_name() {
        for (name, value) in [
            (api_socket::LABEL, "full"),
            (PRIVILEGED, "yes"),
            (DEVICES, "dev/a"),
            (DEVICES, "/dev/a:x"),
            (GPUS, "0"),
            (SHM_SIZE, "99999999999999g"),
            (PID, "container:a"),
            (PID, "service:"),
            (CGROUPNS, "service:a"),
            (NETWORK_MODE, "bridge"),
            ("wsw.tmpfs./run", "colour=red"),
            (SECURITY_OPT, "seccomp=/etc/profile.json"),
            (CPUSET, "0-"),
            ("wsw.image-mount./", "site"),
        ] {
            let error = options(&[(name, value)]).unwrap_err().message;
            assert!(error.starts_with(&format!("label {name}: ")), "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_value_is_read_or_refused(name in 0..OPTIONS.len(), value in "[/a-z0-9:,=* é-]{0,12}") {
            if let Err(error) = options(&[(OPTIONS[name], &value)]) {
                prop_assert!(error.message.contains(OPTIONS[name]));
            }
        }
    }
}
