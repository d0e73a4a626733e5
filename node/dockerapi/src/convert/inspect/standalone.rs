//! Configuration of a standalone container as its user sent it, with the effective values.
//!
//! Invariant: `POST /containers/create` accepts what is written here, because some clients recreate
//! containers from it.

use super::{PRIVATE, SHM_SIZE, default_swap, restart, texts};
use crate::convert::container::Container;
use crate::convert::container::standalone::{config, host_config, requested_mac};
use crate::convert::{health, some_list};
use std::collections::BTreeMap;
use wsw_api::confine::{MASKED_PATHS, READ_ONLY_PATHS};
use wsw_api::standalone::{NetworkMode, Standalone};
use wsw_engine_types::create::{Binding, Keys, Words};
use wsw_engine_types::{Empty, container as api};

fn words(given: Option<Words>) -> Option<Vec<String>> {
    given.map(|words| words.0)
}

fn keys(given: Option<Keys>) -> BTreeMap<String, Empty> {
    let keys = given.unwrap_or_default().into_keys();
    keys.map(|key| (key, Empty {})).collect()
}

/// Leaves out an empty list, which clients send for a field that is not set.
fn filled<T>(list: Option<Vec<T>>) -> Option<Vec<T>> {
    list.filter(|list| !list.is_empty())
}

fn bindings(list: Option<Vec<Binding>>) -> Vec<api::Binding> {
    let bindings = list.unwrap_or_default().into_iter();
    bindings
        .map(|binding| api::Binding {
            ip: binding.ip.unwrap_or_default(),
            port: binding.port.unwrap_or_default(),
        })
        .collect()
}

impl Container<'_> {
    /// Returns `HostConfig`. Limits and restart policy are the current ones, which the user may have
    /// changed since.
    pub(super) fn standalone_host_config(&self, own: &Standalone) -> api::HostConfig {
        let sent = host_config(own);
        let (host, limits) = (&own.settings.host, own.settings.spec.resources.limits);
        let or = |given: Option<String>, default: &str| {
            let given = given.filter(|text| !text.is_empty());
            given.unwrap_or_else(|| default.to_owned())
        };
        let log = sent.log.unwrap_or_default();
        let paths = |given: &Option<Vec<String>>, default: &[&str]| {
            given.clone().unwrap_or_else(|| texts(default))
        };
        let ports = |asked: BTreeMap<String, Option<Vec<Binding>>>| {
            let ports = asked.into_iter();
            ports.map(|(port, list)| (port, bindings(list))).collect()
        };
        let console = sent.console_size.unwrap_or_default();
        api::HostConfig {
            binds: sent.binds,
            container_id_file: sent.container_id_file.unwrap_or_default(),
            log: api::LogConfig {
                kind: or(log.kind, "json-file"),
                config: log.config.unwrap_or_default(),
            },
            mode: self.network_mode(),
            port_bindings: sent.port_bindings.map(ports),
            restart: restart(own.settings.restart),
            auto_remove: own.settings.auto_remove,
            volume_driver: sent.volume_driver.unwrap_or_default(),
            volumes_from: sent.volumes_from,
            console_size: console.try_into().unwrap_or_default(),
            annotations: sent.annotations.unwrap_or_default(),
            capability_add: words(sent.capability_add),
            capability_drop: words(sent.capability_drop),
            cgroup_namespace: or(sent.cgroup_namespace, self.cgroup_namespace()),
            dns: sent.dns,
            dns_options: sent.dns_options,
            dns_search: sent.dns_search,
            hosts: sent.hosts,
            groups: sent.groups,
            ipc: or(sent.ipc, PRIVATE),
            links: match own.settings.network {
                NetworkMode::Bridge => some_list(&self.bridge_links(own)),
                _ => sent.links,
            },
            oom_score_adj: sent.oom_score_adj.unwrap_or_default(),
            pid: sent.pid.unwrap_or_default(),
            privileged: host.privileged,
            publish_all: own.settings.publish_all,
            read_only: sent.read_only.unwrap_or_default(),
            security: sent.security,
            storage: sent.storage.unwrap_or_default(),
            tmpfs: sent.tmpfs.unwrap_or_default(),
            uts: sent.uts.unwrap_or_default(),
            user_namespace: sent.user_namespace.unwrap_or_default(),
            shm_size: match host.shm_bytes {
                0 => SHM_SIZE,
                size => size,
            },
            sysctls: sent.sysctls.unwrap_or_default(),
            runtime: self.runtime(),
            isolation: match sent.isolation.as_deref() {
                Some("default") => "default".into(),
                _ => String::new(),
            },
            cpu_shares: host.cpu_shares,
            memory: limits.memory_bytes,
            nano_cpus: limits.nano_cpus,
            cgroup_parent: sent.cgroup_parent.unwrap_or_default(),
            block_weight: host.block_weight,
            block_weight_device: filled(sent.block_weight_device),
            block_read_bytes: filled(sent.block_read_bytes),
            block_write_bytes: filled(sent.block_write_bytes),
            block_reads: filled(sent.block_reads),
            block_writes: filled(sent.block_writes),
            cpu_period: host.cpu_period,
            cpu_quota: host.cpu_quota,
            cpuset_cpus: host.cpuset_cpus.clone(),
            cpuset_mems: host.cpuset_mems.clone(),
            devices: sent.devices,
            device_rules: sent.device_rules,
            device_requests: sent.device_requests,
            memory_reservation: host.memory_reservation,
            memory_swap: match host.memory_swap {
                0 => default_swap(limits.memory_bytes),
                swap => swap,
            },
            memory_swappiness: host.memory_swappiness,
            oom_kill_disable: host.is_oom_killer_disabled,
            pids: sent.pids.map(|_| limits.pids),
            ulimits: sent.ulimits,
            mounts: sent.mounts.unwrap_or_default(),
            masked_paths: paths(&host.masked_paths, &MASKED_PATHS),
            read_only_paths: paths(&host.read_only_paths, &READ_ONLY_PATHS),
            init: sent.init,
            ..Default::default()
        }
    }

    /// Returns `Config`.
    pub(super) fn standalone_config(&self, own: &Standalone) -> api::ContainerConfig {
        let sent = config(own);
        let volumes = keys(sent.volumes);
        api::ContainerConfig {
            hostname: self.hostname(),
            domain_name: sent.domain_name.unwrap_or_default(),
            user: sent.user.unwrap_or_default(),
            attach_stdin: sent.attach_stdin.unwrap_or_default(),
            attach_stdout: sent.attach_stdout.unwrap_or_default(),
            attach_stderr: sent.attach_stderr.unwrap_or_default(),
            exposed: keys(sent.exposed),
            tty: sent.tty.unwrap_or_default(),
            open_stdin: sent.open_stdin.unwrap_or_default(),
            stdin_once: own.settings.stdin_once,
            env: sent.env.unwrap_or_default(),
            cmd: words(sent.cmd),
            healthcheck: self.check().map(health::write),
            image: sent.image.unwrap_or_default(),
            volumes: Some(volumes).filter(|volumes| !volumes.is_empty()),
            working_dir: sent.working_dir.unwrap_or_default(),
            entrypoint: words(sent.entrypoint),
            network_disabled: sent.network_disabled.unwrap_or_default(),
            mac: requested_mac(own).or(sent.mac).unwrap_or_default(),
            on_build: sent.on_build,
            labels: self.labels(),
            stop_signal: sent.stop_signal.unwrap_or_default(),
            stop_timeout: sent.stop_timeout,
            shell: words(sent.shell).and_then(|words| some_list(&words)),
        }
    }
}
