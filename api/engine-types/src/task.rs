//! Tasks and their specs (`swarm.Task`, `swarm.TaskSpec`).

use std::sync::Arc;

use super::{
    Driver, Map, Platform, Unserved, Version, answers, model,
    mount::Mount,
    schema::{Bytes, Duration},
};

model! {
    /// Template of a service's tasks.
    TaskSpec as "swarm.TaskSpec" {
        container: ContainerSpec = "ContainerSpec",
        plugin_spec: Unserved = "PluginSpec",
        attachment: Unserved = "NetworkAttachmentSpec",
        resources: Resources = "Resources",
        restart: RestartPolicy = "RestartPolicy",
        placement: Placement = "Placement",
        networks: Vec<super::network::Attachment> = "Networks",
        log_driver: Driver = "LogDriver",
        force_update: u64 = "ForceUpdate" [always],
        runtime: String = "Runtime",
    }
    /// Program of a task and its environment.
    ContainerSpec as "swarm.ContainerSpec" {
        image: String = "Image",
        labels: Map = "Labels",
        command: Vec<String> = "Command",
        args: Vec<String> = "Args",
        hostname: String = "Hostname",
        env: Vec<String> = "Env",
        dir: String = "Dir",
        user: String = "User",
        groups: Vec<String> = "Groups",
        privileges: Privileges = "Privileges",
        init: bool = "Init" [pointer],
        stop_signal: String = "StopSignal",
        tty: bool = "TTY",
        open_stdin: bool = "OpenStdin",
        read_only: bool = "ReadOnly",
        mounts: Vec<Mount> = "Mounts",
        stop_grace_period: i64 = "StopGracePeriod" [pointer] as Duration,
        healthcheck: HealthConfig = "Healthcheck",
        hosts: Vec<String> = "Hosts",
        dns: Dns = "DNSConfig",
        secrets: Vec<SecretReference> = "Secrets",
        configs: Vec<ConfigReference> = "Configs",
        isolation: String = "Isolation",
        sysctls: Map = "Sysctls",
        capability_add: Vec<String> = "CapabilityAdd",
        capability_drop: Vec<String> = "CapabilityDrop",
        ulimits: Vec<Ulimit> = "Ulimits",
        oom_score_adj: i64 = "OomScoreAdj",
    }
    /// DNS servers and resolver options.
    Dns as "swarm.DNSConfig" { nameservers: Vec<String> = "Nameservers", search: Vec<String> = "Search", options: Vec<String> = "Options" }
    /// Resource limit of each process.
    Ulimit as "container.Ulimit" { name: String = "Name" [always], hard: i64 = "Hard" [always], soft: i64 = "Soft" [always] }
    /// Security settings of a container.
    Privileges as "swarm.Privileges" {
        credential_spec: Unserved = "CredentialSpec" [nullable] as CredentialSpec,
        selinux: SeLinux = "SELinuxContext" [nullable],
        seccomp: SeccompOptions = "Seccomp",
        apparmor: AppArmorOptions = "AppArmor",
        no_new_privileges: bool = "NoNewPrivileges" [always],
    }
    /// Source of a Windows credential spec; one field is set.
    CredentialSpec as "swarm.CredentialSpec" {
        config: String = "Config" [always],
        file: String = "File" [always],
        registry: String = "Registry" [always],
    }
    /// SELinux labels.
    SeLinux as "swarm.SELinuxContext" {
        disable: bool = "Disable" [always],
        user: String = "User" [always],
        role: String = "Role" [always],
        kind: String = "Type" [always],
        level: String = "Level" [always],
    }
    /// Filter of system calls; a custom profile is base64.
    SeccompOptions as "swarm.SeccompOpts" { mode: String = "Mode", profile: String = "Profile" as Bytes }
    /// Selects AppArmor's default profile or none.
    AppArmorOptions as "swarm.AppArmorOpts" { mode: String = "Mode" }
    /// Secret that a task reads as a file.
    SecretReference as "swarm.SecretReference" {
        file: SecretFile = "File" [nullable],
        id: String = "SecretID" [always],
        name: String = "SecretName" [always],
    }
    /// Path, owner and mode of a secret's file.
    SecretFile as "swarm.SecretReferenceFileTarget" {
        name: String = "Name" [always],
        uid: String = "UID" [always],
        gid: String = "GID" [always],
        mode: u32 = "Mode" [always],
    }
    /// Config that a task reads as a file, or that the runtime reads (a credential spec).
    ConfigReference as "swarm.ConfigReference" {
        file: ConfigFile = "File",
        runtime: ConfigRuntime = "Runtime",
        id: String = "ConfigID" [always],
        name: String = "ConfigName" [always],
    }
    /// Path, owner and mode of a config's file.
    ConfigFile as "swarm.ConfigReferenceFileTarget" {
        name: String = "Name" [always],
        uid: String = "UID" [always],
        gid: String = "GID" [always],
        mode: u32 = "Mode" [always],
    }
    /// Marks a config that only the runtime reads.
    ConfigRuntime as "swarm.ConfigReferenceRuntimeTarget" {}
    /// Health check; durations are nanoseconds.
    HealthConfig as "container.HealthConfig" {
        test: Vec<String> = "Test",
        interval: i64 = "Interval" as Duration,
        timeout: i64 = "Timeout" as Duration,
        start_period: i64 = "StartPeriod" as Duration,
        start_interval: i64 = "StartInterval" as Duration,
        retries: i64 = "Retries",
    }
    /// Limits and reservations.
    Resources as "swarm.ResourceRequirements" {
        limits: Amounts = "Limits" as Limits,
        reservations: Amounts = "Reservations" as NodeResources,
        swap_bytes: i64 = "SwapBytes" [unknown],
        memory_swappiness: i64 = "MemorySwappiness" [unknown],
    }
    /// Amounts as a request may name them. Docker's client has a type each for limits ([`Limits`]) and
    /// reservations; a field in the wrong one is refused by name.
    Amounts {
        nano_cpus: i64 = "NanoCPUs",
        memory_bytes: i64 = "MemoryBytes",
        pids: i64 = "Pids",
        generic: Vec<GenericResource> = "GenericResources",
    }
    /// Resources that can be limited.
    Limits as "swarm.Limit" { nano_cpus: i64 = "NanoCPUs", memory_bytes: i64 = "MemoryBytes", pids: i64 = "Pids" }
    /// User-defined resource, by name or by number.
    GenericResource as "swarm.GenericResource" { named: NamedResource = "NamedResourceSpec", discrete: DiscreteResource = "DiscreteResourceSpec" }
    /// One named resource of a kind.
    NamedResource as "swarm.NamedGenericResource" { kind: String = "Kind", value: String = "Value" }
    /// A number of interchangeable resources of a kind.
    DiscreteResource as "swarm.DiscreteGenericResource" { kind: String = "Kind", value: i64 = "Value" }
    /// Decides whether and when a finished task is replaced.
    RestartPolicy as "swarm.RestartPolicy" {
        condition: String = "Condition",
        delay: i64 = "Delay" [pointer] as Duration,
        max_attempts: u64 = "MaxAttempts" [pointer],
        window: i64 = "Window" [pointer] as Duration,
    }
    /// Restricts the nodes that tasks may run on.
    Placement as "swarm.Placement" {
        constraints: Vec<String> = "Constraints",
        preferences: Vec<Preference> = "Preferences",
        max_replicas: u64 = "MaxReplicas",
        platforms: Vec<Platform> = "Platforms",
    }
    /// One placement preference.
    Preference as "swarm.PlacementPreference" { spread: Spread = "Spread" [nullable] }
    /// Spreads tasks over the values of a label.
    Spread as "swarm.SpreadOver" { descriptor: String = "SpreadDescriptor" [always] }
}

