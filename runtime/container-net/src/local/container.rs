//! Endpoints of one container in the node's own networks, as its bundle records them.
//!
//! Owns: their form on disk, and the lines of the container's `hosts` that follow from them.
//! Invariants: a record exists while a container has such an endpoint; the files of a running container
//! are changed in place, because they are mounted, and lines that the container wrote itself stay.

use crate::kernel::container_interface;
use crate::{container_end, etc_files};
use serde::{Deserialize, Serialize};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use wsw_api::confine::Dns;
use wsw_api::network::Ipv6Interface;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{ContainerPort, LocalNetwork, bound};
use wsw_api::{NetworkId, TaskId};
use wsw_archive::files;

/// File in the bundle.
const RECORD: &str = "networks.json";
const HOSTS: &str = "hosts";
const RESOLV: &str = "resolv.conf";
/// Size limit of both kinds of files. The container can write to its `hosts`.
const MAX_FILE: u64 = 4 << 20;
/// Longest name that a query for the DNS server can have.
const MAX_NAME: usize = 255;

/// See the module's documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerRecord {
    pub name: String,
    pub hostname: String,
    /// Domain of its host name; empty without one.
    pub domain: String,
    pub members: Vec<Member>,
    /// Interface of a standalone container to the node's default bridge. Those of services are not listed:
    /// they keep theirs.
    pub bridge: Option<BridgeMember>,
    /// Containers that it reaches by another name, and these names.
    pub links: Vec<(String, String)>,
    /// Ports that it serves, for containers with a link to it.
    pub exposed: Vec<ContainerPort>,
    /// Those that are published.
    pub published: Vec<ContainerPort>,
    /// Its environment, for containers with a link to it.
    pub env: Vec<String>,
    pub dns: Dns,
    /// Lines of its `hosts` that depend on networks and links.
    pub lines: Vec<String>,
    /// This module decides about its default route: it belongs to no service, or to one in a macvlan
    /// network without published ports.
    pub is_standalone: bool,
    /// It has a DNS server already, for its overlay networks.
    pub has_overlay: bool,
    /// Its macvlan networks of the swarm, which exist on this node only while they have containers.
    pub of_swarm: Vec<LocalNetwork>,
}

/// Endpoint in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub network: NetworkId,
    /// Number of the endpoint among those of the container.
    pub position: u32,
    /// Name of the interface in the container. Earlier versions left it out: see [`ContainerRecord::read`].
    #[serde(default)]
    pub interface: String,
    pub address: Ipv4Addr,
    /// Earlier versions left out an address that follows from the IPv4 address.
    #[serde(default)]
    pub ipv6: Option<Ipv6Addr>,
    pub mac: [u8; 6],
    #[serde(default)]
    pub is_macvlan: bool,
    #[serde(default)]
    pub aliases: Vec<String>,
    #[serde(default)]
    pub gateway_priority: i64,
}

/// Endpoint in the node's default bridge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeMember {
    pub position: u32,
    #[serde(default)]
    pub interface: String,
    pub address: Ipv4Addr,
    pub gateway: Ipv4Addr,
    #[serde(default)]
    pub ipv6: Option<Ipv6Interface>,
    #[serde(default)]
    pub gateway_priority: i64,
}

/// First digits of a container's id, by which Docker's users know it.
pub(super) fn short_id(task: TaskId) -> String {
    hex::encode(task.as_bytes().get(..6).unwrap_or_default())
}

impl ContainerRecord {
    /// Reads the record of a container; none if it has no such endpoint.
    pub fn read(bundle: &Path) -> Option<Self> {
        let bytes = files::read_bounded(&bundle.join(RECORD), MAX_FILE).ok()?;
        let mut record: Self = serde_json::from_slice(&bytes).ok()?;
        // Earlier versions named each interface by its position.
        let members = record.members.iter_mut();
        let members = members.map(|own| (own.position, &mut own.interface));
        let bridge = record
            .bridge
            .as_mut()
            .map(|own| (own.position, &mut own.interface));
        for (position, name) in members.chain(bridge).filter(|(_, name)| name.is_empty()) {
            *name = container_interface(position as usize);
        }
        Some(record)
    }

