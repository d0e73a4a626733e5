//! Containers (`container.Summary`, `container.InspectResponse`): the tasks and standalone containers
//! of this node in `docker ps` and `docker inspect`.

use super::create::{Device, DeviceRequest, ThrottleDevice, WeightDevice};
use super::image::{GraphDriver, ManifestDescriptor};
use super::mount::Mount;
use super::task::{HealthConfig, Ulimit};
use super::{Empty, Map, Nothing, answers, whole};
use std::collections::BTreeMap;

answers! {
    /// An item of `GET /containers/json`.
    ContainerSummary {
        id: String = "Id",
        names: Vec<String> = "Names",
        image: String = "Image",
        image_id: String = "ImageID",
        command: String = "Command",
        created: u64 = "Created",
        ports: Vec<PortSummary> = "Ports",
        size_rw: i64 = "SizeRw",
        size_root: u64 = "SizeRootFs",
        labels: Map = "Labels",
        state: String = "State",
        status: String = "Status",
        host_config: NetworkMode = "HostConfig",
        health: HealthSummary = "Health",
        network: Networks = "NetworkSettings",
        mounts: Vec<MountPoint> = "Mounts",
        manifest: ManifestDescriptor = "ImageManifestDescriptor",
    }
    /// The part of [`Health`] that lists have.
    HealthSummary { status: String = "Status", failing: u32 = "FailingStreak" }
    /// A mounted file or directory of the node.
    MountPoint {
        kind: String = "Type",
        name: String = "Name",
        source: String = "Source",
        target: String = "Destination",
        driver: String = "Driver",
        mode: String = "Mode",
        writable: bool = "RW",
        propagation: String = "Propagation",
    }
    /// One port of a container.
    PortSummary { ip: String = "IP", private: u16 = "PrivatePort", public: u16 = "PublicPort", kind: String = "Type" }
    /// The part of `HostConfig` that lists have.
    NetworkMode { mode: String = "NetworkMode", annotations: Map = "Annotations" }
    /// Endpoints by the names of their networks.
    Networks { networks: BTreeMap<String, EndpointSettings> = "Networks" }
    /// `POST /containers/{id}/wait`.
    WaitResponse { error: WaitError = "Error", code: u32 = "StatusCode" }
    /// Reason why there is no exit code, or why the container was not removed.
    WaitError { message: String = "Message" }
    /// The header `X-Docker-Container-Path-Stat`, as far as the client reads it.
    PathStat { mode: u64 = "mode", link_target: String = "linkTarget" }
    /// Processes of a container.
    Processes { titles: Vec<String> = "Titles", processes: Vec<Vec<String>> = "Processes" }
}
whole! {
    /// Response of `GET /containers/{id}/json`.
    ContainerInspect {
        id: String = "Id",
        created: String = "Created",
        path: String = "Path",
        args: Vec<String> = "Args",
        state: ContainerState = "State",
        image: String = "Image",
        resolv_conf_path: String = "ResolvConfPath",
        hostname_path: String = "HostnamePath",
        hosts_path: String = "HostsPath",
        log_path: String = "LogPath",
        name: String = "Name",
        restart_count: u32 = "RestartCount",
        driver: String = "Driver",
        platform: String = "Platform",
        mount_label: String = "MountLabel",
        process_label: String = "ProcessLabel",
        apparmor_profile: String = "AppArmorProfile",
        exec_ids: Option<Vec<String>> = "ExecIDs",
        host_config: HostConfig = "HostConfig",
        graph_driver: GraphDriver = "GraphDriver",
        #[serde(skip_serializing_if = "Option::is_none")]
        size_rw: Option<u64> = "SizeRw",
        #[serde(skip_serializing_if = "Option::is_none")]
        size_root: Option<u64> = "SizeRootFs",
        mounts: Vec<MountPoint> = "Mounts",
        config: ContainerConfig = "Config",
        network: NetworkSettings = "NetworkSettings",
        #[serde(skip_serializing_if = "Option::is_none")]
        manifest: Option<ManifestDescriptor> = "ImageManifestDescriptor",
    }
    /// State of a container.
    ContainerState {
        status: String = "Status",
        running: bool = "Running",
        paused: bool = "Paused",
        restarting: bool = "Restarting",
        oom_killed: bool = "OOMKilled",
        dead: bool = "Dead",
        pid: u32 = "Pid",
        exit_code: u32 = "ExitCode",
        error: String = "Error",
        started_at: String = "StartedAt",
        finished_at: String = "FinishedAt",
        #[serde(skip_serializing_if = "Option::is_none")]
        health: Option<Health> = "Health",
    }
    /// Results of the health check.
    Health { status: String = "Status", failing: u32 = "FailingStreak", log: Vec<HealthResult> = "Log" }
    /// Result of one probe.
    HealthResult { start: String = "Start", end: String = "End", code: i32 = "ExitCode", output: String = "Output" }
    /// Settings that depend on the node.
    HostConfig {
        binds: Option<Vec<String>> = "Binds",
        container_id_file: String = "ContainerIDFile",
        log: LogConfig = "LogConfig",
        mode: String = "NetworkMode",
        port_bindings: Option<BTreeMap<String, Vec<Binding>>> = "PortBindings",
        restart: RestartPolicy = "RestartPolicy",
        auto_remove: bool = "AutoRemove",
        volume_driver: String = "VolumeDriver",
        volumes_from: Option<Vec<String>> = "VolumesFrom",
        console_size: [u32; 2] = "ConsoleSize",
        #[serde(skip_serializing_if = "Map::is_empty")]
        annotations: Map = "Annotations",
        capability_add: Option<Vec<String>> = "CapAdd",
        capability_drop: Option<Vec<String>> = "CapDrop",
        cgroup_namespace: String = "CgroupnsMode",
        dns: Option<Vec<String>> = "Dns",
        dns_options: Option<Vec<String>> = "DnsOptions",
        dns_search: Option<Vec<String>> = "DnsSearch",
        hosts: Option<Vec<String>> = "ExtraHosts",
        groups: Option<Vec<String>> = "GroupAdd",
        ipc: String = "IpcMode",
        cgroup: String = "Cgroup",
        links: Option<Vec<String>> = "Links",
        oom_score_adj: i64 = "OomScoreAdj",
        pid: String = "PidMode",
        privileged: bool = "Privileged",
        publish_all: bool = "PublishAllPorts",
        read_only: bool = "ReadonlyRootfs",
        security: Option<Vec<String>> = "SecurityOpt",
        #[serde(skip_serializing_if = "Map::is_empty")]
        storage: Map = "StorageOpt",
        #[serde(skip_serializing_if = "Map::is_empty")]
        tmpfs: Map = "Tmpfs",
        uts: String = "UTSMode",
        user_namespace: String = "UsernsMode",
        shm_size: u64 = "ShmSize",
        #[serde(skip_serializing_if = "Map::is_empty")]
        sysctls: Map = "Sysctls",
        runtime: String = "Runtime",
        isolation: String = "Isolation",
        cpu_shares: u64 = "CpuShares",
        memory: u64 = "Memory",
        nano_cpus: u64 = "NanoCpus",
        cgroup_parent: String = "CgroupParent",
        block_weight: u16 = "BlkioWeight",
        block_weight_device: Option<Vec<WeightDevice>> = "BlkioWeightDevice",
        block_read_bytes: Option<Vec<ThrottleDevice>> = "BlkioDeviceReadBps",
        block_write_bytes: Option<Vec<ThrottleDevice>> = "BlkioDeviceWriteBps",
        block_reads: Option<Vec<ThrottleDevice>> = "BlkioDeviceReadIOps",
        block_writes: Option<Vec<ThrottleDevice>> = "BlkioDeviceWriteIOps",
        cpu_period: u64 = "CpuPeriod",
        cpu_quota: i64 = "CpuQuota",
        cpu_realtime_period: u64 = "CpuRealtimePeriod",
        cpu_realtime_runtime: u64 = "CpuRealtimeRuntime",
        cpuset_cpus: String = "CpusetCpus",
        cpuset_mems: String = "CpusetMems",
        devices: Option<Vec<Device>> = "Devices",
        device_rules: Option<Vec<String>> = "DeviceCgroupRules",
        device_requests: Option<Vec<DeviceRequest>> = "DeviceRequests",
        memory_reservation: u64 = "MemoryReservation",
        memory_swap: i64 = "MemorySwap",
        memory_swappiness: Option<u64> = "MemorySwappiness",
        oom_kill_disable: bool = "OomKillDisable",
        pids: Option<u64> = "PidsLimit",
        ulimits: Option<Vec<Ulimit>> = "Ulimits",
        cpu_count: u64 = "CpuCount",
        cpu_percent: u64 = "CpuPercent",
        io_operations: u64 = "IOMaximumIOps",
        io_bandwidth: u64 = "IOMaximumBandwidth",
        #[serde(skip_serializing_if = "Vec::is_empty")]
        mounts: Vec<Mount> = "Mounts",
        masked_paths: Vec<String> = "MaskedPaths",
        read_only_paths: Vec<String> = "ReadonlyPaths",
        #[serde(skip_serializing_if = "Option::is_none")]
        init: Option<bool> = "Init",
    }
    /// Log driver of a container.
    LogConfig { kind: String = "Type", config: Map = "Config" }
    /// `no` for a task: its swarm replaces it.
    RestartPolicy { name: String = "Name", retries: u32 = "MaximumRetryCount" }
    /// A port of the node.
    Binding { ip: String = "HostIp", port: String = "HostPort" }
    /// Program of a container and its environment.
    ContainerConfig {
        hostname: String = "Hostname",
        domain_name: String = "Domainname",
        user: String = "User",
        attach_stdin: bool = "AttachStdin",
        attach_stdout: bool = "AttachStdout",
        attach_stderr: bool = "AttachStderr",
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        exposed: BTreeMap<String, Empty> = "ExposedPorts",
        tty: bool = "Tty",
        open_stdin: bool = "OpenStdin",
        stdin_once: bool = "StdinOnce",
        env: Vec<String> = "Env",
        cmd: Option<Vec<String>> = "Cmd",
        #[serde(skip_serializing_if = "Option::is_none")]
        healthcheck: Option<HealthConfig> = "Healthcheck",
        image: String = "Image",
        volumes: Option<BTreeMap<String, Empty>> = "Volumes",
        working_dir: String = "WorkingDir",
        entrypoint: Option<Vec<String>> = "Entrypoint",
        #[serde(skip_serializing_if = "is_false")]
        network_disabled: bool = "NetworkDisabled",
        #[serde(skip_serializing_if = "String::is_empty")]
        mac: String = "MacAddress",
        on_build: Nothing = "OnBuild",
        labels: Map = "Labels",
        #[serde(skip_serializing_if = "String::is_empty")]
        stop_signal: String = "StopSignal",
        #[serde(skip_serializing_if = "Option::is_none")]
        stop_timeout: Option<i64> = "StopTimeout",
        #[serde(skip_serializing_if = "Option::is_none")]
        shell: Option<Vec<String>> = "Shell",
    }
    /// Ports and networks of a container. The fields between them describe the node's default
    /// network.
    NetworkSettings {
        bridge: String = "Bridge",
        sandbox_id: String = "SandboxID",
        sandbox: String = "SandboxKey",
        ports: BTreeMap<String, Option<Vec<Binding>>> = "Ports",
        hairpin: bool = "HairpinMode",
        link_local_ip: String = "LinkLocalIPv6Address",
        link_local_prefix: u32 = "LinkLocalIPv6PrefixLen",
        secondary: Nothing = "SecondaryIPAddresses",
        secondary_ipv6: Nothing = "SecondaryIPv6Addresses",
        endpoint_id: String = "EndpointID",
        gateway: String = "Gateway",
        global_ipv6: String = "GlobalIPv6Address",
        global_ipv6_prefix: u32 = "GlobalIPv6PrefixLen",
        ip: String = "IPAddress",
        prefix: u32 = "IPPrefixLen",
        ipv6_gateway: String = "IPv6Gateway",
        mac: String = "MacAddress",
        networks: BTreeMap<String, EndpointSettings> = "Networks",
    }
    /// Endpoint of a container on one network.
    EndpointSettings {
        ipam: Option<EndpointIpam> = "IPAMConfig",
        links: Option<Vec<String>> = "Links",
        aliases: Option<Vec<String>> = "Aliases",
        mac: String = "MacAddress",
        options: Option<Map> = "DriverOpts",
        gateway_priority: i64 = "GwPriority",
        network_id: String = "NetworkID",
        endpoint_id: String = "EndpointID",
        gateway: String = "Gateway",
        ip: String = "IPAddress",
        prefix: u32 = "IPPrefixLen",
        ipv6_gateway: String = "IPv6Gateway",
        global_ipv6: String = "GlobalIPv6Address",
        global_ipv6_prefix: u32 = "GlobalIPv6PrefixLen",
        dns_names: Option<Vec<String>> = "DNSNames",
    }
    /// Addresses that a user or the managers chose.
    EndpointIpam {
        #[serde(skip_serializing_if = "String::is_empty")]
        ipv4: String = "IPv4Address",
        #[serde(skip_serializing_if = "String::is_empty")]
        ipv6: String = "IPv6Address",
    }
    /// `POST /containers/prune`.
    PruneResponse { deleted: Option<Vec<String>> = "ContainersDeleted", reclaimed: u64 = "SpaceReclaimed" }
    /// Response of `POST /containers/create`.
    ContainerCreated { id: String = "Id", warnings: Vec<String> = "Warnings" }
}

fn is_false(flag: &bool) -> bool {
    !flag
}

impl MountPoint {
    /// Compares like moby: with the volume's name (the source for a bind mount) or the target.
    pub fn is_called(&self, name: &str) -> bool {
        [
            self.name.as_ref().or(self.source.as_ref()),
            self.target.as_ref(),
        ]
        .into_iter()
        .flatten()
        .any(|text| text == name)
    }
}

impl WaitResponse {
    pub fn new(code: u32, error: String) -> Self {
        let error = Some(error).filter(|text| !text.is_empty());
        Self {
            code: Some(code),
            error: error.map(|text| WaitError {
                message: Some(text),
            }),
        }
    }
}