answers! {
    /// One task.
    Task {
        id: String = "ID",
        version: Version = "Version",
        created_at: String = "CreatedAt",
        updated_at: String = "UpdatedAt",
        labels: Map = "Labels",
        spec: Arc<TaskSpec> = "Spec",
        service: String = "ServiceID",
        slot: u32 = "Slot",
        node: String = "NodeID",
        status: TaskStatus = "Status",
        desired: String = "DesiredState",
        networks: Vec<super::network::TaskAttachment> = "NetworksAttachments",
        generic: Vec<GenericResource> = "GenericResources",
        job_iteration: Version = "JobIteration",
        volumes: super::Nothing = "Volumes",
    }
    /// Status that the worker reports.
    TaskStatus {
        timestamp: String = "Timestamp",
        state: String = "State",
        message: String = "Message",
        err: String = "Err",
        container: ContainerStatus = "ContainerStatus",
        ports: PortStatus = "PortStatus",
    }
    /// Process of the task's container.
    ContainerStatus { id: String = "ContainerID", pid: u32 = "PID", exit_code: u32 = "ExitCode" }
    /// Ports that the task publishes in host mode.
    PortStatus { ports: Vec<super::network::Port> = "Ports" }
    /// Resources of a node; also those that a task reserves.
    NodeResources as "swarm.Resources" {
        nano_cpus: u64 = "NanoCPUs",
        memory_bytes: u64 = "MemoryBytes",
        generic: Vec<GenericResource> = "GenericResources",
    }
}