    pub fn write(&self, bundle: &Path) -> Result<()> {
        let path = bundle.join(RECORD);
        let bytes = serde_json::to_vec(self).map_err(io::Error::from);
        bytes
            .and_then(|bytes| files::write_unsynced(&path, &bytes))
            .map_err(|e| Error::io(format_args!("write {}", path.display()), &e))
    }

    /// Names of the container in a network, in Docker's order. The first one belongs to its address.
    pub fn names(&self, task: TaskId, member: &Member) -> Vec<String> {
        let own = [short_id(task), self.hostname.clone()];
        let all = std::iter::once(self.name.clone())
            .chain(member.aliases.iter().cloned())
            .chain(own);
        let mut names = Vec::new();
        for name in all.filter(|name| (1..=MAX_NAME).contains(&name.len())) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    /// Returns true for a container that this text names: its name, or the beginning of its id.
    pub fn is(&self, task: TaskId, text: &str) -> bool {
        if let Some(id) = bound(text) {
            return id == task;
        }
        let digits = hex::encode(task.as_bytes());
        // The second half of the id follows from the first one.
        let start = text.get(..digits.len()).unwrap_or(text);
        text.trim_start_matches('/') == self.name
            || (start.len() >= 12 && digits.starts_with(start))
    }

    /// Returns the lowest position that no endpoint has.
    pub(super) fn free_position(&self) -> Option<u32> {
        let taken = self.members.iter().map(|member| member.position);
        let taken = taken.chain(self.bridge.as_ref().map(|member| member.position));
        (0..container_end::MAX_INTERFACES).find(|free| taken.clone().all(|own| own != *free))
    }

    /// Forgets the IPv6 addresses that the container does not have, because it has turned IPv6 off.
    /// Blocking.
    pub(super) fn observe_ipv6(&mut self, namespace: &Path) {
        if !self.addresses().iter().any(IpAddr::is_ipv6) {
            return;
        }
        let present = container_end::ipv6_addresses(namespace);
        for member in &mut self.members {
            member.ipv6.take_if(|address| !present.contains(address));
        }
        if let Some(member) = &mut self.bridge {
            member.ipv6.take_if(|six| !present.contains(&six.address));
        }
    }

    /// Addresses in the order of the container's interfaces.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let bridge = self.bridge.as_ref().map(|member| {
            (
                member.position,
                member.address,
                member.ipv6.map(|six| six.address),
            )
        });
        let members = self.members.iter();
        let members = members.map(|member| (member.position, member.address, member.ipv6));
        let mut all: Vec<_> = members.chain(bridge).collect();
        all.sort_unstable();
        all.into_iter()
            .flat_map(|(_, four, six)| [Some(four.into()), six.map(IpAddr::V6)])
            .flatten()
            .filter(|address| !address.is_unspecified())
            .collect()
    }

    /// Lines of `hosts` for the container's own addresses.
    pub fn own_lines(&self) -> Vec<String> {
        let addresses = self.addresses().into_iter();
        addresses.map(|address| self.own_line(address)).collect()
    }

    /// Line of `hosts` for one of the container's own addresses.
    pub fn own_line(&self, address: impl Into<IpAddr>) -> String {
        etc_files::own_line(address.into(), &self.hostname, &self.domain)
    }
}

/// Returns the line of `hosts` for a linked container: alias, host name and name, as in Docker.
pub(super) fn link_line(address: Ipv4Addr, alias: &str, target: &ContainerRecord) -> String {
    etc_files::hosts_line(address.into(), &[alias, &target.hostname, &target.name])
}

/// Replaces lines of a container's `hosts`.
pub(super) fn replace_lines(bundle: &Path, old: &[String], new: &[String]) -> Result<()> {
    if old == new {
        return Ok(());
    }
    let path = bundle.join(HOSTS);
    let changed = files::read_bounded(&path, MAX_FILE)
        .map(|bytes| with_lines(&String::from_utf8_lossy(&bytes), old, new))
        .and_then(|text| overwrite(&path, &text));
    changed.map_err(|e| Error::io(format_args!("change {}", path.display()), &e))
}

