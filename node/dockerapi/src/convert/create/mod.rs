//! Settings of a standalone container: from a request to [`Settings`], which its node records.
//!
//! Owns: the order of the checks, and the merge with the image's configuration.
//! Invariant: a setting is served, without an effect on this system, or refused by its name.
//! Never: looks anything up itself; [`Context`] has what a request refers to.

mod defaults;
mod limits;
mod mounts;
pub mod networks;
mod options;
mod ports;
mod process;
mod security;

pub use defaults::with_defaults;
pub use limits::update;

use crate::convert::{health, task::container_id};
use crate::negotiate::ApiVersion;
use wsw_api::image::Image;
use wsw_api::labels;
use wsw_api::spec::{ContainerSpec, LogDriver, TaskSpec};
use wsw_api::standalone::{NetworkMode, RestartPolicy, Settings};
use wsw_api::time::SECOND;
use wsw_api::{Error, Result, TaskId, shim};
use wsw_engine_types::create::{Config, HostConfig};

/// Names of the default runtime for Linux images.
const DEFAULT_RUNTIMES: [&str; 2] = ["runc", shim::CONTAINER_RUNTIME];

/// Objects that a request refers to.
pub struct Context<'a> {
    pub image: &'a Image,
    pub version: ApiVersion,
    /// CPUs of this node.
    pub cpus: u64,
    /// Finds a container by id, name or unique prefix of its id.
    pub find: &'a (dyn Fn(&str) -> Option<TaskId> + Sync),
    /// Ids and names of the known networks.
    pub networks: &'a [(String, String)],
}

impl Context<'_> {
    /// Returns a container's id; for an unknown one the text itself, which the start looks up again.
    fn container_id(&self, text: &str) -> String {
        (self.find)(text).map_or_else(|| text.to_owned(), container_id)
    }

    /// Returns the name of the network with this short or full id; any other text as it is.
    fn network_name<'a>(&'a self, text: &'a str) -> &'a str {
        // A shorter text may be the name of a network that this node does not know.
        let is_id = text.len() >= 12 && self.networks.iter().all(|(_, name)| name != text);
        let mut networks = self.networks.iter();
        let found = networks.find(|(id, _)| id == text || (is_id && id.starts_with(text)));
        found.map_or(text, |(_, name)| name)
    }

    /// Returns true when two texts name one network, by its name or id.
    fn is_same_network(&self, one: &str, other: &str) -> bool {
        self.network_name(one) == self.network_name(other)
    }
}

/// Converts a request. The recorded configuration is complete: with what the image sets.
pub fn read(mut config: Config, context: &Context<'_>) -> Result<Settings> {
    let mut host = config.host.take().unwrap_or_default();
    let networking = config.networking.take().unwrap_or_default();
    adapt(&mut host, context);
    fill_zero_values(&mut host);
    let own_volumes = config.volumes.clone().unwrap_or_default();
    let exposes = config.exposed.iter().flatten().next().is_some();
    check_hostname(&config, &host)?;
    process::merge(&mut config, context.image)?;

    let mounts = mounts::read(&host, own_volumes.keys())?;
    if context.image.wasm_kind.is_none() {
        mounts.refuse_root(&host)?;
    }
    let (network, endpoints) = if config.network_disabled == Some(true) {
        (NetworkMode::None, Vec::new())
    } else {
        networks::read(&host, networking, config.mac.as_deref(), context)?
    };
    if exposes && matches!(network, NetworkMode::Container(_)) {
        return Err(Error::invalid(
            "conflicting options: port exposing and the container type network mode",
        ));
    }
    let restart = limits::restart(host.restart.as_ref())?;
    let auto_remove = host.auto_remove.unwrap_or_default();
    if auto_remove && restart != RestartPolicy::No {
        return Err(Error::invalid(
            "can't create 'AutoRemove' container with restart policy",
        ));
    }
    let mut options = options::read(&host, context)?;
    options.domain = config.domain_name.clone().unwrap_or_default();
    options.mount_options = mounts.options;
    options.image_mounts = mounts.images;
    let confinement = security::read(&host, &mut options)?;
    let resources = limits::read(&host, context.cpus, &mut options)?;
    let exposed = config.exposed.iter().flatten().map(|(port, _)| port);

    Ok(Settings {
        spec: TaskSpec {
            container: ContainerSpec {
                mounts: mounts.list,
                confinement,
                ..container(&config, &host)?
            },
            resources,
            log_driver: log_driver(&host)?,
            host_network: network == NetworkMode::Host,
            ..TaskSpec::default()
        },
        host: options,
        network,
        endpoints,
        ports: ports::published(&host)?,
        exposed: ports::exposed(exposed)?,
        publish_all: host.publish_all.unwrap_or_default(),
        restart,
        auto_remove,
        stdin_once: config.stdin_once.unwrap_or_default(),
        volumes_from: volumes_from(&host, context)?,
        config: text(&config)?,
        host_config: text(&host)?,
        ..Settings::default()
    })
}

