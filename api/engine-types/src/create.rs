//! Standalone containers as clients create and update them (`container.Config`,
//! `container.HostConfig`, `network.NetworkingConfig`).
//!
//! Clients send all fields of Go's structs, most of them with a zero value or `null`. Networks and
//! mounts may be sent as `inspect` returned them.

use super::task::{HealthConfig, Ulimit};
use super::{Decode, Field, mount::Mount};
use super::{Map, Unserved, model};
use serde::de::{Deserialize, Deserializer, SeqAccess, Visitor};
use std::collections::BTreeMap;
use std::fmt;

/// Names as the keys of an object; the values are empty.
pub type Keys = BTreeMap<String, Unserved>;

/// List of arguments. A single text is a list with one argument, as in old clients.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize)]
#[serde(transparent)]
pub struct Words(pub Vec<String>);

impl<'de> Deserialize<'de> for Words {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = Words;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a text or a list of texts")
            }
            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Words, E> {
                Ok(Words(vec![text.to_owned()]))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Words, A::Error> {
                let mut words = Vec::new();
                while let Some(word) = list.next_element::<Option<String>>()? {
                    words.push(word.unwrap_or_default());
                }
                Ok(Words(words))
            }
        }
        deserializer.deserialize_any(Either)
    }
}

impl Field for Words {
    type Ref<'a> = &'a [String];
    fn view(&self) -> Self::Ref<'_> {
        &self.0
    }
    fn zero<'a>() -> Self::Ref<'a> {
        &[]
    }
}

impl Decode for Words {
    fn try_decode(value: serde_json::Value) -> Option<Self> {
        serde_json::from_value::<Option<Self>>(value).ok()?
    }
}

