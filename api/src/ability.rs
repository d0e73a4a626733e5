//! What a task can need of its node, and how a node says that it lacks some of it.
//!
//! Each lack is an engine label of the node's description, such as `wsw.lacks.overlay=nft is not installed`.
//! So managers of every version store it, an ability that a later version adds is ignored, and a node that
//! announces nothing counts as having everything.

use crate::cgroup::MissingLimits;
use crate::object::NodeDescription;
use crate::spec::ResourceRequirements;
use crate::standalone::HostOptions;
use crate::volume::cut;

macro_rules! abilities {
    ($($(#[$doc:meta])* $ability:ident $word:literal $name:literal,)+) => {
        /// Something that not every node has.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Ability {
            $($(#[$doc])* $ability,)+
        }

        impl Ability {
            /// Engine label of a node that lacks it.
            pub const fn label(self) -> &'static str {
                match self {
                    $(Self::$ability => concat!("wsw.lacks.", $word),)+
                }
            }

            /// Its name after "the node lacks".
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$ability => $name,)+
                }
            }
        }
    };
}

abilities! {
    /// A node that has no containers at all offers no platform for them instead.
    Shim "shim" "a working shim for containers",
    /// crun or runc, which has worked when the daemon started and fails now.
    Runtime "runtime" "a working container runtime",
    /// The default bridge, with its isolation and its NAT.
    Firewall "firewall" "a firewall for containers",
    /// Tasks on the default bridge reach only the node, and only under their own addresses.
    TaskIsolation "task-isolation" "isolation of tasks on its bridge",
    MetadataBlock "metadata-block" "a block of the cloud's metadata service",
    Overlay "overlay" "overlay networks",
    PlainOverlay "plain-overlay" "unencrypted overlay networks",
    Ipv6 "ipv6" "IPv6",
    Macvlan "macvlan" "macvlan networks",
    PortForwarding "port-forwarding" "port forwarding in the kernel",
    ClientAddresses "client-addresses" "clients' addresses on relayed connections",
    MemoryLimit "memory-limit" "memory limits",
    SwapLimit "swap-limit" "swap limits",
    CpuLimit "cpu-limit" "CPU limits",
    Cpuset "cpuset" "CPU sets",
    PidsLimit "pids-limit" "limits of processes",
    Init "init" "an init program",
    /// Only where the kernel has AppArmor.
    AppArmor "apparmor" "an AppArmor profile",
    Fence "fence" "a fence for failover",
    Backups "backups" "backups",
}

/// An ability that a node does not have, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lack {
    pub ability: Ability,
    pub reason: String,
}

impl Ability {
    pub fn lacking(self, reason: impl ToString) -> Lack {
        Lack {
            ability: self,
            reason: reason.to_string(),
        }
    }

    /// Returns the abilities that enforce these limits of a container.
    pub fn of_limits(resources: &ResourceRequirements, host: &HostOptions) -> Vec<Self> {
        let limits = &resources.limits;
        let limits_swap = resources
            .swap
            .bytes
            .map_or(host.memory_swap > 0, |bytes| bytes >= 0);
        let all = [
            (Self::MemoryLimit, limits.memory_bytes > 0),
            (Self::SwapLimit, limits.memory_bytes > 0 && limits_swap),
            (Self::CpuLimit, limits.nano_cpus > 0),
            (Self::Cpuset, !host.cpuset_cpus.is_empty()),
            (Self::PidsLimit, limits.pids > 0),
        ];
        let needed = all.into_iter().filter(|(_, is_needed)| *is_needed);
        needed.map(|(ability, _)| ability).collect()
    }
}

impl MissingLimits {
    pub fn lacks(self) -> Vec<Lack> {
        let all = [
            (
                self.memory,
                Ability::MemoryLimit,
                "the cgroup controller memory is not enabled",
            ),
            (
                self.swap,
                Ability::SwapLimit,
                "the kernel does not account for swap",
            ),
            (
                self.cpu_quota,
                Ability::CpuLimit,
                "the cgroup controller cpu has no quotas",
            ),
            (
                self.cpuset,
                Ability::Cpuset,
                "the cgroup controller cpuset is not enabled",
            ),
            (
                self.pids,
                Ability::PidsLimit,
                "the cgroup controller pids is not enabled",
            ),
        ];
        let missing = all.into_iter().filter(|(is_missing, ..)| *is_missing);
        missing
            .map(|(_, ability, reason)| ability.lacking(reason))
            .collect()
    }
}

impl NodeDescription {
    /// Says that the node lacks something. The first reason for an ability stays.
    pub fn announce(&mut self, lack: &Lack) {
        let label = self.engine_labels.entry(lack.ability.label().to_owned());
        label.or_insert_with(|| cut(&lack.reason));
    }

    /// Returns the reason why the node lacks an ability.
    pub fn lacks(&self, ability: Ability) -> Option<&str> {
        self.engine_labels.get(ability.label()).map(String::as_str)
    }
}
