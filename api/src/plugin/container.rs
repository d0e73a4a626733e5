//! The standalone container that runs a plugin.

use super::Plugin;
use crate::confine::Seccomp;
use crate::spec::{ContainerSpec, Mount, MountKind, TaskSpec};
use crate::standalone::{
    Device, HostOptions, MountOptions, Namespace, NetworkMode, RestartPolicy, Settings,
};

/// Directory of a plugin in which it creates its socket.
const SOCKETS: &str = "/run/docker/plugins";
const PROPAGATIONS: [&str; 4] = ["rshared", "shared", "rslave", "slave"];

impl Plugin {
    /// Settings of its container. `sockets` and `propagated` are directories of the node.
    pub fn container(&self, image: &str, sockets: &str, propagated: &str) -> Settings {
        let (config, settings) = (&self.config, &self.settings);
        let mut host = HostOptions::default();
        let mut container = ContainerSpec {
            image: image.to_owned(),
            command: config.entrypoint.clone(),
            args: settings.args.clone(),
            env: settings.env.clone(),
            dir: config.work_dir.clone(),
            user: format!(
                "{}:{}",
                config.user.uid.unwrap_or(0),
                config.user.gid.unwrap_or(0)
            ),
            ..ContainerSpec::default()
        };
        let mut add = |kind, source: &str, target: &str, options: &[String]| {
            container.mounts.push(Mount {
                kind,
                source: source.to_owned(),
                target: target.to_owned(),
                read_only: options.iter().any(|word| word == "ro"),
                ..Mount::default()
            });
            if let Some(word) = options
                .iter()
                .find(|word| PROPAGATIONS.contains(&word.as_str()))
            {
                let options = MountOptions {
                    propagation: word.clone(),
                    ..MountOptions::default()
                };
                host.mount_options.insert(target.to_owned(), options);
            }
        };
        add(MountKind::Bind, sockets, SOCKETS, &[]);
        if !config.propagated_mount.is_empty() {
            add(
                MountKind::Bind,
                propagated,
                &config.propagated_mount,
                &["rshared".into()],
            );
        }
        for mount in &settings.mounts {
            let (target, options) = (&mount.destination, &mount.options);
            match mount.source.as_deref().unwrap_or_default() {
                _ if !mount.is_bind() => add(MountKind::Tmpfs, "", target, options),
                // A mount that the user may set, and has not.
                "" => {}
                source => add(MountKind::Bind, source, target, options),
            }
        }
        // As with Docker: plugins mount file systems.
        container.confinement.seccomp = Seccomp::Unconfined;
        container.confinement.apparmor_disabled = true;
        container
            .confinement
            .capability_add
            .clone_from(&config.linux.capabilities);
        let paths = settings
            .devices
            .iter()
            .filter_map(|device| device.path.clone());
        let device = |path: String| Device {
            target: path.clone(),
            path,
            permissions: "rwm".into(),
        };
        host.devices = paths.filter(|path| !path.is_empty()).map(device).collect();
        host.device_rules.extend(
            config
                .linux
                .allow_all_devices
                .then(|| "a *:* rwm".to_owned()),
        );
        let namespace = |of_host| {
            if of_host {
                Namespace::Host
            } else {
                Namespace::Private
            }
        };
        (host.ipc, host.pid) = (namespace(config.ipc_host), namespace(config.pid_host));
        let network = match config.network.r#type.as_str() {
            "host" => NetworkMode::Host,
            "bridge" => NetworkMode::Bridge,
            _ => NetworkMode::None,
        };
        Settings {
            spec: TaskSpec {
                container,
                host_network: network == NetworkMode::Host,
                ..TaskSpec::default()
            },
            host,
            network,
            restart: RestartPolicy::UnlessStopped,
            is_plugin: true,
            ..Settings::default()
        }
    }
}