model! {
    /// Body of `POST /containers/create`: the settings of the process, and beside them those of the
    /// node and the networks.
    Config {
        hostname: String = "Hostname",
        domain_name: String = "Domainname",
        user: String = "User",
        attach_stdin: bool = "AttachStdin",
        attach_stdout: bool = "AttachStdout",
        attach_stderr: bool = "AttachStderr",
        exposed: Keys = "ExposedPorts",
        tty: bool = "Tty",
        open_stdin: bool = "OpenStdin",
        stdin_once: bool = "StdinOnce",
        env: Vec<String> = "Env",
        cmd: Words = "Cmd",
        healthcheck: HealthConfig = "Healthcheck",
        image: String = "Image",
        volumes: Keys = "Volumes",
        working_dir: String = "WorkingDir",
        entrypoint: Words = "Entrypoint",
        network_disabled: bool = "NetworkDisabled",
        mac: String = "MacAddress",
        on_build: Vec<String> = "OnBuild",
        labels: Map = "Labels",
        stop_signal: String = "StopSignal",
        stop_timeout: i64 = "StopTimeout",
        shell: Words = "Shell",
        host: HostConfig = "HostConfig",
        networking: NetworkingConfig = "NetworkingConfig",
    }
    /// Settings that depend on the node; also the body of `POST /containers/{id}/update`.
    HostConfig {
        binds: Vec<String> = "Binds",
        container_id_file: String = "ContainerIDFile",
        log: LogConfig = "LogConfig",
        mode: String = "NetworkMode",
        port_bindings: BTreeMap<String, Option<Vec<Binding>>> = "PortBindings",
        restart: RestartPolicy = "RestartPolicy",
        auto_remove: bool = "AutoRemove",
        volume_driver: String = "VolumeDriver",
        volumes_from: Vec<String> = "VolumesFrom",
        console_size: Vec<u32> = "ConsoleSize",
        annotations: Map = "Annotations",
        capability_add: Words = "CapAdd",
        capability_drop: Words = "CapDrop",
        cgroup_namespace: String = "CgroupnsMode",
        dns: Vec<String> = "Dns",
        dns_options: Vec<String> = "DnsOptions",
        dns_search: Vec<String> = "DnsSearch",
        hosts: Vec<String> = "ExtraHosts",
        groups: Vec<String> = "GroupAdd",
        ipc: String = "IpcMode",
        cgroup: String = "Cgroup",
        links: Vec<String> = "Links",
        oom_score_adj: i64 = "OomScoreAdj",
        pid: String = "PidMode",
        privileged: bool = "Privileged",
        publish_all: bool = "PublishAllPorts",
        read_only: bool = "ReadonlyRootfs",
        security: Vec<String> = "SecurityOpt",
        storage: Map = "StorageOpt",
        tmpfs: Map = "Tmpfs",
        uts: String = "UTSMode",
        user_namespace: String = "UsernsMode",
        shm_size: i64 = "ShmSize",
        sysctls: Map = "Sysctls",
        runtime: String = "Runtime",
        isolation: String = "Isolation",
        cpu_shares: i64 = "CpuShares",
        memory: i64 = "Memory",
        nano_cpus: i64 = "NanoCpus",
        cgroup_parent: String = "CgroupParent",
        block_weight: u16 = "BlkioWeight",
        block_weight_device: Vec<WeightDevice> = "BlkioWeightDevice",
        block_read_bytes: Vec<ThrottleDevice> = "BlkioDeviceReadBps",
        block_write_bytes: Vec<ThrottleDevice> = "BlkioDeviceWriteBps",
        block_reads: Vec<ThrottleDevice> = "BlkioDeviceReadIOps",
        block_writes: Vec<ThrottleDevice> = "BlkioDeviceWriteIOps",
        cpu_period: i64 = "CpuPeriod",
        cpu_quota: i64 = "CpuQuota",
        cpu_realtime_period: Unserved = "CpuRealtimePeriod",
        cpu_realtime_runtime: Unserved = "CpuRealtimeRuntime",
        cpuset_cpus: String = "CpusetCpus",
        cpuset_mems: String = "CpusetMems",
        devices: Vec<Device> = "Devices",
        device_rules: Vec<String> = "DeviceCgroupRules",
        device_requests: Vec<DeviceRequest> = "DeviceRequests",
        kernel_memory_tcp: Unserved = "KernelMemoryTCP",
        memory_reservation: i64 = "MemoryReservation",
        memory_swap: i64 = "MemorySwap",
        memory_swappiness: i64 = "MemorySwappiness",
        oom_kill_disable: bool = "OomKillDisable",
        pids: i64 = "PidsLimit",
        ulimits: Vec<Ulimit> = "Ulimits",
        cpu_count: Unserved = "CpuCount",
        cpu_percent: Unserved = "CpuPercent",
        io_operations: Unserved = "IOMaximumIOps",
        io_bandwidth: Unserved = "IOMaximumBandwidth",
        mounts: Vec<Mount> = "Mounts",
        masked_paths: Vec<String> = "MaskedPaths",
        read_only_paths: Vec<String> = "ReadonlyPaths",
        init: bool = "Init",
    }
    /// Log driver and its options.
    LogConfig { kind: String = "Type", config: Map = "Config" }
    /// Condition for starting a container again.
    RestartPolicy { name: String = "Name", retries: i64 = "MaximumRetryCount" }
    /// Port of the node, or a range of ports.
    Binding { ip: String = "HostIp", port: String = "HostPort" }
    /// Device of the node.
    Device { path: String = "PathOnHost", target: String = "PathInContainer", permissions: String = "CgroupPermissions" }
    /// Part of a block device's time.
    WeightDevice { path: String = "Path", weight: u16 = "Weight" }
    /// Limit per second for a block device.
    ThrottleDevice { path: String = "Path", rate: u64 = "Rate" }
    /// Devices by their capabilities or ids.
    DeviceRequest {
        driver: String = "Driver",
        count: i64 = "Count",
        ids: Vec<String> = "DeviceIDs",
        capabilities: Vec<Vec<String>> = "Capabilities",
        options: Map = "Options",
    }
    /// Networks by name or id.
    NetworkingConfig { endpoints: BTreeMap<String, Option<EndpointSettings>> = "EndpointsConfig" }
    /// Endpoint in a network. Fields that only `inspect` sets are ignored.
    EndpointSettings {
        ipam: EndpointIpam = "IPAMConfig",
        links: Vec<String> = "Links",
        aliases: Vec<String> = "Aliases",
        mac: String = "MacAddress",
        options: Map = "DriverOpts",
        gateway_priority: i64 = "GwPriority",
    }
    /// Requested addresses.
    EndpointIpam { ipv4: String = "IPv4Address", ipv6: String = "IPv6Address", link_local: Vec<String> = "LinkLocalIPs" }
    /// `POST /networks/{id}/connect` and `disconnect`.
    Connection { container: String = "Container", force: bool = "Force", endpoint: EndpointSettings = "EndpointConfig" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_commands_as_text_or_list() {
        let read = |json: &str| wsw_gojson::from_str::<Config>(json).unwrap().cmd;
        assert_eq!(read(r#"{"Cmd":"true"}"#), Some(Words(vec!["true".into()])));
        assert_eq!(
            read(r#"{"cmd":["echo","a b"]}"#),
            Some(Words(vec!["echo".into(), "a b".into()]))
        );
        assert_eq!(read(r#"{"Cmd":null}"#), None);
    }
}
