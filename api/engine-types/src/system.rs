//! `/info`, `/version`, `/events`, `/system/df`.

use super::node::TlsInfo;
use super::schema::{Any, Time};
use super::swarm::SwarmSpec;
use super::{Map, Nothing, Unserved, Version, answers, whole};
use std::collections::BTreeMap;

answers! {
    /// Credentials for a registry: the body of `POST /auth`, and the header `X-Registry-Auth`.
    AuthConfig {
        user: String = "username",
        password: String = "password",
        server: String = "serveraddress",
        identity_token: String = "identitytoken",
        registry_token: String = "registrytoken",
    }
    /// Response of `POST /auth`.
    LoginAnswer { status: String = "Status", identity_token: String = "IdentityToken" }
    /// Membership of this node in a swarm.
    SwarmInfo as "swarm.Info" {
        node_id: String = "NodeID" [always],
        node_addr: String = "NodeAddr" [always],
        state: String = "LocalNodeState" [always],
        control: bool = "ControlAvailable" [always],
        error: String = "Error" [always],
        managers_known: Option<Vec<Peer>> = "RemoteManagers" [always],
        nodes: u64 = "Nodes",
        managers: u64 = "Managers",
        cluster: ClusterInfo = "Cluster",
        warnings: Vec<String> = "Warnings",
    }
    /// Address of a manager.
    Peer as "swarm.Peer" { node_id: String = "NodeID" [always], addr: String = "Addr" [always] }
    /// The cluster without its join tokens.
    ClusterInfo as "swarm.ClusterInfo" {
        id: String = "ID" [always],
        version: Version = "Version" [always],
        created_at: String = "CreatedAt" [always] as Time,
        updated_at: String = "UpdatedAt" [always] as Time,
        spec: SwarmSpec = "Spec" [always],
        tls: TlsInfo = "TLSInfo" [always],
        root_rotation: bool = "RootRotationInProgress" [always],
        addr_pool: Vec<String> = "DefaultAddrPool" [always],
        subnet_size: u32 = "SubnetSize" [always],
        data_path_port: u32 = "DataPathPort" [always],
    }
    /// `GET /version`.
    VersionInfo as "types.Version" {
        platform: PlatformName = "Platform" [always],
        components: Vec<Component> = "Components",
        version: String = "Version" [always],
        api_version: String = "ApiVersion" named "APIVersion" [always],
        min_api_version: String = "MinAPIVersion",
        git_commit: String = "GitCommit" [always],
        go_version: String = "GoVersion" [always],
        os: String = "Os" [always],
        arch: String = "Arch" [always],
        kernel: String = "KernelVersion",
        experimental: bool = "Experimental",
        build_time: String = "BuildTime",
    }
    /// Name of the product.
    PlatformName as "types.Platform" { name: String = "Name" [always] }
    /// Version of one component.
    Component as "types.ComponentVersion" { name: String = "Name" [always], version: String = "Version" [always], details: Map = "Details" }
    /// One line of `GET /events`. Clients before 1.22 read `status` and `id`, which moby still sends
    /// for local objects.
    Event as "events.Message" {
        status: String = "status" named "Status",
        id: String = "id" named "ID",
        from: String = "from" named "From",
        kind: String = "Type" [always],
        action: String = "Action" [always],
        actor: Actor = "Actor" [always],
        scope: String = "scope" named "Scope",
        time: u64 = "time" named "Time",
        time_nanos: u64 = "timeNano" named "TimeNano",
    }
    /// Object of an event.
    Actor as "events.Actor" { id: String = "ID" [always], attributes: Map = "Attributes" [always] }
    /// `GET /system/df`.
    DiskUsage {
        layers_size: u64 = "LayersSize",
        images: Vec<super::image::ImageSummary> = "Images",
        containers: Vec<super::container::ContainerSummary> = "Containers",
        volumes: Vec<super::volume::Volume> = "Volumes",
        build_cache: Vec<super::image::CacheRecord> = "BuildCache",
    }
    /// Versions of both sides, in `docker version`.
    Versions as "system.versionInfo" {
        client: super::client::ClientVersion = "Client" [always],
        server: VersionInfo = "Server" [nullable],
    }
}
whole! {
    /// `GET /info`. Docker's client adds the last three fields before it prints the rest.
    Info as "system.dockerInfo" {
        id: String = "ID",
        containers: u64 = "Containers",
        running: u64 = "ContainersRunning",
        paused: u64 = "ContainersPaused",
        stopped: u64 = "ContainersStopped",
        images: u64 = "Images",
        driver: String = "Driver",
        driver_status: Vec<[String; 2]> = "DriverStatus" as Any,
        #[serde(skip_serializing_if = "Option::is_none")]
        system_status: Option<Unserved> = "SystemStatus" [omit],
        plugins: Plugins = "Plugins",
        memory_limit: bool = "MemoryLimit",
        swap_limit: bool = "SwapLimit",
        #[serde(skip_serializing_if = "Option::is_none")]
        kernel_memory: Option<bool> = "KernelMemory" [omit],
        kernel_memory_tcp: bool = "KernelMemoryTCP",
        cpu_period: bool = "CpuCfsPeriod" named "CPUCfsPeriod",
        cpu_quota: bool = "CpuCfsQuota" named "CPUCfsQuota",
        cpu_shares: bool = "CPUShares",
        cpu_set: bool = "CPUSet",
        pids_limit: bool = "PidsLimit",
        ipv4_forwarding: bool = "IPv4Forwarding",
        #[serde(skip_serializing_if = "Option::is_none")]
        bridge_iptables: Option<bool> = "BridgeNfIptables" [unknown],
        #[serde(skip_serializing_if = "Option::is_none")]
        bridge_ip6tables: Option<bool> = "BridgeNfIp6tables" [unknown],
        debug: bool = "Debug",
        file_descriptors: u64 = "NFd",
        oom_kill_disable: bool = "OomKillDisable",
        goroutines: u64 = "NGoroutines",
        system_time: String = "SystemTime",
        logging_driver: String = "LoggingDriver",
        cgroup_driver: String = "CgroupDriver",
        cgroup_version: String = "CgroupVersion" [omit],
        listeners: u64 = "NEventsListener",
        kernel: String = "KernelVersion",
        operating_system: String = "OperatingSystem",
        os_version: String = "OSVersion",
        os_type: String = "OSType",
        architecture: String = "Architecture",
        index_server: String = "IndexServerAddress",
        registries: Registries = "RegistryConfig" [nullable] as super::client::RegistryConfig,
        cpus: u64 = "NCPU",
        memory: u64 = "MemTotal",
        generic: Option<Vec<super::task::GenericResource>> = "GenericResources",
        root_dir: String = "DockerRootDir",
        http_proxy: String = "HttpProxy" named "HTTPProxy",
        https_proxy: String = "HttpsProxy" named "HTTPSProxy",
        no_proxy: String = "NoProxy",
        name: String = "Name",
        labels: Vec<String> = "Labels",
        experimental: bool = "ExperimentalBuild",
        server_version: String = "ServerVersion",
        runtimes: BTreeMap<String, Runtime> = "Runtimes" as Any,
        default_runtime: String = "DefaultRuntime",
        swarm: SwarmInfo = "Swarm",
        live_restore: bool = "LiveRestoreEnabled",
        isolation: String = "Isolation",
        init_binary: String = "InitBinary",
        containerd: Commit = "ContainerdCommit",
        runc: Commit = "RuncCommit",
        init: Commit = "InitCommit",
        security: Vec<String> = "SecurityOptions",
        #[serde(skip_serializing_if = "Option::is_none")]
        product_license: Option<String> = "ProductLicense" [omit],
        #[serde(skip_serializing_if = "Option::is_none")]
        address_pools: Option<Vec<AddressPool>> = "DefaultAddressPools" [omit],
        #[serde(skip_serializing_if = "Option::is_none")]
        firewall: Option<Unserved> = "FirewallBackend" [omit],
        cdi_directories: Vec<String> = "CDISpecDirs",
        #[serde(skip_serializing_if = "Option::is_none")]
        devices: Option<Unserved> = "DiscoveredDevices" [omit],
        #[serde(skip_serializing_if = "Option::is_none")]
        containerd_info: Option<Unserved> = "Containerd" [omit],
        warnings: Option<Vec<String>> = "Warnings",
        #[serde(skip_serializing_if = "Option::is_none")]
        server_errors: Option<Vec<String>> = "ServerErrors" [omit],
        #[serde(skip_serializing_if = "Option::is_none")]
        client_info: Option<super::client::ClientInfo> = "ClientInfo" [omit],
        #[serde(skip_serializing_if = "Option::is_none")]
        client_errors: Option<Vec<String>> = "ClientErrors" [omit],
    }
    /// Names of drivers by kind.
    Plugins as "system.PluginsInfo" { volume: Vec<String> = "Volume", network: Vec<String> = "Network", authorization: Nothing = "Authorization", log: Vec<String> = "Log" }
    /// A shim.
    Runtime { path: String = "path" }
    /// Version of a binary that Docker relies on.
    Commit as "system.Commit" {
        id: String = "ID",
        #[serde(skip_serializing_if = "Option::is_none")]
        expected: Option<String> = "Expected" [omit],
    }
    /// Address range for new networks.
    AddressPool as "system.NetworkAddressPool" { base: String = "Base", size: i64 = "Size" }
    /// Access to registries.
    Registries { indexes: BTreeMap<String, Index> = "IndexConfigs", insecure: Vec<String> = "InsecureRegistryCIDRs", mirrors: Option<Vec<String>> = "Mirrors" }
    /// Access to one registry.
    Index { mirrors: Vec<String> = "Mirrors", name: String = "Name", official: bool = "Official", secure: bool = "Secure" }
}