/// Refuses a host name for a container that uses the one of the node or of another container.
fn check_hostname(config: &Config, host: &HostConfig) -> Result<()> {
    for (field, name) in [
        ("Hostname", &config.hostname),
        ("Domainname", &config.domain_name),
    ] {
        wsw_api::confine::check_name(field, name.as_deref().unwrap_or_default())?;
    }
    let mode = host.mode.as_deref().unwrap_or_default();
    let other = if host.uts.as_deref() == Some("host") {
        "UTS"
    } else if mode.starts_with(networks::CONTAINER) {
        "network"
    } else {
        return Ok(());
    };
    match config.hostname.as_deref() {
        None | Some("") => Ok(()),
        Some(_) => Err(Error::invalid(format!(
            "conflicting options: hostname and the {other} mode"
        ))),
    }
}

fn text(value: &impl serde::Serialize) -> Result<String> {
    serde_json::to_string(value)
        .map_err(|error| Error::internal(format!("settings could not be written: {error}")))
}

/// Replaces values that mean the same as others, and those of old API versions.
fn adapt(host: &mut HostConfig, context: &Context<'_>) {
    if matches!(host.mode.as_deref(), None | Some("" | "default")) {
        host.mode = Some("bridge".to_owned());
    }
    for mode in [&mut host.mode, &mut host.pid, &mut host.ipc]
        .into_iter()
        .flatten()
    {
        if let Some(name) = mode.strip_prefix(networks::CONTAINER) {
            *mode = format!("container:{}", context.container_id(name));
        }
    }
    let is_wasm = context.image.wasm_kind.is_some();
    host.runtime = host.runtime.take().filter(|name| {
        let is_default = if is_wasm {
            name == shim::RUNTIME_NAME
        } else {
            DEFAULT_RUNTIMES.contains(&name.as_str())
        };
        !is_default
    });
    host.isolation = host.isolation.as_deref().map(str::to_ascii_lowercase);
    host.pids = host.pids.filter(|pids| *pids > 0);
    host.memory_swappiness = host.memory_swappiness.filter(|value| *value != -1);
    if !context.version.has(42) {
        host.console_size = None;
    }
    if !context.version.has(43) {
        host.annotations = None;
    }
    // Earlier versions had one namespace for all containers that wanted to share theirs.
    let is_unset = host.ipc.as_deref().unwrap_or_default().is_empty();
    if is_unset && !context.version.has(40) {
        host.ipc = Some("shareable".to_owned());
    }
}

/// Adds what Go never omits, so that `inspect` returns it whatever the client left out.
fn fill_zero_values(host: &mut HostConfig) {
    if let Some(size) = &mut host.console_size {
        size.resize(2, 0);
    }
    for limit in host.ulimits.iter_mut().flatten() {
        limit.soft.get_or_insert(0);
        limit.hard.get_or_insert(0);
    }
    for device in host.devices.iter_mut().flatten() {
        device.target.get_or_insert_default();
        device.permissions.get_or_insert_default();
    }
    for request in host.device_requests.iter_mut().flatten() {
        request.driver.get_or_insert_default();
        request.count.get_or_insert(0);
    }
}

/// Converts the settings of the process.
fn container(config: &Config, host: &HostConfig) -> Result<ContainerSpec> {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let mut labels = config.labels.clone().unwrap_or_default();
    let runtime = text(&host.runtime);
    if !runtime.is_empty() {
        labels.insert(labels::RUNTIME.to_owned(), runtime.clone());
        labels::parse(&labels)
            .map_err(|_| Error::invalid(format!("unknown or invalid runtime name: {runtime}")))?;
    }
    labels::parse(&labels)?;
    let stop_signal = text(&config.stop_signal);
    if !stop_signal.is_empty() {
        wsw_api::signal::parse(&stop_signal).map_err(Error::invalid)?;
    }
    let (command, args) = process::command_line(config);
    Ok(ContainerSpec {
        image: text(&config.image),
        labels,
        command,
        args,
        env: config.env.clone().unwrap_or_default(),
        hostname: text(&config.hostname),
        dir: text(&config.working_dir),
        user: text(&config.user),
        groups: host.groups.clone().unwrap_or_default(),
        tty: config.tty.unwrap_or_default(),
        open_stdin: config.open_stdin.unwrap_or_default(),
        read_only: host.read_only.unwrap_or_default(),
        init: host.init,
        stop_signal,
        stop_grace_period: config.stop_timeout.map(grace),
        healthcheck: config.healthcheck.clone().map(check).transpose()?,
        ..ContainerSpec::default()
    })
}

/// Converts seconds until SIGKILL; negative ones mean no limit.
fn grace(seconds: i64) -> u64 {
    u64::try_from(seconds).map_or(u64::MAX, |seconds| seconds.saturating_mul(SECOND))
}