fn with_lines(text: &str, old: &[String], new: &[String]) -> String {
    let kept = text
        .lines()
        .filter(|line| old.iter().all(|old| old != line));
    let all = kept.chain(new.iter().map(String::as_str));
    all.flat_map(|line| [line, "\n"]).collect()
}

/// Replaces the settings of a container's DNS servers.
pub(super) fn replace_resolver(bundle: &Path, settings: &str) -> Result<()> {
    let path = bundle.join(RESOLV);
    overwrite(&path, settings).map_err(|e| Error::io(format_args!("change {}", path.display()), &e))
}

/// Writes a file that is mounted in the container, so it must stay the same file.
fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .truncate(true)
        .custom_flags(rustix::fs::OFlags::NOFOLLOW.bits() as i32)
        .open(path)?;
    file.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASK: TaskId = TaskId::from_bytes([0xab; 16]);

    fn joined() -> ContainerRecord {
        let member = |position, last| Member {
            network: NetworkId::from_bytes([1; 16]),
            position,
            interface: "lan".into(),
            address: Ipv4Addr::new(172, 18, 0, last),
            ipv6: None,
            is_macvlan: false,
            mac: [2, 0, 0, 0, 0, last],
            aliases: vec!["store".into(), "db".into()],
            gateway_priority: 0,
        };
        ContainerRecord {
            name: "db".into(),
            hostname: "primary".into(),
            members: vec![member(2, 9), member(0, 8)],
            bridge: Some(BridgeMember {
                position: 1,
                interface: "eth1".into(),
                address: Ipv4Addr::new(172, 17, 0, 5),
                gateway: Ipv4Addr::new(172, 17, 0, 1),
                gateway_priority: 0,
                ipv6: None,
            }),
            ..ContainerRecord::default()
        }
    }

    #[test]
    fn names_are_in_dockers_order() {
        let joined = joined();
        assert_eq!(
            joined.names(TASK, &joined.members[0]),
            ["db", "store", "abababababab", "primary"]
        );
    }

    #[test]
    fn containers_are_found_by_name_or_id() {
        let joined = joined();
        let id = format!("{}{}", "ab".repeat(16), "54".repeat(16));
        for text in ["db", "/db", "abababababab", id.as_str()] {
            assert!(joined.is(TASK, text), "{text}");
        }
        for text in ["", "ab", "store", "abababababac"] {
            assert!(!joined.is(TASK, text), "{text}");
        }
    }

    #[test]
    fn hosts_follow_the_networks() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(HOSTS);
        std::fs::write(&path, "127.0.0.1\tlocalhost\n").unwrap();
        let mut joined = joined();
        let first = joined.own_lines();
        replace_lines(directory.path(), &[], &first).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.ends_with("172.18.0.8\tprimary\n172.17.0.5\tprimary\n172.18.0.9\tprimary\n"));
        std::fs::write(&path, text + "1.2.3.4\town\n").unwrap();
        joined.members.remove(0);
        let link = link_line(Ipv4Addr::new(172, 17, 0, 7), "sql", &joined);
        replace_lines(
            directory.path(),
            &first,
            &[joined.own_lines(), vec![link]].concat(),
        )
        .unwrap();
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            "127.0.0.1\tlocalhost\n1.2.3.4\town\n172.18.0.8\tprimary\n172.17.0.5\tprimary\n172.17.0.7\tsql primary db\n"
        );
    }

    #[test]
    fn records_are_read_again() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(ContainerRecord::read(directory.path()), None);
        let mut earlier = joined();
        earlier.bridge.as_mut().unwrap().interface.clear();
        earlier.write(directory.path()).unwrap();
        assert_eq!(ContainerRecord::read(directory.path()), Some(joined()));
    }
}
