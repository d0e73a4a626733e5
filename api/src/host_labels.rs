//! Container labels that give the tasks of a service options of `docker run`, and secrets as
//! environment variables.
//!
//! Owns: their effect. They become the [`HostOptions`] that standalone containers have.

use crate::confine::{Confinement, Seccomp};
use crate::error::Result;
use crate::feature::Feature;
use crate::labels::{
    self, CGROUPNS, CPU_SHARES, CPUSET, DEVICE_RULES, DEVICES, DOMAINNAME, GPUS, Group,
    IMAGE_MOUNT, IPC, Labels, MEMORY_SWAP, NETWORK_MODE, ONE_OFF, PID, POST_START, PRE_STOP,
    PRIVILEGED, PROJECT_FILES, SECRET_ENV, SECURITY_OPT, SHM_SIZE, TMPFS, UTS,
};
use crate::payload::{PayloadKind, PayloadRef};
use crate::reference::Parts;
use crate::spec::ContainerSpec;
use crate::standalone::{
    Device, DeviceRequest, HostOptions, ImageMount, Namespace, NetworkMode, device_rules,
    read_tmpfs, security_option,
};
use crate::{hooks, values};

/// Beginning of a value that names the service whose namespace a task joins.
pub const SERVICE: &str = "service:";

/// Labels that can name a service to join.
const JOINS: [&str; 4] = [NETWORK_MODE, PID, IPC, UTS];

/// True for a label that only containers can have.
pub fn is_option(name: &str) -> bool {
    labels::group(name) == Some(Group::Host)
}

/// True for a label that only tasks of services can have.
pub fn is_known(name: &str) -> bool {
    matches!(labels::group(name), Some(Group::Host | Group::Task))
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

    /// Returns the newest feature that its options need of managers and of its node.
    pub fn feature(&self) -> Option<Feature> {
        let of_labels = labels::feature(&self.labels, &[Group::Host, Group::Task]);
        let is_compose = self.joins().next().is_some() || self.clears_entrypoint();
        let all = of_labels
            .into_iter()
            .chain(labels::has_new_spelling(&self.labels).then_some(Feature::Spellings))
            .chain(is_compose.then_some(Feature::Compose));
        all.max_by_key(|feature| feature.level())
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
pub fn apply(labels: &Labels, host: &mut HostOptions, confinement: &mut Confinement) -> Result<()> {
    for (name, value) in labels.iter().filter(|(name, _)| is_option(name)) {
        labels::check_value(name, value)?;
        set(name, value, host, confinement).ok_or_else(|| labels::invalid(name, value))?;
    }
    Ok(())
}

/// Returns none for a value that is not valid.
fn set(
    name: &str,
    value: &str,
    host: &mut HostOptions,
    confinement: &mut Confinement,
) -> Option<()> {
    let items = || value.split(',').map(str::trim);
    let joined = value
        .strip_prefix(SERVICE)
        .filter(|service| !service.is_empty());
    let namespace = || match value {
        "host" => Some(Namespace::Host),
        "private" => Some(Namespace::Private),
        "shareable" if name == IPC => Some(Namespace::Shareable),
        "none" if name == IPC => Some(Namespace::WithoutMemory),
        _ => Some(Namespace::Container(joined?.into())),
    };
    match name {
        PRIVILEGED => host.privileged = values::boolean(value)?,
        DEVICES => items().try_for_each(|item| add_device(item, host))?,
        DEVICE_RULES => {
            let rules: Vec<String> = items().map(str::to_owned).collect();
            host.device_rules = device_rules(&rules).ok()?;
        }
        GPUS => host.device_requests.push(gpus(value)?),
        SHM_SIZE => host.shm_bytes = values::size(value)?,
        SECURITY_OPT => {
            let before = confinement.seccomp.clone();
            items().try_for_each(|item| security_option(item, confinement, host).ok()?)?;
            let is_profile = matches!(confinement.seccomp, Seccomp::Custom(_));
            if is_profile && confinement.seccomp != before {
                return None;
            }
        }
        PID => host.pid = namespace()?,
        IPC => host.ipc = namespace()?,
        UTS => host.uts = namespace()?,
        CGROUPNS => {
            host.cgroup = namespace()?;
            host.private_cgroups_on_v1 = host.cgroup == Namespace::Private;
        }
        CPUSET
            if value
                .split([',', '-'])
                .any(|cpu| cpu.parse::<u16>().is_err()) =>
        {
            return None;
        }
        CPUSET => value.clone_into(&mut host.cpuset_cpus),
        CPU_SHARES => host.cpu_shares = value.parse().ok()?,
        MEMORY_SWAP => {
            host.memory_swap = values::parse_swap(value).ok().filter(|size| *size != 0)?
        }
        DOMAINNAME if value.contains(char::is_control) => return None,
        DOMAINNAME => value.clone_into(&mut host.domain),
        NETWORK_MODE if value == "none" => host.network = Some(NetworkMode::None),
        NETWORK_MODE => host.network = Some(NetworkMode::Container(joined?.into())),
        _ if let Some(target) = name.strip_prefix(TMPFS) => {
            let (_, options) = read_tmpfs(target, value).ok()?;
            host.mount_options.insert(target.to_owned(), options);
        }
        _ if name.starts_with(IMAGE_MOUNT) => host.image_mounts.push(image_mount(name, value)?),
        // Hooks and the API's socket are no options of the container.
        _ => {}
    }
    Some(())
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

/// Returns the images that a container's tasks need: its own, and those that it mounts.
pub fn images(container: &ContainerSpec) -> Vec<String> {
    let labels = container.labels.iter();
    let mounted = labels.filter_map(|(name, value)| mounted_image(name, value));
    std::iter::once(container.image.clone())
        .chain(mounted)
        .collect()
}

/// Returns the image of a label that mounts one, or gives its files to a volume.
pub fn mounted_image(name: &str, value: &str) -> Option<String> {
    match project_files_in(name, value) {
        Some((_, image, _)) => Some(image.to_owned()),
        None => image_mount(name, value).map(|mount| mount.image),
    }
}

fn project_files_in<'a>(name: &'a str, value: &'a str) -> Option<(&'a str, &'a str, bool)> {
    let (image, kind) = value.split_once(' ').unwrap_or((value, ""));
    Some((
        name.strip_prefix(PROJECT_FILES)?,
        image,
        kind == crate::volume::project::TRACKED,
    ))
}

/// Returns each volume whose files follow a project, their image, and whether all of them are in Git.
pub fn project_files(container: &ContainerSpec) -> impl Iterator<Item = (&str, &str, bool)> {
    (container.labels.iter()).filter_map(|(name, value)| project_files_in(name, value))
}

/// Returns the variables that get the content of a secret. A label names the secret or its target.
pub fn secret_env(container: &ContainerSpec) -> Result<Vec<(&str, &PayloadRef)>> {
    let mut all = Vec::new();
    for (name, value) in &container.labels {
        let Some(variable) = name.strip_prefix(SECRET_ENV) else {
            continue;
        };
        let refused = |why: String| labels::refused(name, why);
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
            (labels::API, "full"),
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
        fn any_value_is_read_or_refused(row in 0..labels::ALL.len(), value in "[/a-z0-9:,=* é-]{0,12}") {
            let name = labels::ALL[row].name;
            if let Err(error) = options(&[(name, &value)]) {
                prop_assert!(error.message.contains(name));
            }
        }
    }
}
