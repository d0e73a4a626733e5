//! Sockets of the Engine API that containers get in place of Docker's.
//!
//! Owns: their files, and the rule for which mount becomes which socket.

use crate::labels::API;
use crate::spec::{ContainerSpec, Mount, MountKind};
use std::path::Path;

pub const DISCOVERY: &str = "discovery";

/// Directory of the sockets in the exec root. Only root can enter it.
pub const DIRECTORY: &str = "tools";
pub const DISCOVERY_FILE: &str = "discovery.sock";
pub const FULL_FILE: &str = "api.sock";

/// Where programs look for Docker's socket, the usual path first.
pub const DOCKER_PATHS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];
const OWN_PATHS: [&str; 2] = ["/var/run/wsw/wsw.sock", "/run/wsw/wsw.sock"];

pub fn wants_discovery(container: &ContainerSpec) -> bool {
    container.labels.get(API).is_some_and(|it| it == DISCOVERY)
}

fn is_one_of(paths: [&str; 2], path: &str) -> bool {
    paths
        .iter()
        .any(|known| Path::new(known) == Path::new(path))
}

/// Points the mounts of a container at the sockets in `directory`. `has_docker` tells whether Docker
/// is installed on the node.
pub fn redirect(
    container: &ContainerSpec,
    mounts: &mut Vec<Mount>,
    directory: &Path,
    has_docker: impl Fn() -> bool,
) {
    let is_discovery = wants_discovery(container);
    let socket = |target: &str| {
        let file = if is_discovery {
            DISCOVERY_FILE
        } else {
            FULL_FILE
        };
        Mount {
            kind: MountKind::Bind,
            source: directory.join(file).to_string_lossy().into_owned(),
            target: target.to_owned(),
            // A container cannot change the mode of a file that others share, but it can connect.
            read_only: true,
            ..Mount::default()
        }
    };
    let is_at_docker_path = |mount: &Mount| is_one_of(DOCKER_PATHS, &mount.target);
    for mount in mounts.iter_mut() {
        let binds = |paths| mount.kind == MountKind::Bind && is_one_of(paths, &mount.source);
        let is_replaced = if is_discovery {
            binds(DOCKER_PATHS) || binds(OWN_PATHS) || is_at_docker_path(mount)
        } else {
            binds(DOCKER_PATHS) && !has_docker()
        };
        if is_replaced {
            *mount = socket(&mount.target);
        }
    }
    if is_discovery && !mounts.iter().any(is_at_docker_path) {
        mounts.push(socket(DOCKER_PATHS[0]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redirected(label: bool, has_docker: bool, binds: &[(&str, &str)]) -> Vec<String> {
        let mut container = ContainerSpec::default();
        container
            .labels
            .extend(label.then(|| (API.into(), DISCOVERY.into())));
        let bind = |(source, target): &(&str, &str)| Mount {
            kind: MountKind::Bind,
            source: (*source).into(),
            target: (*target).into(),
            ..Mount::default()
        };
        let mut mounts = binds.iter().map(bind).collect();
        redirect(&container, &mut mounts, Path::new("/t"), || has_docker);
        let text = |mount: &Mount| format!("{} {}", mount.source, mount.target);
        mounts.iter().map(text).collect()
    }

    #[test]
    fn label_replaces_every_mount_of_an_api() {
        let added = "/t/discovery.sock /var/run/docker.sock";
        assert_eq!(redirected(true, true, &[]), [added]);
        assert_eq!(
            redirected(true, true, &[("/any.sock", "/var/run/docker.sock")]),
            [added]
        );
        assert_eq!(
            redirected(true, true, &[("/run//wsw/wsw.sock", "/a"), ("/data", "/b")]),
            ["/t/discovery.sock /a", "/data /b", added]
        );
    }

    #[test]
    fn dockers_path_is_ours_without_docker() {
        let binds = [("/var/run/docker.sock", "/tmp/docker.sock")];
        assert_eq!(
            redirected(false, false, &binds),
            ["/t/api.sock /tmp/docker.sock"]
        );
        assert_eq!(
            redirected(false, true, &binds),
            ["/var/run/docker.sock /tmp/docker.sock"]
        );
    }
}