/// Converts the health check, with moby's errors instead of those of a service.
fn check(given: wsw_engine_types::task::HealthConfig) -> Result<wsw_api::health::HealthConfig> {
    health::read(given).map_err(|error| {
        let text = error.message.rsplit("ContainerSpec: ").next();
        Error::invalid(
            text.unwrap_or_default()
                .replace("HealthConfig", "Healthcheck"),
        )
    })
}

fn log_driver(host: &HostConfig) -> Result<Option<LogDriver>> {
    let Some(given) = &host.log else {
        return Ok(None);
    };
    let driver = LogDriver {
        name: given.kind.clone().unwrap_or_default(),
        options: given.config.clone().unwrap_or_default(),
    };
    if driver == LogDriver::default() {
        return Ok(None);
    }
    crate::convert::log_details::check(&driver).map_err(|mut error| {
        error.message = format!("HostConfig.LogConfig: {}", error.message);
        error
    })?;
    Ok(Some(driver))
}

/// Converts `container[:ro|rw]`. The containers must exist.
fn volumes_from(host: &HostConfig, context: &Context<'_>) -> Result<Vec<(String, bool)>> {
    let one = |text: &String| {
        let (name, mode) = text.split_once(':').unwrap_or((text, "rw"));
        if name.is_empty() {
            return Err(Error::invalid(format!(
                "volumes-from specification cannot be an empty string: '{text}'"
            )));
        }
        let is_read_only = mode.split(',').any(|word| word == "ro");
        let is_known = |word: &str| ["ro", "rw", "z", "Z"].contains(&word);
        if !mode.split(',').all(is_known) {
            return Err(Error::invalid(format!(
                "invalid mode for volumes-from: {mode}"
            )));
        }
        let found = (context.find)(name)
            .ok_or_else(|| Error::invalid(format!("No such container: {name}")))?;
        Ok((container_id(found), is_read_only))
    };
    host.volumes_from.iter().flatten().map(one).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use std::sync::LazyLock;

    static IMAGE: LazyLock<Image> = LazyLock::new(|| Image {
        cmd: vec!["serve".into()],
        ..Image::default()
    });

    fn nothing(_name: &str) -> Option<TaskId> {
        None
    }

    /// Creates a context without containers and networks.
    pub(in crate::convert) fn context() -> Context<'static> {
        Context {
            image: &IMAGE,
            version: crate::negotiate::NEWEST,
            cpus: 2,
            find: &nothing,
            networks: &[],
        }
    }

    fn read_json(json: &str) -> Result<Settings> {
        read(serde_json::from_str(json).unwrap(), &context())
    }

    #[test]
    fn records_the_effective_configuration() {
        let settings = read_json(
            r#"{"Image":"app","Hostname":"","StopTimeout":3,"HostConfig":{"NetworkMode":"default","PidsLimit":-1,"MemorySwappiness":-1}}"#,
        )
        .unwrap();
        let config: Config = serde_json::from_str(&settings.config).unwrap();
        assert_eq!(config.cmd.unwrap().0, ["serve"]);
        let host: HostConfig = serde_json::from_str(&settings.host_config).unwrap();
        assert_eq!(host.mode.as_deref(), Some("bridge"));
        assert_eq!((host.pids, host.memory_swappiness), (None, None));
        assert_eq!(settings.spec.container.command, ["serve"]);
        assert_eq!(settings.spec.container.stop_grace_period, Some(3 * SECOND));
    }

    #[test]
    fn refuses_settings_that_contradict_each_other() {
        for (json, expected) in [
            (
                r#"{"HostConfig":{"AutoRemove":true,"RestartPolicy":{"Name":"always"}}}"#,
                "can't create 'AutoRemove' container with restart policy",
            ),
            (
                r#"{"HostConfig":{"VolumesFrom":["db"]}}"#,
                "No such container: db",
            ),
            (r#"{"StopSignal":"SIGNOW"}"#, "SIGNOW"),
            (
                r#"{"Hostname":"x","HostConfig":{"NetworkMode":"container:db"}}"#,
                "conflicting options: hostname and the network mode",
            ),
            (
                r#"{"Hostname":"x","HostConfig":{"UTSMode":"host"}}"#,
                "conflicting options: hostname and the UTS mode",
            ),
            (
                r#"{"ExposedPorts":{"80/tcp":{}},"HostConfig":{"NetworkMode":"container:db"}}"#,
                "port exposing and the container type network mode",
            ),
            (
                r#"{"Healthcheck":{"Test":["CMD","true"],"Interval":5}}"#,
                "Interval in Healthcheck cannot be less than 1ms",
            ),
        ] {
            let error = read_json(json).unwrap_err();
            assert!(
                error.message.contains(expected),
                "{json}: {}",
                error.message
            );
        }
    }
}
