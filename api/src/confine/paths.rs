//! Paths by which errors name the fields of a confinement.

/// Path of each checked field in one kind of request.
#[derive(Debug)]
pub struct FieldPaths {
    pub(super) hosts: &'static str,
    pub(super) nameservers: &'static str,
    pub(super) dns_search: &'static str,
    pub(super) dns_options: &'static str,
    pub(super) sysctls: &'static str,
    pub(super) capability_add: &'static str,
    pub(super) capability_drop: &'static str,
    pub(super) ulimits: &'static str,
    pub(super) oom_score_adj: &'static str,
    pub(super) seccomp_profile: &'static str,
}

impl FieldPaths {
    /// Paths in a service's spec.
    pub const SERVICE: Self = Self {
        hosts: "ContainerSpec.Hosts",
        nameservers: "ContainerSpec.DNSConfig.Nameservers",
        dns_search: "ContainerSpec.DNSConfig.Search",
        dns_options: "ContainerSpec.DNSConfig.Options",
        sysctls: "ContainerSpec.Sysctls",
        capability_add: "ContainerSpec.CapabilityAdd",
        capability_drop: "ContainerSpec.CapabilityDrop",
        ulimits: "ContainerSpec.Ulimits",
        oom_score_adj: "ContainerSpec.OomScoreAdj",
        seccomp_profile: "ContainerSpec.Privileges.Seccomp.Profile",
    };

    /// Paths in the request for a standalone container.
    pub const CONTAINER: Self = Self {
        hosts: "HostConfig.ExtraHosts",
        nameservers: "HostConfig.Dns",
        dns_search: "HostConfig.DnsSearch",
        dns_options: "HostConfig.DnsOptions",
        sysctls: "HostConfig.Sysctls",
        capability_add: "HostConfig.CapAdd",
        capability_drop: "HostConfig.CapDrop",
        ulimits: "HostConfig.Ulimits",
        oom_score_adj: "HostConfig.OomScoreAdj",
        seccomp_profile: "HostConfig.SecurityOpt.Seccomp.Profile",
    };
}
