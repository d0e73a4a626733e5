//! Facts about the machine, read once: for `/info` and the node's description.
//!
//! Owns: reading `/proc`, `/etc` and `uname`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use wsw_api::Time;
use wsw_api::feature;
use wsw_api::generic::GenericResource;
use wsw_api::object::NodeDescription;
use wsw_api::spec::{Platform, Resources};
use wsw_api::worker_only::{self, IS_WORKER_ONLY};

/// Facts that do not change while the daemon runs.
#[derive(Debug, Clone)]
pub struct Host {
    pub hostname: String,
    pub operating_system: String,
    /// Version of the distribution, for example `12`.
    pub os_version: String,
    pub kernel_version: String,
    /// Platform of this binary, by Go's names (`arm`): images and code are chosen for it.
    pub platform: Platform,
    /// Architecture as the kernel names it (`armv7l`): nodes report it, as Docker's do. For a 32-bit
    /// binary on a 64-bit kernel (Raspberry Pi OS) it is `aarch64`.
    pub machine: String,
    pub cpus: u64,
    pub memory_bytes: u64,
    /// Memory for the daemon and its tasks: less than the machine's in a container with a limit.
    pub usable_bytes: u64,
    /// Largest number of tasks.
    pub tasks: u64,
    /// True when IPv6 is available.
    pub ipv6: bool,
    /// Version of the cgroups, 1 or 2; none when none are mounted.
    pub cgroup_version: Option<u8>,
    /// Generic resources from the daemon's flags.
    pub generic: Vec<GenericResource>,
    /// Engine labels from the daemon's flags.
    pub labels: BTreeMap<String, String>,
    /// Highest feature level that this binary knows.
    pub feature_level: u32,
}

impl Host {
    /// Reads the facts.
    pub fn read() -> Self {
        let uname = rustix::system::uname();
        let memory_bytes = memory();
        let usable_bytes =
            wsw_worker::memory::Memory::read().map_or(memory_bytes, |memory| memory.total);
        Self {
            hostname: uname.nodename().to_string_lossy().into_owned(),
            operating_system: os_release("PRETTY_NAME").unwrap_or_else(|| "Linux".into()),
            os_version: os_release("VERSION_ID").unwrap_or_default(),
            kernel_version: uname.release().to_string_lossy().into_owned(),
            platform: Platform {
                os: "linux".into(),
                architecture: wsw_images::native().architecture,
            },
            machine: wsw_images::pretended_architecture()
                .unwrap_or_else(|| uname.machine().to_string_lossy().into_owned()),
            cpus: std::thread::available_parallelism().map_or(1, |n| n.get() as u64),
            memory_bytes,
            usable_bytes,
            tasks: super::capacity::of_node(&super::capacity::Limits::read(), usable_bytes),
            ipv6: std::net::UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok(),
            cgroup_version: cgroup_version(Path::new("/sys/fs/cgroup")),
            generic: Vec::new(),
            labels: BTreeMap::new(),
            feature_level: feature_level(),
        }
    }

    /// Address on which published ports listen: all addresses, or loopback when the node advertises
    /// a loopback address.
    pub fn published_on(&self, advertised: Option<SocketAddr>) -> Vec<IpAddr> {
        let (v4, v6) = match advertised.map(|addr| addr.ip()) {
            Some(own)
                if own.is_loopback()
                    && own != Ipv4Addr::LOCALHOST
                    && own != Ipv6Addr::LOCALHOST =>
            {
                return vec![own];
            }
            Some(own) if own.is_loopback() => (Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST),
            _ => (Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED),
        };
        std::iter::once(v4.into())
            .chain(self.ipv6.then_some(v6.into()))
            .collect()
    }

    /// Description of the node, without the additions of shims and ingress.
    pub fn description(&self) -> NodeDescription {
        let mut description = NodeDescription {
            hostname: self.hostname.clone(),
            platform: Platform {
                os: "linux".into(),
                architecture: self.machine.clone(),
            },
            resources: Resources {
                nano_cpus: self.cpus * 1_000_000_000,
                memory_bytes: self.memory_bytes,
                pids: self.tasks,
            },
            engine_version: env!("CARGO_PKG_VERSION").into(),
            generic: self.generic.clone(),
            engine_labels: self.labels.clone(),
            ..NodeDescription::default()
        };
        feature::announce(&mut description, self.feature_level);
        if IS_WORKER_ONLY {
            let labels = &mut description.engine_labels;
            labels.insert(worker_only::LABEL.into(), true.to_string());
        }
        description
    }
}

/// In debug builds tests can set another level, to run managers of different levels in one swarm.
fn feature_level() -> u32 {
    let set = std::env::var("WSW_FEATURE_LEVEL").ok();
    set.filter(|_| cfg!(debug_assertions))
        .and_then(|level| level.parse().ok())
        .unwrap_or(feature::LATEST_LEVEL)
}

/// The wall clock's time.
pub fn now() -> Time {
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    Time(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}

/// Version 2 means the unified hierarchy alone; beside version 1 it has no controllers of use.
fn cgroup_version(root: &Path) -> Option<u8> {
    if root.join("cgroup.controllers").is_file() {
        return Some(2);
    }
    root.join("devices").is_dir().then_some(1)
}

/// Returns a value of the distribution's `os-release`.
fn os_release(key: &str) -> Option<String> {
    let text = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    value.map(|value| value.trim_matches('"').to_owned())
}

fn memory() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))
        .and_then(|rest| rest.trim().trim_end_matches(" kB").parse::<u64>().ok());
    kib.unwrap_or(0).saturating_mul(1024)
}

/// CPU time of the whole machine, idle time included: the first line of `/proc/stat`, in
/// hundredths of a second.
pub fn machine_nanos() -> u64 {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let first = text.lines().next().unwrap_or_default();
    // The last two fields (guests' time) are part of the users' time already. dockerd adds up the
    // first eight, too.
    let ticks: u64 = first
        .split_whitespace()
        .skip(1)
        .take(8)
        .filter_map(|field| field.parse::<u64>().ok())
        .sum();
    ticks.saturating_mul(10_000_000)
}

/// Returns user and parent of a process.
pub fn process(pid: u32) -> Option<(u32, u32)> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |name: &str| {
        text.lines().find_map(|line| {
            line.strip_prefix(name)?
                .split_whitespace()
                .next()?
                .parse()
                .ok()
        })
    };
    Some((field("Uid:")?, field("PPid:")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_kernels_name_of_the_architecture() {
        let host = Host::read();
        let shown = std::process::Command::new("uname").arg("-m").output();
        let shown = String::from_utf8(shown.unwrap().stdout).unwrap();
        assert_eq!(host.description().platform.architecture, shown.trim());
        let narrow = Host {
            machine: "aarch64".into(),
            ..host
        };
        assert_eq!(narrow.description().platform.architecture, "aarch64");
    }
}
